"""Measures whether the network is suitable for a cluster, or lets another host measure it.

Measurements use the cluster's UDP ports. If a daemon is running on this host, it owns these ports and takes the
measurements. Otherwise, the caller passes None as `client`, and this process takes the measurements itself.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, NamedTuple, TypedDict

from clusterd.client import Client, Failed, NoDaemon, UsageError
from clusterd.config.values import parse_ip
from clusterd.host import interfaces
from clusterd.host.deadlines import look_up
from clusterd.host.resolver import missing_interface
from clusterd.netcheck import findings, one_time_code, standalone
from clusterd.text import is_asleep, join_names, plural, suggest_waking
from transport.ids import FIRST_PORT, MAX_LINKS
from transport.link.events import format_address
from transport.probe.prober import MAX_SECONDS

if TYPE_CHECKING:
    from clusterd.control.responses.network import ProbeRow, ProbesHeard, ProbeTarget

_HELP = "clusterctl link check --help"
_LISTEN_THERE = "`clusterctl link check --listen`"
_ALL_PORTS = {link: FIRST_PORT + link for link in range(MAX_LINKS)}


class Listening(NamedTuple):
    """The addresses and ports on which this host listens for another host's test packets.

    addresses: the addresses to which the other host should send, starting with link 0.
    ports:     a description of the ports, such as `UDP port 5405`.
    choices:   all addresses of this host and their interfaces, offered to the user as alternatives. Empty if the user
               specified the addresses.
    """

    addresses: list[str]
    ports: str
    choices: Sequence[str] = ()


class Finding(TypedDict):
    """A verdict on one link, or on several if `link` is None. level: good, usable or bad."""

    level: str
    link: int | None
    nodes: list[str]
    message: str
    advice: str
    command: str


class NetworkVerdict(TypedDict):
    """The measurements of a network, with their findings. fit: the worst level among them."""

    fit: str
    findings: list[Finding]
    probes: list[ProbeRow]


def measure_members(client: Client, seconds: float) -> NetworkVerdict:
    """Measure the network paths from this node to all other nodes that do not sleep.

    seconds: how long to measure each path.
    Raises Failed if there are no such nodes.
    """
    try:
        status = client.status()
        if removed := status["cluster"]["removed"]:
            text = f"{removed['by']} removed this node from the cluster, so the other nodes do not respond"
            raise Failed(text, "run `clusterctl leave`, then `clusterctl join`")
        rows = client.probe_members(_check_duration(seconds))["probes"]
        nodes, own = client.nodes()["nodes"], _own_addresses(client)
    except NoDaemon as error:
        if error.reason == "not_started":
            error.add_note(f"To measure without a cluster, run {_LISTEN_THERE} on the other host")
        raise
    if not rows:
        text = "this cluster has no other nodes"
        raise Failed(text, f"to measure the network to a new host, run {_LISTEN_THERE} on it")
    asleep = {node["name"] for node in nodes if is_asleep(node)}
    if not (rows := [row for row in rows if row["name"] not in asleep]):
        raise Failed("all other nodes are asleep", suggest_waking(nodes))
    return _judge(rows, len(nodes), own, status["ring"]["token_s"])


def measure_host(client: Client | None, addresses: Sequence[str], code: str, seconds: float) -> NetworkVerdict:
    """Measure the network paths to a host that is running `listen`. Raises UsageError or Failed.

    addresses: that host's address on each link, with an optional port.
    code:      the one-time code that the host is listening with.
    seconds:   how long to measure each path.
    """
    secret, seconds = one_time_code.code_secret(code), _check_duration(seconds)
    if client is None:
        targets = [_parse_target(text, index, _ALL_PORTS) for index, text in enumerate(addresses)]
        rows = asyncio.run(standalone.measure_paths(targets, secret, seconds))
        return _judge(rows, None, {row["link"]: _ip(row["local"] or "") for row in rows})
    known = {port["link"]: int(findings.port_of(port["local"])) for port in client.ports()["ports"]}
    if len(addresses) > len(known) and not any(_split(text)[1] for text in addresses):
        raise UsageError(f"{len(addresses)} addresses given, but this node has {plural(len(known), 'link')}", _HELP)
    targets = [_parse_target(text, index, known) for index, text in enumerate(addresses)]
    rows = client.probe(targets, secret, seconds)["probes"]
    return _judge(rows, len(client.nodes()["nodes"]) + 1, _own_addresses(client))


def listen(
    client: Client | None,
    code: str,
    seconds: float,
    on_ready: Callable[[Listening], None],
    addresses: Sequence[str] = (),
    ports: dict[int, int] | None = None,
) -> ProbesHeard:
    """Answer the test packets of another host, and return a summary of the packets received.

    code:      the one-time code that the other host must use.
    addresses: this host's addresses, if they differ from the defaults.
    ports:     the UDP port of each link, if they differ from the defaults.

    Raises Failed if nothing arrives within `seconds`.
    Raises UsageError if an argument is invalid. `addresses` and `ports` are invalid while a daemon is running.
    """
    secret = one_time_code.code_secret(code)
    if client is None:
        wanted = ports or _ALL_PORTS
        listening = _describe_listening(list(addresses), wanted)
        heard = asyncio.run(standalone.listen(wanted, secret, seconds, lambda: on_ready(listening)))
    elif ports or addresses:
        text = "--listen uses the ports of the running clusterd; it does not accept addresses, --links or --ports"
        raise UsageError(text, _HELP)
    else:
        own = [_without_default_port(index, port["local"]) for index, port in enumerate(client.ports()["ports"])]
        on_ready(Listening(own, "the ports of clusterd"))
        heard = client.probe_listen(secret, seconds, once=True)["heard"]
    if not heard:
        raise Failed("no packets received", "if the other host was measuring, check the firewalls between the hosts")
    return {"heard": sorted(heard, key=lambda one: (one["link"], one["remote"]))}


def _describe_listening(named: list[str], ports: dict[int, int]) -> Listening:
    own = [one for one in interfaces.list_addresses() if not one.loopback and not one.ip.startswith("fe80:")]
    addresses, numbers = named or [one.ip for one in own[:1]], list(ports.values())
    if ports != {link: _ALL_PORTS[link] for link in range(len(ports))}:
        addresses = [format_address((ip, numbers[min(index, len(numbers) - 1)])) for index, ip in enumerate(addresses)]
    choices = [] if named else [f"{one.ip} ({one.interface})" for one in own]
    return Listening(addresses, f"UDP {_describe_ports(numbers)}", choices)


def _judge(rows: list[ProbeRow], nodes: int | None, own: dict[int, str], token: float | None = None) -> NetworkVerdict:
    """Return the measurements with their verdict.

    nodes: number of nodes in the cluster, None if unknown.
    own:   link -> this host's address.
    token: the token timeout that applies, in seconds.
    """
    return describe_network(rows, findings.judge_network(rows, nodes, own, interfaces.list_addresses(), token))


def describe_network(rows: list[ProbeRow], problems: list[findings.LinkProblem]) -> NetworkVerdict:
    """Return the output of `link check --json`. Links without problems are also listed in its `findings`."""
    listed: list[Finding] = []
    for link, paths in (*findings.group_by_link(rows).items(), (None, [])):
        found = [one for one in problems if one["link"] == link]
        for one in found:
            level = "bad" if one["severity"] == "error" else "usable"
            nodes, text, advice, command = one["nodes"], one["text"], one["fix"] or "", one["command"]
            listed.append(Finding(level=level, link=link, nodes=nodes, message=text, advice=advice, command=command))
        if paths and not found:
            nodes, text = [row["name"] for row in paths], f"{findings.describe_good_link(paths)}."
            listed.append(Finding(level="good", link=link, nodes=nodes, message=text, advice="", command=""))
    fit = "bad" if any(one["severity"] == "error" for one in problems) else "usable" if problems else "good"
    return {"fit": fit, "findings": listed, "probes": rows}


def _check_duration(seconds: float) -> float:
    if seconds > MAX_SECONDS:
        raise UsageError(f"--seconds: the maximum is {MAX_SECONDS:.0f} per path", _HELP)
    return seconds


def _parse_target(text: str, index: int, known: dict[int, int]) -> ProbeTarget:
    """Parse an address of the host to be measured, and determine which link it belongs to.

    If the address includes the port of a known link, that link is used. Otherwise, `index` selects the link.

    index: the address's position on the command line.
    known: link -> UDP port. Both hosts use the same ports.
    """
    name, port = _split(text)
    links = list(known)
    link = links[min(index, len(links) - 1)]
    if port:
        if not (port.isascii() and port.isdigit() and 0 < int(port) < 65536):
            raise UsageError(f"{text}: invalid UDP port {port}", _HELP)
        link = next((each for each in links if known[each] == int(port)), link)
    return {"name": name, "address": _resolve(name), "port": int(port or known[link]), "link": link}


def _split(text: str) -> tuple[str, str]:
    """Split ADDR, ADDR:PORT or [ADDR]:PORT into address and port ("" if there is no port)."""
    if text.startswith("["):
        name, _, port = text[1:].partition("]:")
        return name.rstrip("]"), port
    name, _, port = text.partition(":") if text.count(":") == 1 else (text, "", "")
    return name, port


def _resolve(name: str) -> str:
    if missing := missing_interface(name):
        raise Failed(f"{name}: this host has no interface {missing}", "to list the interfaces, run `ip link`")
    known = parse_ip(name)
    if known is not None:
        return known
    try:
        return str(look_up(name)[0][4][0])
    except OSError as error:
        raise Failed(f"cannot resolve {name}: {error.strerror}") from None


def _own_addresses(client: Client) -> dict[int, str]:
    """Return link -> this node's address."""
    return {port["link"]: _ip(port["local"]) for port in client.ports()["ports"]}


def _ip(address: str) -> str:
    return address.rpartition(":")[0].strip("[]")


def _without_default_port(index: int, address: str) -> str:
    """Return the address, without its port if the other host would use that port by default."""
    return _ip(address) if int(findings.port_of(address)) == FIRST_PORT + index else address


def _describe_ports(numbers: list[int]) -> str:
    if len(numbers) == 1:
        return f"port {numbers[0]}"
    if numbers[-1] - numbers[0] == len(numbers) - 1:
        return f"ports {numbers[0]} to {numbers[-1]}"
    return f"ports {join_names([str(number) for number in numbers])}"
