"""Defines the sections that other packages add to the web interface (clusterd/host/extensions.py)."""

from __future__ import annotations

from collections.abc import Mapping
from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from clusterd.host import extensions

if TYPE_CHECKING:
    from clusterd.web.dialogs.dialog import Build
    from clusterd.web.pages.page import Load


class Section(NamedTuple):
    """A group of pages with one entry in the navigation menu.

    templates: a directory whose templates can extend and import those of clusterd.
    pages:     the path of a route -> its template and the function that loads its variables. The entry leads to the
               first one.
    dialogs:   as in clusterd/web/dialogs/table.py.
    """

    title: str
    templates: Path
    pages: Mapping[str, tuple[str, Load]]
    dialogs: Mapping[str, Build]


@cache
def added_sections() -> list[Section]:
    return list(extensions.load_all("pages").values())
