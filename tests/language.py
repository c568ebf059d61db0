"""Checks the language rules that a program can check: python -m tests.language

A docstring states something: it does not begin with What, Who, Whose, Whether, How or Is.

The product does not decide by English words, because rewording a message would then change what it does. This finds a
phrase that is compared, searched for or cut off, and any literal text that is searched for in a reason, a hint or a
message. A line that reads another program's output, or a file format, has `# fixed format` on it or above it.

Prints each violation and exits with 1 if there is one.
"""

from __future__ import annotations

import ast
import re
import sys
from collections.abc import Iterator
from functools import cache
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
PRODUCT = ("guests", "clusterd", "cfs", "quorum", "transport")
FOLDERS = (*PRODUCT, "tests", "bench", "packaging", "demo")
QUESTION = re.compile(r"(What|Who|Whose|Whether|How|Is)\b")
PHRASE = re.compile(r"[A-Za-z]{2}[:;,]? [a-z]{2}")
PROSE = re.compile(r"(reason|hint|why|fix|advice|sentence)$|\.(message|text)$|\['(reason|hint|fix|text|message)'\]$")
SEARCHES = {
    *("startswith", "endswith", "removeprefix", "removesuffix", "partition", "rpartition", "split", "rsplit"),
    *("replace", "find", "index", "count", "search", "match", "fullmatch", "findall", "sub", "compile"),
}
EXEMPT = "# fixed format"


def questions(tree: ast.Module) -> Iterator[tuple[int, str]]:
    """Yield the line and the first words of each docstring that begins like a question."""
    for node in ast.walk(tree):
        text = node.value.value if isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant) else None
        if isinstance(text, str) and QUESTION.match(text.strip()):
            yield node.lineno, " ".join(text.split()[:6])


def searches(node: ast.AST) -> Iterator[tuple[ast.expr, ast.expr | None]]:
    """Yield what a node compares or searches for, each with the text that is searched, if any."""
    if isinstance(node, ast.Compare):
        searched = node.comparators[0] if isinstance(node.ops[0], ast.In | ast.NotIn) else None
        yield node.left, searched
        yield from ((one, None) for one in node.comparators)
    elif isinstance(node, ast.Call) and isinstance(node.func, ast.Attribute) and node.func.attr in SEARCHES:
        yield from ((one, node.func.value) for one in node.args[:1])
    elif isinstance(node, ast.MatchValue):
        yield node.value, None


def own_constants(tree: ast.Module) -> dict[str, ast.expr]:
    return {ast.unparse(one.targets[0]): one.value for one in tree.body if isinstance(one, ast.Assign)}


@cache
def constants_of(module: str) -> dict[str, ast.expr]:
    """Return the constants of one of the project's modules, or none for any other name."""
    path = ROOT / f"{module.replace('.', '/')}.py"
    return own_constants(ast.parse(path.read_text())) if path.exists() else {}


def imported_constants(tree: ast.Module) -> dict[str, ast.expr]:
    """Return the constants of other modules, by the names that they have here: `NAME` or `module.NAME`."""
    found: dict[str, ast.expr] = {}
    for one in tree.body:
        if isinstance(one, ast.ImportFrom) and one.module:
            for alias in one.names:
                name = alias.asname or alias.name
                found |= {f"{name}.{key}": value for key, value in constants_of(f"{one.module}.{alias.name}").items()}
                if alias.name in constants_of(one.module):
                    found[name] = constants_of(one.module)[alias.name]
    return found


def decisions_by_words(tree: ast.Module, lines: list[str]) -> Iterator[int]:
    """Yield the lines on which the code depends on the words of a sentence."""
    constants = imported_constants(tree) | own_constants(tree)
    for node in ast.walk(tree):
        for wanted, searched in searches(node):
            is_named = isinstance(wanted, ast.Name | ast.Attribute)
            value = constants.get(ast.unparse(wanted), wanted) if is_named else wanted
            value = ast.List([key for key in value.keys if key]) if isinstance(value, ast.Dict) else value
            parts = (
                value.elts if isinstance(value, ast.Tuple | ast.Set | ast.List) else getattr(value, "values", [value])
            )
            texts = [one.value for one in parts if isinstance(one, ast.Constant) and isinstance(one.value, str)]
            in_prose = searched is not None and PROSE.search(ast.unparse(searched))
            is_decision = any(PHRASE.search(text) or (in_prose and re.search("[a-z]{2}", text)) for text in texts)
            if is_decision and EXEMPT not in "".join(lines[max(0, wanted.lineno - 2) : wanted.lineno]):
                yield wanted.lineno


def violations(source: str, is_product: bool) -> Iterator[tuple[int, str]]:
    tree = ast.parse(source)
    yield from ((line, f"a docstring states, it does not ask: {words} ...") for line, words in questions(tree))
    for line in decisions_by_words(tree, source.splitlines()) if is_product else ():
        yield line, f"decide by a code, not by English words; after text of another program, add `{EXEMPT}`"


def main() -> int:
    problems = [
        f"{path.relative_to(ROOT)}:{line}: {text}"
        for folder in FOLDERS
        for path in sorted((ROOT / folder).rglob("*.py"))
        for line, text in violations(path.read_text(), folder in PRODUCT)
    ]
    for problem in problems:
        print(problem)
    return 1 if problems else 0


if __name__ == "__main__":
    sys.exit(main())
