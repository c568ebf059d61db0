"""Determines from measurements whether a network is suitable for a cluster, and gives advice.

Latency should be below 5 ms, because every message waits for the token, which visits all members in turn. A slower
network works too, because the cluster adapts its timeouts, but writes take longer and failures are detected later.

Lost packets are resent, but if one in ten is lost, the link repeatedly goes down. If packets occasionally take more
than 50 ms, other traffic is probably using the same network.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Literal

from clusterd.config.defaults import FORMING
from clusterd.control.responses.network import ProbeRow
from clusterd.control.responses.status import Problem
from clusterd.host.interfaces import InterfaceAddress, find_address
from clusterd.text import format_milliseconds, format_percent, join_names
from transport.link.mtu import SAFE_V4, SAFE_V6

GOOD_LATENCY, HIGH_LATENCY = 0.005, 0.010
HIGH_LOSS = 0.1
HIGH_MAX_LATENCY = 0.050

Severity = Literal["error", "warning"]
Level = Literal["good", "usable", "bad"]
"""The words of `link check` and of the pages for no problem, a warning and an error."""


class LinkProblem(Problem):
    """A network problem. Its `text` and `fix` are complete sentences.

    link:    number of the affected link; None if the problem concerns several links.
    nodes:   names of the other nodes that are affected.
    command: a command for the fix; "" for none.
    """

    link: int | None
    nodes: list[str]
    command: str


def judge_network(
    rows: Sequence[ProbeRow],
    nodes: int | None,
    own: Mapping[int, str],
    held: list[InterfaceAddress],
    token: float | None = None,
) -> list[LinkProblem]:
    """Evaluate network measurements and return the problems found.

    The problems of individual links come first, then those that involve several links. A problem that affects several
    nodes in the same way is listed once.

    nodes: number of nodes that the cluster has or will have; None if unknown.
    own:   this host's address on each link.
    held:  all addresses of this host.
    token: the token timeout that applies to these paths, in seconds; None if unknown.
    """
    problems: list[LinkProblem] = []
    for link, there in group_by_link(rows).items():
        found = {
            "link_silent": _silent(link, there),
            "link_slow": _slow(link, there, nodes, token),
            "link_lossy": _lossy(link, there),
            "link_mtu": _small(link, there),
            "link_trains": _trains(link, there),
        }
        problems += [{**one, "code": code} for code, alike in found.items() for one in alike]
    return problems + _shared(own, held)


def group_by_link(rows: Sequence[ProbeRow]) -> dict[int, list[ProbeRow]]:
    return {link: [row for row in rows if row["link"] == link] for link in sorted({row["link"] for row in rows})}


def describe_good_link(rows: list[ProbeRow]) -> str:
    """Return a one-line description of a link that has no problems.

    rows: the measurements of the link's paths.
    """
    slowest = format_milliseconds(max(row["latency_s"] or 0.0 for row in rows))
    return f"Link {rows[0]['link']} is good: latency {slowest}, no packet loss"


def _problem(
    severity: Severity, link: int | None, rows: list[ProbeRow], message: str, fix: str = "", command: str = ""
) -> LinkProblem:
    """Build a LinkProblem for the paths in `rows`, which all belong to `link`.

    message: the description. It is appended to a prefix such as `Link 0 to hp2`, unless `link` is None. In that case,
             it must be a complete sentence.
    """
    names = [row["name"] for row in rows]
    text = message if link is None else f"Link {link} to {list_hosts(names)} {message}"
    found = Problem(severity=severity, node=None, text=text, fix=fix or None, check="links", code="", since=0.0)
    return LinkProblem(**found, link=link, nodes=names, command=command)


def timeout_problem(text: str, remedy: str) -> LinkProblem:
    """Return the problem of a host that is too far away for timeouts that the cluster cannot raise."""
    fix = f"On a member, run `clusterctl fs edit corosync.conf`, and {remedy}."
    return {**_problem("error", None, [], f"With this host, {text}.", fix), "code": "network_too_slow"}


def _opens(addresses: Iterable[str]) -> str:
    """Return the command that opens the ports of these addresses in the firewall."""
    ports = sorted({port_of(address) for address in addresses})
    ports_text = ports[0] if len(ports) == 1 else f"{{ {', '.join(ports)} }}"
    return f"nft insert rule inet filter input udp dport {ports_text} accept"


def _silent(link: int, rows: list[ProbeRow]) -> Iterable[LinkProblem]:
    """Report paths that do not work or could not be measured."""
    not_measured = [row for row in rows if row["state"] == "unmeasured"]
    for reason in dict.fromkeys(row["reason"] or "" for row in not_measured):
        alike = [row for row in not_measured if row["reason"] == reason]
        yield _problem("warning" if alike[0].get("too_old") else "error", link, alike, f"was not measured: {reason}.")
    refusing = [row for row in rows if row["state"] == "refused"]
    if refusing:
        message = f"does not work: no program is listening on UDP port {port_of(refusing[0]['remote'])} there."
        advice = "Start clusterd or `clusterctl link check --listen` there. A firewall may also be the cause."
        yield _problem("error", link, refusing, message, advice)
    silent = [row for row in rows if row["state"] == "silent"]
    there = [row for row in silent if row["loss_there"] == 1]
    back = [row for row in silent if row["loss_back"] == 1]
    lost = [row for row in silent if row not in there and row not in back]
    if there:
        message = "does not work: no packet from this host arrives there."
        rule = _opens(row["remote"] for row in there)
        yield _problem("error", link, there, message, "If a firewall blocks them, run this command there:", rule)
    if back:
        message = "does not work: packets arrive there, but no reply comes back."
        rule = _opens(row["local"] or row["remote"] for row in back)
        yield _problem("error", link, back, message, "If a firewall blocks them, run this command on this host:", rule)
    if lost:
        message = f"does not work: no answer from UDP port {port_of(lost[0]['remote'])}."
        advice = (
            "Check that the host is on and listening; --listen prints the packets that arrive there. If a firewall "
            "blocks the packets, run this command on both hosts:"
        )
        yield _problem("error", link, lost, message, advice, _opens(row["remote"] for row in lost))
    interrupted = [row for row in rows if row["state"] == "measured" and None in (row["mtu_there"], row["mtu_back"])]
    if interrupted:
        yield _problem(
            "error",
            link,
            interrupted,
            "stopped replying during the measurement.",
            "Check that host, then measure again.",
        )


def _slow(link: int, rows: list[ProbeRow], nodes: int | None, token: float | None) -> Iterable[LinkProblem]:
    high = [row for row in rows if (row["latency_s"] or 0.0) > HIGH_LATENCY]
    slow = [row for row in rows if (row["latency_s"] or 0.0) > GOOD_LATENCY]
    if slow:
        latency = max(row["latency_s"] or 0.0 for row in slow)
        message = f"is {'slow' if high else 'slightly slow'}: latency {format_milliseconds(latency)}."
        write = format_milliseconds(latency * max(2, nodes or 0) / 2)  # half a round trip from each node to the next
        advice = (
            f"A LAN has a latency below 5 ms. This link works, but with {nodes or 'two'} nodes, "
            f"a write may take {write}."
        )
        if token is not None and high:
            advice += f" A failed node is detected after {token + FORMING:.1f} s."
        if token is not None and latency >= token / 2:  # a path is down after that
            advice = (
                f"That is too long for the token timeout of {token * 1000:.0f} ms. `clusterctl status` shows the fix."
            )
            yield _problem("error", link, slow, message, advice)
        else:
            yield _problem("warning", link, slow, message, advice)
    late = [row for row in rows if (row["latency_max_s"] or 0.0) > HIGH_MAX_LATENCY and row not in high]
    if late:
        slowest = max(row["latency_max_s"] or 0.0 for row in late)
        message = f"has latency spikes: one packet took {format_milliseconds(slowest)}."
        advice = "Keep storage and migration traffic off this network."
        yield _problem("warning", link, late, message, advice)


def _lossy(link: int, rows: list[ProbeRow]) -> Iterable[LinkProblem]:
    advice = "Check cables and switch ports, and the error counters of `ip -s link`."
    for way in ("there", "back"):
        losses = [(row, row["loss_there"] if way == "there" else row["loss_back"]) for row in rows if row["answered"]]
        many = [(row, loss) for row, loss in losses if loss and loss >= HIGH_LOSS]
        few = [(row, loss) for row, loss in losses if loss and loss < HIGH_LOSS]
        for alike in (many, few):
            if alike:
                message = f"loses {format_percent(max(loss for _, loss in alike))} of the packets on the way {way}."
                yield _problem(
                    "error" if alike is many else "warning", link, [row for row, _ in alike], message, advice
                )


def _small(link: int, rows: list[ProbeRow]) -> Iterable[LinkProblem]:
    """Report paths whose MTU is smaller than the local interface's."""
    found = [(row, min(row["mtu_there"], row["mtu_back"])) for row in rows if row["mtu_there"] and row["mtu_back"]]
    for size in sorted({size for row, size in found if size < row["mtu_wanted"]}):
        alike = [row for row, passing in found if passing == size < row["mtu_wanted"]]
        wanted = max(row["mtu_wanted"] for row in alike)
        least = max(SAFE_V6 if row["remote"].startswith("[") else SAFE_V4 for row in alike)
        message = f"passes packets of up to {size} bytes, but the local interface allows {wanted}."
        if size < least:
            yield _problem("error", link, alike, message, f"A cluster needs at least {least} bytes.")
        else:
            advice = (
                f"clusterd adapts to this size. Set an MTU of {size} on both hosts, or fix the network between them."
            )
            yield _problem("warning", link, alike, message, advice)


