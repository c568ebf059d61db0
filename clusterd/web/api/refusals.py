"""Defines the errors of the HTTP API: the error object of `clusterctl --json`, with an HTTP status."""

from __future__ import annotations

import json
from collections.abc import Mapping

from starlette.responses import Response

from clusterd.client import ClientError, Conflict, Failed, LimitExceeded, NotFound, UsageError
from clusterd.web.joining import HTTP_STATUS

HEADERS = {"cache-control": "no-store"}


class Refusal(Exception):  # noqa: N818  an answer, which may be the fault of nobody
    """Raised to answer a request with an error and an explicit HTTP status, instead of the error's default status."""

    def __init__(self, status: int, error: ClientError, headers: Mapping[str, str] | None = None) -> None:
        super().__init__(error.message)
        self.status = status
        self.error = error
        self.headers = headers or {}


def unauthorized(error: ClientError) -> Refusal:
    """Refuse a request without a valid credential."""
    return Refusal(401, error, {"www-authenticate": 'Bearer realm="clusterd"'})


def no_such_path(path: str) -> Refusal:
    return Refusal(404, NotFound(f"{path[:200]!a}: the API has no such path", "see /api/v1/ for all paths"))


def wrong_method(method: str, allowed: list[str]) -> Refusal:
    text = f"{method[:20]!a} is not allowed here; allowed methods: {', '.join(allowed)}"
    return Refusal(405, UsageError(text, "see /api/v1/"), {"allow": ", ".join(allowed)})


def too_large(most: int) -> Refusal:
    return Refusal(413, LimitExceeded(f"the request's body is larger than {most} bytes", "nothing was changed"))


def wrong_type(expected: str) -> Refusal:
    return Refusal(415, UsageError("the request has the wrong content type", f"use `Content-Type: {expected}`"))


def precondition_failed(error: ClientError) -> Refusal:
    """Refuse a request whose If-Match or If-None-Match is not met."""
    return Refusal(412, error)


def changed_meanwhile(path: str, current: int) -> Refusal:
    text = f"{path}: the current revision is {current}"
    return precondition_failed(Conflict(text, "read the current state, then retry", current_revision=current))


def history_gone(error: ClientError) -> Refusal:
    """Refuse a watch whose starting revision is no longer in the history."""
    hint = "read the files again, then watch from their revision"
    return Refusal(410, Failed(error.message, hint, error.node, **error.details))


def status_of(error: ClientError) -> int:
    """Return the HTTP status for an error from the daemon.

    The generic code FAILED with an errno name means that the state of the cluster prevents the operation (409).
    Internal errors have the same code, but no errno name.
    """
    if error.code == "FAILED" and "errno" in error.details:
        return 409
    return HTTP_STATUS.get(error.code, 500)


def error_response(error: ClientError, status: int, headers: Mapping[str, str] | None = None) -> Response:
    text = json.dumps({"error": error.as_dict()})  # as ASCII, because it may quote invalid text of the request
    return Response(text, status, {**HEADERS, **(headers or {})}, "application/json")
