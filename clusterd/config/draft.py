"""Edits corosync.conf line by line, and preserves comments, order and spacing.

Proxmox VE's tools, by contrast, rewrite the whole file for each change, sorted and without comments.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from clusterd.config.parser import ConfigError, Problems, Section, parse, split_value
from transport.errors import BadArgument

_INDENT = b"  "


class ConfigDraft:
    """An editable corosync.conf, whose syntax remains valid after each change.

    Raises ConfigError if a change would break the syntax, and BadArgument for a multi-line value. A Section is valid
    only until the next change.
    """

    def __init__(self, text: bytes, file: str = "corosync.conf") -> None:
        """Parse the text. Raises ConfigError if its syntax is invalid."""
        self._file = file
        self._replace_lines(text.split(b"\n"))

    def _replace_lines(self, lines: list[bytes]) -> None:
        if any(b"\n" in line for line in lines):
            raise BadArgument("a value in corosync.conf must be a single line")
        problems = Problems()
        root = parse(b"\n".join(lines), problems)
        if problems:
            raise ConfigError(self._file, problems)
        self._lines, self.root = lines, root

    @property
    def text(self) -> bytes:
        return b"\n".join(self._lines)

    # -- finding ---------------------------------------------------------------------------------------------

    def last_section(self, name: str) -> Section | None:
        """Return the last top-level section with this name, whose values take precedence, or None."""
        return next(iter(reversed(self.root.named(name))), None)

    def sections(self, *path: str) -> list[Section]:
        """Return all sections with this path, in file order. If a parent section is repeated, search every one."""
        found = [self.root]
        for name in path:
            found = [below for section in found for below in section.named(name)]
        return found

    # -- changing --------------------------------------------------------------------------------------------

    def set(self, section: Section, name: str, value: str) -> None:
        """Change the value of a key in place, or add the key after the section's other keys."""
        present = [key for key in section.keys if key.name == name]
        if present:
            before, _, after = split_value(self._lines[present[-1].line - 1])
            blank = b" " if before.endswith(b":") else b""
            end = b"\r" if after.endswith(b"\r") else b""
            self._replace(present[-1].line - 1, 1, [before + blank + value.encode() + end])
            return
        at = max((key.line for key in section.keys), default=section.line)
        self._replace(at, 0, [self._indent(section) + f"{name}: {value}".encode()])

    def unset(self, section: Section, name: str) -> None:
        """Remove all occurrences of a key from a section."""
        removed = {key.line - 1 for key in section.keys if key.name == name}
        self._replace_lines([line for at, line in enumerate(self._lines) if at not in removed])

    def add(self, parent: Section, name: str, keys: Mapping[str, str]) -> None:
        """Add a section at the end of `parent`, or at the end of the file if `parent` is the root."""
        pad = b"" if parent is self.root else self._indent(parent)
        lines = [pad + name.encode() + b" {"]
        lines += [pad + _INDENT + f"{key}: {value}".encode() for key, value in keys.items()]
        lines.append(pad + b"}")
        if parent is not self.root:
            self._replace(parent.end - 1, 0, lines)
            return
        while self._lines and not self._lines[-1].strip():
            self._lines.pop()
        self._replace_lines([*self._lines, b"", *lines, b""])

    def remove(self, section: Section) -> None:
        """Remove a section and the comment lines directly above it."""
        first, after = section.line - 1, section.end
        while first and self._lines[first - 1].lstrip(b" \t").startswith(b"#"):
            first -= 1
        if first and not self._lines[first - 1].strip() and after < len(self._lines) and not self._lines[after].strip():
            after += 1  # keep only one of two blank lines
        self._replace(first, after - first, [])

    def _replace(self, at: int, count: int, lines: Iterable[bytes]) -> None:
        self._replace_lines([*self._lines[:at], *lines, *self._lines[at + count :]])

    def _indent(self, section: Section) -> bytes:
        """Return the indentation of a section's content, based on its existing lines."""
        inside = [key.line for key in section.keys] + [below.line for below in section.sections]
        if inside:
            line = self._lines[min(inside) - 1]
            return line[: len(line) - len(line.lstrip(b" \t"))]
        line = self._lines[section.line - 1]
        return line[: len(line) - len(line.lstrip(b" \t"))] + _INDENT
