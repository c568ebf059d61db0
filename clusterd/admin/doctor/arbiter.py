"""Checks this node's connection to its arbiter: port, certificate, latency and clock."""

from __future__ import annotations

import math
from typing import TYPE_CHECKING

from clusterd.admin.doctor.node_facts import NodeFacts
from clusterd.admin.doctor.result import Result, ok, problem, skipped, warning
from clusterd.control.hints import after_quorum

if TYPE_CHECKING:
    from clusterd.control.responses.device import QuorumDevice
    from clusterd.control.responses.status import Status

CLOCK_WARNING = 10.0
"""The difference between the clocks, in seconds, that causes a warning."""
ANSWER_TIMEOUT = 10.0
"""Seconds for the arbiter to answer. After CHECK_TIMEOUT, `doctor` would suspect a disk."""


def arbiter(facts: NodeFacts) -> Result:
    from clusterd.admin.arbiter.setup_steps import is_far
    from clusterd.client import ClientError, Denied, Timeout
    from clusterd.health.device_summary import setup_command
    from clusterd.health.problems import gives_way
    from clusterd.host.deadlines import call_within

    if facts.status is None:
        return skipped("no daemon")
    device = facts.status["qdevice"]
    if device is None:
        return _without_arbiter(facts.status, facts.lab)
    if gives_way(facts.status):
        return skipped("this node has stepped down, so it does not connect to the arbiter")
    if facts.status["cluster"]["removed"]:
        return skipped("this node was removed from the cluster")
    if device["state"] == "off" and device["casting"]:
        return skipped("corosync-qdevice casts its votes")
    if device["state"] == "off":
        return warning(
            "the quorum device has no arbiter, so nobody casts its votes",
            after_quorum("clusterctl arbiter setup ADDR", facts.status),
        )
    try:
        silent = f"{device['host']} did not respond"
        days, ahead = call_within(ANSWER_TIMEOUT, lambda: _check_connection(facts, device), silent)
    except Timeout as error:
        check = f"if that works, check the network to its TCP port {device['port']}"
        return problem(error.message, f"On {device['host']}: clusterd-qnetd status; {check}")
    except Denied as error:
        if device["state"] == "connected":
            return skipped("only root may read the cluster's key for the arbiter")
        return problem(error.message, error.hint)
    except ClientError as error:
        return problem(error.message, error.hint or f"Open TCP port {device['port']} there")
    set_up = after_quorum(setup_command(device), facts.status)
    if device["state"] == "refused":
        return problem(f"{device['host']} does not accept this node: {device['reason']}", set_up)
    if device["state"] != "connected":
        return warning(f"no connection to {device['host']} yet: {device['reason']}", "Try again in a few seconds")
    if abs(ahead) >= CLOCK_WARNING:
        text = f"the clock of {device['host']} is {abs(ahead):.0f} s {'ahead' if ahead > 0 else 'behind'}"
        return warning(f"{text}: with a larger difference, certificates are not valid", "Synchronize both clocks")
    seconds = device["round_trip_s"] or 0.0
    if days < 30:
        return warning(f"the certificate for {device['host']} expires in {days:.0f} days", set_up)
    if is_far(seconds):
        text = f"{device['host']} takes {seconds:.1f} s to respond, which delays the remaining nodes after a failure"
        return warning(text, "Use an arbiter that is closer, or a faster link")
    return ok(f"{device['host']} responds in {seconds * 1000:.1f} ms; its certificate is valid")


def heuristics(facts: NodeFacts) -> Result | None:
    """Check that this host allows no heuristics but the configured ones. Any member could configure the others again.

    Return None if it allows none.
    """
    from clusterd.admin.arbiter.allow import list_configured, quote_lines
    from clusterd.client import ClientError
    from clusterd.host.allow_list import HEURISTICS, read_list

    try:
        listed = read_list(HEURISTICS, "heuristic") if facts.is_host else None
    except ClientError as error:
        return problem(error.message, error.hint)
    except OSError as error:
        return skipped(f"cannot read {HEURISTICS}: {error.strerror}")
    if not listed:
        return None
    if facts.config is None and not facts.no_cluster:
        return skipped("cannot read the configuration")

    configured = list_configured(facts.config)
    unused = [line for line in listed if line not in configured]
    if not unused:
        return ok("all heuristics that this host allows are configured")
    text = f"this host allows heuristics that are no longer configured: {quote_lines(unused)}"
    return warning(text, f"Delete their lines in {HEURISTICS}, or any member can make this host run them")


def _without_arbiter(status: Status, in_lab: bool) -> Result:
    """Warn if the cluster has two nodes but no arbiter, because the failure of one node can then stop both."""
    if len(status["nodes"]) != 2:
        return skipped("the cluster has no arbiter")
    text = "two nodes without an arbiter: neither can tell whether the other has failed, so a failure can stop both"
    advice = "Install clusterd-qnetd on a third host, run `clusterd-qnetd invite` there, and follow its output"
    advice = "Create the lab with --arbiter" if in_lab else after_quorum(advice, status)
    return warning(text, advice, code="arbiter_missing")


def _check_connection(facts: NodeFacts, device: QuorumDevice) -> tuple[float, float]:
    """Test the connection to the arbiter, using the cluster's key. Raises ClientError.

    Return two values: the days until the cluster's certificate expires, and the arbiter's clock offset in seconds.
    The offset is positive if the arbiter is ahead of this host. It is 0 for corosync-qnetd, which reports no time.
    """
    import datetime as dt

    from clusterd.auth import certificates
    from clusterd.jobs import arbiter_enrollment
    from clusterd.jobs.arbiter_key import read_credentials

    assert facts.status is not None
    with facts.client() as client:
        credentials, _ = read_credentials(client)
    if credentials is None:
        return math.inf, 0.0
    days = certificates.days_left(credentials.certificate, dt.datetime.now(dt.UTC))
    where = device["address"] or device["host"], device["port"], facts.status["cluster"]["name"], credentials
    if device["arbiter"] == "clusterd":
        return days, arbiter_enrollment.measure_clock(*where)
    with arbiter_enrollment.connect(*where):
        return days, 0.0
