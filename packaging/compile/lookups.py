"""Moves attribute lookups out of a module's functions, so that compiled code makes each of them only once.

For `os.pread(...)` or `_HEAD.size`, mypyc searches the module's dictionary and then the object, at each use. It keeps a
Final constant in a C variable instead. This applies to the functions and constants of MODULES, and to a Struct in a
constant. Nothing replaces them at run time.
"""

from __future__ import annotations

import ast

MODULES = frozenset({"errno", "hashlib", "os", "select", "socket", "struct", "time", "zlib"})


def hoist_lookups(tree: ast.Module) -> None:
    """Replace the lookups with new constants, each defined right after the name that it refers to."""
    names = [node.id for node in ast.walk(tree) if isinstance(node, ast.Name) and isinstance(node.ctx, ast.Store)]
    names += [node.arg for node in ast.walk(tree) if isinstance(node, ast.arg)]
    defined = {at: name for at, node in enumerate(tree.body) if (name := _fixed_name(node, names))}
    replacer = _Replacer(set(defined.values()))
    for node in ast.walk(tree):
        if isinstance(node, ast.FunctionDef):
            node.body = [replacer.visit(statement) for statement in node.body]
    for at, name in reversed(defined.items()):
        lines = [f"{name}__{attribute}: Final = {name}.{attribute}" for attribute in sorted(replacer.used[name])]
        tree.body[at + 1 : at + 1] = ast.parse("\n".join(lines)).body


def _fixed_name(node: ast.stmt, bound: list[str]) -> str:
    """Return the name of the module or Struct that a statement defines, or "" if the name has other uses too.

    bound: the names of all assignments and parameters in the module.
    """
    match node:
        case ast.Import(names=[ast.alias(name, None)]) if name in MODULES and name not in bound:
            return name
        case ast.Assign(targets=[ast.Name(name)], value=ast.Call(func)) if bound.count(name) == 1:
            return name if ast.unparse(func) == "struct.Struct" else ""
    return ""


class _Replacer(ast.NodeTransformer):
    """Replaces the lookups of functions, constants and sizes. Other attributes may be types in annotations.

    used: name -> its attributes that were replaced.
    """

    def __init__(self, names: set[str]) -> None:
        self.used: dict[str, set[str]] = {name: set() for name in names}

    def visit_Call(self, node: ast.Call) -> ast.AST:
        node.func = self._constant_for(node.func)
        return self.generic_visit(node)

    def visit_Attribute(self, node: ast.Attribute) -> ast.AST:
        self.generic_visit(node)
        return self._constant_for(node) if node.attr.isupper() or node.attr == "size" else node

    def _constant_for(self, node: ast.expr) -> ast.expr:
        match node:
            case ast.Attribute(ast.Name(name), attribute, ast.Load()) if name in self.used:
                self.used[name].add(attribute)
                return ast.Name(f"{name}__{attribute}", ast.Load())
        return node
