"""Implements the actions of `clusterctl lab`: up, start, kill, stop, pause, resume, cut, heal, delay and down."""

from __future__ import annotations

import contextlib
import os
import shlex
import shutil
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Collection
from typing import Any

from clusterd.client import ClientError, ConfigRefused, Conflict, Failed, NoDaemon, UsageError
from clusterd.control.codes import ARBITER
from clusterd.host import extensions, kernel
from clusterd.host.children import start_detached
from clusterd.host.program import module_environment
from clusterd.lab import cuts, files, layout, process, waiting
from clusterd.lab.addresses import listen_for_browsers, reserve_base
from clusterd.lab.layout import Lab, describe
from clusterd.lab.waiting import Progress

KILL_AFTER = 5.0  # seconds that `lab down` gives nodes to leave cleanly
_STOP_WAIT = 10.0
_SIGNAL_WAIT = 5.0

Record = dict[str, Any]


def daemon_command(lab: Lab, ident: int) -> list[str]:
    """Return the command line that runs a node's daemon, or the arbiter, with this interpreter."""
    directory = lab.node_dir(ident)
    if ident == ARBITER:
        command = [sys.executable, "-m", "clusterd.qnetd", "--address", lab.arbiter_address]
        return [*command, "--state", f"{directory}/state", "--socket", lab.socket(ident)]
    command = [sys.executable, "-m", "clusterd", "--config", lab.config(ident), "--key", f"{directory}/authkey"]
    return [*command, "--state", f"{directory}/state", "--socket", lab.socket(ident), "--node", str(ident), "--lab"]


def web_command(lab: Lab, ident: int, listening: int) -> list[str]:
    """Return the command line that runs a node's web service on an inherited listening socket.

    The command first creates the node's certificate, because daemons in a lab do not create one.
    """
    service = '"$0" -m clusterd.cli --socket "$1" updatecerts; exec "$0" -m clusterd.web --socket "$1" --fd "$2"'
    return ["/bin/sh", "-c", service, sys.executable, lab.socket(ident), str(listening)]


def services_script(lab: Lab, ident: int) -> str:
    """Return a shell script that runs a node's extra services. Like systemd, it restarts any service that exits."""
    options = ["--socket", lab.socket(ident), "--lab", lab.node_dir(ident)]
    modules = [module for name, module in extensions.entry_points("services").items() if name in lab.services]
    loops = [
        f"while :; do {shlex.join([sys.executable, '-m', module, *options])}; sleep 1; done &" for module in modules
    ]
    return " ".join([*loops, "wait"])


def up(
    name: str,
    nodes: int,
    links: int,
    base: int | None,
    directory: str | None,
    votes: list[int] | None,
    settings: list[str],
    deadline: float,
    progress: Progress,
    arbiter: bool = False,
    services: Collection[str] = (),
    sites: str = "",
) -> Lab:
    """Create the lab, or reuse an existing one with the same settings. Start stopped nodes and resume paused ones.

    Return as soon as every daemon answers, without waiting for a cluster to form.

    deadline: the time at which to stop waiting, in seconds on the monotonic clock.

    Raises UsageError if an option is invalid.
    Raises ConfigRefused if a daemon rejects a --set option. A newly created lab is then removed.
    Raises Conflict if the existing lab has other settings, or if the directory or the addresses are in use.
    Raises Failed if a daemon cannot be started, and Timeout if one does not answer by the deadline.
    Any other exception, such as KeyboardInterrupt, also removes a newly created lab.
    """
    if votes is not None and len(votes) != nodes:
        raise UsageError(f"--votes: {len(votes)} values for {nodes} nodes")
    if sites and len(sites) != nodes:
        raise UsageError(f"--sites: {len(sites)} letters for {nodes} nodes")
    files.Settings(settings)
    known = extensions.entry_points("services")
    if unknown := [service for service in services if service not in known]:
        raise UsageError(f"--with {unknown[0]}: unknown service; installed: {', '.join(known) or 'none'}")
    os.close(kernel.open_process(os.getpid()))  # fails if the kernel lacks what `_shut_down` needs
    with layout.locked(name):
        lab = layout.load(name)
        shape = {"nodes": nodes, "links": links, "votes": votes or [1] * nodes, "set": settings}
        shape |= {"arbiter": arbiter, "with": sorted(set(services)), "sites": sites}
        if lab is None:
            with reserve_base(base, nodes, links, layout.reserved_bases()) as free:
                lab = _create(name, {**shape, "base": free}, directory)
                try:
                    _start(lab, lab.processes)
                    # Once the daemons answer, they hold the addresses themselves.
                    waiting.wait_until_answering(lab, lab.processes, deadline, progress)
                except BaseException as error:
                    # After Failed or Timeout, the lab stays, because its logs show the cause.
                    if isinstance(error, ConfigRefused) or not isinstance(error, ClientError):
                        _shut_down(lab, keep=False)
                    raise
            return lab
        _require_shape(lab, {**shape, "base": base or lab.base}, directory)
        resume(lab, [ident for ident in lab.processes if process.read_state(lab.node_dir(ident)).state == "paused"])
        _start(lab, lab.processes)
    _wait_and_send_cuts(lab, lab.processes, deadline, progress)
    return lab


