"""Wakes a sleeping node, and brings its guests back."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING

from clusterd.admin.node import node_guests
from clusterd.admin.node.sleep_state import (
    INTERVAL,
    SETTLING,
    SleepResult,
    configured_macs,
    describe_delay,
    describe_result,
    others_under_way,
    read_config,
    read_value,
)
from clusterd.admin.shared.node_lookup import find_node
from clusterd.admin.shared.report import Recorder, Report
from clusterd.client import Client, ClientError, ConfigRefused, Conflict, NoQuorum, NotFound, OutcomeUnknown
from clusterd.config import device_section, sleep_plan
from clusterd.host import wake_on_lan
from clusterd.host.waiting import Deadline, wait_until
from clusterd.host.wake_on_lan import WakeFacts
from clusterd.jobs import config_edit
from clusterd.paths import node_config_path, sleep_path
from clusterd.text import join_names

if TYPE_CHECKING:
    from clusterd.control.responses.status import Node

_RESEND = 5.0  # seconds between magic packets, which a host ignores until it is completely off


def wake_node(
    client: Client,
    wanted: str,
    *,
    timeout: float,
    switch_on: Callable[[int], object] | None = None,
    report: Report | None = None,
) -> SleepResult:
    """Switch a node on, wait until it has its votes again, and bring its guests back.

    This also calls off a sleep that has not reached the power-off. The node is switched on even without quorum.

    timeout:   seconds to wait for the node and its votes.
    switch_on: starts the node with this id, instead of wake-on-LAN.
    Raises Conflict if the node's hardware address is unknown or another command is moving its guests, NoQuorum, and
    OutcomeUnknown after the timeout.
    """
    client.connect().check_change({})
    node, recorder, deadline = find_node(client, wanted), Recorder(report), Deadline(timeout)
    name, was_awake = node["name"], node["online"] and node["mode"] != "sleeping"
    while True:
        _wait_for_vote(client, node, deadline, timeout, switch_on, recorder)
        if not others_under_way(client, node):
            # The node does the same, unless it runs 0.4.0, or `node sleep` was interrupted before it marked the node.
            with suppress(ClientError):
                config_edit.change_device_votes(client, device_section.wanted_votes)
        with node_guests.lock(client, node, "wake"):
            # The change of an interrupted `node sleep` outlives its lock, and may mark the node only now.
            if not wait_until(lambda: not client.config_text().get("pending"), deadline.left, INTERVAL):
                text = f"{name} may still go to sleep: a configuration change is in progress"
                raise OutcomeUnknown(text, "try again")
            if node["id"] not in read_config(client).sleeping:
                guests = _bring_back(client, name, recorder)
                return describe_result(
                    node, recorder, False, guests, "" if was_awake and not guests else f"{name} is awake"
                )
        was_awake = False


def _wait_for_vote(
    client: Client,
    node: Node,
    deadline: Deadline,
    timeout: float,
    switch_on: Callable[[int], object] | None,
    recorder: Recorder,
) -> None:
    """Switch a node on if it is off, and wait until it has its votes. timeout: the command's, for its message."""
    name, resend = node["name"], Deadline(0)
    while not (online := find_node(client, name)["online"]) or not _has_woken(client, node):
        if not online and not resend.left:
            resend = Deadline(_RESEND)
            done = f"started {name}" if switch_on else _send_packets(client, node)
            if switch_on:
                switch_on(node["id"])
            if done not in recorder.steps:
                recorder(done)
        if not deadline.sleep(INTERVAL):
            hint = (
                "run `clusterctl status`" if online else "press its power button; its vote then returns automatically"
            )
            state = "has not regained its vote" if online else "has not come online"
            raise OutcomeUnknown(describe_delay(client, node) or f"{name} {state} within {timeout:g} s", hint)


def _bring_back(client: Client, name: str, recorder: Recorder) -> list[node_guests.GuestOutcome]:
    """Let a node that is awake run guests again, and return its own to it unless it is in maintenance."""
    with suppress(NotFound):
        client.remove(sleep_path(name))
    if find_node(client, name)["mode"] == "maintenance":
        recorder.warn(f"{name} is in maintenance: its guests return with `clusterctl node maintenance {name} off`")
        return []
    return node_guests.bring_back(client, name, recorder, dry_run=False)


def _has_woken(client: Client, node: Node) -> bool:
    """Return True if an online node has its votes. If it is still about to power off, call that off."""
    name = node["name"]
    if not wait_until(lambda: client.status()["store"]["writable"], SETTLING, INTERVAL):
        raise NoQuorum(f"{name} is on, but it regains its vote only when the cluster is writable")
    mark = read_config(client).sleeping.get(node["id"])
    facts = WakeFacts.decode(read_value(client, wake_on_lan.KEY, name))
    if mark is not None and facts is not None and mark.boot == facts.boot:
        with suppress(Conflict, ConfigRefused):  # it is powering off, or another change is under way
            config_edit.change_config(client, partial(sleep_plan.call_off_sleep, node=node["id"]))
    return mark is None


def _send_packets(client: Client, node: Node) -> str:
    """Send wake-on-LAN to a node, and return a sentence about it."""
    name, mark = node["name"], read_config(client).sleeping.get(node["id"])
    macs = configured_macs(client, name) or wake_on_lan.find_macs(" ".join(mark.macs if mark else ()))
    if not macs:
        hint = f"press its power button, or add the line `wakeonlan: MAC` to {node_config_path(name)}"
        raise Conflict(f"the MAC address of {name} is unknown", hint)
    if not (used := wake_on_lan.send(macs)):
        raise Conflict("this host has no network for wake-on-LAN", f"run the command on a node in {name}'s network")
    return f"sent wake-on-LAN to {join_names(macs)} on {join_names(used)}"
