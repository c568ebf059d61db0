"""Implements the daemon's command line.

Exit codes:

    0  the daemon has left the ring, or --check has found no error
    2  the command line, the configuration or a key file is invalid, or a file needs `clusterctl recover`
    1  any other error

Configuration errors are written to stderr as FILE:LINE: MESSAGE.
"""

from __future__ import annotations

import asyncio
import os
import socket
import sys
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from clusterd import __version__, build
from clusterd.config import authkey
from clusterd.config.parser import ConfigError
from clusterd.config.schema import ClusterConfig
from clusterd.control.codes import DEFAULT_SOCKET
from clusterd.host.log import LEVELS, configure_logging, threshold
from clusterd.host.service_command import HELP_OPTIONS, LEVEL_HELP, invoke, version_option
from clusterd.state.config_files import DaemonOptions, describe_outdated, key_paths, read_config, read_keys
from clusterd.state.node_paths import DEFAULT_CONFIG, DEFAULT_STATE

if TYPE_CHECKING:
    from clusterd.daemon.daemon import LoadedFiles, Options
    from transport.core import Log


def _version() -> str:
    return f"{__version__} ({build()})"


@click.command("clusterd", context_settings=HELP_OPTIONS)
@click.option(
    "--config",
    type=Path,
    default=DEFAULT_CONFIG,
    metavar="FILE",
    help=f"configuration file (default: {DEFAULT_CONFIG})",
)
@click.option("--key", type=Path, metavar="FILE", help="cluster key (default: authkey next to the configuration file)")
@click.option(
    "--identity",
    type=Path,
    metavar="FILE",
    help="this node's private key (default: identity.key next to the cluster key)",
)
@click.option(
    "--state", type=Path, default=DEFAULT_STATE, metavar="DIR", help=f"state directory (default: {DEFAULT_STATE})"
)
@click.option("--socket", default=DEFAULT_SOCKET, metavar="PATH", help=f"local socket (default: {DEFAULT_SOCKET})")
@click.option(
    "--node",
    metavar="NAME",
    help="name or id of this node in the configuration (default: found by host name, then by address)",
)
@click.option("--log-level", type=click.Choice(LEVELS), metavar="L", help=LEVEL_HELP)
@click.option("--lab", is_flag=True, help="for test clusters: allow clients to cut links")
@click.option(
    "--local", is_flag=True, help="for repairs: serve only this node's files, writable, without using the network"
)
@click.option("--empty-tree", is_flag=True, help="with --local: create an empty /etc/pve if the node has none")
@click.option("--check", is_flag=True, help="check the configuration and the key files, then exit")
@version_option(_version())
def command(**given: Any) -> int:
    """Run the cluster daemon in the foreground. The daemon provides membership, quorum and the replicated
    configuration store.

    On SIGTERM, the daemon leaves the ring and exits. On SIGHUP, it reloads the configuration on all nodes.
    """
    options = DaemonOptions(**given)
    if options.empty_tree and not options.local:
        raise click.UsageError("--empty-tree requires --local; a new cluster creates its file system automatically")
    if options.local and options.check:
        raise click.UsageError("--check and --local cannot be combined")
    log = configure_logging(options.log_level or "info")
    try:
        if options.local:
            return run_alone(options, log)
        if not options.check and not restore_interrupted_join(options, log):
            return 0
        if not options.check and (code := repair_files(options, log)):
            return code
        # A check is as strict as a change to a running cluster. The daemon starts in spite of unknown names.
        config = read_config(options.config, options.state, options.node, strict=options.check)
    except ConfigError as error:
        print("\n".join([*error.lines, *(f"{line} (warning)" for line in error.warnings)]), file=sys.stderr)
        return 2
    key, identity = key_paths(options, config)
    try:
        secrets = read_keys(key, identity, config)
    except authkey.KeyFileError as error:
        print(error, file=sys.stderr)
        return 2
    outdated = describe_outdated(options.config, config)
    if options.check and outdated:
        print(outdated, file=sys.stderr)
        return 2
    if options.check:
        for line in config.warnings:
            print(f"{line} (warning)", file=sys.stderr)
        print(f"{options.config}: valid; this host is {config.name_of(config.me)}, node id {config.me}")
        return 0

    threshold.debugging |= config.debug and not options.log_level
    if outdated:
        log.warning(f"config: {outdated}")
    for line in config.warnings:
        log.warning(line)
    from clusterd.daemon.daemon import LoadedFiles, Options

    wiring = Options(options.config, key, identity, options.state, options.socket, options.lab)
    return serve(wiring, LoadedFiles(config, *secrets), log)


