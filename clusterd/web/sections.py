"""Defines the sections that other packages add to the web interface (clusterd/host/extensions.py)."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from clusterd.host import extensions

if TYPE_CHECKING:
    from starlette.websockets import WebSocket

    from clusterd.client import AsyncClient
    from clusterd.web.callers import Callers
    from clusterd.web.dialogs.dialog import Build
    from clusterd.web.pages.page import Load


class Section(NamedTuple):
    """A group of pages with one entry in the navigation menu.

    templates: a directory of templates, which can extend and import clusterd's own templates.
    pages:     maps each URL path to its template and to the function that loads the template's variables. The menu
               entry links to the first page.
    dialogs:   the section's dialogs, in the same format as in clusterd/web/dialogs/table.py.
    sockets:   maps each URL path of a WebSocket to the function that serves it.
    running:   returns the number of running guests on each node that reports it, for the overview.
    """

    title: str
    templates: Path
    pages: Mapping[str, tuple[str, Load]]
    dialogs: Mapping[str, Build]
    sockets: Mapping[str, Callable[[Callers, WebSocket], Awaitable[None]]]
    running: Callable[[AsyncClient], Awaitable[Mapping[str, int]]]


@cache
def added_sections() -> list[Section]:
    return list(extensions.load_all("pages").values())
