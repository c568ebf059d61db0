"""Writes manual pages as roff, using only macros and requests that every version of groff supports."""

from __future__ import annotations

from collections.abc import Iterable


class Page:
    """A manual page, built from top to bottom.

    about: the one-line description for the NAME section, without a final period.
    """

    def __init__(self, name: str, section: int, version: str, about: str) -> None:
        self.name = name
        self.section = section
        title = f'.TH "{name.upper()}" "{section}" "" "clusterd {version}" "clusterd"'
        # Disable hyphenation, so that words can be searched for. Put one space between sentences, even if the first one
        # ends a source line.
        self._lines = [title, ".nh", ".ad l", ".ss 12 0"]
        self.heading("NAME")
        self._lines.append(f"{escape(name)} \\- {escape(about)}")

    @property
    def text(self) -> str:
        return "\n".join(self._lines) + "\n"

    def heading(self, title: str) -> None:
        self._lines.append(f'.SH "{escape(title)}"')

    def subheading(self, title: str) -> None:
        self._lines.append(f'.SS "{escape(title)}"')

    def paragraph(self, text: str) -> None:
        """Add a paragraph. Prose is reflowed; text that is aligned with multiple spaces is kept as is."""
        self._lines.append(".PP")
        self._body(text)

    def synopsis(self, usage: str) -> None:
        self._lines += [".PP", f".B {escape(usage)}"]

    def entry(self, term: str, *texts: str) -> None:
        """Add a term and its description. Each string in `texts` becomes one paragraph."""
        self._lines += [".TP", f".B {escape(term)}"]
        for number, text in enumerate(text for text in texts if text):
            if number:
                self._lines.append(".sp")
            self._body(text)

    def nested_entries(self, entries: Iterable[tuple[str, str]]) -> None:
        """Add entries indented below the previous one."""
        self._lines.append(".RS")
        for term, text in entries:
            self.entry(term, text)
        self._lines.append(".RE")

    def _body(self, text: str) -> None:
        lines = [_safe(escape(line)) for line in text.splitlines()]
        aligned = "  " in text
        self._lines += [".nf", *lines, ".fi"] if aligned else lines


def escape(text: str) -> str:
    """Escape characters that roff interprets, and write hyphens so that they can be pasted into a shell."""
    for plain, written in (("\\", "\\e"), ("-", "\\-"), ("'", "\\(aq"), ("`", "\\(ga"), ('"', "\\(dq"), ("~", "\\(ti")):
        text = text.replace(plain, written)
    return text.replace("^", "\\(ha")


def _safe(line: str) -> str:
    """Escape a leading dot, which would start a roff request."""
    return f"\\&{line}" if line.startswith(".") else line
