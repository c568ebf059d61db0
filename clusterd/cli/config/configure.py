"""`link`, `set`, `set-address`, `set-votes` and `undo`: change corosync.conf on all nodes.

A change is printed as a diff and applied on all nodes simultaneously. It is rolled back everywhere unless all members
reconnect in time, on every new link and every link that was up before (clusterd/reconfig/trial.py). The command waits
for the outcome and reports it in its exit status.
"""

from __future__ import annotations

import difflib
import sys
import threading
import time
from functools import partial
from typing import TYPE_CHECKING, Any

from clusterd.cli.context import CommandContext
from clusterd.cli.output import printable, styled, write
from clusterd.client import Client, ClientError, ConfigRefused, Conflict, Failed, NoQuorum, UsageError
from clusterd.text import join_first, plural

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from clusterd.config.draft import ConfigDraft
    from clusterd.control.responses.cluster import Confirmed, Reloaded
    from clusterd.control.responses.status import Node
    from clusterd.host.interfaces import InterfaceAddress

    Edit = Callable[[ConfigDraft], None]

_PROGRESS_INTERVAL = 0.25  # seconds
_PUBLISHED_WITHIN = 5.0  # seconds in which a node that has just started publishes its addresses


def apply_change(
    context: CommandContext, client: Client, edit: Edit, done: str, already: str = "already set"
) -> dict[str, Any]:
    """Apply one change, wait until it is confirmed, and return the answer for `--json`.

    done:    describes the completed change.
    already: the message if the edit changes nothing.
    Raises UsageError if the change is invalid, Conflict if offline nodes could not reconnect after it,
    ConfigRefused with all reasons if the nodes refuse it, Failed if it was rolled back, and any other ClientError of
    Client.configure.
    """
    from clusterd.config import amend
    from clusterd.config.parser import ConfigError
    from clusterd.config.version import equal_except_version, with_version
    from transport.errors import BadArgument

    present = client.config_text()
    try:
        text = amend.next_version(present["text"].encode(), edit).decode()
    except (BadArgument, ConfigError) as error:
        raise UsageError(str(error), "nothing was changed") from None
    if equal_except_version(present["text"].encode(), text.encode()):
        return _already_set(context, client, done, already)
    diff = _diff(present["text"], with_version(text.encode(), present["config_version"]).decode())
    if not context.json:
        context.print("\n".join(_colored(line) for line in diff))
    version = present["config_version"]
    try:
        preview = client.configure(text, version, dry_run=True)
    except ConfigRefused as error:
        error.details["diff"] = diff
        raise
    except NoQuorum as error:
        if steps := _move_by_hand(context, client, present["text"], text, version + 1):
            error.add_note(steps)
        raise
    answer: dict[str, Any] = {**preview, "diff": diff, "dry_run": bool(context["dry-run"]), "confirmed": None}
    for warning in preview.get("warnings", ()):
        context.print_note(f"{styled('!!', '33')}  {printable(warning)}")
    _check_offline_nodes(client, present["text"], text)
    if not context.json:
        context.print(_effect(preview))
    if context["dry-run"]:
        return answer
    answer |= client.configure(text, version)
    return _await_outcome(context, client, answer, done)


def _move_by_hand(context: CommandContext, client: Client, before: str, after: str, version: int) -> str:
    """Return how to change addresses without quorum, or "" if none changes. A moved node may be why there is none.

    A node's packets are accepted from any address, and the members then adopt its newer configuration.
    """
    from clusterd.config import amend
    from clusterd.config.defaults import CONFIG_FILE
    from clusterd.config.draft import ConfigDraft

    old, new = (amend.node_addresses(ConfigDraft(text.encode())) for text in (before, after))
    moved = [
        node["name"]
        for node in client.nodes()["nodes"]
        if any(new[node["id"]].get(link, address) != address for link, address in old[node["id"]].items())
    ]
    if not moved:
        return ""
    file = "corosync.conf" if context.options["node"] else CONFIG_FILE
    where, restart = (f"{moved[0]}'s", f"on {moved[0]}") if len(moved) == 1 else ("every node's", "on each of them")
    return (
        f"If the old address is already gone, make this change in {where} {file}, set config_version to {version} "
        f"there, and then, {restart}: clusterctl restart. When it has quorum, on {moved[0]}: clusterctl reload"
    )


