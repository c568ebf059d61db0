"""Codes, links and ports on the command line of `clusterctl link check`."""

from __future__ import annotations

import pytest

from clusterd.netcheck import one_time_code, ports


def test_a_code_can_be_typed_in_several_ways():
    """Lower case, blanks, missing dashes and similar characters are accepted."""
    code = one_time_code.create_code()
    assert one_time_code.parse_code(code) == code != one_time_code.create_code()
    assert one_time_code.parse_code(f" {code.replace('-', ' ').lower()}\n") == code
    assert one_time_code.parse_code("OIL0-0000-0000-0000") == "0110-0000-0000-0000"
    assert one_time_code.code_secret(code) == one_time_code.code_secret(one_time_code.parse_code(code.replace("-", "")))


@pytest.mark.parametrize("text", ["", "A7QM", "A7QM-3FDA-9XWE-R2T", "A7QM-3FDA-9XWE-R2TU", "A7QM-3FDA-9XWE-R2TPP"])
def test_a_wrong_code_is_not_repeated(text: str):
    """The error does not contain the code: errors are often logged, and the code may be almost correct."""
    with pytest.raises(ValueError, match="letters and digits") as caught:
        one_time_code.parse_code(text)
    assert not text or text not in str(caught.value)


def test_links_and_ports():
    """Link K uses port 5405 + K. Other ports get the free link numbers."""
    assert ports.parse_links("0,1") == {0: 5405, 1: 5406}
    assert ports.parse_links("2-3") == {2: 5407, 3: 5408}
    assert ports.parse_ports("5405-5412") == {link: 5405 + link for link in range(8)}
    assert ports.parse_ports("5406,6000") == {0: 6000, 1: 5406}


@pytest.mark.parametrize("text", ["", "a", "8", "1-", "3-1", "-1", "0,,1", "999999"])
def test_invalid_links(text: str):
    """Anything but link numbers from 0 to 7 is an error."""
    with pytest.raises(ValueError, match="links from 0 to 7"):
        ports.parse_links(text)


@pytest.mark.parametrize("text", ["0", "1-9", "70000", "1,2,3,4,5,6,7,8,9", "1-99999999999"])
def test_invalid_ports(text: str):
    """More than eight ports or an invalid port is an error."""
    with pytest.raises(ValueError, match="up to 8 ports"):
        ports.parse_ports(text)
