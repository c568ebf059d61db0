"""Imports a quorum device, so that clusterd connects to the same arbiter with corosync-qdevice's certificate."""

from __future__ import annotations

import shlex
import subprocess
import tempfile
from collections.abc import Callable
from pathlib import Path

from clusterd.admin.arbiter import corosync_certificates, setup_steps
from clusterd.admin.importing import programs
from clusterd.admin.importing.findings import Findings
from clusterd.admin.importing.programs import QDEVICE
from clusterd.client import Client, ClientError, Conflict, Failed, NoQuorum, NotFound
from clusterd.config import device_section
from clusterd.config.draft import ConfigDraft
from clusterd.config.schema import ClusterConfig
from clusterd.host.waiting import wait_until
from clusterd.jobs import arbiter_enrollment, arbiter_key
from clusterd.state.node_paths import NodePaths
from quorum.device.credentials import PATH, DeviceCredentials
from quorum.device.options import DeviceOptions

DATABASE = Path("/etc/corosync/qdevice/net/nssdb")
_WITHOUT = "to import the cluster without the device's vote, stop corosync-qdevice on all nodes"


def read_credentials(cluster: str) -> DeviceCredentials:
    """Return the key and the certificates of corosync-qdevice on this host. Raises ClientError."""
    if not DATABASE.is_dir():
        raise NotFound(f"corosync-qdevice has no certificates in {DATABASE}")
    with tempfile.TemporaryDirectory() as folder:
        own, authority = f"{folder}/cluster.p12", f"{folder}/authority.pem"
        password = ("-k", str(file)) if (file := DATABASE / "pwdfile.txt").exists() else ("-K", "")
        programs.run("pk12util", "-d", str(DATABASE), "-o", own, "-n", "Cluster Cert", "-W", "", *password)
        programs.run("certutil", "-d", str(DATABASE), "-L", "-a", "-n", "QNet CA", "-o", authority)
        return corosync_certificates.read_credentials([own, authority], cluster)


def try_arbiter(paths: NodePaths, config: ClusterConfig, findings: Findings) -> None:
    """Connect to the arbiter as clusterd will.

    A failure is a problem if corosync-qdevice runs, because the cluster would lose a vote. Otherwise it is a warning.
    """
    device, votes_now = config.device, programs.is_running(QDEVICE)
    if device is None:
        if votes_now:
            text = "corosync-qdevice is running, but the configuration has no quorum.device.net.host"
            findings.refuse(Conflict(text, f"add the arbiter's address there on all nodes; {_WITHOUT}"))
        return
    try:
        credentials = read_credentials(config.cluster_name)
        with arbiter_enrollment.connect(device.host, device.port, config.cluster_name, credentials):
            pass
    except ClientError as error:
        text = f"clusterd cannot use the arbiter {device.host}: {error.message}"
        if votes_now:
            findings.refuse(Conflict(text, f"{_describe_repair(config, device, error)}; {_WITHOUT}"))
        else:
            findings.warn(
                f"{text}; corosync-qdevice is not running either", f"after the import, {_set_up_hint(device)}"
            )
    _try_heuristics(paths, device, findings)


def _describe_repair(config: ClusterConfig, device: DeviceOptions, error: ClientError) -> str:
    """Return advice on making the arbiter usable for clusterd without interrupting corosync-qdevice's vote."""
    if isinstance(error, NotFound):  # it is used without TLS
        nodes = [next(iter(node.addresses.values())) for node in config.transport.nodes.values()]
        command = shlex.join(["corosync-qdevice-net-certutil", "-Q", "-n", config.cluster_name, device.host, *nodes])
        return f"to create them without a restart, run this on one node, with SSH access as root: {command}"
    return error.hint if isinstance(error, arbiter_enrollment.NoTls) else "it must run and accept this certificate"


def _set_up_hint(device: DeviceOptions) -> str:
    command = f"clusterctl arbiter setup {device.host} --port {device.port}"
    return f"run {command}; add --corosync for a corosync-qnetd"


