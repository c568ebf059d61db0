"""Converts file content to the text of a web form and back, preserving every byte that the user has not edited.

Browsers submit all lines of a text field with CR LF endings. The form therefore also records which line ending the file
uses. Files with mixed line endings cannot be edited in a browser.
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
    """Return a text's line ending as a key of ENDINGS, or None if the text has mixed line endings."""
    if "\r" not in text:
        return "lf"
    crlf = text.count("\r\n")
    return "crlf" if crlf == text.count("\r") == text.count("\n") else None


def data_of(text: str, ending: str) -> bytes:
    """Convert text from a browser's form to file content.

    ending: the line ending that the file uses, as a key of ENDINGS.
    """
    plain = text.replace("\r\n", "\n").replace("\r", "\n")
    return plain.replace("\n", ENDINGS.get(ending, "\n")).encode("utf-8", "replace")