def _create(name: str, shape: dict[str, Any], directory: str | None) -> Lab:
    default = layout.path_of_lab(name)
    if directory is not None:
        path = os.path.abspath(directory)
        if os.path.exists(path) and (not os.path.isdir(path) or os.listdir(path)):
            raise Conflict(f"{path} exists and is not an empty directory", "choose another --dir")
        try:
            os.makedirs(path, mode=0o700, exist_ok=True)
        except OSError as error:
            raise Failed(f"{path} cannot be created: {error.strerror}", "choose another --dir") from None
        with contextlib.suppress(FileNotFoundError):
            os.unlink(default)  # a link left behind by a lab whose directory was removed manually
        os.symlink(path, default)
    else:
        if os.path.islink(default):
            os.unlink(default)
        shutil.rmtree(default, ignore_errors=True)  # left by an interrupted `lab up`, without lab.json
        os.mkdir(default, 0o700)
        path = default
    lab = Lab(name, os.path.realpath(path), shape)
    try:
        files.write_node_files(lab)
    except OSError as error:
        raise Failed(f"{error.filename or path}: {error.strerror}", "choose another --dir") from None
    layout.write_json(f"{lab.directory}/lab.json", lab.shape())
    return lab


def _require_shape(lab: Lab, wanted: dict[str, Any], directory: str | None) -> None:
    have = lab.shape()
    differs = [
        f"{key} {have[key] or 'none'}, not {wanted[key] or 'none'}"
        for key in have
        if key != "arbiter" and have[key] != wanted[key]
    ]
    if lab.arbiter != wanted["arbiter"]:
        differs.append(f"with{'' if lab.arbiter else 'out'} an arbiter")
    if directory is not None and os.path.realpath(directory) != lab.directory:
        differs.append(f"directory {lab.directory}")
    if differs:
        raise Conflict(
            f"lab {lab.name!r} already exists with a different shape: {'; '.join(differs)}",
            f"run `{lab.command('down')}` first",
        )


def start(lab: Lab, nodes: list[int], deadline: float, progress: Progress) -> None:
    """Start the nodes that are not running, and wait until they answer.

    The nodes keep their previous state, and cut links stay cut.
    Raises NoDaemon if a node is paused, Failed if a daemon exits, and Timeout if one does not answer by the deadline.
    """
    with layout.locked(lab.name):
        for ident in nodes:
            if process.read_state(lab.node_dir(ident)).state == "paused":
                raise NoDaemon(f"{describe(ident)} is paused", lab.command(f"resume {_word(ident)}"), ident)
        _start(lab, nodes)
    _wait_and_send_cuts(lab, nodes, deadline, progress)


def _wait_and_send_cuts(lab: Lab, nodes: list[int], deadline: float, progress: Progress) -> None:
    """Wait until the daemons answer, then send them the list of cut links, which may have changed meanwhile."""
    waiting.wait_until_answering(lab, nodes, deadline, progress)
    with layout.locked(lab.name):
        for ident in nodes:
            if ident != ARBITER:
                cuts.send_cuts(lab, ident)


def _word(ident: int) -> str:
    """Return the node's id or `arbiter`, as typed on the command line."""
    return "arbiter" if ident == ARBITER else str(ident)


def _start(lab: Lab, nodes: list[int]) -> None:
    for ident in nodes:
        if process.read_state(lab.node_dir(ident)).pid is None:
            _spawn(lab, ident)


