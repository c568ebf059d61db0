"""`qdevice setup`, `status` and `remove`: manage the arbiter that casts the quorum device's votes."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Any

from clusterd.admin.active_config import load_active_config
from clusterd.cli.context import CommandContext
from clusterd.cli.output import printable
from clusterd.cli.steps import Steps, check_may_change, confirm, prompt_secret, read_secret
from clusterd.client import Client, UsageError
from clusterd.jobs import arbiter_key

if TYPE_CHECKING:
    from rich.console import RenderableType

    from clusterd.admin.quorum_device import Arbiter
    from clusterd.config.schema import ClusterConfig
    from clusterd.control.responses.status import Status
    from quorum.device.credentials import DeviceCredentials


def setup(context: CommandContext) -> int:
    from clusterd.admin import quorum_device

    steps = Steps(context)
    arbiter = quorum_device.Arbiter(context["ADDR"], context["port"], context["algorithm"], context["tie-breaker"])
    if context["certificate"] and not context["corosync"]:
        raise UsageError("--certificate is only for --corosync", "run `clusterd-qnetd invite` on the arbiter's host")
    with context.client() as client:
        check_may_change(client)
        status = client.status()
        config = load_active_config(client, status["node"]["id"])
        answer: dict[str, Any] = {"dry_run": bool(context["dry-run"]), "changed": [], "warnings": []}
        if not quorum_device.is_set_up(status, config, arbiter):
            quorum_device.check_nodes(client, status)
            quorum_device.check_options(client, status, arbiter)
            steps("all nodes are online and support an arbiter")
            _check_arbiter(client, arbiter, steps)
            if arbiter.algorithm == "lms":
                _explain_lms(context, len(status["nodes"]), steps)
            if not context["corosync"]:
                credentials = _enroll(context, client, config, arbiter, steps)
            elif (credentials := _signed_by_hand(context, client, config, arbiter)) is None:
                return 0
            change = partial(quorum_device.set_up, client, arbiter, credentials, steps, steps.warn)
        elif quorum_device.is_unconfirmed(client, arbiter, config):
            change = partial(quorum_device.complete, client, arbiter, steps)
        else:
            answer["qdevice"] = status["qdevice"]
            context.print_answer(answer, lambda: f"{arbiter.host} is already set up; nothing was changed")
            return 0
        if context["dry-run"]:
            answer |= {"qdevice": status["qdevice"], "warnings": steps.warnings}
            context.print_answer(answer, lambda: f"{arbiter.host} would be set up")
            return 0
        change()
        status = client.status()
    answer |= {"qdevice": status.get("qdevice"), "changed": steps.done, "warnings": steps.warnings}
    context.print_answer(answer, lambda: f"Done. {_outcome(status)}")
    return 0


def _check_arbiter(client: Client, arbiter: Arbiter, steps: Steps) -> None:
    from clusterd.admin import quorum_device

    seconds = quorum_device.check_reachable(client, arbiter)
    steps(f"{arbiter.host} can be reached from every node (round trip: {seconds * 1000:.1f} ms)")
    if quorum_device.is_far(seconds):
        steps.warn("the arbiter is far away: after a failure, the remaining nodes need several seconds to continue")


def _explain_lms(context: CommandContext, nodes: int, steps: Steps) -> None:
    """Explain what a failure of the arbiter costs with lms, and ask for confirmation."""
    steps.warn(f"with lms, the arbiter has {nodes - 1} of {2 * nodes - 1} votes: if it fails, all nodes must be online")
    confirm("Use lms? (yes/no)", bool(context["yes"]))


def _outcome(status: Status) -> str:
    if (device := status.get("qdevice")) is None or not device["votes"]:
        return "The arbiter stands by: it gets a vote when the nodes have an even number of votes."
    return printable(status.get("verdict", ""))


def _signed_by_hand(
    context: CommandContext, client: Client, config: ClusterConfig, arbiter: Arbiter
) -> DeviceCredentials | None:
    """Return the credentials for a corosync-qnetd, or None if the user must first have a request signed."""
    from clusterd.cli.cluster.corosync_arbiter import corosync_credentials

    present, _ = arbiter_key.read_credentials(client)
    current = config.device is not None and (config.device.host, config.device.port) == (arbiter.host, arbiter.port)
    return corosync_credentials(context, config.cluster_name, arbiter, present if current else None)


def _enroll(
    context: CommandContext, client: Client, config: ClusterConfig, arbiter: Arbiter, steps: Steps
) -> DeviceCredentials | None:
    """Return new credentials, or None if the arbiter accepts the present ones. A dry run only checks the token."""
    from clusterd.admin import quorum_device

    if quorum_device.has_valid_key(client, arbiter, config):
        steps("the arbiter knows this cluster, and accepts it without a token")
    elif not context["dry-run"]:
        made = quorum_device.enroll(client, arbiter, config, _token(context, arbiter))
        steps("the arbiter has signed the cluster's key")
        return made
    elif quorum_device.check_token(client, arbiter, config, _token(context, arbiter)):
        steps("the arbiter accepts the token, which stays valid")
    else:
        steps.warn("the token is from this arbiter, whose version cannot check it further without using it up")
    return None


def _token(context: CommandContext, arbiter: Arbiter) -> str:
    """Return the token from an option or a prompt."""
    if context["token-file"] is not None:
        text = read_secret(context["token-file"])
    else:
        text = prompt_secret(
            f"Token from `clusterd-qnetd invite` on {arbiter.host} (for corosync-qnetd, see --corosync)",
            f"clusterctl qdevice setup {arbiter.host} --token-file",
        )
    return str(text).strip().upper()


def status(context: CommandContext) -> int:
    with context.client() as client:
        answer = client.status()
    device = answer.get("qdevice")

    def human() -> RenderableType | str:
        if device is None:
            return (
                "There is no arbiter. To set one up, install clusterd-qnetd on a host outside the cluster,\n"
                "and run `clusterd-qnetd invite` there."
            )
        from clusterd.cli.cluster import arbiter_status

        return arbiter_status.render(answer, device)

    context.print_answer({"qdevice": device}, human)
    return 0


def remove(context: CommandContext) -> int:
    from clusterd.admin import quorum_device

    steps = Steps(context)
    with context.client() as client:
        check_may_change(client)
        device = client.qdevice()["qdevice"]
        if device is None:
            context.print_answer(
                {"removed": False, "dry_run": bool(context["dry-run"]), "changed": []},
                lambda: "already removed; nothing was changed",
            )
            return 0
        if not context["dry-run"]:
            confirm(f"Remove the arbiter {printable(device['host'])}? (yes/no)", bool(context["yes"]))
            quorum_device.remove(client, steps)
    done = not context["dry-run"]
    text = f"Done. {printable(device['host'])} no longer votes for this cluster."
    context.print_answer(
        {"removed": done, "dry_run": not done, "changed": steps.done},
        lambda: text if done else f"{printable(device['host'])} would be removed",
    )
    return 0
