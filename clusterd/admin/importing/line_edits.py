"""Edits a configuration while tracking its original line numbers, so that changes and errors can refer to them."""

from __future__ import annotations

from clusterd.config.draft import ConfigDraft
from clusterd.config.parser import Key, Problem, Section, split_value


class LineEdits:
    """A configuration text and the edits made to it.

    root:  the parsed original text. Unlike a ConfigDraft's root, it stays valid after edits and keeps its line numbers.
    notes: one sentence describing each edit.
    """

    def __init__(self, text: bytes, file: str) -> None:
        """Parse the text. Raises ConfigError if its syntax is invalid."""
        self.root = ConfigDraft(text, file).root
        self.notes: list[Problem] = []
        self._lines = dict(enumerate(text.split(b"\n"), 1))  # without the removed ones
        self._added: dict[int, dict[str, str]] = {}  # first line of a section -> its new keys

    def values(self, section: Section) -> dict[str, str]:
        """Return a section's keys and values, including the edits made so far."""
        return {key.name: key.value for key in self.keys(section)} | self._added.get(section.line, {})

    def keys(self, section: Section) -> list[Key]:
        """Return the original keys of a section that have not been removed."""
        return [key for key in section.keys if key.line in self._lines]

    def spelling(self, key: Key) -> str:
        """Return the name of a key as the file has it. The parser replaces an obsolete one."""
        return self._lines[key.line].partition(b":")[0].strip().decode(errors="replace")

    def note(self, line: int, sentence: str) -> None:
        self.notes.append(Problem(line, sentence))

    def set(self, section: Section, name: str, value: str, reason: str) -> None:
        """Change a key, or add it at the beginning of the section."""
        key = next((key for key in reversed(self.keys(section)) if key.name == name), None)
        if key is None:
            self._added.setdefault(section.line, {})[name] = value
            self.note(section.line, f"add {name}: {value}, because {reason}")
            return
        self.note(key.line, f"change {name} from {key.value or 'nothing'} to {value}, because {reason}")
        before, _, after = split_value(self._lines[key.line])
        self._lines[key.line], key.value = before + value.encode() + after, value

    def unset(self, section: Section, name: str, reason: str) -> None:
        """Remove a key from a section, if it is there."""
        for key in self.keys(section):
            if key.name == name:
                self.remove(key, reason)

    def remove(self, part: Key | Section, reason: str, name: str = "") -> None:
        """Remove a key or a whole section. The note omits values, because one of them may be a secret.

        name: what the note calls it, if not by its own name.
        """
        last, what = (part.end, "the section ") if isinstance(part, Section) else (part.line, "")
        for line in range(part.line, last + 1):
            self._lines.pop(line, None)
        self.note(part.line, f"remove {what}{name or part.name}, because {reason}")

    def split_before(self, section: Section, key: Key, reason: str) -> None:
        """Split a top-level section into two sections of the same name. The second one starts at `key`."""
        self._lines[key.line] = b"}\n%s {\n%s" % (section.name.encode(), self._lines[key.line])
        self.note(key.line, f"move {key.name} to a new section {section.name}, because {reason}")

    def render(self) -> tuple[bytes, list[int]]:
        """Return the edited text, and the original line number of each of its lines."""
        rows: list[tuple[int, bytes]] = []
        for number, line in self._lines.items():
            rows += [(number, part) for part in line.split(b"\n")]
            for name, value in self._added.get(number, {}).items():
                inside = self._lines.get(number + 1, b"").rstrip()
                indent = inside[: len(inside) - len(inside.lstrip())] or b"  "
                rows.append((number, indent + f"{name}: {value}".encode()))
        return b"\n".join(line for _, line in rows), [number for number, _ in rows]
