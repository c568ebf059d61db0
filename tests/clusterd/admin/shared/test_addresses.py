"""This host's address on each link. The numbers in the test names refer to tests/proxmox-manual.md."""

from __future__ import annotations

import pytest

from clusterd.admin.shared import addresses
from clusterd.admin.shared.names import LinkAddress
from clusterd.client import UsageError
from clusterd.config.values import parse_ip
from clusterd.host import resolver
from clusterd.host.interfaces import InterfaceAddress

HERE = [
    InterfaceAddress("lo", "127.0.0.1", 8),
    InterfaceAddress("eth0", "192.0.2.1", 24),
    InterfaceAddress("eth1", "198.51.100.1", 24),
]
NAMES = {"hp1": "192.0.2.1", "loop": "127.0.1.1", "elsewhere": "203.0.113.9"}


@pytest.fixture(autouse=True)
def host(monkeypatch: pytest.MonkeyPatch) -> None:
    """Simulate a host with two network cards, and a resolver that knows three names."""
    monkeypatch.setattr(addresses, "list_addresses", lambda: HERE)
    monkeypatch.setattr(addresses, "resolve_address", lambda name, _: parse_ip(name) or NAMES.get(name))
    monkeypatch.setattr(resolver, "is_local", lambda ip: ip in {one.ip for one in HERE})


@pytest.mark.parametrize(
    "name, reason",
    [
        ("loop", "this host's name, loop, resolves to 127.0.1.1, a loopback address, which other hosts cannot reach"),
        ("elsewhere", "this host's name, elsewhere, resolves to 203.0.113.9, which is not an address of this host"),
        ("nobody", "this host's name, nobody, does not resolve"),
    ],
)
def test_r030_a_host_name_without_a_usable_address_is_an_error(name: str, reason: str) -> None:
    """The error explains why the host's name cannot be used, and lists the usable addresses."""
    with pytest.raises(UsageError, match=reason) as refused:
        addresses.resolve_own_links({}, name)
    assert refused.value.hint == "add --link0 with one of 192.0.2.1 (eth0), 198.51.100.1 (eth1)"


@pytest.mark.parametrize("name", ["loop", "nobody"])
def test_a_host_with_one_address_needs_no_name(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """Debian's installer maps the name to 127.0.1.1."""
    monkeypatch.setattr(addresses, "list_addresses", lambda: HERE[:2])
    assert addresses.resolve_own_links({}, name) == {0: LinkAddress("192.0.2.1")}


@pytest.mark.parametrize("name", ["loop", "elsewhere", "nobody"])
def test_the_user_chooses_among_several_addresses(name: str) -> None:
    """Without a choice, the error is the same as without a terminal."""
    links = addresses.resolve_own_links({}, name, choose=lambda reason, usable: usable[1].ip)
    assert links == {0: LinkAddress("198.51.100.1")}
    with pytest.raises(UsageError, match=name):
        addresses.resolve_own_links({}, name, choose=lambda reason, usable: "")


def test_r041_link_0_uses_the_address_of_the_hosts_name() -> None:
    """Without options, link 0 uses the address that the host's name resolves to."""
    assert addresses.resolve_own_links({}, "hp1") == {0: LinkAddress("192.0.2.1")}


def test_r155_a_name_is_stored_as_its_present_address() -> None:
    """The configuration contains the address of a given host name, not the name."""
    assert addresses.resolve_own_links({1: LinkAddress("hp1", 20)}, "hp1") == {1: LinkAddress("192.0.2.1", 20)}


@pytest.mark.parametrize(
    "given, reason",
    [
        ({0: "203.0.113.9"}, "--link0: 203.0.113.9 is not an address of this host"),
        ({1: "elsewhere"}, r"--link1: 203.0.113.9 \(the address of elsewhere\) is not an address of this host"),
        ({0: "fe80::1%gone0"}, "--link0: fe80::1%gone0: this host has no interface gone0"),
        ({1: "nobody"}, "--link1: nobody does not resolve on this host"),
        ({0: "192.0.2.1", 1: "hp1"}, "--link1: 192.0.2.1 is already used by link 0"),
    ],
)
def test_unusable_link_addresses_are_refused(given: dict[int, str], reason: str) -> None:
    """The error names the link and the address."""
    with pytest.raises(UsageError, match=reason):
        addresses.resolve_own_links({link: LinkAddress(address) for link, address in given.items()}, "hp1")


def test_the_hint_names_the_option_with_the_wrong_address() -> None:
    """An error about link 1 does not suggest another address for link 0."""
    with pytest.raises(UsageError) as refused:
        addresses.resolve_own_links({0: LinkAddress("192.0.2.1"), 1: LinkAddress("203.0.113.9")}, "hp1")
    assert refused.value.hint.startswith("add --link1 with one of ")


def test_a_temporary_address_is_neither_offered_nor_accepted(monkeypatch: pytest.MonkeyPatch) -> None:
    own = [InterfaceAddress("eth0", "2001:db8::77", 64, temporary=True), InterfaceAddress("eth0", "2001:db8::1", 64)]
    monkeypatch.setattr(addresses, "list_addresses", lambda: own)
    monkeypatch.setattr(resolver, "is_local", lambda ip: True)
    assert addresses.default_address("nobody", "ipv4-6") == "2001:db8::1"
    with pytest.raises(UsageError, match="is a temporary address") as caught:
        addresses.resolve_own_links({0: LinkAddress("2001:db8::77")}, "hp1")
    assert caught.value.hint == "add --link0 2001:db8::1"
