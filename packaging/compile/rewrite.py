"""Rewrites a module's source so that mypyc produces faster code. The program's behavior does not change.

Six changes, none of which would help pure Python:

* A constant in capitals becomes Final, so its value is inserted where it is used.
* A dataclass gets its `__init__`, `__eq__` and `__hash__` as source. Those that `dataclass` creates at run time would
  stay interpreted, and most allocated objects are dataclasses.
* A class method of a dataclass creates objects by the name of the class, which becomes final. `cls(...)` would be a
  call through the interpreter.
* Functions of the standard library and of a Struct are looked up only once (lookups.py).
* `isinstance(x, A | B)` becomes `isinstance(x, (A, B))`. The union would be created anew for each call.
* A method that is replaced on an object (`tapped`, used by the simulator) calls an attribute that can be set, because
  the methods of a compiled object cannot be replaced.

Only the compiler sees the result. A compiled copy has the original sources, and their line numbers (lines.py).
"""

from __future__ import annotations

import ast
from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass

from compile.lookups import hoist_lookups

ReplacedMethods = Mapping[str, tuple[str, ...]]

NO_CONSTANT = ("TypeVar", "NewType", "ParamSpec")
MADE = (
    "init",
    "eq",
    "order",
    "unsafe_hash",
    "frozen",
    "slots",
)  # options of dataclass that are handled here and not passed on


def rewrite_source(text: str, tapped: ReplacedMethods | None = None) -> str:
    """Return the source to compile instead of `text`. Raises SyntaxError.

    tapped: class -> methods that are replaced on objects; "" -> constants that are changed.
    """
    return ast.unparse(rewrite_tree(text, tapped)) + "\n"


def rewrite_tree(text: str, tapped: ReplacedMethods | None = None) -> ast.Module:
    """Return the same as a syntax tree, whose statements have the line numbers of `text`."""
    tree = ast.parse(text)
    hoist_lookups(tree)
    assigned = _assigned(tree)
    for node in ast.walk(tree):
        match node:
            case ast.Call(func=ast.Name("isinstance"), args=[_, ast.BinOp() as union]):
                node.args[1] = ast.Tuple(_members(union))
    tree.body = [made for node in tree.body for made in _statement(node, assigned, tapped or {})]
    at = next((at for at, node in enumerate(tree.body, 1) if _is_future(node)), 0)
    tree.body.insert(at, ast.parse("from typing import Any, Final, final").body[0])
    return ast.fix_missing_locations(tree)


def _members(union: ast.expr) -> list[ast.expr]:
    return [*_members(union.left), *_members(union.right)] if isinstance(union, ast.BinOp) else [union]


def _is_future(node: ast.stmt) -> bool:
    return isinstance(node, ast.ImportFrom) and node.module == "__future__"


def _assigned(tree: ast.Module) -> Counter[str]:
    """Count the assignments to each name in the module."""
    return Counter(node.id for node in ast.walk(tree) if isinstance(node, ast.Name) and isinstance(node.ctx, ast.Store))


def _statement(node: ast.stmt, assigned: Counter[str], tapped: ReplacedMethods) -> list[ast.stmt]:
    """Return the replacement for a module-level statement."""

    def constant(target: ast.expr) -> bool:
        if not isinstance(target, ast.Name) or target.id in tapped.get("", ()):
            return False
        return target.id.strip("_").isupper() and assigned[target.id] == 1

    match node:
        case ast.Assign(targets=[ast.Name() as target], value=value) if constant(target) and not _makes_type(value):
            return [_final(target, value)]
        case ast.Assign(targets=[ast.Tuple(elts=names)], value=ast.Tuple(elts=values)) if all(map(constant, names)):
            return [_final(target, value) for target, value in zip(names, values, strict=True)]
        case ast.AnnAssign(target=target, annotation=kind, value=ast.expr()) if constant(target):
            if ast.unparse(kind) != "TypeAlias" and "Final" not in ast.unparse(kind):
                node.annotation = ast.Subscript(ast.Name("Final"), kind)
        case ast.ClassDef():
            _write_out(node)
            if node.name in tapped:
                _open_for_taps(node, tapped[node.name])
    return [node]


def _makes_type(value: ast.expr) -> bool:
    return isinstance(value, ast.Call) and ast.unparse(value.func) in NO_CONSTANT


def _final(target: ast.expr, value: ast.expr) -> ast.stmt:
    assert isinstance(target, ast.Name)
    return ast.AnnAssign(target, ast.Name("Final"), value, simple=1)


# -- dataclasses -----------------------------------------------------------------------------------------------------


@dataclass(slots=True)
class Field:
    """One field of a dataclass. An empty string means that the property is not set."""

    name: str
    kind: str
    default: str = ""
    made: str = ""  # the code that creates the default
    compared: bool = True
    hashed: bool = True


