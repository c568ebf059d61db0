"""Changes the links, addresses, votes and other settings of a running cluster on an administrator's request.

Each change is reported as a diff and checked by all nodes before it becomes active. The workflows wait for its outcome.
They raise the errors of `apply_change`.
"""

from __future__ import annotations

import ipaddress
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager
from functools import partial
from typing import TYPE_CHECKING, Protocol, cast

from clusterd.admin.addresses import DEFAULT_IP_VERSION, published_addresses, resolve_address
from clusterd.admin.node_lookup import find_node
from clusterd.admin.report import Report
from clusterd.client import Client, ConfigRefused, Conflict, Failed, NoQuorum, UsageError
from clusterd.config import amend
from clusterd.config.amend import Edit
from clusterd.config.change_plan import ConfigChange
from clusterd.config.defaults import CONFIG_FILE
from clusterd.config.draft import ConfigDraft
from clusterd.config.parser import ConfigError
from clusterd.config.version import with_version
from clusterd.control.codes import DEFAULT_SOCKET
from clusterd.host.interfaces import InterfaceAddress
from clusterd.host.waiting import Deadline
from clusterd.jobs import config_edit
from clusterd.jobs.config_edit import Reconfigured
from clusterd.text import join_first, plural, suggest_waking
from transport.errors import BadArgument

if TYPE_CHECKING:
    from clusterd.control.responses.cluster import ConfigText, Reloaded
    from clusterd.control.responses.status import Node

_PUBLISHED_WITHIN = 5.0  # seconds in which a node that has just started publishes its addresses


class ChangeReport(Report, Protocol):
    """A Report that also receives the details of a configuration change."""

    def show_diff(self, lines: list[str]) -> None:
        """Report the lines of corosync.conf that are about to change."""

    def show_effect(self, preview: Reloaded) -> None:
        """Report which settings change at once, and which after a restart."""

    def note(self, sentence: str) -> None:
        """Report something that is neither a step nor a warning."""

    def waiting(self) -> AbstractContextManager[object]:
        """Return a context manager that is active while the workflow waits for the nodes to confirm the change."""


def add_link(
    client: Client,
    link: int,
    addresses: Sequence[tuple[str, str]],
    *,
    network: str | None = None,
    priority: int | None = None,
    port: int | None = None,
    dry_run: bool,
    report: ChangeReport,
) -> Reconfigured:
    """Add a link to all nodes. Raises UsageError if a node has no address on it.

    addresses: pairs of a node and its address on the link.
    network:   the network, such as `10.1.0.0/24`, in which the other nodes' addresses are looked up.
    """
    found = _resolve_addresses(client, addresses)
    nodes = [node for node in client.nodes()["nodes"] if node["id"] not in found]
    if network:
        found |= {node["id"]: _find_address(client, node, network) for node in nodes}
    elif missing := [node["name"] for node in nodes]:
        text = f"every node needs an address on link {link}; missing: {', '.join(missing)}"
        raise UsageError(text, f"add {missing[0]}=ADDRESS, or use --network")
    edit = partial(amend.add_link, link=link, addresses=found, keys=_interface_keys(priority, port))
    return apply_change(client, edit, dry_run, report, f"link {link} was added", f"link {link} already exists")


def set_link(
    client: Client,
    link: int,
    addresses: Sequence[tuple[str, str]],
    *,
    priority: int | None = None,
    port: int | None = None,
    dry_run: bool,
    report: ChangeReport,
) -> Reconfigured:
    """Change a link's priority, port or addresses.

    addresses: a (node, new address) pair for each address to change.
    """
    found, keys = _resolve_addresses(client, addresses), _interface_keys(priority, port)
    if not found and not keys:
        raise UsageError("nothing to change: specify addresses, --priority or --port", "clusterctl link set --help")
    values = [f"{name} {value}" for name, value in (("priority", priority), ("port", port)) if value is not None]
    done = f"link {link} was changed: {join_first([*values, *map('='.join, addresses)])}"
    return apply_change(client, partial(_edit_link, link=link, addresses=found, keys=keys), dry_run, report, done)


def remove_link(client: Client, link: int, *, dry_run: bool, report: ChangeReport) -> Reconfigured:
    """Remove a link from all nodes."""
    edit = partial(amend.remove_link, link=link)
    return apply_change(client, edit, dry_run, report, f"link {link} was removed", f"link {link} is already removed")


def set_address(
    client: Client, node: str, address: str, link: int, *, dry_run: bool, report: ChangeReport
) -> Reconfigured:
    """Change a node's address on a link.

    node: the node's name, id or current address.
    """
    found, ip = find_node(client, node), _resolve(address)
    edit = partial(_edit_link, link=link, addresses={found["id"]: ip}, keys={})
    return apply_change(client, edit, dry_run, report, f"{found['name']} uses {ip} on link {link}")


