"""Parses corosync.conf into a tree of sections with line numbers, and formats such a tree as text.

Grammar and error messages follow corosync.conf(5) and corosync's parser. One pass finds all errors in a file, and the
first hundred are reported.

A line that contains `{` opens a section. Otherwise, a line that contains `:` is a key, and one that contains `}` closes
a section. A line whose first non-blank character is `#` is a comment. There are no other comments.

The text is UTF-8. Invisible characters around names and values are ignored, such as byte order marks and no-break
spaces inserted by editors.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from enum import Enum, auto

from transport.errors import ClusterError

MAX_LINE = 511  # bytes, including the newline
MAX_PATH = 253  # characters; the section names and the key, joined with dots
MAX_FILE = 256 * 1024
MAX_PROBLEMS = 100  # reported per file; the others are counted
_EXPECTED = "Expected `KEY: value`, `SECTION {` or `}`"
_RANGES = (0, 0x20), (0x2000, 0x200F), (0x2028, 0x202F), (0x205F, 0x206F), (0xFE00, 0xFE0F)
BLANKS = "".join(chr(code) for first, last in _RANGES for code in range(first, last + 1)) + (
    "\x7f\x85\xa0\xad\u034f\u061c\u115f\u1160\u1680\u180e\u2800\u3000\u3164\ufeff\uffa0\udca0"
)
"""Invisible characters. U+DCA0 stands for the byte A0, the no-break space of a file that is not UTF-8."""
_INVISIBLE = re.compile(f"[{re.escape(BLANKS)}](?<![ \t])")


def show_invisible(text: str) -> str:
    """Replace each invisible character with its code point."""
    return _INVISIBLE.sub(lambda found: f"<U+{ord(found[0]):04X}>", text)


class BraceError(Enum):
    """The kinds of errors that concern braces. The last two may explain the first."""

    UNBALANCED = auto()  # the numbers of opening and closing braces differ
    MISPLACED = auto()  # a brace shares its line with the wrong text
    BARE_WORDS = auto()  # a line has neither a brace nor a colon


@dataclass(frozen=True, slots=True, order=True)
class Problem:
    """An error or a warning about a line of a file. It is printed as FILE:LINE: sentence.

    brace: the kind of error, if it concerns a brace.
    """

    line: int
    sentence: str
    brace: BraceError | None = field(default=None, compare=False)

    def at(self, file: str) -> str:
        return f"{file}:{self.line}: {show_invisible(self.sentence)}"


class Problems(list[Problem]):
    """A list of errors or warnings about a file, limited to MAX_PROBLEMS entries.

    more: the number of problems omitted because of this limit.
    """

    def __init__(self, found: Iterable[Problem] = ()) -> None:
        super().__init__()
        self.more = 0
        self.extend(found)

    @property
    def full(self) -> bool:
        return len(self) >= MAX_PROBLEMS

    def append(self, problem: Problem) -> None:
        if self.full:
            self.more += 1
        else:
            super().append(problem)

    def extend(self, problems: Iterable[Problem]) -> None:
        for problem in problems:
            self.append(problem)

    def lines(self, file: str) -> list[str]:
        """Return the problems as text, in line order and without duplicates."""
        found = sorted(set(self))
        return [problem.at(file) for problem in found] + (
            [Problem(found[-1].line, f"and {self.more} more").at(file)] if self.more else []
        )


class ConfigError(ClusterError):
    """Raised for an invalid configuration. It lists the first errors, in line order.

    warnings: the warnings about other lines.
    """

    def __init__(self, file: str, problems: list[Problem], warnings: Iterable[Problem] = ()) -> None:
        self.file = file
        wrong = {problem.line for problem in problems}
        self.warnings = Problems(warning for warning in warnings if warning.line not in wrong).lines(file)
        found = problems if isinstance(problems, Problems) else Problems(problems)
        self.problems = sorted(set(found))
        self.lines = found.lines(file)
        super().__init__("\n".join(self.lines))


@dataclass(slots=True)
class Key:
    name: str
    value: str
    line: int


@dataclass(slots=True)
class Section:
    """A section, or the whole file (name "", line 0).

    line: line number of the opening brace.
    end:  line number of the closing brace.
    """

    name: str
    line: int = 0
    end: int = 0
    keys: list[Key] = field(default_factory=list)
    sections: list[Section] = field(default_factory=list)

    def named(self, name: str) -> list[Section]:
        """Return all subsections with this name, in file order.

        The caller decides whether repeated sections are merged.
        """
        return [s for s in self.sections if s.name == name]

    def merged(self, name: str) -> Section:
        """Return all subsections with this name merged into one, which has the last subsection's line numbers."""
        merged = Section(name)
        for section in self.named(name):
            merged.line, merged.end = section.line, section.end
            merged.keys += section.keys
            merged.sections += section.sections
        return merged

    def line_of(self, key: str) -> int:
        """Return the line number of the last occurrence of `key`, or of the closing brace if the key is absent."""
        return next((k.line for k in reversed(self.keys) if k.name == key), self.end or self.line or 1)

    def walk(self, path: str = "") -> Iterator[tuple[str, Key]]:
        """Yield every key below this section, with the dotted path of its section."""
        for key in self.keys:
            yield path, key
        for section in self.sections:
            yield from section.walk(f"{path}.{section.name}" if path else section.name)