def restore_interrupted_join(options: DaemonOptions, log: Log) -> bool:
    """Restore this host's previous files if a join was interrupted while replacing them.

    Return False if the daemon cannot start, because this host was not a node before the join and has no configuration.
    """
    if not (options.state / "before-joining").exists():
        return True
    from clusterd.state.node_paths import NodePaths
    from clusterd.state.unfinished_join import restore_at_start

    return restore_at_start(NodePaths(options.config, options.state, options.socket), log.warning)


def repair_files(options: DaemonOptions, log: Log) -> int:
    """Restore damaged files from their copies. Return 0, or the exit code if the daemon cannot start."""
    from clusterd.state import damage
    from transport.errors import ClusterError

    try:
        found = damage.find_damage(options)
    except OSError:
        return 0  # whoever needs that file reports the error
    if manual := [one for one in found if one.manual]:
        if manual[0].path == options.config:
            try:
                read_config(options.config, options.state, options.node)
            except ConfigError as error:
                print("\n".join(error.lines), file=sys.stderr)
        print("\n".join(f"{one.text}: {one.hint()}" for one in manual), file=sys.stderr)
        return 2
    try:
        damage.repair(options, found, lambda text: log.warning(f"state: {text}; check the disk"))
    except (ClusterError, OSError) as error:
        log.error(f"cannot start: {found[0].text}, and cannot be restored: {error}")
        return 1
    return 0


def run_alone(options: DaemonOptions, log: Log) -> int:
    """Run in local mode, which needs neither keys nor a valid corosync.conf, and return the exit code.

    Raises ConfigError if this node cannot be identified.
    """
    from clusterd.daemon import local_mode as local
    from clusterd.daemon.daemon import LoadedFiles, Options
    from transport.errors import Refused

    def read() -> ClusterConfig:
        return read_config(options.config, options.state, options.node)

    try:
        local.check_owner(options.state)
        config, assumed, guessed = local.find_config(read, options.state, options.node, socket.gethostname(), log)
    except (Refused, OSError) as error:
        log.error(f"cannot start: {error}")
        return 1
    for line in assumed:
        log.warning(f"local mode: {line}")
    how = local.LocalMode(options.empty_tree, guessed)
    nowhere = Path(os.devnull)
    wiring = Options(options.config, nowhere, nowhere, options.state, options.socket, local=how)
    return serve(wiring, LoadedFiles(config, os.urandom(authkey.NEW_KEY), os.urandom(authkey.IDENTITY)), log)


def serve(wiring: Options, files: LoadedFiles, log: Log) -> int:
    """Run the daemon until it stops, and return its exit code. Code 2 means that restarting would not help."""
    import uvloop

    from cfs.io.database import StoreTooNew
    from clusterd.daemon.daemon import Daemon
    from clusterd.host.garbage_plan import GarbagePlan
    from clusterd.host.realtime import freeze_garbage, lock_memory, schedule_realtime
    from clusterd.host.systemd import Notifier
    from clusterd.state import old_cluster
    from clusterd.state.node_paths import NodePaths
    from transport.errors import ClusterError

    config = files.config

    def ready(daemon: Daemon) -> None:
        if wiring.local is None:  # local mode has no ring whose deadlines must be met
            lock_memory(log)
            if config.realtime:
                schedule_realtime(log)
        freeze_garbage()
        daemon.on_activity = GarbagePlan(asyncio.get_running_loop()).on_activity

    async def run() -> int:
        daemon = Daemon(wiring, files, log, Notifier())
        return await daemon.run(partial(ready, daemon))

    log.info(f"clusterd {_version()}: cluster {config.cluster_name}, node {config.name_of(config.me)}")
    try:
        if wiring.local is None:
            old_cluster.quarantine_standalone_tree(NodePaths(wiring.config, wiring.state, wiring.socket), config, log)
        with asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner:
            return runner.run(run())
    except (ClusterError, OSError) as error:
        log.error(f"cannot start: {error}")
        return 2 if isinstance(error, StoreTooNew) else 1


main = partial(invoke, command)

if __name__ == "__main__":
    sys.exit(main())
