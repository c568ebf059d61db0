"""Translates the forms of the setup page to requests."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, NamedTuple, TypeVar

from pydantic import BaseModel, ValidationError

from clusterd.admin.cluster import join_info
from clusterd.auth import tokens
from clusterd.client import UsageError
from clusterd.control.errors import first_problem
from clusterd.web.new_host.host_requests import Create, Join

LINK, PRIORITY = "link ", "priority "
"""Start of the names of the fields that set the link of an address, and its priority."""
_Model = TypeVar("_Model", bound=BaseModel)


class Invitation(NamedTuple):
    """The cluster member to contact and the join token, as found in a pasted invitation. Either may be empty.

    member: the member's address, or the string from `clusterctl join-info`.
    """

    member: str = ""
    token: str = ""


def find_invitation(text: str) -> Invitation:
    """Extract the cluster member to contact and the join token from pasted text.

    The text may be the output of `clusterctl node invite`, for example.
    """
    words = [word.strip("'\"`") for word in text.split()]
    token = next((word.upper() for word in words if tokens.is_token(word.upper())), "")
    others = [word for word in words if word.upper() != token]
    if info := next((word for word in others if _is_join_info(word)), ""):
        return Invitation(info, token)
    for verb in ("join", "add"):  # the command that `node invite` prints, or that of pvecm
        if verb in others[:-1]:
            return Invitation(others[others.index(verb) + 1], token)
    return Invitation("".join(others), token)


def _is_join_info(word: str) -> bool:
    try:
        return bool(join_info.decode(word).fingerprint)
    except UsageError:
        return False


def read_links(form: Mapping[str, str]) -> dict[str, Any]:
    """Return the selected links with their addresses. Raises UsageError if two addresses have the same link."""
    found: dict[str, Any] = {}
    for name, link in form.items():
        if name.startswith(LINK) and link:
            address = name.removeprefix(LINK)
            if link in found:
                raise UsageError(f"link {link} has two addresses, {found[link]['address']} and {address}")
            found[link] = {"address": address, "priority": form.get(f"{PRIORITY}{address}") or None}
    return found


def read_create(form: Mapping[str, str], dry_run: bool) -> Create:
    """Return the request that creates a cluster. A dry run needs no password. Raises UsageError."""
    password = "" if dry_run else form.get("password", "")
    return _model(
        Create, {"name": form.get("name", "").strip(), "links": read_links(form), "password": password}, dry_run
    )


def read_join(form: Mapping[str, str]) -> Join:
    """Return the request that checks whether this host can join. Raises UsageError."""
    copied = find_invitation(form.get("invitation", ""))
    member = copied.member or form.get("member", "")
    secret = copied.token or form.get("password", "")
    if not member:
        raise UsageError("the address of a member is missing", "select the cluster, or enter an address")
    if not secret:
        raise UsageError("the token is missing", "enter one from `clusterctl node invite`, or the cluster's password")
    fields = {
        "member": member,
        "secret": secret,
        "code": "" if copied.token else "".join(form.get("code", "").split()),
        "fingerprint": form.get("fingerprint", "").strip(),
        "force": "force" in form,
        "links": read_links(form),
    }
    return _model(Join, fields, dry_run=True)


def _model(kind: type[_Model], fields: Mapping[str, Any], dry_run: bool) -> _Model:
    try:
        return kind.model_validate({**fields, "dry_run": dry_run})
    except ValidationError as error:
        raise UsageError(first_problem("the form", error)) from None
