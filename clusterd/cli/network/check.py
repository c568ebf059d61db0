"""`check-network`: checks whether the network is suitable for a cluster.

Measurements use the cluster's UDP ports. If a daemon is running on this host, it owns these ports and takes the
measurements; otherwise, this process does.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from clusterd.cli.context import CommandContext
from clusterd.cli.steps import prompt_secret, read_secret
from clusterd.client import Client, NoDaemon, UsageError
from clusterd.client.errors import Failed
from clusterd.host import interfaces
from clusterd.host.deadlines import look_up
from clusterd.netcheck import findings as verdict
from clusterd.netcheck import one_time_code
from clusterd.text import format_percent, join_names, plural
from transport.ids import FIRST_PORT, MAX_LINKS
from transport.link.events import format_address

if TYPE_CHECKING:
    from clusterd.control.responses.network import ProbeHeard, ProbeRow, ProbeTarget

_HELP = "clusterctl check-network --help"
_LISTEN_SECONDS = 300.0
_ALL_PORTS = {link: FIRST_PORT + link for link in range(MAX_LINKS)}
_LISTEN_THERE = "`clusterctl check-network --listen`"


def check(context: CommandContext) -> int:
    """Measure the network and print the verdict. Return 0 if all links are good or usable, else 1."""
    code = _given_code(context)
    if context["listen"]:
        return _listen(context, code or one_time_code.create_code())
    if context["links"] or context["ports"]:
        raise UsageError("--links and --ports require --listen", _HELP)
    if context["ADDR"]:
        if code is None:
            instead = f"clusterctl check-network {' '.join(context['ADDR'])} --code-file"
            code = _parse_code(prompt_secret(f"Code from {_LISTEN_THERE} on the other host", instead))
        return _measure_host(context, one_time_code.code_secret(code))
    if code:
        raise UsageError("missing argument ADDR, the other host's address", _HELP)
    try:
        with context.client() as client:
            if removed := client.status()["cluster"].get("removed"):
                text = f"{removed['by']} removed this node from the cluster, so the other nodes do not respond"
                raise Failed(text, "run `clusterctl leave`, then `clusterctl add`")
            rows = client.probe_members(_seconds(context))["probes"]
            nodes = client.nodes()["nodes"]
            own = _own_addresses(client)
    except NoDaemon as error:
        if error.reason == "not_started":
            error.add_note(f"To measure without a cluster, run {_LISTEN_THERE} on the other host")
        raise
    if not rows:
        text = "this cluster has no other nodes"
        raise Failed(text, f"to measure the network to a new host, run {_LISTEN_THERE} on it")
    return _print_verdict(context, rows, len(nodes), own)


def _given_code(context: CommandContext) -> str | None:
    """Return the code from --code-file, or None."""
    if context["code-file"] is not None:
        return _parse_code(read_secret(context["code-file"]))
    return None


def _parse_code(text: str) -> str:
    """Parse a code here, because the command-line parser's error messages would contain the secret."""
    try:
        return one_time_code.parse_code(text)
    except ValueError as error:
        raise UsageError(str(error), _HELP) from None


# -- measure the network to another host ---------------------------------------------------------------------


def _measure_host(context: CommandContext, secret: bytes) -> int:
    seconds = _seconds(context)
    client = _daemon(context)
    if client is None:
        targets = [_target(text, link, _ALL_PORTS) for link, text in enumerate(context["ADDR"])]
        import asyncio

        from clusterd.netcheck import standalone

        rows = asyncio.run(standalone.measure_paths(targets, secret, seconds))
        own = {row["link"]: _ip(row["local"] or "") for row in rows}
        return _print_verdict(context, rows, None, own)
    with client:
        known = {port["link"]: int(verdict.port_of(port["local"])) for port in client.ports()["ports"]}
        if len(context["ADDR"]) > len(known) and not any(_split(text)[1] for text in context["ADDR"]):
            links = plural(len(known), "link")
            raise UsageError(f"{len(context['ADDR'])} addresses given, but this node has {links}", _HELP)
        targets = [_target(text, place, known) for place, text in enumerate(context["ADDR"])]
        rows = client.probe(targets, secret, seconds)["probes"]
        return _print_verdict(context, rows, len(client.nodes()["nodes"]) + 1, _own_addresses(client))


def _target(text: str, place: int, known: dict[int, int]) -> ProbeTarget:
    """Parse an address of the other host.

    place: the argument's position, which selects the link unless the address has another link's port.
    known: link -> UDP port, the same on both hosts.
    """
    name, port = _split(text)
    links = list(known)
    link = links[min(place, len(links) - 1)]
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

    from clusterd.config.values import parse_ip
    from clusterd.host.resolver import missing_interface

    if missing := missing_interface(name):
        raise Failed(f"{name}: this host has no interface {missing}", "to list the interfaces, run `ip link`")
    known = parse_ip(name)
    if known is not None:
        return known
    try:
        return str(look_up(name)[0][4][0])
    except OSError as error:
        raise Failed(f"cannot resolve {name}: {error.strerror}") from None


def _print_verdict(context: CommandContext, rows: list[ProbeRow], nodes: int | None, own: dict[int, str]) -> int:
    """Print the measurements and the verdict, and return the exit status.

    nodes: number of nodes in the cluster, None if unknown.
    own:   link -> this host's address.
    """
    findings = verdict.judge_network(rows, nodes, own, interfaces.list_addresses())
    fit = verdict.worst_level(findings)

    def human() -> Any:
        from clusterd.cli.network import render

        return render.measurements(rows, findings)

    context.print_answer({"fit": fit, "findings": findings, "probes": rows}, human)
    return 1 if fit == "bad" else 0