def _write_out(node: ast.ClassDef) -> None:
    """Add a dataclass's methods as source; unusual dataclasses are left unchanged."""
    found = [at for at, each in enumerate(node.decorator_list) if ast.unparse(each).startswith("dataclass")]
    fields = _fields(node)
    if not found or node.bases or not fields:
        return
    decorator = node.decorator_list[found[0]]
    options = {each.arg or "": ast.unparse(each.value) for each in getattr(decorator, "keywords", [])}
    own = {each.name for each in node.body if isinstance(each, ast.FunctionDef)}
    methods = [_init(fields, "__post_init__" in own, options.get("kw_only") == "True")]
    kept = {"init": "False", **{name: value for name, value in options.items() if name not in MADE}}
    if options.get("order") == "True" or {"__init__", "__eq__", "__hash__"} & own:
        kept |= {name: options[name] for name in ("eq", "order", "unsafe_hash", "frozen") if name in options}
        if "frozen" in kept:  # compiled code could not set any field of a frozen class, not even in __init__
            kept["unsafe_hash"] = kept.pop("frozen")
    else:
        kept["eq"] = "False"
        if options.get("eq") != "False":
            methods += [_eq(node.name, fields), *([_hash(fields)] if options.get("frozen") == "True" else [])]
    keywords = ", ".join(f"{name}={value}" for name, value in kept.items())
    node.decorator_list[found[0]] = ast.parse(f"dataclass({keywords})", mode="eval").body
    node.body += [each for text in methods for each in ast.parse(text).body]
    _create_by_name(node)


def _create_by_name(node: ast.ClassDef) -> None:
    """Replace `cls(...)`. If there is any, make the class final, so that mypyc refuses a subclass."""
    calls = [each for each in ast.walk(node) if isinstance(each, ast.Call) and ast.unparse(each.func) == "cls"]
    for call in calls:
        call.func = ast.Name(node.name)
    if calls:
        node.decorator_list.insert(0, ast.Name("final"))


def _fields(node: ast.ClassDef) -> list[Field]:
    """Return all fields in order, or an empty list if a field uses an unsupported option."""
    found = []
    for each in node.body:
        if not isinstance(each, ast.AnnAssign) or not isinstance(each.target, ast.Name):
            continue
        field = Field(each.target.id, ast.unparse(each.annotation))
        if field.kind.startswith("ClassVar"):
            continue
        if field.name in (
            "bytes",
            "int",
            "str",
        ):  # after this field, the type's name refers to the field within the class
            return []
        if isinstance(each.value, ast.Call) and ast.unparse(each.value.func) == "field":
            said = {option.arg: option.value for option in each.value.keywords}
            for name, value in said.items():
                match name:
                    case "default":
                        field.default = ast.unparse(value)
                    case "default_factory":
                        field.made = _call_of(value)
                    case "compare":
                        field.compared = ast.unparse(value) == "True"
                    case "hash":
                        field.hashed = ast.unparse(value) == "True"
                    case "repr":
                        pass
                    case _:
                        return []
        elif each.value is not None:
            field.default = ast.unparse(each.value)
        if field.made and "None" in field.kind:  # None is used below for "not given"
            return []
        found.append(field)
    return found


def _call_of(factory: ast.expr) -> str:
    if isinstance(factory, ast.Lambda):
        return ast.unparse(factory.body)
    return {"list": "[]", "dict": "{}"}.get(name := ast.unparse(factory), f"{name}()")


def _init(fields: list[Field], post: bool, kw_only: bool) -> str:
    taken, body = [], []
    for field in fields:
        if field.made:
            taken.append(f"{field.name}: {field.kind} | None = None")
            body.append(f"self.{field.name} = {field.made} if {field.name} is None else {field.name}")
        else:
            taken.append(f"{field.name}: {field.kind}" + (f" = {field.default}" if field.default else ""))
            body.append(f"self.{field.name} = {field.name}")
    first = "self, *, " if kw_only else "self, "
    lines = [*body, *(["self.__post_init__()"] if post else [])]
    return f"def __init__({first}{', '.join(taken)}) -> None:\n" + "\n".join(f"    {line}" for line in lines)


def _eq(name: str, fields: list[Field]) -> str:
    same = " and ".join(f"self.{field.name} == other.{field.name}" for field in fields if field.compared) or "True"
    return (
        "def __eq__(self, other: object) -> bool:\n"
        f"    if not isinstance(other, {name}):\n        return NotImplemented\n    return {same}"
    )


def _hash(fields: list[Field]) -> str:
    values = "".join(f"self.{field.name}, " for field in fields if field.compared and field.hashed)
    return f"def __hash__(self) -> int:\n    return hash(({values}))"


# -- taps ------------------------------------------------------------------------------------------------------------


TAP = "_tapped_"
"""The prefix of the attributes through which replaced methods are called."""


def _open_for_taps(node: ast.ClassDef, names: tuple[str, ...]) -> None:
    """Rename each of these methods, and add a method with its old name that calls it through an attribute.

    The old name must still belong to a method, because compiled code may call it through a base class.
    """
    for each in list(node.body):
        if not isinstance(each, ast.FunctionDef):
            continue
        if each.name == "__init__":
            first = 1 if ast.get_docstring(each) is not None else 0
            lines = "\n".join(f"self.{TAP}{name}: Any = self._own_{name}" for name in names)
            each.body[first:first] = ast.parse(lines).body
        elif each.name in names:
            node.body.append(_call_through_tap(each))
            each.name = f"_own_{each.name}"


def _call_through_tap(method: ast.FunctionDef) -> ast.FunctionDef:
    """Return a method with the same signature that calls the attribute."""
    taken = method.args
    given = ", ".join([each.arg for each in taken.args[1:]] + [f"{each.arg}={each.arg}" for each in taken.kwonlyargs])
    text = f"def {method.name}(): return self.{TAP}{method.name}({given})"
    caller = ast.parse(text).body[0]  # parsed, because the fields of a function differ between versions of Python
    assert isinstance(caller, ast.FunctionDef)
    caller.args, caller.returns = taken, method.returns
    return caller
