"""Reads the tables of rights in docs/reference/security.md, so that tests compare the product with what users read."""

from __future__ import annotations

import re
from pathlib import Path

_PAGE = Path(__file__).parents[2] / "docs/reference/security.md"
PATHS = {"ordinary": "apps/a", "reserved": "storage.cfg", "key": "nodes/n1/pve-ssl.key", "private": "priv/a"}
"""A file of each kind."""


def _table(heading: str) -> list[list[str]]:
    """Return the cells of the first table after a heading, starting with its header."""
    found = re.search(rf"^#+ {heading}\n.*?^(\|.*?)\n\n", _PAGE.read_text(), re.MULTILINE | re.DOTALL)
    assert found is not None
    header, _, *rows = found[1].splitlines()
    return [[cell.strip() for cell in line.split("|")[1:-1]] for line in (header, *rows)]


(_, *ROLES), *_RIGHTS = _table("Permissions")
_HOLDERS = {right: {role for role, cell in zip(ROLES, cells, strict=True) if cell} for right, *cells in _RIGHTS}
SOCKET, MOUNT, PVE2 = (
    {name: row[0] for row in _table("Operations")[1:] for name in re.findall(r"`(\w+)`", row[column])}
    for column in (1, 2, 3)
)
"""Operation -> the right that it needs."""
COMMANDS = {words: row[0] for row in _table("Commands in the API")[1:] for words in re.findall(r"`(.+?)`", row[1])}
"""An offered command -> the right that it needs."""


def is_allowed(role: str, right: str, kind: str = "ordinary") -> bool:
    """Return True if the documentation lets a role use a right on a kind of file or name."""
    if kind == "private" or (kind != "ordinary" and right in ("change", "read old versions")):
        right = "administer"
    elif kind == "key" and right in ("see names", "read"):
        right = "read keys"
    return role in _HOLDERS[right]
