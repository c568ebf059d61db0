"""Sets up, moves and removes the arbiter of a running cluster, and replaces the key that the cluster uses with it.

The key is stored in the tree, and the arbiter's address in corosync.conf. The quorum device is assigned its votes last,
after the arbiter has voted for every node. It has no votes while the arbiter is being replaced or node votes change.

A key obtained with a token is provisional until the setup confirms it (clusterd/qnetd/enrollment.py). This confirmation
is the only step that cannot be undone, so it comes after all checks.
"""

from __future__ import annotations

import contextlib
import mmap
import signal
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, Any

from clusterd.admin.shared import guard
from clusterd.admin.shared.report import ReportStep
from clusterd.client import Client, ClientError, Conflict, Failed, NoQuorum, NotFound, UsageError
from clusterd.config import device_section
from clusterd.config.draft import ConfigDraft
from clusterd.config.schema import ClusterConfig
from clusterd.config.values import is_address
from clusterd.control.codes import OWN_ADDRESS, UNKNOWN_NAME
from clusterd.host.waiting import Deadline
from clusterd.jobs import arbiter_enrollment
from clusterd.jobs.arbiter_key import node_keys, read_credentials, renew_key, write_credentials
from clusterd.jobs.config_edit import change_config, change_device_votes, check_node_change, read_draft
from clusterd.text import join_names, suggest_waking
from quorum.device.credentials import FORMER_PATH, PATH, DeviceCredentials
from quorum.device.types import DEFAULT_PORT

if TYPE_CHECKING:
    from clusterd.control.responses.status import Status

VOTE_TIMEOUT, VOTE_TOKENS = 30.0, 6.0
"""The arbiter must vote for all nodes within this many seconds or token timeouts, whichever is longer."""
_SETTLING_TIME = 3.0  # seconds in which the arbiter stores its first record, and all nodes learn of it
_FAR = 0.5
"""A round trip of this many seconds noticeably delays a failover."""
_MAX_CERTIFICATE = 4096  # bytes
_STORED = "the arbiter has stored the cluster's key"


@dataclass(frozen=True, slots=True)
class Arbiter:
    """The address and settings of an arbiter to set up.

    algorithm, tie_breaker: the corosync.conf keys of the same names. None keeps the current value, or the default.
    """

    host: str
    port: int = DEFAULT_PORT
    algorithm: str | None = None
    tie_breaker: str | None = None

    @property
    def keys(self) -> dict[str, str | None]:
        """The corosync.conf keys for the section quorum.device.net. Keys that have their default value are omitted."""
        given = {"algorithm": self.algorithm, "tie_breaker": self.tie_breaker}
        port = str(self.port) if self.port != DEFAULT_PORT else None
        return {"host": self.host, "port": port, **{key: value for key, value in given.items() if value is not None}}


def is_set_up(status: Status, config: ClusterConfig, arbiter: Arbiter) -> bool:
    """Return True if this arbiter already votes for all nodes."""
    return _has_keys(ConfigDraft(config.text), arbiter) and not _without_vote(status)


def is_unconfirmed(client: Client, arbiter: Arbiter, config: ClusterConfig) -> bool:
    """Return True if the cluster's key for the arbiter is still provisional, and so will expire. Raises Failed.

    This happens if a node loses power while it runs the setup. Manually signed keys are never provisional.
    """
    present, _ = read_credentials(client)
    return present is not None and bool(present.nodes) and not has_valid_key(client, arbiter, config)


def check_nodes(client: Client, status: Status) -> None:
    """Check that all nodes are online.

    Raises NoQuorum if this node is not quorate. Raises Conflict if the check fails, or if this host is standalone.
    """
    if status["cluster"]["standalone"]:
        raise Conflict("this host is not in a cluster", "run clusterctl create NAME first")
    if not status["quorum"]["quorate"]:
        raise NoQuorum(f"the cluster cannot be changed from here: {status['quorum']['reason']}")
    if away := [node["name"] for node in status["nodes"] if not node["online"]]:
        hint = (
            f"start {'it' if len(away) == 1 else 'them'}, or remove nodes that are permanently lost with `node remove`"
        )
        raise Conflict(
            f"all nodes must be online, but {_are(away, 'offline')}", suggest_waking(status["nodes"]) or hint
        )


