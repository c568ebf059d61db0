"""Declares the operations of joining hosts, which the web service forwards."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Annotated, Literal

from pydantic import AfterValidator, BaseModel, Field, model_validator

from clusterd.config import storage_file
from clusterd.config.joining_guests import MAX_DISKS, MAX_GUESTS
from clusterd.config.values import is_address, parse_ip
from clusterd.control.codes import CHANGE_TIMEOUT
from clusterd.control.requests.base import MAX_CODE, MAX_PAGE, MAX_SECRET, Change, Request, Seconds, operation
from clusterd.control.responses import cluster, network
from transport.ids import MAX_LINKS, MAX_NODE_ID, NodeId

NODE_NAME = "^[A-Za-z0-9]([A-Za-z0-9-]*[A-Za-z0-9])?$"


def _is_ip(text: str) -> bool:
    return is_address(text) and parse_ip(text) is not None


def _check_value(text: str) -> str:
    if not text or text != text.strip() or not text.isprintable():
        raise ValueError("expected one line of printable text")
    return text


class JoiningGuest(BaseModel):
    """A guest of a joining host.

    folder: the directory of its file.
    digest: see clusterd/config/joining_guests.py.
    disks:  ids of its first disks on shared storages (clusterd/config/storage_file.py).
    """

    model_config = Request.model_config
    id: int = Field(ge=1, lt=1 << 32)
    folder: Literal["qemu-server", "lxc", "openvz"]
    digest: str = Field(max_length=64)
    disks: list[Annotated[str, Field(max_length=64)]] = Field(max_length=MAX_DISKS)


class JoiningStorage(BaseModel):
    """A section of a joining host's storage.cfg. No part can begin another line. used: True if a guest needs it."""

    model_config = Request.model_config
    kind: str = Field(pattern="^[a-z0-9]{1,32}$")
    values: dict[
        Annotated[str, Field(pattern="^[A-Za-z0-9_-]{1,64}$")],
        Annotated[str, Field(max_length=4096), AfterValidator(_check_value)],
    ] = Field(max_length=64)
    used: bool


class HostBelongings(BaseModel):
    """The guests and storages that a host brings into the cluster."""

    model_config = Request.model_config
    guests: list[JoiningGuest] = Field(max_length=MAX_GUESTS)
    storages: dict[Annotated[str, Field(pattern=f"^{storage_file.NAME}$")], JoiningStorage] = Field(max_length=64)

    @model_validator(mode="after")
    def _unique(self) -> HostBelongings:
        if len({guest.id for guest in self.guests}) < len(self.guests):
            raise ValueError("guests: an ID is listed twice")
        return self


@dataclass(frozen=True, slots=True)
class JoiningHost:
    """The properties of a joining host, as reported by that host.

    links:    link -> the host's address on that link.
    identity: the public half of the host's identity key; empty if the host is only being checked.
    nodeid:   None if the cluster should choose it.
    skew:     seconds by which the host's clock is ahead of this node's.
    guests:   ids of virtual machines and containers configured on the host.
    belongings: the guests and storages that the host brings along; None if it has not described them.
    """

    name: str
    links: Mapping[int, str]
    identity: bytes = b""
    nodeid: NodeId | None = None
    version: str = ""
    skew: float = 0.0
    guests: tuple[int, ...] = ()
    belongings: HostBelongings | None = None
    site: str = ""


@operation("join_check", "web", cluster.JoinCheck, unrecorded="only checks")
class JoinCheck(Request):
    """Check whether a host can join the cluster.

    address: the address from which the host connected.
    secret:  a one-time token or the cluster's password.
    code:    the second-factor code of the user `admin`. It applies only if `secret` is the password.
    links:   link -> IP address. The addresses are written to corosync.conf and used without a name lookup.
    skew:    seconds by which the host's clock is ahead of this node's.
    level:   the highest store level that the host supports (cfs/limits.py); ignored.
    """

    timeout: Seconds = 10.0
    address: str = Field(max_length=64)
    secret: str = Field(max_length=MAX_SECRET, repr=False)
    code: str = Field(default="", max_length=MAX_CODE, repr=False)
    name: str = Field(pattern=NODE_NAME, max_length=63)
    links: dict[str, Annotated[str, Field(max_length=64)]] = Field(max_length=MAX_LINKS)
    identity: str = Field(default="", pattern="^([0-9a-f]{64})?$")
    nodeid: int | None = Field(default=None, ge=1, le=MAX_NODE_ID)
    version: str = Field(max_length=64)
    skew: float
    guests: list[int] = Field(default_factory=list, max_length=MAX_PAGE)
    level: int = Field(default=0, ge=0, le=255)
    belongings: HostBelongings | None = None
    site: str = Field(default="", pattern=f"^$|{NODE_NAME}", max_length=63)

    @model_validator(mode="after")
    def _addresses(self) -> JoinCheck:
        for link, address in self.links.items():
            if not (link.isdecimal() and link.isascii() and int(link) < MAX_LINKS) or not _is_ip(address):
                raise ValueError(f"links: expected a link number and its IP address, not {link!r}: {address!r}")
        return self

    def joining_host(self) -> JoiningHost:
        links = {int(link): address for link, address in sorted(self.links.items())}
        identity = bytes.fromhex(self.identity)
        guests = tuple(self.guests if self.belongings is None else (one.id for one in self.belongings.guests))
        return JoiningHost(
            self.name,
            links,
            identity,
            self.nodeid,
            self.version,
            self.skew,
            guests,
            belongings=self.belongings,
            site=self.site,
        )


@operation("join_measure", "web", network.JoinProbes, unrecorded="only measures")
class JoinMeasure(JoinCheck):
    """Measure the paths to the joining host.

    probe: the secret, in hex, with which probes to the host must be signed.
    """

    timeout: Seconds = CHANGE_TIMEOUT
    probe: str = Field(pattern="^([0-9a-f]{2}){10,64}$", repr=False)


@operation("join", "web", cluster.Joined, unrecorded="writes its own entry, with the node's id")
class Join(JoinCheck, Change):
    """Add the joining host to the cluster.

    ticket: a secret that allows the host to cancel its join.
    by:     the user who started the join on the host.
    force:  whether to ignore problems that can be overridden.
    """

    timeout: Seconds = CHANGE_TIMEOUT
    identity: str = Field(pattern="^[0-9a-f]{64}$")
    ticket: str = Field(min_length=32, max_length=64, repr=False)
    by: str = Field(default="", max_length=128)
    force: bool = False


@operation("join_back", "web", cluster.TakenBack, unrecorded="writes its own entry")
class JoinBack(Change):
    """Cancel a host's join. The host must present the secret ticket that it chose when it asked to join."""

    name: str = Field(pattern=NODE_NAME, max_length=63)
    ticket: str = Field(max_length=64, repr=False)