def parse(text: bytes, problems: list[Problem]) -> Section:
    """Parse a text into a tree, and append its errors to `problems`. Never raises."""
    root = Section("")
    stack = [root]
    lengths = [0]  # length of the dotted path of each section on the stack
    number = 0
    title: tuple[int, str] | None = None  # a section name whose opening bracket may follow on the next line
    if len(text) > MAX_FILE:
        problems.append(Problem(1, f"File too large: {len(text)} bytes (maximum {MAX_FILE})"))
        return root
    if text.startswith((b"\xff\xfe", b"\xfe\xff")) or text[:4].count(0) == 2:
        problems.append(Problem(1, "The file is in UTF-16; save it as UTF-8"))
        return root
    if b"\r" in text and b"\n" not in text:
        problems.append(Problem(1, "The lines end with CR only; save the file with Unix line endings"))
        return root
    lines = text.split(b"\n")
    if lines and not lines[-1]:
        lines.pop()
    for number, raw in enumerate(lines, 1):
        if len(raw) + 1 > MAX_LINE:
            problems.append(Problem(number, "Line too long"))
            continue
        line = raw.decode("utf-8", "surrogateescape").strip(BLANKS)
        if not line or line.startswith("#"):
            continue
        if title is not None and line.startswith("{"):
            sentence = f"The opening bracket '{{' of {title[1]} must be on the same line"
            problems.append(Problem(title[0], sentence, BraceError.MISPLACED))
            line = title[1] + line
        elif title is not None:
            problems.append(Problem(title[0], _EXPECTED, BraceError.BARE_WORDS))
        title = None
        if not any(mark in line for mark in "{:}"):
            title = number, _text(line)
            continue
        if problem := _line(line, number, stack, lengths):
            problems.append(problem)
    if title is not None:
        problems.append(Problem(title[0], _EXPECTED, BraceError.BARE_WORDS))
    if len(stack) > 1:
        problems.append(Problem(max(number, 1), "Missing closing brace", BraceError.UNBALANCED))
    return root


def _line(line: str, number: int, stack: list[Section], lengths: list[int]) -> Problem | None:
    """Add one line to the tree. Return the line's error, or None."""
    if "{" in line:
        before, _, after = line.partition("{")
        name = _text(before.rstrip(BLANKS + ":"))
        section = Section(name or "?", number)
        length = len(section.name) + (lengths[-1] + 1 if len(stack) > 1 else 0)
        if length <= MAX_PATH:  # limits the depth of the tree
            stack[-1].sections.append(section)
        stack.append(section)  # even if it is invalid, because a closing brace follows
        lengths.append(length)
        if not name:
            return Problem(number, "Missing section name before opening bracket '{'", BraceError.MISPLACED)
        if after.strip(BLANKS):
            return Problem(number, "Extra characters after opening bracket '{'", BraceError.MISPLACED)
        if lengths[-1] > MAX_PATH:
            return Problem(number, "Section path too long")
        return None
    if ":" in line:
        before, _, after = line.partition(":")
        name, value = _text(before.strip(BLANKS)), _text(after.strip(BLANKS))
        if not name:
            return Problem(number, "Key name can't be empty")
        if lengths[-1] + 1 + len(name) > MAX_PATH:
            return Problem(number, "Key path too long")
        if name == "ringnumber" and stack[-1].name == "interface":
            name = "linknumber"  # its name before corosync 3
        stack[-1].keys.append(Key(name, value, number))
        return None
    if line != "}":
        return Problem(number, "Extra characters before or after closing bracket '}'", BraceError.MISPLACED)
    if len(stack) == 1:
        return Problem(number, "Unexpected closing brace", BraceError.UNBALANCED)
    stack.pop().end = number
    lengths.pop()
    return None


def _text(line: str) -> str:
    """Return `line` with invalid UTF-8 replaced by U+FFFD."""
    return line.encode("utf-8", "surrogateescape").decode("utf-8", "replace")


def split_value(line: bytes) -> tuple[bytes, bytes, bytes]:
    """Split a `key: value` line into three parts: everything before the value, the value, and trailing whitespace."""
    name, colon, rest = line.decode("utf-8", "surrogateescape").partition(":")
    rest, end = (rest[:-1], "\r") if rest.endswith("\r") else (rest, "")
    value = rest.lstrip(BLANKS)
    before, bare = name + colon + rest[: len(rest) - len(value)], value.rstrip(BLANKS)
    parts = before, bare, value[len(bare) :] + end
    first, second, third = (part.encode("utf-8", "surrogateescape") for part in parts)
    return first, second, third


def write(root: Section) -> str:
    """Return the tree as text. Parsing this text yields an equal tree, except for line numbers."""
    lines: list[str] = []

    def put(section: Section, indent: str) -> None:
        lines.extend(f"{indent}{key.name}: {key.value}".rstrip() for key in section.keys)
        for sub in section.sections:
            if lines and not indent:
                lines.append("")
            lines.append(f"{indent}{sub.name} {{")
            put(sub, indent + "  ")
            lines.append(f"{indent}}}")

    put(root, "")
    return "\n".join(lines) + "\n"