def check_options(client: Client, status: Status, arbiter: Arbiter) -> None:
    """Check that the arbiter's address is valid, and that its settings are compatible with the nodes and quorum.

    Raises UsageError and ConfigRefused.
    """
    if not is_address(arbiter.host):
        raise UsageError(f"{arbiter.host} is neither an IP address nor a host name")
    if own := [node["name"] for node in status["nodes"] if arbiter.host in (node["name"], *node["addresses"])]:
        raise _on_a_node(arbiter, own)
    breaker, nodes = arbiter.tie_breaker or "", [str(node["id"]) for node in status["nodes"]]
    if breaker.isdigit() and breaker not in nodes:
        raise UsageError(f"--tie-breaker: no node has the id {breaker}", f"the nodes have {join_names(nodes)}")
    if not _has_keys(read_draft(client), arbiter):
        check_node_change(client, partial(device_section.set_arbiter, keys=arbiter.keys))


def check_reachable(client: Client, arbiter: Arbiter) -> float:
    """Check that every node can connect to the arbiter, and return the longest round-trip time in seconds.

    Raises Failed if any node cannot connect. The message includes each such node's error.
    Raises UsageError if the arbiter runs on a cluster node.
    """
    rows = client.qdevice_check(arbiter.host, arbiter.port)["nodes"]
    failed: dict[str, list[str]] = {}
    for row in rows:
        if row["round_trip_s"] is None:
            failed.setdefault(row["reason"], []).append(row["name"])
    if own := failed.get(OWN_ADDRESS):
        raise _on_a_node(arbiter, own)
    if failed:
        hint = f"check the address, start the arbiter there, and open TCP port {arbiter.port} in its firewall"
        if set(failed) == {UNKNOWN_NAME}:
            hint = "use the address of the arbiter's host, or add its name to /etc/hosts on every node"
        raise Failed(f"{arbiter.host} cannot be reached from {_describe(failed, len(rows))}", hint)
    return max(row["round_trip_s"] or 0.0 for row in rows)


def _on_a_node(arbiter: Arbiter, nodes: list[str]) -> UsageError:
    text = f"{arbiter.host} belongs to {join_names(nodes)}, and an arbiter on a node fails together with it"
    return UsageError(text, "install clusterd-qnetd on a host outside the cluster")


def _describe(failed: dict[str, list[str]], nodes: int) -> str:
    """Format the connection failures to follow "cannot be reached from", as in `any node: connection refused`.

    failed: reason -> the names of the nodes that failed for this reason.
    nodes:  the total number of nodes. Unless all fail alike, the result is like `hp2: connection refused`.
    """
    reasons = {reason[:1].lower() + reason[1:]: names for reason, names in failed.items()}
    first, names = next(iter(reasons.items()))
    if len(names) == nodes:
        return f"any node: {first}"
    return "; from ".join(f"{join_names(names)}: {reason}" for reason, names in reasons.items())


def is_far(round_trip: float) -> bool:
    """Return True if this round-trip time to the arbiter, in seconds, would noticeably delay a failover."""
    return round_trip >= _FAR


def has_valid_key(client: Client, arbiter: Arbiter, config: ClusterConfig) -> bool:
    """Return True if the arbiter accepts the cluster's existing key, so that no token is needed.

    If no arbiter is configured, the key is tried only if it was issued for all current nodes. Any other key
    may belong to another cluster: a tree that version 0.3.0 once restored from a backup still contains the original
    cluster's key.

    Raises Failed if the arbiter cannot be reached.
    """
    while True:
        present, revision = read_credentials(client)
        if present is None or (config.device is None and not node_keys(config) <= present.nodes):
            return False
        accepted, failure = False, None
        try:
            accepted = arbiter_enrollment.is_enrolled(arbiter.host, arbiter.port, config.cluster_name, present)
        except Failed as error:
            failure = error
        if read_credentials(client)[1] == revision:  # the daemon replaces the key after the removal of a node
            if failure is not None:
                raise failure
            return accepted


def check_token(client: Client, arbiter: Arbiter, config: ClusterConfig, token: str) -> None:
    """Have the arbiter validate a token without consuming it. Raises the same errors as `enroll`."""
    arbiter_enrollment.check_token(arbiter.host, arbiter.port, config.cluster_name, token, _former(client))