def _trains(link: int, rows: list[ProbeRow]) -> Iterable[LinkProblem]:
    """Report paths that deliver single packets but lose batches of packets. Cluster data is sent in batches."""
    there = [row for row in rows if row.get("trains_there") is False]
    back = [row for row in rows if row.get("trains_back") is False]
    both = [row for row in there if row in back]
    for way, alike in (
        ("in both directions", both),
        ("on the way there", [row for row in there if row not in both]),
        ("on the way back", [row for row in back if row not in both]),
    ):
        if alike:
            message = f"loses packets that are sent together {way}, but single packets arrive."
            advice = (
                "A firewall sees such packets as one long packet and probably drops it. clusterd can send them one by "
                "one, which is slower. Exempt the cluster's UDP ports from packet length rules on both hosts. To find "
                "these rules, run this command there:"
            )
            yield _problem("warning", link, alike, message, advice, "nft list ruleset | grep length")


def _shared(own: Mapping[int, str], held: list[InterfaceAddress]) -> list[LinkProblem]:
    """Report links that would fail together, because they share an interface or a subnet."""
    groups: dict[str, list[int]] = {}
    for link, ip in sorted(own.items()):
        found = find_address(ip, held)
        if found is not None and not found.loopback:
            groups.setdefault(f"on one interface, {found.interface}", []).append(link)
            groups.setdefault(f"in one subnet, {found.network}", []).append(link)
    problems: list[LinkProblem] = []
    reported: list[set[int]] = []
    for shared, links in groups.items():
        if len(links) > 1 and not any(before >= set(links) for before in reported):
            reported.append(set(links))
            text = f"Links {list_hosts([str(link) for link in links])} are {shared}."
            fix = "They would fail together. Use a separate physical network for each link."
            problems.append({**_problem("warning", None, [], text, fix), "code": "links_shared"})
    return problems


def port_of(address: str) -> str:
    """Return the port of an address such as `10.0.0.1:5405`."""
    return address.rpartition(":")[2]


def list_hosts(names: Sequence[str]) -> str:
    """Join host names for use in a problem description. Up to six are listed; status lines show fewer."""
    return join_names(names, limit=6, shown=5)
