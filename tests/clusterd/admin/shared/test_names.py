"""Names, link addresses and durations on the command line."""

import pytest

from clusterd.admin.shared import names
from clusterd.admin.shared.names import LinkAddress
from clusterd.text import parse_duration


@pytest.mark.parametrize("text", ["a", "A1", "prod-central", "1", "a--b", "x" * 15])
def test_valid_cluster_names(text: str):
    """A cluster's name has up to 15 letters, digits and hyphens (requirement 38)."""
    assert names.cluster_name(text) == text


@pytest.mark.parametrize("text", ["", "-a", "a-", "a.b", "a_b", "a b", "ä", "x" * 16, "a\n"])
def test_invalid_cluster_names(text: str):
    """Any other name is refused (requirement 38)."""
    with pytest.raises(ValueError, match="a cluster's name"):
        names.cluster_name(text)


@pytest.mark.parametrize(
    "text, found",
    [
        ("10.10.10.1", LinkAddress("10.10.10.1")),
        ("10.10.10.1,priority=15", LinkAddress("10.10.10.1", 15)),
        ("priority=0,address=fd00::1", LinkAddress("fd00::1", 0)),
        ("hp1.example", LinkAddress("hp1.example")),
        ("fe80::1%eth0", LinkAddress("fe80::1%eth0")),
    ],
)
def test_link_addresses(text: str, found: LinkAddress):
    """A link is given as `10.10.10.1,priority=15` (requirement 160)."""
    assert names.link_address(text) == found


@pytest.mark.parametrize(
    "text, reason",
    [
        ("", "address is missing"),
        ("priority=3", "address is missing"),
        ("10.0.0.300", "neither an IP address nor a host name"),
        ("bad host", "neither an IP address nor a host name"),
        ("10.0.0.1,priority=256", "0 to 255"),
        ("10.0.0.1,priority=-1", "0 to 255"),
        ("10.0.0.1,10.0.0.2", "address is specified twice"),
        ("10.0.0.1,mtu=9000", "unknown key 'mtu'"),
    ],
)
def test_errors_in_link_addresses(text: str, reason: str):
    """The error names the invalid part."""
    with pytest.raises(ValueError, match=reason):
        names.link_address(text)


def test_durations():
    """A duration without a unit is in seconds."""
    assert [parse_duration(text) for text in ("90", "90s", "10m", "2h", "1d")] == [90, 90, 600, 7200, 86400]
    for text in ("", "0", "-1", "1w", "1.5h"):
        with pytest.raises(ValueError, match="expected a duration"):
            parse_duration(text)