def set_site(client: Client, node: str, site: str, *, dry_run: bool, report: ChangeReport) -> Reconfigured:
    """Change a node's site, or remove it if `site` is empty."""
    found = find_node(client, node)
    done = f"{found['name']} is at site {site}" if site else f"{found['name']} has no site"
    return apply_change(client, partial(amend.set_site, node=found["id"], site=site), dry_run, report, done)


def set_votes(client: Client, node: str, votes: int, *, dry_run: bool, report: ChangeReport) -> Reconfigured:
    """Change a node's number of votes, one vote at a time.

    Return the result of the last step. A dry run returns the result of the first step.
    """
    found = find_node(client, node)
    if found.get("mode") == "sleeping":  # a vote for a node that is off could cost the quorum
        raise Conflict(f"{found['name']} sleeps", f"run `clusterctl node wake {found['name']}` first")
    present, results = config_edit.configured_votes(client, found["id"]), list[Reconfigured]()

    def describe(count: int) -> str:
        return f"{found['name']} has {plural(count, 'vote')}"

    def apply(edit: Edit, count: int) -> None:
        results.append(apply_change(client, edit, dry_run, report, describe(count)))

    if votes == present:
        return _report_unchanged(client, dry_run, report, describe(votes), "already set")
    config_edit.change_votes(client, found["id"], votes, apply, dry_run)
    if not results:  # a dry run whose first step concerns the quorum device
        report.note(f"The quorum device stands by until {describe(votes)}.")
        return {**describe_unchanged(client, dry_run), "changed": [describe(votes)]}
    if dry_run and abs(votes - present) > 1:
        report.note(f"The next steps change one vote at a time, until {found['name']} has {votes}.")
    return results[-1]


def set_key(client: Client, key: str, value: str | None, *, dry_run: bool, report: ChangeReport) -> Reconfigured:
    """Set a key such as `totem.token`, or remove it if `value` is None."""
    done = f"{key} was removed" if value is None else f"{key} was set to {value}"
    already = "already unset" if value is None else "already set"
    return apply_change(client, partial(amend.set_key, path=key, text=value), dry_run, report, done, already)


def replace_text(client: Client, seen: ConfigText, text: str, *, dry_run: bool, report: ChangeReport) -> Reconfigured:
    """Replace the whole configuration with `text`. The config_version is set automatically.

    seen: the configuration on which `text` is based.

    Raises Conflict if `seen` is no longer the active configuration.
    Raises UsageError if `text` renames a node, because the node's files would not be moved.
    """
    before, version = seen["text"].encode(), seen["config_version"]
    try:
        old, new = (amend.node_names(ConfigDraft(one)) for one in (before, text.encode()))
    except ConfigError as error:
        raise UsageError(str(error), "nothing was changed") from None
    for node, name in old.items():
        if new.get(node, name) != name:
            hint = f"run `clusterctl node rename {name or node} {new[node] or 'NEW'}`"
            raise UsageError(f"node {node} cannot be renamed this way, because its files would not move", hint)
    change = ConfigChange(before, with_version(text.encode(), version + 1), version)
    return _review_and_run(client, change, dry_run, report, "the configuration was changed", "the text is the same")


def apply_change(
    client: Client, edit: Edit, dry_run: bool, report: ChangeReport, done: str, already: str = "already set"
) -> Reconfigured:
    """Report, check and apply one configuration edit, and wait until all nodes have confirmed it.

    done:    the message to report once the change is complete.
    already: the message to report if the edit changes nothing.
    Raises UsageError if the change is invalid.
    Raises Conflict if offline nodes would be unable to reconnect after the change.
    Raises ConfigRefused, with all reasons, if the nodes refuse the change.
    Errors from `config_edit.run_change` are passed on.
    """
    try:
        change = config_edit.prepare_change(client, edit)
    except (BadArgument, ConfigError) as error:
        raise UsageError(str(error), "nothing was changed") from None
    return _review_and_run(client, change, dry_run, report, done, already)


def _review_and_run(
    client: Client, change: ConfigChange, dry_run: bool, report: ChangeReport, done: str, already: str
) -> Reconfigured:
    if change.is_empty:
        return _report_unchanged(client, dry_run, report, done, already)
    diff = change.diff()
    report.show_diff(diff)
    try:
        preview = config_edit.preview_change(client, change)
    except ConfigRefused as error:
        error.details["diff"] = diff
        raise
    except NoQuorum as error:
        if steps := _describe_manual_move(client, change):
            error.add_note(steps)
        raise
    for warning in preview.get("warnings", ()):
        report.warn(warning)
    _check_offline_nodes(client, change)
    report.show_effect(preview)
    result = cast("Reconfigured", {**preview, "diff": diff, "dry_run": dry_run, "confirmed": None})
    if dry_run:
        return result
    try:
        result |= config_edit.run_change(client, change, partial(_waiting, report))
    except Failed as error:
        if "confirmed" in error.details:  # rolled back
            error.details |= {"diff": diff, "dry_run": False}
        raise
    return _report_done(result, report, done)


