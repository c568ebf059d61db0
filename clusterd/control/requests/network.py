"""Declares the operations that measure networks."""

from __future__ import annotations

from typing import Annotated

from pydantic import Field, field_validator

from clusterd.config.values import parse_ip
from clusterd.control.requests.base import Request, Seconds, operation
from clusterd.control.responses import device, network
from transport.ids import MAX_LINKS, MAX_RING_MEMBERS
from transport.probe.prober import MAX_SECONDS as MAX_PROBED

ProbeSecret = Annotated[bytes, Field(min_length=10, max_length=64)]


@operation("ports", "read", network.Ports, http="GET /ports")
class ListPorts(Request):
    """List the addresses at which the node receives datagrams from the others."""


class Target(Request):
    name: str = Field(max_length=253)
    address: str = Field(max_length=64)
    port: int = Field(ge=1, le=65535)
    link: int = Field(ge=0, lt=MAX_LINKS)

    @field_validator("address")
    @classmethod
    def _numeric(cls, text: str) -> str:
        found = parse_ip(text)
        if found is None:
            raise ValueError("an IP address is required, not a host name")
        return found


@operation("probe_members", "write", network.Probes, unrecorded="only measures")
class ProbeMembers(Request):
    """Measure the paths to all nodes.

    seconds: how long to measure each path.
    """

    seconds: float = Field(default=1.0, gt=0, le=MAX_PROBED)


@operation("probe", "owner", network.Probes, unrecorded="only measures")
class Probe(ProbeMembers):
    """Measure the paths to other hosts.

    secret: the secret with which the probes must be signed.
    """

    targets: list[Target] = Field(min_length=1, max_length=MAX_RING_MEMBERS * MAX_LINKS)
    secret: ProbeSecret


@operation("probe_listen", "owner", network.ProbesHeard, unrecorded="only measures")
class ProbeListen(Request):
    """Answer network measurement probes from other hosts.

    secret:  only probes signed with this secret are answered.
    seconds: how long to keep answering.
    once:    whether to stop after the first measurement.
    """

    secret: ProbeSecret
    seconds: Seconds
    once: bool = False


@operation("qdevice_check", "owner", device.ArbiterPaths, unrecorded="only measures")
class DeviceCheck(Request):
    """Test whether every member can connect to an arbiter."""

    host: str = Field(min_length=1, max_length=253)
    port: int = Field(ge=1, le=65535)
