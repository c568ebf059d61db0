"""Converts files to the text of a form and back, without changing a byte that the user has not changed.

Browsers send every line of a text field with the line ending CR LF. Therefore the form also contains the file's own
line ending. Files with several kinds of line endings cannot be edited in a browser.
"""

from __future__ import annotations

from typing import Final

SHOWN = 256 * 1024
"""Maximum number of bytes of a file that a page shows."""
ENDINGS: Final = {"lf": "\n", "crlf": "\r\n"}


def text_of(data: bytes) -> str | None:
    """Return a file's content as text, or None if it is too large or is not text."""
    if len(data) > SHOWN or b"\0" in data:
        return None
    try:
        return data.decode()
    except UnicodeDecodeError:
        return None


def ending_of(text: str) -> str | None:
    """Return the key in ENDINGS of a text's line ending, or None if it has several kinds."""
    if "\r" not in text:
        return "lf"
    crlf = text.count("\r\n")
    return "crlf" if crlf == text.count("\r") == text.count("\n") else None


def data_of(text: str, ending: str) -> bytes:
    """Convert text from a browser's form to file content. ending: the file's line ending, as a key in ENDINGS."""
    plain = text.replace("\r\n", "\n").replace("\r", "\n")
    return plain.replace("\n", ENDINGS.get(ending, "\n")).encode("utf-8", "replace")
