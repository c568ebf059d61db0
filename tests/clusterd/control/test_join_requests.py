"""Requests of joining hosts, which strangers can send through the web service."""

from __future__ import annotations

from typing import Any

import pytest
from pydantic import ValidationError

from clusterd.control.requests.joining import JoinCheck


def join_request(address: str) -> dict[str, Any]:
    return {"address": "10.0.0.4", "secret": "s", "name": "hp4", "links": {"0": address}, "version": "0.1", "skew": 0.0}


@pytest.mark.parametrize("address", ["10.0.0.4", "fd00::4", "fe80::4%eth0"])
def test_ip_addresses_of_links_are_accepted(address: str):
    """IPv6 addresses may have a scope."""
    assert JoinCheck.model_validate(join_request(address)).joining_host().links == {0: address}


@pytest.mark.parametrize(
    "address",
    [
        "10.0.0.4%\n  }\n  node {\n    nodeid: 9\n    quorum_votes: 5",  # it is written into corosync.conf
        "fe80::4%eth0\n    quorum_votes: 5",
        "fe80::4%{",
        "slow.example",  # every member sends to it: none of them is to wait for a resolver
        "10.0.0.4%slow.example",
    ],
)
def test_anything_but_an_ip_address_is_refused(address: str):
    """Any other text is refused, because addresses are written to corosync.conf, and a name lookup could block every
    member."""
    with pytest.raises(ValidationError, match="expected a link number and its IP address"):
        JoinCheck.model_validate(join_request(address))