def enroll(client: Client, arbiter: Arbiter, config: ClusterConfig, token: str) -> DeviceCredentials:
    """Exchange a token for provisional arbiter credentials, to be passed to `set_up`.

    Raises UsageError, Denied or Failed.
    """
    name, nodes = config.cluster_name, node_keys(config)
    return arbiter_enrollment.enroll(arbiter.host, arbiter.port, name, token, nodes, _former(client))


def _former(client: Client) -> bytes:
    """Return the certificate that the cluster previously used with its arbiter, or b"" if there is none.

    The certificate may come from a restored backup.
    """
    if files := client.files([FORMER_PATH])["files"]:
        return files[0]["data"][:_MAX_CERTIFICATE]
    present, _ = read_credentials(client)
    return present.certificate if present else b""


def set_up(
    client: Client, arbiter: Arbiter, credentials: DeviceCredentials | None, report: ReportStep, warn: ReportStep
) -> None:
    """Configure the nodes to use an arbiter. If a step fails, restore the previous arbiter settings.

    credentials: None to keep the cluster's key.
    """
    before = read_draft(client)
    had, revision = read_credentials(client)
    new = credentials if credentials != had else None
    is_provisional = new is not None and new.provisional
    with _rollback(client, before, had, new, arbiter, warn) as finish:
        if device_section.device_votes(before) and (new is not None or not _is_at(before, arbiter)):
            change_device_votes(client, lambda _: 0)
            report("removed the quorum device's votes, because two arbiters must never vote at the same time")
        if new is not None:
            write_credentials(client, new, revision)
            report("stored the cluster's key for the arbiter in /etc/pve")
        if not _has_keys(before, arbiter):
            change_config(client, partial(device_section.set_arbiter, keys=arbiter.keys))
            report(f"added the arbiter {arbiter.host} to corosync.conf")
        _wait_for_votes(client)
        report("the arbiter votes for all nodes")
        change_device_votes(client, device_section.wanted_votes)
        if is_provisional:
            finish()
    try:
        if is_provisional:
            report(_STORED)
            _forget_former(client)
        elif renewed := renew_key(client):
            report(f"created {renewed}")
        _wait_for_votes(client)  # the arbiter's first record follows the key
    except ClientError as error:
        warn(f"the arbiter is set up, but {error.message}; run `clusterctl status`")
    except KeyboardInterrupt:
        warn("the arbiter is already set up, so nothing is undone")


def complete(client: Client, arbiter: Arbiter, report: ReportStep) -> None:
    """Finish an interrupted setup by confirming the key (see `is_unconfirmed`). Raises Denied and Failed."""
    present, _ = read_credentials(client)
    assert present is not None
    _confirm(arbiter, client.connect().cluster, present)
    report(_STORED)
    _forget_former(client)
    _wait_for_votes(client)


def _forget_former(client: Client) -> None:
    with contextlib.suppress(NotFound):
        client.remove(FORMER_PATH)


def _confirm(arbiter: Arbiter, cluster: str, credentials: DeviceCredentials) -> None:
    """Confirm a provisional key. Retry once after a failure, because only the arbiter's reply may have been lost."""
    try:
        arbiter_enrollment.confirm(arbiter.host, arbiter.port, cluster, credentials)
    except Failed:
        arbiter_enrollment.confirm(arbiter.host, arbiter.port, cluster, credentials)


def remove(client: Client, report: ReportStep) -> None:
    """Remove the quorum device from the configuration.

    The credentials are kept, so that the same arbiter can be set up again without a token.
    """
    change_device_votes(client, lambda _: 0)
    change_config(client, device_section.remove_device)
    report("removed the quorum device from corosync.conf")


def _is_at(draft: ConfigDraft, arbiter: Arbiter) -> bool:
    """Return True if the configured arbiter has this address."""
    keys = device_section.arbiter_keys(draft)
    return (keys.get("host"), keys.get("port", str(DEFAULT_PORT))) == (arbiter.host, str(arbiter.port))


def _has_keys(draft: ConfigDraft, arbiter: Arbiter) -> bool:
    have = device_section.arbiter_keys(draft)
    return all(have.get(key) == value for key, value in arbiter.keys.items())


