"""Puts a node to sleep: moves its guests, takes its vote, and waits until it is off."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING

from clusterd.admin.node import node_guests
from clusterd.admin.node.restart import LOCK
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
from clusterd.client import Client, ClientError, Conflict, NoDaemon, NoQuorum, OutcomeUnknown
from clusterd.config import sleep_plan
from clusterd.config.amend import Edit
from clusterd.config.change_plan import ConfigChange, plan_change
from clusterd.host import power, wake_on_lan
from clusterd.host.waiting import wait_until
from clusterd.host.wake_on_lan import WakeFacts
from clusterd.jobs import config_edit
from clusterd.paths import node_folder, sleep_path
from clusterd.text import is_asleep, is_missing, join_first, join_names, label_list, plural, suggest_waking
from transport.errors import BadArgument

if TYPE_CHECKING:
    from clusterd.control.responses.status import Node

_POWER_OFF = 90.0  # seconds for which a host's shutdown is waited for
_TURN = 600.0  # seconds for which other commands that restart nodes or put them to sleep are waited for
_PROTECTING_VOTES = 3  # the fewest with which guests are restarted on other nodes


def sleep_node(
    client: Client, wanted: str, *, confirm: Callable[[str], None], dry_run: bool = False, report: Report | None = None
) -> SleepResult:
    """Move or stop a node's guests, take its votes away, and wait until it has left the cluster to power off.

    confirm: called with a question if one copy would be left, or a protected guest would have no spare node. It must
             raise a ClientError unless the answer is yes.
    Raises Conflict if the node cannot sleep, as when protected guests need its vote. Also raises NoQuorum,
    ConfigRefused, and OutcomeUnknown if the node stays online.
    """
    client.connect().check_change({})
    node, recorder = find_node(client, wanted), Recorder(report)
    name = node["name"]
    _wait_for_trial(client)
    if is_asleep(find_node(client, name)):
        return describe_result(node, recorder, dry_run, [], "")
    facts = _check(client, node)
    _require_enough_votes(client, node, "then try again")
    risks = _find_risks(client, node)
    recorder.warn(_describe_cards(client, name, facts))
    if dry_run:
        for risk in risks:
            recorder.warn(risk)
        guests = node_guests.move_away(client, name, recorder, stop=True, dry_run=True)
        _require_empty(name, guests, "then try again")
        return describe_result(node, recorder, dry_run, guests, f"{name} would be put to sleep")
    _ask(confirm, name, risks)
    with client.lease(LOCK, text=f"clusterctl node sleep {name}", wait=_TURN):
        wait_until(lambda: not others_under_way(client, node), _POWER_OFF, INTERVAL)
        if is_asleep(find_node(client, name)):
            return describe_result(node, recorder, dry_run, [], "")
        facts = _check(client, node)  # another node may have gone to sleep meanwhile
        _require_enough_votes(client, node, "then try again")
        _ask(confirm, name, [risk for risk in _find_risks(client, node) if risk not in risks])
        with node_guests.lock(client, node, "sleep"):
            client.mkdir(node_folder(name), parents=True)
            client.put(sleep_path(name), facts.boot.encode())
            guests = node_guests.move_away(client, name, recorder, stop=True, dry_run=False)
            then = f"then try again, or undo this with `clusterctl node wake {name}`"
            _require_empty(name, guests, then)
            # Since the file above was written, `guest protect` no longer counts this node. So this check is final.
            _require_enough_votes(client, node, then)
            _give_up_votes(client, node, facts)
        recorder(f"{name} has given up its vote")
        _wait_until_off(client, node)
    return describe_result(node, recorder, dry_run, guests, f"{name} is asleep")


def _require_empty(name: str, guests: list[node_guests.GuestOutcome], then: str) -> None:
    """Raise Conflict if a guest may still run on the node. then: the end of the hint."""
    if stuck := [guest for guest in guests if guest["node"] == name and guest["running"]]:
        text = (
            f"{name} stays on, because {label_list('guest', [one['id'] for one in stuck])} may still be running there"
        )
        raise Conflict(text, f"{node_guests.describe_ways_out(stuck)}; {then}")


def _check(client: Client, node: Node) -> WakeFacts:
    """Check that a node can sleep now, and return what it has published about its host."""
    status, config, name = client.status(), read_config(client), node["name"]
    if not status["store"]["writable"]:
        raise NoQuorum(f"the cluster cannot be changed from here: {status['store']['reason']}")
    if node["id"] not in status["quorum"]["members"]:
        hint = f"start it first, or remove its vote with `clusterctl node set {name} --votes 0`"
        raise Conflict(f"{name} is offline, so it cannot record that it is going to sleep", hint)
    for key in ("auto_tie_breaker", "last_man_standing", "allow_downscale"):
        if getattr(config.quorum, key):
            hint = f"run `clusterctl config set quorum.{key} 0`, and restart the nodes"
            raise Conflict(f"no node can sleep with quorum.{key}, because that option has its own quorum rules", hint)
    for problem in status["problems"]:
        if problem["code"] == "restart_needed":  # such a key is in force until the restart
            raise Conflict(f"no node can sleep yet: {problem['text']}", problem["fix"] or "")
    for member in (one["name"] for one in status["nodes"] if one["online"]):
        _read_facts(client, member)
    if not read_value(client, power.KEY, name):
        commands = "`systemctl unmask clusterd-power.socket` and `systemctl start clusterd-power.socket`"
        raise Conflict(f"{name} cannot power itself off", f"on {name}, run {commands}; try again a minute later")
    facts = _read_facts(client, name)
    if not (change := _plan(client, _step(node, facts))).is_empty:
        try:
            config_edit.preview_change(client, change)
        except ClientError as error:
            if missing := [one["name"] for one in status["nodes"] if is_missing(one) and one["votes"]]:
                error.hint = f"nothing was changed; bring back {join_names(missing)} first"
            raise
    return facts


def _find_risks(client: Client, node: Node) -> list[str]:
    """Return a sentence for each consequence to which the administrator must agree."""
    config, risks = read_config(client), []
    left = [one for one in client.nodes()["nodes"] if one["online"] and one["id"] not in (node["id"], *config.sleeping)]
    if len(left) == 1:
        risks.append(f"Only {left[0]['name']} will have a current copy of the files: its disk must not fail.")
    if dependent := node_guests.find_dependent(client, node["name"]):
        risks.append(f"HA will have no failover node for {label_list('VM', dependent)}.")
    return risks


def _require_enough_votes(client: Client, node: Node, then: str) -> None:
    """Raise Conflict if protected guests would have too few votes without this node. then: the end of the hint."""
    protected = node_guests.find_protected(client)
    votes = sleep_plan.votes_without(read_config(client).text, [node["id"]])
    if not protected or votes >= _PROTECTING_VOTES:
        return
    guests = sorted(protected)
    text = (
        f"{node['name']} cannot sleep: only {plural(votes, 'vote')} would remain, and high availability (HA) for "
        f"{label_list('VM', guests)} needs {_PROTECTING_VOTES}"
    )
    commands = join_first([f"`clusterctl ha remove {vmid}`" for vmid in guests])
    waking = suggest_waking(one for one in client.nodes()["nodes"] if one["name"] in protected.values())
    raise Conflict(text, "; ".join(filter(None, [waking, f"to continue without HA, run {commands}", then])))


def _ask(confirm: Callable[[str], None], name: str, risks: list[str]) -> None:
    if risks:
        confirm(f"{' '.join(risks)} Put {name} to sleep?")


def _describe_cards(client: Client, name: str, facts: WakeFacts) -> str:
    """Return a warning if wake-on-LAN is unlikely to switch the node on."""
    if any(card.wakes for card in facts.cards) or configured_macs(client, name):
        return ""
    if off := [card.interface for card in facts.cards if card.wakes is False]:
        return f"wake-on-LAN is off on {name}: run `ethtool -s {off[0]} wol g` there, or use its power button later"
    return (
        f"no network interface of {name} supports wake-on-LAN: you may have to press its power button later"
        if facts.cards
        else ""
    )


def _step(node: Node, facts: WakeFacts) -> Edit:
    macs = tuple(dict.fromkeys(card.mac for card in facts.cards))
    return partial(sleep_plan.step_to_sleep, node=node["id"], boot=facts.boot, macs=macs)


def _plan(client: Client, step: Edit) -> ConfigChange:
    try:
        return config_edit.prepare_change(client, step)
    except BadArgument as error:
        raise Conflict(str(error), "to switch all nodes off, run `clusterctl shutdown`") from None


def _give_up_votes(client: Client, node: Node, facts: WakeFacts) -> None:
    """Make the changes that `step_to_sleep` plans, and wait for the confirmation of each."""
    step, name = _step(node, facts), node["name"]
    try:
        while not (change := _plan(client, step)).is_empty:
            if _read_facts(client, name).boot != facts.boot:
                raise Conflict(f"{name} has rebooted in the meantime")
            config_edit.run_change(client, change)
            if plan_change(change.after, change.version + 1, step).is_empty:
                return  # without another request, because this daemon may be the one that stops now
    except ClientError as error:
        error.hint = f"try again, or undo this with `clusterctl node wake {name}`"
        raise


def _wait_until_off(client: Client, node: Node) -> None:
    name = node["name"]
    try:
        if wait_until(lambda: not (now := find_node(client, name))["online"] or now["votes"], _POWER_OFF, INTERVAL):
            if is_asleep(find_node(client, name)):
                return
            raise Conflict(f"{name} was woken in the meantime", "try again")
    except NoDaemon:
        if node["local"]:
            return
        raise
    hint = f"it powers off as soon as it can; to keep it on, run `clusterctl node wake {name}`"
    raise OutcomeUnknown(describe_delay(client, node) or f"{name} is still online", hint)


def _wait_for_trial(client: Client) -> None:
    """Wait for the outcome of an unconfirmed change, such as that of an interrupted command."""
    status = client.status()
    if status["cluster"]["trial"] and status["quorum"]["quorate"]:
        client.config_confirmed()


def _read_facts(client: Client, name: str) -> WakeFacts:
    facts = wait_until(lambda: WakeFacts.decode(read_value(client, wake_on_lan.KEY, name)), SETTLING, INTERVAL)
    if facts is None:
        raise Conflict(f"clusterd on {name} is too old to support sleeping nodes", "run `clusterctl update status`")
    return facts
