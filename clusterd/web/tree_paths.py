"""Extracts file paths of the replicated tree from URLs such as `/files/nodes/hp1`. Private files are refused."""

from __future__ import annotations

import shlex
from collections.abc import Mapping
from typing import Any

from starlette.convertors import StringConvertor, register_url_convertor
from starlette.requests import Request

from cfs.limits import CEILINGS, PATH_BYTES
from cfs.tree.paths import normalize
from cfs.tree.permissions import is_key, is_private
from clusterd.client import Denied, UsageError


class TreePath(StringConvertor):
    """A route converter for paths in the replicated tree. Unlike Starlette's `path`, it also matches line breaks."""

    regex = "(?s:.*)"


def register() -> None:
    """Enable routes such as `/files/{path:tree}`."""
    register_url_convertor("tree", TreePath())


def is_secret(path: str) -> bool:
    """Return True for a path that no page shows, not even to an administrator."""
    return is_private(path) or is_key(path)


def tree_path(request: Request) -> str:
    """Return the normalized tree path from the request's URL.

    Raises UsageError if the path is invalid or too long. Raises Denied if it refers to a private file.
    """
    return normal_path(request.path_params.get("path", ""))


def normal_path(path: str) -> str:
    """Normalize a tree path in the same way as the daemon.

    Raises UsageError if the path is invalid or too long. Raises Denied if it refers to a private file.
    """
    try:
        path = normalize(path)
    except ValueError as error:
        raise UsageError(str(error)) from None
    if len(path) > PATH_BYTES or path.count("/") >= CEILINGS.depth:
        raise UsageError("this path is too long")
    if is_secret(path):
        raise Denied(f"{path}: private files are not shown in the browser", "use `clusterctl fs` on a node")
    return path


def describe_path(path: str) -> Mapping[str, Any]:
    """Return the template variables for a page's breadcrumbs: the name and full path of each component of `path`."""
    parts = path.split("/") if path else []
    above = [(name, "/".join(parts[: place + 1])) for place, name in enumerate(parts)]
    return {"path_shown": path, "above": above}


def fs_command(action: str, *paths: str, options: tuple[str, ...] = ()) -> str:
    """Return the command line for an action, such as `clusterctl fs edit PATH`."""
    end = ["--"] if any(one.startswith("-") for one in paths) else []
    return shlex.join(["clusterctl", "fs", action, *options, *end, *paths])
