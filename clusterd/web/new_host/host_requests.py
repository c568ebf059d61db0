"""Defines the requests that the setup page sends to its root process (clusterd/web/new_host/setup_page.py).

The page's process runs without privileges and is exposed to the network. The root process therefore accepts only these
requests, and validates every field again before a worker acts on it. Each request and each answer is a line of JSON.
"""

from __future__ import annotations

import ipaddress
from typing import Annotated, Literal

from pydantic import AfterValidator, BaseModel, ConfigDict, Field, StringConstraints, TypeAdapter

from clusterd.admin.cluster import join_info
from clusterd.admin.shared import names
from transport.ids import MAX_LINKS

MAX_REQUEST = 32 * 1024  # bytes
_MAX_SECRET = 128  # characters, as on the command line


def _ip(text: str) -> str:
    ipaddress.ip_address(text)
    if "," in text:  # in the scope of an IPv6 address, where it would start another setting of the link
        raise ValueError("not an IP address")
    return text


def _member(text: str) -> str:
    """Validate an address or a string from `join-info`, and return it unchanged. Raises ValueError."""
    try:
        join_info.decode(text)
    except Exception as error:
        raise ValueError(str(error)) from None
    if text.startswith("-"):
        raise ValueError("not an address")
    return text


def _secret(text: str) -> str:
    if not text.isprintable():
        raise ValueError("control characters are not allowed")
    return text


_Secret = Annotated[str, StringConstraints(max_length=_MAX_SECRET), AfterValidator(_secret)]
_LinkNumber = Annotated[int, Field(ge=0, lt=MAX_LINKS)]


class _Strict(BaseModel):
    model_config = ConfigDict(extra="forbid", frozen=True)


class OwnLink(_Strict):
    """This host's address on a link."""

    address: Annotated[str, StringConstraints(max_length=100), AfterValidator(_ip)]
    priority: Annotated[int, Field(ge=0, le=255)] | None = None


class _Change(_Strict):
    """A request that changes this host.

    links:   this host's address on each link. If empty, the command chooses the addresses.
    dry_run: True to run only the checks and change nothing.
    """

    links: Annotated[dict[_LinkNumber, OwnLink], Field(max_length=MAX_LINKS)] = {}
    dry_run: bool = False

    def _options(self) -> list[str]:
        options = []
        for link, own in sorted(self.links.items()):
            priority = "" if own.priority is None else f",priority={own.priority}"
            options += [f"--link{link}", f"{own.address}{priority}"]
        return options


class Create(_Change):
    """A request to create a cluster with this host as its first node.

    password: the password that is needed to add nodes later, or "" for none.
    """

    kind: Literal["create"] = "create"
    name: Annotated[str, AfterValidator(names.cluster_name)]
    password: _Secret = Field("", repr=False)

    def shown_words(self) -> list[str]:
        """Return the equivalent `clusterctl` arguments. Secrets are omitted, because the command prompts for them."""
        return ["create", self.name, *self._options()]


class Join(_Change):
    """Add this host to a cluster.

    member:      the address of a member, or the string from `clusterctl join-info`.
    secret:      a join token, or the cluster's password.
    code:        the second-factor code of `admin`, used together with the password.
    fingerprint: the fingerprint of the member's certificate. Join tokens and the `join-info` string include it.
    force:       join despite clock differences or a poor network.
    """

    kind: Literal["join"] = "join"
    member: Annotated[str, StringConstraints(max_length=8192), AfterValidator(_member)]
    secret: _Secret = Field(repr=False, min_length=1)
    code: Annotated[str, StringConstraints(pattern=r"^([0-9]{6})?$")] = Field("", repr=False)
    fingerprint: Annotated[str, StringConstraints(pattern=r"^([0-9A-Fa-f]{2}(:[0-9A-Fa-f]{2}){31})?$")] = ""
    force: bool = False

    def shown_words(self) -> list[str]:
        """Return the equivalent `clusterctl` arguments. Secrets are omitted, because the command prompts for them."""
        fingerprint = ["--fingerprint", self.fingerprint] if self.fingerprint else []
        return ["join", self.member, *self._options(), *fingerprint, *(["--force"] if self.force else [])]


class ListNetworks(_Strict):
    """Measure this host's networks, and search them for clusters."""

    kind: Literal["networks"] = "networks"


Request = Create | Join | ListNetworks
_READER: TypeAdapter[Request] = TypeAdapter(Annotated[Request, Field(discriminator="kind")])


def read_request(line: bytes) -> Request:
    """Parse a request. Raises pydantic's ValidationError."""
    return _READER.validate_json(line)
