"""Parses links and their UDP ports given on the command line. Link K uses port 5405 + K by default."""

from __future__ import annotations

from transport.ids import FIRST_PORT, MAX_LINKS


def parse_links(text: str) -> dict[int, int]:
    """Parse link numbers such as `0,1` or `0-7`, and return each link's default port. Raises ValueError if invalid."""
    found = _numbers(text, 0, MAX_LINKS - 1, "expected links from 0 to 7, such as 0,1")
    return {link: FIRST_PORT + link for link in found}


def parse_ports(text: str) -> dict[int, int]:
    """Parse ports such as `5405-5412` or `5405,5407`. Return the port of each link. Raises ValueError.

    A port that is not the default port of any link is assigned to the lowest unused link.
    """
    found = _numbers(text, 1, 65535, "expected up to 8 ports, such as 5405-5412")
    taken = {port - FIRST_PORT: port for port in found if 0 <= port - FIRST_PORT < MAX_LINKS}
    free = (link for link in range(MAX_LINKS) if link not in taken)
    return dict(sorted({**taken, **{next(free): port for port in found if port not in taken.values()}}.items()))


def _numbers(text: str, low: int, high: int, wanted: str) -> list[int]:
    found: list[int] = []
    for part in text.split(","):
        first, dash, last = part.partition("-")
        ends = [first, last if dash else first]
        if not all(end.isascii() and end.isdigit() and len(end) < 6 for end in ends):
            raise ValueError(wanted)
        begin, end = int(ends[0]), int(ends[1])
        if not low <= begin <= end <= high or end - begin >= MAX_LINKS:
            raise ValueError(wanted)
        found += range(begin, end + 1)
    if not 0 < len(set(found)) <= MAX_LINKS:
        raise ValueError(wanted)
    return sorted(set(found))
