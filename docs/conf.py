"""Configures the site that `make docs` builds from the Markdown pages, with Sphinx.

The lists in docs/README.md are also the navigation: each heading above a list of pages becomes a section. The pages of
single failures, which have their own index, follow in a last section.
"""

import os
import re
from pathlib import Path

from docutils import nodes
from sphinx.application import Sphinx

ROOT = Path(__file__).resolve().parent.parent
START = "docs/README"

project = "clusterd"
project_copyright = ""
html_title = "clusterd"
root_doc = START
extensions = ["myst_parser"]
source_suffix = {".md": "markdown"}
include_patterns = ["*.md", "docs/**.md"]
exclude_patterns = [entry.name for entry in ROOT.iterdir() if entry.is_dir() and entry.name != "docs"]
myst_heading_anchors = 4
highlight_language = "none"
smartquotes = False  # would change -- and quotes in examples
html_theme = "furo"
html_static_path = ["static"]
html_css_files = ["site.css"]
html_copy_source = False
html_show_copyright = False
html_use_index = False


def navigation(text: str, pages: set[str]) -> str:
    """Return the sections of the navigation, one toctree for each."""
    sections: dict[str, list[str]] = {}
    listed = set()
    for heading, title, file in re.findall(r"^## (.+)|^- \[([^]]+)\]\(([^)#]+)\.md\)", text, re.M):
        if heading:
            entries = sections.setdefault(heading, [])
            continue
        page = os.path.normpath(f"docs/{file}")
        listed.add(page)
        entries.append(f"{title} </{page}>")
    sections["Failures"] = [f"/{page}" for page in sorted(pages - listed - {START})]
    return "".join(
        "\n".join(["", "```{toctree}", ":hidden:", f":caption: {heading}", "", *entries, "```", ""])
        for heading, entries in sections.items()
        if entries
    )


def add_navigation(app: Sphinx, page: str, source: list[str]) -> None:
    if page == START:
        source[0] += navigation(source[0], app.env.found_docs)


def mark_long_names(app: Sphinx, page: nodes.document) -> None:
    """Give long names a class, so that only these are broken anywhere in a table."""
    for name in page.findall(nodes.literal):
        if max(map(len, name.astext().split()), default=0) > 24:
            name["classes"].append("long")


def write_start_page(app: Sphinx, failure: Exception | None) -> None:
    """Write an index.html that opens the first page, for web servers and people who open the directory."""
    if not failure:
        target = f"{START}.html"
        page = f'<!doctype html><meta charset="utf-8"><meta http-equiv="refresh" content="0; url={target}">'
        (Path(app.outdir) / "index.html").write_text(f'{page}<title>clusterd</title><a href="{target}">clusterd</a>\n')


def setup(app: Sphinx) -> None:
    app.connect("source-read", add_navigation)
    app.connect("doctree-read", mark_long_names)
    app.connect("build-finished", write_start_page)