def _check_offline_nodes(client: Client, before: str, after: str) -> None:
    """Raise Conflict if an offline node could not reconnect to the other nodes after the change."""
    from clusterd.config import amend
    from clusterd.config.draft import ConfigDraft

    old, new = (amend.node_addresses(ConfigDraft(text.encode())) for text in (before, after))
    stay = {node for node, links in new.items() if links.items() & old.get(node, {}).items()}
    nodes = client.nodes()["nodes"]
    if stay.isdisjoint(node["id"] for node in nodes if node["online"]):
        lost = [node["name"] for node in nodes if not node["online"] and node["id"] not in stay]
        if lost:
            text = f"offline nodes could not reconnect, because every address they know would change: {', '.join(lost)}"
            raise Conflict(text, "start or remove these nodes first, or edit corosync.conf and copy it to them")


def _already_set(context: CommandContext, client: Client, done: str, already: str = "already set") -> dict[str, Any]:
    """Return the answer for a value that is already set. If the last change is unconfirmed, wait for its outcome."""
    answer = _unchanged(context, client)
    if answer["confirm_s"] is not None and not context["dry-run"]:
        return _await_outcome(context, client, answer, done)
    context.print_note(f"{styled('ok', '32')}  {already}; nothing was changed")
    return answer


def _unchanged(context: CommandContext, client: Client) -> dict[str, Any]:
    """Return the answer of a command that has changed nothing."""
    cluster = client.status()["cluster"]
    trial = cluster.get("trial")
    return {
        "config_version": cluster["config_version"],
        "changed": [],
        "needs_restart": [],
        "confirm_s": max(0.0, trial["until"] - time.time()) if trial else None,
        "confirm_why": None,
        "warnings": [],
        "diff": [],
        "dry_run": bool(context["dry-run"]),
        "confirmed": None,
    }


def _await_outcome(context: CommandContext, client: Client, answer: dict[str, Any], done: str) -> dict[str, Any]:
    """Wait until the active change is confirmed and return the full answer. Raises Failed if it was rolled back.

    The daemon writes a rollback to the cluster log, because this command may have been interrupted.
    """
    window = answer.get("confirm_s")
    if window is not None:
        ended = _wait_for_confirmation(context, client, window)
        answer |= {"confirmed": ended["confirmed"], "config_version": ended["config_version"]}
        if not ended["confirmed"]:
            cause = f": {'; '.join(ended['reasons'])}" if ended["reasons"] else " by `clusterctl undo`"
            text = f"the change was rolled back on all nodes{cause}"
            raise Failed(text, "the previous configuration is active", **answer, reasons=ended["reasons"])
    reason = answer.get("confirm_why")
    outcome = f" (without automatic rollback: {reason})" if reason else ", confirmed by all nodes"
    context.print_note(f"{styled('ok', '32')}  {done}{outcome}")
    return answer


def _diff(before: str, after: str) -> list[str]:
    """Return the lines of a unified diff with one line of context and without headers."""
    lines = difflib.unified_diff(before.splitlines(), after.splitlines(), n=1, lineterm="")
    return [line for line in lines if not line.startswith(("---", "+++", "@@"))]


def _colored(line: str) -> str:
    return styled(printable(line), {"+": "32", "-": "31"}.get(line[:1], "2"))


def _effect(preview: Reloaded) -> str:
    """List the changes that apply immediately and those that require a restart."""
    lines = [
        f"  immediately    {printable(change)}"
        for change in preview["changed"]
        if change not in preview["needs_restart"]
    ]
    lines += [f"  after restart  {printable(change)}" for change in preview["needs_restart"]]
    return "\n".join(lines) or "  nothing changes"


