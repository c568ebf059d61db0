"""Lists the routes of the file browser. The URL path names the file, and a query parameter selects the action.

/files/PATH                 the file or directory
/files/PATH?download        the file's content
/files/PATH?edit=REVISION   change the file
/files/PATH?since=REVISION  compare an earlier version with the current one
/files/DIRECTORY?new        create a file
/files?quarantine           the quarantined data of this node
/files?quarantine=ID        the files of one item
/files/PATH?quarantine=ID   the content of a quarantined file, with a button to restore it
"""

from __future__ import annotations

from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import BaseRoute, Route

from clusterd.client import AsyncClient
from clusterd.web import tree_paths
from clusterd.web.callers import Callers
from clusterd.web.commands import Commands
from clusterd.web.pages import files, quarantine
from clusterd.web.pages.file_editor import FileEditor
from clusterd.web.pages.file_versions import FileVersions
from clusterd.web.pages.page import Page


def routes(callers: Callers, service: AsyncClient, commands: Commands) -> list[BaseRoute]:
    tree_paths.register()
    editor = FileEditor()
    shown = Page(callers, service, "files.html", files.load)
    edited = Page(callers, service, "edit_file.html", editor.load, editor.keep)
    quarantined = Page(callers, service, "quarantine.html", quarantine.load)
    compared = Page(callers, service, "file_versions.html", FileVersions(commands).load)

    async def respond(request: Request) -> Response:
        actions = request.query_params.keys()
        page = edited if actions & {"edit", "new"} else compared if "since" in actions else shown
        page = quarantined if "quarantine" in actions else page
        return await page.show(request)

    return [
        Route("/files", respond, methods=["GET", "POST"]),
        Route("/files/{path:tree}", respond, methods=["GET", "POST"]),
    ]
