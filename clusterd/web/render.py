"""Renders pages from templates. A browser that already shows a page receives only the parts that have changed.

A template marks each region that can change as a part: `{% call part("nodes") %} ... {% endcall %}`. An open page
repeats its request after each change in the cluster. The request's X-Parts header lists the digests of the parts that
the page currently shows. The response contains only the parts that differ. Input fields must stay outside of parts.
"""

from __future__ import annotations

import hashlib
import time
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

import jinja2
from markupsafe import Markup
from starlette.requests import Request
from starlette.responses import HTMLResponse, JSONResponse, Response

from clusterd import __version__
from clusterd.web import formats
from clusterd.web.app import HERE
from clusterd.web.sections import added_sections

MAX_PARTS = 64
THEMES = ("light", "dark")
"""The colors that a user can choose instead of the system's."""
_HEADERS = {"cache-control": "no-store", "vary": "x-parts"}


def make_environment(*folders: Path) -> jinja2.Environment:
    """Return a Jinja environment with an in-memory copy of the templates in `folders`.

    The copy is needed because a package upgrade replaces the files while this process may still run the old code.
    """
    texts = {file.name: file.read_text(encoding="utf-8") for folder in folders for file in folder.iterdir()}
    environment = jinja2.Environment(
        loader=jinja2.DictLoader(texts),
        autoescape=True,
        undefined=jinja2.StrictUndefined,
        trim_blocks=True,
        lstrip_blocks=True,
    )
    environment.filters |= formats.FILTERS
    return environment


_ENVIRONMENT = make_environment(HERE / "templates", *(section.templates for section in added_sections()))
_ADDED_PAGES = tuple((next(iter(section.pages)), section.title) for section in added_sections())


def render(request: Request, template: str, data: Mapping[str, Any], status: int = 200) -> Response:
    """Return a page, or its changed parts if the browser already shows it.

    data: the template's variables. If `policy` is among them, it replaces the Content-Security-Policy.
    """
    parts: dict[str, tuple[str, str]] = {}

    def part(name: str, tag: str = "div", *, caller: Callable[[], str]) -> Markup:
        html = caller()
        digest = hashlib.sha256(html.encode()).hexdigest()[:12]
        parts[name] = digest, html
        return Markup('<{0} class="part" id="part-{1}" data-digest="{2}">{3}</{0}>').format(
            tag, name, digest, Markup(html)
        )

    theme = request.cookies.get("theme", "")
    frame = {
        "part": part,
        "added_pages": _ADDED_PAGES,
        "path": request.url.path,
        "version": __version__,
        "now": time.time(),
        "theme": theme if theme in THEMES else "",
        "seen_outcome": request.cookies.get("outcome", ""),
    }
    html = _ENVIRONMENT.get_template(template).render({**frame, **data})
    shown = request.headers.get("x-parts")
    if shown is None:
        policy = {"content-security-policy": data["policy"]} if "policy" in data else {}
        return HTMLResponse(html, status, headers=_HEADERS | policy)
    known = dict(one.partition("=")[::2] for one in shown.split(",")[:MAX_PARTS])
    changed = {name: [digest, text] for name, (digest, text) in parts.items() if known.get(name) != digest}
    return JSONResponse({"version": __version__, "parts": changed}, status, headers=_HEADERS)