def _try_heuristics(paths: NodePaths, device: DeviceOptions, findings: Findings) -> None:
    """Warn about heuristics commands that fail as the daemon's user. corosync-qdevice runs them as root."""
    heuristics, nothing = device.heuristics, subprocess.DEVNULL
    for name, command in heuristics.commands if heuristics.mode != "off" else ():
        try:
            subprocess.run(
                shlex.split(command),
                **dict.fromkeys(("stdin", "stdout", "stderr"), nothing),  # type: ignore[call-overload]
                user=paths.uid,
                group=paths.gid,
                extra_groups=[] if paths.is_default else None,
                cwd="/",
                timeout=heuristics.timeout,
                check=True,
            )
        except (OSError, subprocess.SubprocessError):
            text = f"the heuristic exec_{name} fails as the daemon's user, so this node will lose a tie"
            findings.warn(text, "change the command on all nodes, or grant the permissions that it needs")


def carry_over(client: Client, config: ClusterConfig, report: Callable[[str], None]) -> str | None:
    """Store corosync-qdevice's credentials in the tree, and wait for the arbiter's vote.

    Return a warning if this fails, otherwise None.
    """
    assert config.device is not None
    warning = f"the arbiter {config.device.host} does not vote for this node, so the cluster tolerates fewer failures"
    try:
        credentials = read_credentials(config.cluster_name)
    except ClientError as error:
        return f"{warning}: {error.message} ({_set_up_hint(config.device)})"
    client.mkdir(PATH.rpartition("/")[0], parents=True)
    if [file["data"] for file in client.files([PATH])["files"]] != [credentials.encode()]:
        client.put(PATH, credentials.encode())

    def has_vote() -> bool:
        (own,) = (node for node in client.status()["nodes"] if node["id"] == config.me)
        return "V" in (own["qdevice"] or "").split(",")

    if not _wait_for_vote(has_vote):
        return f"{warning} (run clusterctl arbiter status)"
    report(f"the arbiter {config.device.host} votes for this node, with the certificate of corosync-qdevice")
    return None


def check_way_back(client: Client, config: ClusterConfig, text: bytes) -> None:
    """Raise Conflict if corosync-qdevice would be unable to use the arbiter after the import is undone.

    For example, corosync-qdevice may lack a certificate.

    text: the configuration that corosync would use.
    """
    try:
        present, _ = arbiter_key.read_credentials(client)
    except (Failed, NoQuorum):  # the tree is not readable without other nodes; `confirm_vote` reports a lost vote
        return
    if present is None or config.device is None:
        return
    try:
        usable = read_credentials(config.cluster_name).certificate == present.certificate
    except ClientError:
        usable = False
    if not usable and device_section.arbiter_keys(ConfigDraft(text)).get("tls") in ("off", "no", "0"):
        usable = not arbiter_enrollment.requires_tls(config.device.host, config.device.port, config.cluster_name)
    if not usable or not programs.is_installed(QDEVICE):
        why = f"corosync-qdevice on this host cannot use the arbiter {config.device.host}, so its vote would be lost"
        raise Conflict(why, "run clusterctl arbiter remove, and set the device up for corosync after the change")


def start_again() -> None:
    """Start corosync-qdevice if it is installed. corosync must be running.

    A failure is ignored here, because `confirm_vote` reports it later.
    """
    if programs.is_installed(QDEVICE):
        Path("/run", QDEVICE.unit).mkdir(mode=0o770, exist_ok=True)  # without systemd, nothing else creates it
        try:
            programs.start(QDEVICE)
        except Failed:
            return


def confirm_vote(report: Callable[[str], None]) -> str | None:
    """Wait until corosync has the arbiter's vote. Return a warning if it does not get it."""
    flags = " A,V,"  # in the row of a node

    def has_vote() -> bool:
        rows = programs.read_output("corosync-quorumtool", "-si").splitlines()
        return any(flags in row and row.endswith("(local)") for row in rows)

    if programs.is_running(QDEVICE) and _wait_for_vote(has_vote):
        report("the arbiter votes for this node through corosync-qdevice")
        return None
    return "the arbiter does not vote for this node, so the cluster tolerates fewer failures (run corosync-qdevice -f)"


def _wait_for_vote(has_vote: Callable[[], bool]) -> bool:
    return wait_until(has_vote, setup_steps.VOTE_TIMEOUT, 0.1)