def _wait_for_confirmation(context: CommandContext, client: Client, window: float) -> Confirmed:
    """Wait for the outcome of the unconfirmed change, showing progress if the output is a terminal.

    window: seconds within which all nodes must confirm the change.
    """
    from clusterd.admin.config_edit import wait_for_confirmation

    ended: list[Confirmed | ClientError] = []

    def wait() -> None:
        try:
            with Client(client.path, name="clusterctl", credential=client.credential, origin=client.origin) as waiting:
                ended.append(wait_for_confirmation(waiting, window))
        except ClientError as error:
            ended.append(error)

    thread = threading.Thread(target=wait, daemon=True)
    thread.start()
    watched = not context.json and sys.stdout.isatty()
    try:
        while thread.is_alive():
            thread.join(_PROGRESS_INTERVAL)
            if watched and thread.is_alive():
                _print_progress(client)
    except KeyboardInterrupt as stop:
        stop.add_note("the change remains active if all nodes confirm it; to roll it back, run `clusterctl undo`")
        raise
    finally:
        if watched:
            write("\r\x1b[2K")
    if isinstance(ended[0], ClientError):
        raise ended[0]
    return ended[0]


def _print_progress(client: Client) -> None:
    try:
        trial = client.status()["cluster"].get("trial")
    except ClientError:  # possibly temporary; the waiting thread reports the outcome
        return
    if trial:
        left = max(0, round(trial["until"] - time.time()))
        missing = "; ".join(trial["missing"]) or "waiting for the last confirmations"
        write(f"\r\x1b[2K{printable(f'{left} s left: {missing}')[:79]}")


# -- the commands ----------------------------------------------------------------------------------------------


def link_add(context: CommandContext) -> int:
    from clusterd.config import amend

    link = context["K"]
    with context.client() as client:
        given = _addresses(client, context["NODE=ADDR"] or [])
        found = _in_network(client, context["network"], given) if context["network"] else given
        names = {node["id"]: node["name"] for node in client.nodes()["nodes"]}
        if missing := [name for node, name in names.items() if node not in found]:
            text = f"every node needs an address on link {link}; missing: {', '.join(missing)}"
            raise UsageError(text, f"add {missing[0]}=ADDRESS, or use --network")
        keys = _interface_keys(context)
        edit = partial(amend.add_link, link=link, addresses=found, keys=keys)
        already = f"link {link} already exists"
        answer = apply_change(context, client, edit, f"link {link} was added", already)
    return _print_result(context, answer)


def link_change(context: CommandContext) -> int:
    from clusterd.config import amend

    link, given = context["K"], context["NODE=ADDR"] or []
    with context.client() as client:
        addresses = _addresses(client, given)
        keys = _interface_keys(context)
        if not addresses and not keys:
            raise UsageError(
                "nothing to change: specify addresses, --priority or --port", "clusterctl link change --help"
            )

        def edit(draft: ConfigDraft) -> None:
            amend.check_link(draft, link)
            for node, address in addresses.items():
                amend.set_address(draft, node, link, address)
            if keys:
                amend.set_interface(draft, link, keys)

        options = {"priority": context["priority"], "port": context["port"]}
        values = [*(f"{name} {value}" for name, value in options.items() if value is not None), *given]
        answer = apply_change(context, client, edit, f"link {link} was changed: {join_first(values)}")
    return _print_result(context, answer)


def link_remove(context: CommandContext) -> int:
    from clusterd.config import amend

    link = context["K"]
    with context.client() as client:
        done, already = f"link {link} was removed", f"link {link} is already removed"
        answer = apply_change(context, client, partial(amend.remove_link, link=link), done, already)
    return _print_result(context, answer)


def set_address(context: CommandContext) -> int:
    from clusterd.admin import leave
    from clusterd.config import amend

    with context.client() as client:
        node = leave.find_node(client, context["NODE"])
        address, link = _resolve(context["ADDR"]), context["link"]

        def edit(draft: ConfigDraft) -> None:
            amend.check_link(draft, link)
            amend.set_address(draft, node["id"], link, address)

        answer = apply_change(context, client, edit, f"{node['name']} uses {address} on link {link}")
    return _print_result(context, answer)