def _spawn(lab: Lab, ident: int) -> None:
    """Start the supervisor process (keeper.py), which starts the node's daemon and remains its parent."""
    from clusterd.lab import keeper

    directory = lab.node_dir(ident)
    environment = {**module_environment(), cuts.ENVIRONMENT: lab.cuts_file}
    web: list[socket.socket] = []
    try:
        if ident != ARBITER:
            web.append(listen_for_browsers(lab.addresses(ident)[0]))
            layout.write_json(f"{directory}/web.json", web[0].getsockname()[1])
        options = [
            word for one in web for word in ("--web", str(one.fileno()), *web_command(lab, ident, one.fileno()), "--")
        ]
        if lab.services and ident != ARBITER:
            options = ["--services", services_script(lab, ident), *options]
        # The keeper outlives this process, which does not wait for it.
        parent = start_detached(
            [sys.executable, "-I", "-S", keeper.__file__, directory, *options, *daemon_command(lab, ident)],
            stdout=subprocess.PIPE,
            cwd=directory,
            env=environment,
            pass_fds=[one.fileno() for one in web],
        )
    except OSError as error:
        raise Failed(f"{describe(ident)} could not be started: {error.strerror}", "", ident) from None
    finally:
        for one in web:
            one.close()
    assert parent.stdout is not None
    with parent.stdout as output:
        started = output.readline()
    parent.returncode = 0  # prevents a warning: the keeper continues after this process exits
    if not started:
        raise Failed(f"{describe(ident)} could not be started", f"see {lab.log(ident)}", ident)


def kill(lab: Lab, nodes: list[int]) -> list[Record]:
    """Send SIGKILL and wait until the daemons have exited."""
    return _signal_and_wait(lab, nodes, signal.SIGKILL, _SIGNAL_WAIT)


def stop(lab: Lab, nodes: list[int]) -> list[Record]:
    """Send SIGTERM and wait until the daemons have left the cluster and exited. Resumes paused daemons."""
    return _signal_and_wait(lab, nodes, signal.SIGTERM, _STOP_WAIT)


def _signal_and_wait(lab: Lab, nodes: list[int], number: signal.Signals, timeout: float) -> list[Record]:
    with layout.locked(lab.name):
        records, handles = _send_signal(lab, nodes, number)
        deadline = time.monotonic() + timeout
        slow = [ident for ident, one in handles.items() if not one.wait_end(max(0.0, deadline - time.monotonic()))]
        for one in handles.values():
            one.close()
    if slow:
        raise Failed(
            f"{describe(slow[0])} is still running {timeout:g} s after {number.name}",
            lab.command(f"kill {_word(slow[0])}"),
            slow[0],
        )
    return records


def _send_signal(
    lab: Lab, nodes: list[int], number: signal.Signals
) -> tuple[list[Record], dict[int, process.ProcessHandle]]:
    """Send a signal to each running daemon, and return one record per node along with the process handles.

    Each record contains a timestamp taken just before the signal was sent.
    """
    records: list[Record] = []
    handles: dict[int, process.ProcessHandle] = {}
    for ident in nodes:
        try:
            one = process.ProcessHandle(lab.node_dir(ident))
        except ProcessLookupError:
            records.append({"id": ident, "pid": None, "time": time.time()})
            continue
        handles[ident] = one
        if number in (signal.SIGKILL, signal.SIGTERM):
            process.expect_end(one.directory, one.pid)
        moment = time.time()
        one.send(number)
        if number == signal.SIGTERM:
            one.send(signal.SIGCONT)
        records.append({"id": ident, "pid": one.pid, "time": moment})
    return records, handles


def pause(lab: Lab, nodes: list[int]) -> list[Record]:
    """Send SIGSTOP and wait until the daemons are paused.

    Raises NoDaemon, without pausing any, if one of them is not running.
    """
    return _pause_or_resume(lab, nodes, signal.SIGSTOP)


def resume(lab: Lab, nodes: list[int]) -> list[Record]:
    """Resume daemons with SIGCONT. Then send them the list of cut links, which may have changed during the pause."""
    return _pause_or_resume(lab, nodes, signal.SIGCONT)


