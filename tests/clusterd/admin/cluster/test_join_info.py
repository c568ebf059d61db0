"""The string that a new host needs to find a cluster. Test numbers: tests/proxmox-manual.md."""

from __future__ import annotations

import base64
import json

import pytest

from clusterd.admin.cluster import join_info
from clusterd.admin.cluster.join_info import JoinInfo
from clusterd.client import UsageError

FOUND = JoinInfo("192.0.2.1", 8006, ":".join(["AB"] * 32), "prod", {0: "192.0.2.1", 1: "198.51.100.1"})


def test_r064_the_string_says_all_that_is_needed() -> None:
    """The string contains the address, certificate fingerprint and links of a member."""
    assert join_info.decode(FOUND.encode()) == FOUND


def test_r065_no_secret_is_in_it() -> None:
    """The string has only four fields, none of which has to be kept secret."""
    told = json.loads(base64.b64decode(FOUND.encode()))
    assert sorted(told) == ["fingerprint", "ipAddress", "peerLinks", "totem"]


@pytest.mark.parametrize("change", [lambda text: text[:-3], lambda text: "x" + text, lambda text: "not at all"])
def test_r063_an_incomplete_string_is_refused(change) -> None:  # type: ignore[no-untyped-def]
    """A damaged string causes an error with a hint, and is never mistaken for a host name."""
    with pytest.raises(UsageError, match="neither an address nor a complete string") as refused:
        join_info.decode(change(FOUND.encode()))
    assert refused.value.hint == "copy the whole string"


def test_r061_line_breaks_are_ignored() -> None:
    """Line breaks in the string are ignored, because a mail program may have wrapped it."""
    text = FOUND.encode()
    assert join_info.decode(f"{text[:76]}\n {text[76:]}\n") == FOUND


@pytest.mark.parametrize(
    "text, found",
    [
        ("192.0.2.1", JoinInfo("192.0.2.1")),
        ("192.0.2.1:443", JoinInfo("192.0.2.1", 443)),
        ("hp1.example", JoinInfo("hp1.example")),
        ("fd00::1", JoinInfo("fd00::1")),
        ("[fd00::1]:443", JoinInfo("fd00::1", 443)),
    ],
)
def test_r074_an_address_or_a_name_is_enough(text: str, found: JoinInfo) -> None:
    """Instead of the string, the address or host name of any member can be given, with an optional port."""
    assert join_info.decode(text) == found
