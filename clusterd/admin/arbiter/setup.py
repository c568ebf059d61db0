"""Sets up a cluster's arbiter. The individual steps and their rollback are in setup_steps.py."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial

from clusterd.admin.arbiter import corosync_arbiter, corosync_certificates, setup_steps
from clusterd.admin.arbiter.corosync_arbiter import ArbiterSetup
from clusterd.admin.arbiter.setup_steps import Arbiter
from clusterd.admin.shared.active_config import load_active_config
from clusterd.admin.shared.report import Outcome, Recorder, Report
from clusterd.client import Client
from clusterd.config.schema import ClusterConfig
from clusterd.jobs import arbiter_key
from quorum.device.credentials import DeviceCredentials


def set_up_arbiter(
    client: Client,
    arbiter: Arbiter,
    *,
    read_token: Callable[[], str],
    confirm: Callable[[str], None],
    corosync_files: Sequence[str] | None = None,
    dry_run: bool,
    report: Report,
) -> Outcome[ArbiterSetup]:
    """Set up an arbiter for the cluster, or complete an interrupted setup. If a step fails, all steps are rolled back.

    read_token:     returns the arbiter's token. It is called only if the cluster is not enrolled with the arbiter.
    confirm:        asks the user a question, and raises an error to cancel.
    corosync_files: for a corosync-qnetd, the files with the CA, the signed certificate and the key. None for any other
                    arbiter. An empty list selects the credentials that the cluster has stored for this arbiter. If
                    there are none, this function only writes a certificate request (corosync_arbiter.py).
    """
    client.connect().check_change({})
    steps, status = Recorder(report), client.status()
    config = load_active_config(client, status["node"]["id"])
    result = ArbiterSetup(dry_run=dry_run, changed=[], warnings=steps.warnings, qdevice=status["qdevice"])
    if not setup_steps.is_set_up(status, config, arbiter):
        setup_steps.check_nodes(client, status)
        setup_steps.check_options(client, status, arbiter)
        steps("all nodes are online")
        _check_distance(client, arbiter, steps)
        if arbiter.algorithm == "lms":
            nodes = len(status["nodes"])
            votes = f"{nodes - 1} of {2 * nodes - 1} votes"
            steps.warn(f"with lms, the arbiter has {votes}: if it fails, all nodes must be online")
            confirm("Use lms? (yes/no)")
        if corosync_files is None:
            credentials = _enroll(client, config, arbiter, read_token, dry_run, steps)
        elif (credentials := _find_signed(client, config, arbiter, corosync_files)) is None:
            return _request_certificate(config.cluster_name, arbiter, dry_run)
        change = partial(setup_steps.set_up, client, arbiter, credentials, steps, steps.warn)
    elif setup_steps.is_unconfirmed(client, arbiter, config):
        change = partial(setup_steps.complete, client, arbiter, steps)
    else:
        return Outcome(result, f"{arbiter.host} is already set up; nothing was changed")
    if dry_run:
        return Outcome(result, f"{arbiter.host} would be set up")
    change()
    status = client.status()
    device = status["qdevice"]
    idle = "The arbiter has no vote now. It gets one when the nodes have an even number of votes."
    verdict = status["verdict"] if device and device["votes"] else idle
    return Outcome(result | {"qdevice": device, "changed": steps.steps}, f"Done. {verdict}")


def _check_distance(client: Client, arbiter: Arbiter, report: Report) -> None:
    seconds = setup_steps.check_reachable(client, arbiter)
    report(f"{arbiter.host} can be reached from every node (round trip: {seconds * 1000:.1f} ms)")
    if setup_steps.is_far(seconds):
        report.warn(
            "the latency to the arbiter is high: after a failure, the remaining nodes need several seconds to continue"
        )


def _enroll(
    client: Client,
    config: ClusterConfig,
    arbiter: Arbiter,
    read_token: Callable[[], str],
    dry_run: bool,
    report: Report,
) -> DeviceCredentials | None:
    """Enroll the cluster with the arbiter, and return the new credentials.

    Return None if the arbiter accepts the existing credentials. A dry run only checks the token, and returns None.
    """
    if setup_steps.has_valid_key(client, arbiter, config):
        report("the arbiter knows this cluster, and accepts it without a token")
        return None
    token = read_token().strip().upper()
    if not dry_run:
        credentials = setup_steps.enroll(client, arbiter, config, token)
        report("the arbiter has signed the cluster's key")
        return credentials
    setup_steps.check_token(client, arbiter, config, token)
    report("the arbiter accepts the token, which stays valid")
    return None


def _find_signed(
    client: Client, config: ClusterConfig, arbiter: Arbiter, files: Sequence[str]
) -> DeviceCredentials | None:
    """Read the credentials for a corosync-qnetd from `files`.

    If `files` is empty and this arbiter is already configured, return the cluster's stored credentials. If `files` is
    empty and the arbiter is new, return None.
    """
    present, _ = arbiter_key.read_credentials(client)
    if files:
        return corosync_certificates.read_credentials(list(files), config.cluster_name)
    is_current = config.device is not None and (config.device.host, config.device.port) == (arbiter.host, arbiter.port)
    return present if is_current else None


def _request_certificate(cluster: str, arbiter: Arbiter, dry_run: bool) -> Outcome[ArbiterSetup]:
    result = corosync_arbiter.request_certificate(cluster, arbiter, dry_run=dry_run)
    if dry_run:
        text = f"would be written to qdevice-{cluster}.crq, for the arbiter's administrator to sign"
        return Outcome(result, f"a request for a certificate {text}")
    lines, host = ["", "A corosync-qnetd signs certificates only on its own host. Run these commands as root:"], ""
    for step in result["next"]:
        if step["host"] != host:
            host = step["host"]
            lines += ["", "On this host:" if host == "here" else f"On {host}:"]
        lines.append(f"  {step['command']}")
    return Outcome(result, "\n".join(lines))