def _pause_or_resume(lab: Lab, nodes: list[int], number: signal.Signals) -> list[Record]:
    for ident in nodes:
        if process.read_state(lab.node_dir(ident)).pid is None:
            raise NoDaemon(f"{describe(ident)} is not running", lab.command(f"start {_word(ident)}"), ident)
    was_paused = [ident for ident in nodes if process.read_state(lab.node_dir(ident)).state == "paused"]
    records, handles = _send_signal(lab, nodes, number)
    slow = [ident for ident, one in handles.items() if not one.wait_paused(number == signal.SIGSTOP, _SIGNAL_WAIT)]
    for one in handles.values():
        one.close()
    if slow:
        state = "running" if number == signal.SIGSTOP else "paused"
        raise Failed(f"{describe(slow[0])} is still {state} {_SIGNAL_WAIT:g} s after {number.name}", "", slow[0])
    if number == signal.SIGCONT:
        for ident in was_paused:
            if ident != ARBITER:
                cuts.send_cuts(lab, ident)
    return records


def cut(lab: Lab, first: str, second: str, link: int | None, one_way: bool) -> None:
    """Cut the connections between `first` and `second`. On return, all running nodes have applied the cuts."""
    with layout.locked(lab.name):
        cuts.update_cuts(lab, cuts.directions_between(lab, first, second, link, one_way), cut=True)


def heal(lab: Lab, first: str | None, second: str | None, link: int | None, one_way: bool) -> None:
    """Restore the cut connections between `first` and `second`, or all cut connections if no nodes are given.

    link: if given, restore only the connections on this link.
    """
    every = "all,arbiter" if lab.arbiter else "all"
    with layout.locked(lab.name):
        alone = len(lab.processes) == 1
        ways = [] if alone else cuts.directions_between(lab, first or every, second or every, link, one_way)
        cuts.update_cuts(lab, ways, cut=False)


def delay(lab: Lab, first: str, second: str, milliseconds: float) -> None:
    """Add a time to each round trip between `first` and `second`, on all links. It replaces any earlier one."""
    with layout.locked(lab.name):
        cuts.update_delays(lab, cuts.directions_between(lab, first, second, 0, True), milliseconds / 1000)


def down(name: str, keep: bool) -> bool:
    """Stop all nodes of a lab and remove its files. Return False if the lab does not exist.

    A node that has not stopped after 5 seconds is killed with SIGKILL.

    keep: if True, do not remove the files.
    """
    with layout.locked(name):
        try:
            lab = layout.load(name)
        except Failed:
            lab = layout.load_damaged(name)
        if lab is None:
            return False
        _shut_down(lab, keep)
    return True


def _shut_down(lab: Lab, keep: bool) -> None:
    _, handles = _send_signal(lab, lab.processes, signal.SIGTERM)
    give_up = time.monotonic() + KILL_AFTER
    for one in handles.values():
        if not one.wait_end(max(0.0, give_up - time.monotonic())):
            one.send(signal.SIGKILL)
            one.wait_end(_SIGNAL_WAIT)
        one.close()
    if not keep:
        _remove(lab)


def _remove(lab: Lab) -> None:
    default = layout.path_of_lab(lab.name)
    shutil.rmtree(lab.directory, ignore_errors=True)
    if os.path.islink(default):
        os.unlink(default)


def status(lab: Lab) -> Record:
    """Return the object that `lab status` prints."""
    rows = []
    for ident in lab.ids:
        found = process.read_state(lab.node_dir(ident))
        rows.append(
            {
                "id": ident,
                "name": f"n{ident}",
                "site": lab.sites[ident - 1] if lab.sites else None,
                "state": found.state,
                "pid": found.pid,
                "exit": found.exit,
                "socket": lab.socket(ident),
                "log": lab.log(ident),
                "config": lab.config(ident),
                "addresses": lab.addresses(ident),
                "web": None if found.pid is None else lab.web_address(ident),
            }
        )
    return {
        "lab": lab.name,
        "dir": lab.directory,
        "base": lab.base,
        "links": lab.links,
        "nodes": rows,
        "arbiter": _arbiter_status(lab) if lab.arbiter else None,
        "cuts": cuts.read_cuts(lab.cuts_file),
        "delays": cuts.read_delays(lab.directory),
    }


def _arbiter_status(lab: Lab) -> Record:
    found = process.read_state(lab.node_dir(ARBITER))
    return {
        "state": found.state,
        "pid": found.pid,
        "exit": found.exit,
        "socket": lab.socket(ARBITER),
        "log": lab.log(ARBITER),
        "address": lab.arbiter_address,
    }