def set_votes(context: CommandContext) -> int:
    from clusterd.admin import config_edit, leave

    with context.client() as client:
        node, votes, dry_run = leave.find_node(client, context["NODE"]), context["V"], bool(context["dry-run"])
        present, answers = config_edit.configured_votes(client, node["id"]), list[dict[str, Any]]()

        def describe(count: int) -> str:
            return f"{node['name']} has {plural(count, 'vote')}"

        def apply(edit: Edit, count: int) -> None:
            answers.append(apply_change(context, client, edit, describe(count)))

        config_edit.change_votes(client, node["id"], votes, apply, dry_run)
        if votes == present:
            return _print_result(context, _already_set(context, client, describe(votes)))
        if not answers:  # a dry run whose first step concerns the quorum device
            context.print_note(f"The quorum device stands by until {describe(votes)}.")
            answers.append({**_unchanged(context, client), "changed": [describe(votes)]})
        elif dry_run and abs(votes - present) > 1:
            context.print_note(f"The next steps change one vote at a time, until {node['name']} has {votes}.")
    return _print_result(context, answers[-1])


def set_key(context: CommandContext) -> int:
    from clusterd.config import amend

    path, value = context["KEY"], context["VALUE"]
    if (value is None) != bool(context["unset"]):
        raise UsageError("specify either a value or --unset", "clusterctl set --help")
    with context.client() as client:
        done = f"{path} was removed" if value is None else f"{path} was set to {value}"
        already = "already unset" if value is None else "already set"
        answer = apply_change(context, client, partial(amend.set_key, path=path, text=value), done, already)
    return _print_result(context, answer)


def undo(context: CommandContext) -> int:

    with context.client() as client:
        answer = client.config_back(dry_run=bool(context["dry-run"]))
    context.print_answer(
        answer, lambda: _effect(answer) if context["dry-run"] else "the last change was rolled back on all nodes"
    )
    return 0


def _print_result(context: CommandContext, answer: Mapping[str, Any]) -> int:
    if context.json:
        context.print_json(answer)
    return 0


def _interface_keys(context: CommandContext) -> dict[str, str]:
    """Return the keys to set in the link's interface section, according to the options."""
    given = {"knet_link_priority": context["priority"], "mcastport": context["port"]}
    return {key: str(value) for key, value in given.items() if value is not None}


def _addresses(client: Client, pairs: list[str]) -> dict[int, str]:
    """Parse `NODE=ADDRESS` arguments. Return node id -> IP address."""
    from clusterd.admin import leave

    found: dict[int, str] = {}
    for pair in pairs:
        name, equals, address = pair.partition("=")
        if not equals:
            raise UsageError(f"{pair}: expected NODE=ADDRESS, such as hp1=10.1.0.1")
        found[leave.find_node(client, name)["id"]] = _resolve(address)
    return found


def _resolve(address: str) -> str:
    """Return the IP address of a host name. The name itself is not stored, because it may later resolve differently."""
    from clusterd.admin.addresses import DEFAULT_IP_VERSION, resolve_address

    ip = resolve_address(address, DEFAULT_IP_VERSION)
    if ip is None:
        raise UsageError(f"{address} is neither an IP address nor a host name that resolves here")
    return ip


def _published_addresses(client: Client, node: Node) -> list[InterfaceAddress]:
    """Return the addresses that a node has published. If it has just started, wait until it does."""
    from clusterd.admin.addresses import published_addresses

    deadline = time.monotonic() + _PUBLISHED_WITHIN
    while not (found := published_addresses(client, node["name"])) and node["online"] and time.monotonic() < deadline:
        time.sleep(0.1)
    return found


def _in_network(client: Client, network: str, given: Mapping[int, str]) -> dict[int, str]:
    """Return node id -> its address in this network, as reported by the nodes.

    given: addresses that take precedence.
    Raises UsageError if a node has no address, or more than one, in the network.
    """
    import ipaddress

    found = dict(given)
    for node in client.nodes()["nodes"]:
        if node["id"] in given:
            continue
        ips = [
            one.ip
            for one in _published_addresses(client, node)
            if ipaddress.ip_address(one.ip) in ipaddress.ip_network(network)
        ]
        if len(ips) != 1:
            found_ips = f"{len(ips)} addresses ({', '.join(ips)})" if ips else "no address"
            hint = f"add {node['name']}=ADDRESS" + ("" if ips else "; new addresses are detected within a minute")
            raise UsageError(f"{node['name']} has {found_ips} in {network}", hint)
        found[node["id"]] = ips[0]
    return found
