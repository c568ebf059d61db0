"""Finds noVNC and xterm.js, which `make assets` fetches, and defines what the pages that use them may do."""

from __future__ import annotations

from clusterd.web.app import HERE, POLICY

FOLDER = HERE / "static/assets"
_POLICY = POLICY.replace("style-src", "style-src 'unsafe-inline'").replace("img-src", "img-src data:")
"""xterm.js writes style sheets, and noVNC decodes pictures and cursors from data URLs. Scripts stay restricted."""


def asset_variables() -> dict[str, str]:
    """Return the template variables of a page that extends console_page.html.

    assets: the URL path of the libraries, or "" if they have not been fetched.
    policy: the page's Content-Security-Policy.
    """
    found = next(FOLDER.glob("*/"), None)
    return {"assets": f"/static/assets/{found.name}" if found else "", "policy": _POLICY}