def _without_vote(status: Status) -> list[str]:
    """Return the names of the nodes for which the arbiter does not vote."""
    return [node["name"] for node in status["nodes"] if "V" not in (node["qdevice"] or "").split(",")]


def _wait_for_votes(client: Client) -> None:
    """Wait until the arbiter votes for all nodes, and `status` shows the resulting fault tolerance. Raises Failed."""
    timeout = max(VOTE_TIMEOUT, VOTE_TOKENS * client.status()["ring"]["token_s"])
    deadline, settling = Deadline(timeout), None
    while True:
        status = client.status()
        missing = _without_vote(status)
        if not missing:
            settling = settling or Deadline(_SETTLING_TIME)
            if status["tolerance"]["obstacle"] == "votes" or not settling.sleep(0.1):
                return
        elif not deadline.sleep(0.1):
            device = status["qdevice"]
            reason = f": {device['reason']}" if device and device["reason"] else ""
            text = f"after {timeout:.0f} s, the arbiter still does not vote for {join_names(missing)}{reason}"
            if status["store"]["kind"] == "narrow" and all(node["online"] for node in status["nodes"]):
                text += "; removed nodes still count as holders of the files"
                raise Failed(text, "run `clusterctl recover`, then this command again")
            raise Failed(text, "see the log of clusterd-qnetd on the arbiter's host")


@contextlib.contextmanager
def _rollback(
    client: Client,
    before: ConfigDraft,
    had: DeviceCredentials | None,
    new: DeviceCredentials | None,
    arbiter: Arbiter,
    warn: ReportStep,
) -> Iterator[Callable[[], None]]:
    """Restore the previous arbiter and its credentials if the `with` block fails or this process is killed.

    Yield a function that confirms the new key with the arbiter. Once that function has been called:

    - Ctrl-C is ignored, and only a failed confirmation causes a rollback.
    - If this process is killed, a cleanup process retries the confirmation, because the arbiter may already have stored
      the key.
    """
    cluster, confirming = client.connect().cluster, mmap.mmap(-1, 1)  # this memory is shared with the guardian

    def confirm() -> None:
        assert new is not None
        _confirm(arbiter, cluster, new)

    def after_kill() -> None:
        if confirming[0]:
            with contextlib.suppress(ClientError):
                confirm()
                return
        with Client(client.path, name="clusterctl", credential=client.credential, origin=client.origin) as own:
            _restore(own, before, had, new, lambda _: None)

    def finish() -> None:
        finishing.append(signal.signal(signal.SIGINT, signal.SIG_IGN))
        confirming[0] = 1
        confirm()

    dismiss_guardian, finishing = guard.clean_up_if_killed(after_kill), list[Any]()
    try:
        yield finish
    except BaseException:
        confirming[0] = 0
        handler = signal.signal(signal.SIGINT, signal.SIG_IGN)  # a second Ctrl-C would leave half of the change
        try:
            _restore(client, before, had, new, warn)
        except ClientError as error:
            warn(f"the previous settings are not restored: {error.message}; run `clusterctl arbiter setup` again")
        signal.signal(signal.SIGINT, handler)
        raise
    finally:
        dismiss_guardian()
        if finishing:
            signal.signal(signal.SIGINT, finishing[0])


def _restore(
    client: Client, before: ConfigDraft, had: DeviceCredentials | None, new: DeviceCredentials | None, warn: ReportStep
) -> None:
    """Undo `set_up` by restoring the previous arbiter settings. Raises ClientError.

    The new key is discarded if it is provisional, or if it replaced the key for a different arbiter. Otherwise it is
    kept, because the token that was used to obtain it cannot be used again.

    If the tree holds neither the old nor the new key, nothing is undone, because another command has set up an arbiter.
    """
    present, revision = read_credentials(client)
    if new is not None and present not in (had, new):
        return
    warn("restoring the previous settings, which takes a few seconds")
    change_device_votes(client, lambda _: 0)
    change_config(client, partial(device_section.restore_device, before=before))
    if new is not None and present == new:
        if had is not None and (new.provisional or had.authority != new.authority):
            write_credentials(client, had, revision)
        elif new.provisional:
            client.remove(PATH)
    change_device_votes(client, device_section.wanted_votes)


def _are(names: list[str], what: str) -> str:
    return f"{join_names(names)} {'is' if len(names) == 1 else 'are'} {what}"
