"""Reads and writes the replicated files. File content is sent unencoded, and the ETag is the file's revision."""

from __future__ import annotations

import re
from typing import Any

from starlette.requests import Request
from starlette.responses import JSONResponse, Response

from clusterd.client import Conflict, UsageError
from clusterd.control.requests.files import Cat, CompareAndSet, List, Put, Remove, Stat, Transaction
from clusterd.web.api.arguments import parse_query, read_key, read_query
from clusterd.web.api.body import Body
from clusterd.web.api.gateway import Gateway
from clusterd.web.api.refusals import HEADERS, Refusal, changed_meanwhile
from clusterd.web.file_response import BINARY, file_response

CACHED = {"cache-control": "private, no-cache"}
"""Clients may keep a file, but have to ask whether it has changed."""
_TAG = re.compile(r'(?:W/)?"([0-9]{1,19})"')  # proxies that compress responses make the tags weak


async def read(request: Request, cluster: Gateway, path: str) -> Response:
    """Return a file, or a page of a directory."""
    query = read_query(request)
    of_files: dict[str, list[str]] = {name: query.pop(name) for name in ("linearizable", "timeout") if name in query}
    listing = parse_query(List.operation, query, {"path": path})
    reading = parse_query(Cat.operation, of_files, {"path": path or "any"})
    path = listing["path"]
    entry = await cluster.call(Stat.operation, {"path": path}) if path else None
    if entry is None or entry["type"] == "dir":
        page = await cluster.call(List.operation, listing)
        return _evaluate(request, path, page["revision"]) or JSONResponse(page, headers=_tagged(page["revision"]))
    known = _evaluate(request, path, entry["revision"])
    if known is not None:
        return known
    if request.method == "HEAD":
        headers = {**_tagged(entry["revision"]), "content-length": str(entry["size"])}
        return Response(media_type=BINARY, headers=headers)
    file = await cluster.call(Cat.operation, {**reading, "path": path})
    return file_response(file["data"], _tagged(file["revision"]))


async def write(request: Request, cluster: Gateway, path: str, body: Body) -> Response:
    """Write a whole file, if the request's condition is met."""
    arguments = parse_query(Put.operation, read_query(request), {"path": path, "data": ""})
    expected, ident = _expected_revision(request), read_key(request)
    arguments["data"] = await body.read((await cluster.connect()).max_file_bytes)
    if expected is None:
        written = await cluster.call(Put.operation, arguments, ident)
    else:
        try:
            written = await cluster.call(CompareAndSet.operation, {**arguments, "revision": expected}, ident)
        except Conflict as error:
            raise _as_condition(error) from None
    return JSONResponse(written, headers={**HEADERS, "etag": f'"{written["revision"]}"'})


async def remove(request: Request, cluster: Gateway, path: str) -> Response:
    """Remove a file or directory, if the request's condition is met."""
    arguments = parse_query(Remove.operation, read_query(request), {"path": path})
    expected, ident = _expected_revision(request), read_key(request)
    if expected is None:
        return JSONResponse(await cluster.call(Remove.operation, arguments, ident), headers=HEADERS)
    seconds = {"timeout": arguments.pop("timeout")} if "timeout" in arguments else {}
    change = {"conditions": {arguments["path"]: expected}, "parts": [{"op": "rm", **arguments}], **seconds}
    try:
        done = await cluster.call(Transaction.operation, change, ident)
    except Conflict as error:
        raise _as_condition(error) from None
    return JSONResponse({"path": arguments["path"], "revision": done["revision"]}, headers=HEADERS)


def _expected_revision(request: Request) -> int | None:
    """Return the revision that the request requires: 0 for "must not exist", None for any. Raises UsageError."""
    match, none = (request.headers.get(name) for name in ("if-match", "if-none-match"))
    if none is not None:
        if match is not None or none.strip() != "*" or request.method != "PUT":
            raise UsageError("If-None-Match: only `*` is possible, to create a file that does not exist")
        return 0
    return None if match is None else _parse_tag(match)


def _parse_tag(text: str) -> int:
    found = _TAG.fullmatch(text.strip())
    if found is None:
        raise UsageError("If-Match: expected one ETag, as in an earlier response")
    return int(found[1])


def _as_condition(error: Conflict) -> Exception:
    """Convert a revision conflict to HTTP 412 (Precondition Failed). Return any other conflict unchanged."""
    return error if error.current_revision is None else Refusal(412, error)


def _evaluate(request: Request, path: str, revision: int) -> Response | None:
    """Evaluate If-Match and If-None-Match. Return a 304 response if the client already has this revision, else None.

    Raises Refusal if If-Match names another revision.
    """
    match, none = (request.headers.get(name) for name in ("if-match", "if-none-match"))
    if match is not None and match.strip() != "*" and _parse_tag(match) != revision:
        raise changed_meanwhile(path, revision)
    if none is not None and (none.strip() == "*" or str(revision) in _TAG.findall(none)):
        return Response(status_code=304, headers=_tagged(revision))
    return None


def _tagged(revision: Any) -> dict[str, str]:
    return {**CACHED, "etag": f'"{revision}"'}
