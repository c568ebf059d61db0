"""Checks that corosync.conf and the keys are valid and match this host."""

from __future__ import annotations

import asyncio
import os
import socket

from clusterd.admin.doctor.node_facts import NodeFacts
from clusterd.admin.doctor.result import Result, ok, problem, skipped, warning
from clusterd.config.outdated import REWRITE, why_outdated
from clusterd.config.version import version_of
from clusterd.control.hints import after_quorum
from clusterd.text import printable


def file(facts: NodeFacts) -> Result:
    """Check corosync.conf as `clusterd --check` does."""
    path = facts.options.config
    if facts.no_cluster:
        return problem(
            f"{path} does not exist: this host is not in a cluster",
            "Run clusterctl create NAME for a new cluster, or clusterctl join ADDR to join an existing one",
        )
    if facts.damage_hint and facts.file_text is None:
        return problem(f"cannot read {path}", facts.damage_hint)
    if facts.file_text is None:
        return skipped("only root and the daemon's user may read the file")
    config = facts.config
    if config is None:
        more = f" (and {len(facts.config_errors) - 1} more)" if len(facts.config_errors) > 1 else ""
        return problem(printable(facts.config_errors[0]) + more, f"clusterd --check --config {path}")
    if config.warnings:
        more = f" (and {len(config.warnings) - 1} more)" if len(config.warnings) > 1 else ""
        return warning(printable(config.warnings[0]) + more, f"clusterd --check --config {path}")
    text = facts.file_text.encode()
    if facts.status is None and (reason := why_outdated(text, config)):  # a running daemon reports it
        fix = f"clusterctl start && {REWRITE}"
        return warning(f"{path} is outdated, and is not used: {reason}", fix, code="config_outdated")
    return ok(f"{path}, version {version_of(text)}")


def active(facts: NodeFacts) -> Result:
    """Check that the daemon uses the configuration on disk."""
    if facts.status is None:
        return skipped("no daemon")
    if facts.active_text is None:
        return skipped(facts.query_error)
    if facts.file_text is None:
        return skipped(f"cannot read {facts.options.config}")
    if facts.file_text == facts.active_text:
        return ok("same as the file")
    version = facts.status["cluster"]["config_version"]
    text = f"the file differs from the active configuration (version {version})"
    if facts.config is None or why_outdated(facts.file_text.encode(), facts.config):
        return warning(text, f"To replace the file with the active configuration, run `{REWRITE}`")
    advice = f"To apply the file, set its config_version to {version + 1} and run `clusterctl config reload`"
    if facts.config.config_version > version:
        advice = "To apply the file, run `clusterctl config reload`"
    return warning(text, after_quorum(advice, facts.status))


def keys(facts: NodeFacts) -> Result:
    """Check that the key files are private and match the configuration."""
    from clusterd.config.authkey import KeyFileError
    from clusterd.state.config_files import key_paths, read_keys

    if facts.config is None:
        return skipped("no valid configuration")
    paths = key_paths(facts.options, facts.config)
    if any(os.access(path, os.F_OK) and not os.access(path, os.R_OK) for path in paths) or not os.access(
        paths[0].parent, os.X_OK
    ):
        return skipped("only root and the daemon's user may read the keys")
    try:
        with facts.owner_rights():
            read_keys(*paths, facts.config)
    except KeyFileError as error:
        return problem(str(error), facts.damage_hint or "See docs/failures/another-file-is-damaged.md")
    return ok(f"{paths[0]} and {paths[1].name} are valid")


def host_name(facts: NodeFacts) -> Result:
    """Check that the nodelist contains this host's name, because the daemon finds its own entry by that name."""
    if facts.config is None:
        return skipped("no valid configuration")
    listed, host = facts.config.name_of(facts.config.me), socket.gethostname()
    if facts.options.node is not None:
        return ok(f"{printable(listed)}, set by --node")
    if listed.partition(".")[0] == host.partition(".")[0]:
        return ok(f"{printable(listed)}, same as in the nodelist")
    advice = f"Run hostnamectl set-hostname {printable(listed)}, or start the daemon with --node {printable(listed)}"
    return warning(f"this host is named {printable(host)}, but its node is named {printable(listed)}", advice)


def addresses(facts: NodeFacts) -> Result:
    """Check that host names in the nodelist resolve, and that this node's addresses are on interfaces that are up."""
    from clusterd.config.values import parse_ip
    from clusterd.host import interfaces, resolver

    config = facts.config
    if config is None:
        return skipped("no valid configuration")
    names = resolver.host_names(config.transport)
    known = asyncio.run(resolver.resolve_names(names, config.ip_version)) if names else {}
    unresolved = sorted(names - known.keys())
    if unresolved:
        text = f"cannot resolve {printable(', '.join(unresolved))}"
        return problem(text, "Use IP addresses in the nodelist")
    own = config.transport.nodes[config.me].addresses
    for link, text in sorted(own.items()):
        if not resolver.is_local(parse_ip(text) or known[text]):
            advice = "Add the address to this host, or correct the nodelist"
            return problem(f"link {link}: this host does not have the address {printable(text)}", advice)
    down = {one.ip: one.interface for one in interfaces.list_addresses() if not one.up}
    for link, text in sorted(own.items()):
        if name := printable(down.get(str(parse_ip(text) or known[text]), "")):
            return warning(
                f"link {link}: {name} is down on this host", f"Check its cable, or run ip link set {name} up"
            )
    if names:
        resolved = ", ".join(f"{name} ({known[name]})" for name in sorted(names))
        text = f"the nodelist contains host names: {printable(resolved)}"
        return warning(text, "Use IP addresses, because names may resolve differently later")
    return ok(f"this host has {', '.join(own[link] for link in sorted(own))}")
