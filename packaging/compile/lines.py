"""Makes tracebacks of compiled code name the lines of the repository's sources, and not those of the rewritten text."""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator, Mapping

LineMap = dict[int, int]
"""A line of the rewritten text -> the line of the source at which its statement begins."""

_TRACEBACK = re.compile(r"""(CPy_\w+\("(?P<file>[^"]+\.py)"(?:, "[^"]*")+, )(?P<line>\d+)""")


def map_lines(tree: ast.Module, text: str) -> LineMap:
    """Return the lines of `text`, which `ast.unparse` has made of `tree`. Generated code gets the line of its class."""
    return dict(_pairs(tree, ast.parse(text), 1))


def _pairs(source: ast.AST, written: ast.AST, least: int) -> Iterator[tuple[int, int]]:
    for one, other in zip(_statements(source), _statements(written), strict=True):
        line = max(getattr(one, "lineno", least), least)
        if hasattr(other, "lineno"):
            yield other.lineno, line
        yield from _pairs(one, other, line)


def _statements(node: ast.AST) -> list[ast.AST]:
    return [one for one in ast.iter_child_nodes(node) if isinstance(one, ast.stmt | ast.ExceptHandler | ast.match_case)]


def restore_lines(code: str, maps: Mapping[str, LineMap]) -> str:
    """Return C code of mypyc with the sources' line numbers in its tracebacks. maps: by the name of each source."""

    def restore(found: re.Match[str]) -> str:
        lines, line = maps.get(found["file"], {}), int(found["line"])
        while line > 1 and lines and line not in lines:  # such as a decorator, or the pattern of a `case`
            line -= 1
        return f"{found[1]}{lines.get(line, line)}"

    return _TRACEBACK.sub(restore, code)