# -- be measured by another host -----------------------------------------------------------------------------


def _listen(context: CommandContext, code: str) -> int:
    """Print the command to run on the other host, answer its packets, and print what was received."""
    if context["links"] and context["ports"]:
        raise UsageError("--links and --ports cannot be combined", _HELP)
    seconds = context["seconds"] or _LISTEN_SECONDS
    secret = one_time_code.code_secret(code)
    client = _daemon(context)
    if client is not None:
        if context["links"] or context["ports"] or context["ADDR"]:
            text = "--listen uses the ports of the running clusterd; it does not accept addresses, --links or --ports"
            raise UsageError(text, _HELP)
        with client:
            own = [port["local"] for port in client.ports()["ports"]]
            addresses = [_without_default_port(link, address) for link, address in enumerate(own)]
            _print_command(context, code, seconds, addresses, "the ports of clusterd")
            return _print_received(context, client.probe_listen(secret, seconds, once=True)["heard"])
    wanted = context["links"] or context["ports"] or _ALL_PORTS
    named = context["ADDR"]
    held = [each for each in interfaces.list_addresses() if not each.loopback and not each.ip.startswith("fe80:")]
    addresses = named or [each.ip for each in held[:1]]
    if wanted != {link: _ALL_PORTS[link] for link in range(len(wanted))}:
        numbers = list(wanted.values())
        addresses = [format_address((ip, numbers[min(place, len(numbers) - 1)])) for place, ip in enumerate(addresses)]
    others = [] if named else [f"{each.ip} ({each.interface})" for each in held]

    def on_ready() -> None:
        _print_command(context, code, seconds, addresses, f"UDP {_span(list(wanted.values()))}", others)

    import asyncio

    from clusterd.netcheck import standalone

    return _print_received(context, asyncio.run(standalone.listen(wanted, secret, seconds, on_ready)))


def _print_command(
    context: CommandContext,
    code: str,
    seconds: float,
    addresses: list[str],
    where: str,
    others: list[str] | None = None,
) -> None:
    """Print the command to run on the other host, and the code to enter there.

    where:  the ports on which this host listens.
    others: all addresses of this host, so that the user can choose one per link.
    """
    command = f"clusterctl check-network {' '.join(addresses) or 'ADDR'}"
    if context.json:
        context.print_json({"code": code, "command": command, "addresses": addresses, "seconds": seconds})
        return
    context.print(f"{code}\n\nListening for {_minutes(seconds)} on {where}.")
    context.print(f"On the other host, run this command and enter the code:\n\n  {command}\n")
    if others and len(others) > 1:
        context.print("Give one address per link of the cluster, link 0 first. This host's addresses:")
        context.print("\n".join(f"  {other}" for other in others) + "\n")


def _print_received(context: CommandContext, heard: list[ProbeHeard]) -> int:
    """Print the number of packets received on each link. Raises Failed if there were none."""
    heard.sort(key=lambda each: (each["link"], each["remote"]))

    def human() -> str:
        lines = []
        for each in heard:
            lost = "none lost" if not each["loss"] else f"{format_percent(each['loss'])} lost on the way to this host"
            lines.append(f"Link {each['link']}: {each['heard']} packets from {each['remote']}, {lost}.")
        return "\n".join([*lines, "The other host prints the result."])

    if not heard:
        raise Failed("no packets received", "if the other host was measuring, check the firewalls between the hosts")
    context.print_answer({"heard": heard}, human)
    return 0


# -- this host -----------------------------------------------------------------------------------------------


def _daemon(context: CommandContext) -> Client | None:
    """Return a client for the daemon that owns the ports, or None if no daemon is running on this host.

    Raises NoDaemon if a daemon was selected with --socket or --node but does not answer.
    """
    try:
        client = context.client()
        client.connect()
    except NoDaemon:
        if any(context.options[name] for name in ("socket", "node")):
            raise
        return None
    return client


def _own_addresses(client: Client) -> dict[int, str]:
    """Return link -> this node's address."""
    return {port["link"]: _ip(port["local"]) for port in client.ports()["ports"]}


def _ip(address: str) -> str:
    return address.rpartition(":")[0].strip("[]")


def _without_default_port(place: int, address: str) -> str:
    """Return the address, without its port if the other host would use that port by default."""
    return _ip(address) if int(verdict.port_of(address)) == FIRST_PORT + place else address


def _span(numbers: list[int]) -> str:
    if len(numbers) == 1:
        return f"port {numbers[0]}"
    if numbers[-1] - numbers[0] == len(numbers) - 1:
        return f"ports {numbers[0]} to {numbers[-1]}"
    return f"ports {join_names([str(number) for number in numbers])}"


def _seconds(context: CommandContext) -> float:
    """Return the measurement time per path, in seconds. Raises UsageError if it is too long."""
    from transport.probe.prober import MAX_SECONDS

    if (seconds := context["seconds"] or 1.0) > MAX_SECONDS:
        raise UsageError(f"--seconds: the maximum is {MAX_SECONDS:.0f} per path", _HELP)
    return float(seconds)


def _minutes(seconds: float) -> str:
    return f"{seconds / 60:g} minutes" if seconds >= 120 and seconds % 60 == 0 else f"{seconds:g} s"