@contextmanager
def _waiting(report: ChangeReport) -> Iterator[None]:
    """Show progress while waiting for the nodes to confirm a change. On Ctrl-C, add a note on how to roll it back."""
    try:
        with report.waiting():
            yield
    except KeyboardInterrupt as stop:
        stop.add_note(
            "the change remains active if all nodes confirm it; to roll it back, run `clusterctl config undo`"
        )
        raise


def _report_done(result: Reconfigured, report: Report, done: str) -> Reconfigured:
    reason = result.get("confirm_why")
    report(done + (f" (without automatic rollback: {reason})" if reason else ", confirmed by all nodes"))
    return result


def _report_unchanged(client: Client, dry_run: bool, report: ChangeReport, done: str, already: str) -> Reconfigured:
    """Return the result for a setting that already has the requested value.

    If the nodes have not yet confirmed the previous configuration change, wait for its outcome first.
    """
    result = describe_unchanged(client, dry_run)
    if result["confirm_s"] is not None and not dry_run:
        return _report_done(config_edit.wait_for_confirmation(client, result, partial(_waiting, report)), report, done)
    report(f"{already}; nothing was changed")
    return result


def describe_unchanged(client: Client, dry_run: bool) -> Reconfigured:
    """Return the result of a change that leaves the active configuration as it is."""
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
        "dry_run": dry_run,
        "confirmed": None,
    }


def _describe_manual_move(client: Client, change: ConfigChange) -> str:
    """Return instructions for changing node addresses by hand, without quorum, or "" if `change` alters no address.

    Quorum may have been lost precisely because a node's address changed. Editing that node's corosync.conf still works:
    the members accept its packets from any address, and then adopt its newer configuration.
    """
    ids = change.find_moved_nodes()
    moved = [node["name"] for node in client.nodes()["nodes"] if node["id"] in ids]
    if not moved:
        return ""
    file = CONFIG_FILE if client.path == DEFAULT_SOCKET else "corosync.conf"
    whose, restart = (f"{moved[0]}'s", f"on {moved[0]}") if len(moved) == 1 else ("every node's", "on each of them")
    return (
        f"If the old address is already gone, make this change in {whose} {file}, set config_version to "
        f"{change.version + 1} there, and then, {restart}: clusterctl node restart. When it has quorum, on {moved[0]}: "
        "clusterctl config reload"
    )


def _check_offline_nodes(client: Client, change: ConfigChange) -> None:
    """Raise Conflict if an offline node could not reconnect to the other nodes after the change."""
    reachable, nodes = change.find_reachable_nodes(), client.nodes()["nodes"]
    if reachable.isdisjoint(node["id"] for node in nodes if node["online"]):
        lost = [node["name"] for node in nodes if not node["online"] and node["id"] not in reachable]
        if lost:
            text = f"offline nodes could not reconnect, because every address they know would change: {', '.join(lost)}"
            hint = "start or remove these nodes first, or edit corosync.conf and copy it to them"
            raise Conflict(text, suggest_waking(node for node in nodes if node["name"] in lost) or hint)


def _edit_link(draft: ConfigDraft, link: int, addresses: Mapping[int, str], keys: Mapping[str, str]) -> None:
    amend.check_link(draft, link)
    for node, address in addresses.items():
        amend.set_address(draft, node, link, address)
    if keys:
        amend.set_interface(draft, link, keys)


def _interface_keys(priority: int | None, port: int | None) -> dict[str, str]:
    """Return the keys to set in a link's `interface` section."""
    given = {"knet_link_priority": priority, "mcastport": port}
    return {key: str(value) for key, value in given.items() if value is not None}


def _resolve_addresses(client: Client, pairs: Sequence[tuple[str, str]]) -> dict[int, str]:
    """Return node id -> IP address for pairs of a node and an address."""
    return {find_node(client, node)["id"]: _resolve(address) for node, address in pairs}


def _resolve(address: str) -> str:
    """Return the IP address of a host name. The name itself is not stored, because it may later resolve differently."""
    ip = resolve_address(address, DEFAULT_IP_VERSION)
    if ip is None:
        raise UsageError(f"{address} is neither an IP address nor a host name that resolves here")
    return ip


def _find_address(client: Client, node: Node, network: str) -> str:
    """Return the address that a node has in a network. Raises UsageError if it has none, or more than one."""
    inside = ipaddress.ip_network(network)
    ips = [one.ip for one in _published_addresses(client, node) if ipaddress.ip_address(one.ip) in inside]
    if len(ips) != 1:
        found = f"{len(ips)} addresses ({', '.join(ips)})" if ips else "no address"
        hint = f"add {node['name']}=ADDRESS" + ("" if ips else "; new addresses are detected within a minute")
        raise UsageError(f"{node['name']} has {found} in {network}", hint)
    return ips[0]


def _published_addresses(client: Client, node: Node) -> list[InterfaceAddress]:
    """Return the addresses that a node has published. If it has just started, wait until it does."""
    deadline = Deadline(_PUBLISHED_WITHIN)
    while not (found := published_addresses(client, node["name"])) and node["online"] and deadline.sleep(0.1):
        pass
    return found
