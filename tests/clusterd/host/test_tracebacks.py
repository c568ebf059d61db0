"""Every process logs an unexpected exception with its traceback, without secrets and in bounded size."""

from __future__ import annotations

import contextlib
import io
import os
import re
import socket
import subprocess
import sys
import tomllib
from pathlib import Path

import pydantic
import pytest

from clusterd.host import tracebacks
from clusterd.host.log import configure_logging
from clusterd.host.tracebacks import Tracebacks
from tests.harness.processes import ROOT

FULL = pytest.mark.full
SERVICES = {  # name -> module, arguments, and a function that the process calls when it starts
    "clusterd": ("clusterd.__main__", "", "clusterd.state.config_files:read_config"),
    "clusterd-mount": ("clusterd.mount.__main__", "", "clusterd.host.systemd:Notifier"),
    "clusterd-web": ("clusterd.web.__main__", "", "clusterd.host.sockets:listen"),
    "setup page": ("clusterd.web.new_host.__main__", "0 0", "clusterd.web.limits:LimitedSocket"),
    "clusterd-terminal": ("clusterd.web.terminal.__main__", "", "clusterd.web.terminal.messages:Opening.parse"),
    "clusterd-firewall": ("clusterd.firewall.__main__", "", "clusterd.firewall.host:watch_rules"),
    "clusterd-compat": ("clusterd.compat.listener.__main__", "pve2", "clusterd.host.systemd:Notifier"),
    "clusterd-qnetd": ("clusterd.qnetd.__main__", "", "clusterd.host.sockets:listen"),
    "clusterd-guests": ("guests.__main__", "", "guests.service.main:run_service"),
    "fencer": ("guests.__main__", "guard", "guests.fencing.fencer:run_fencer"),
}
COMMANDS = {  # these keep Python's own format
    "clusterctl": ("clusterd.cli.__main__", "status", "clusterd.cli.parse:parse"),
    "pvecm": ("clusterd.cli.pvecm.__main__", "status", "clusterd.cli.pvecm.parse:find"),
    "qm": ("guests.cli.qm", "list", "clusterd.cli.pvecm.parse:find"),
    "guest": ("guests.__main__", "qemu", "guests.qemu.starter:become_qemu"),
    "power button": ("guests.__main__", "power-off", "guests.qemu.starter:power_off"),
}
PROGRAM = """
import asyncio, functools, importlib, runpy, sys, threading
from concurrent.futures import ThreadPoolExecutor
from transport.io.failures import log_failure

def in_thread(secret): raise KeyError
def in_callback(secret): raise KeyError
def in_executor(secret): raise KeyError
async def in_task(secret): raise KeyError
async def in_kept_task(secret): raise KeyError

async def background(secret):
    asyncio.get_running_loop().call_soon(in_callback, secret)
    asyncio.create_task(in_task(secret))
    await asyncio.wait([log_failure(asyncio.create_task(in_kept_task(secret)))])

def in_main(*_, **__):
    secret = "hunter" + "2"
    (thread := threading.Thread(target=in_thread, args=[secret])).start()
    thread.join()
    with ThreadPoolExecutor() as executor:
        log_failure(executor.submit(in_executor, secret))
        executor.submit(asyncio.run, background(secret))
    raise KeyError

module, _, name = sys.argv.pop(1).partition(":")
*owners, name = name.split(".")
setattr(functools.reduce(getattr, owners, importlib.import_module(module)), name, in_main)
runpy.run_module(sys.argv.pop(1), run_name="__main__")
"""
PLACES = {"in_thread", "in_callback", "in_executor", "in_task", "in_kept_task", "in_main"}


def test_the_tables_have_every_installed_program() -> None:
    assert set(tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["scripts"]) <= {*SERVICES, *COMMANDS}


@pytest.mark.slow
@pytest.mark.parametrize(
    "name", [pytest.param(name, marks=[] if name == "clusterd-qnetd" else FULL) for name in (*SERVICES, *COMMANDS)]
)
def test_each_process_logs_every_unexpected_exception(tmp_path: Path, name: str) -> None:
    """In the journal, each line of a service has the priority of an error."""
    module, arguments, function = {**SERVICES, **COMMANDS}[name]
    own, other = socket.socketpair()
    with own, other, (tmp_path / "journal").open("w") as journal:
        own.sendall(b"\n")
        stat = os.fstat(journal.fileno())
        environment = {**os.environ, "JOURNAL_STREAM": f"{stat.st_dev}:{stat.st_ino}"}
        command = [sys.executable, "-c", PROGRAM, function, module, *arguments.split()]
        done = subprocess.run(command, stdin=other, stderr=journal, env=environment, cwd=ROOT, check=False)
    text = (tmp_path / "journal").read_text()
    assert (done.returncode, set(re.findall(r", in (in_\w+)", text))) == (1, PLACES), text
    if name in SERVICES:
        assert "hunter2" not in text
        assert all(line.startswith("<3>") for line in text.splitlines()), text


@FULL
def test_the_keeper_of_a_lab_node_logs_its_failure(tmp_path: Path) -> None:
    command = [sys.executable, "-I", "-S", ROOT / "clusterd/lab/keeper.py", tmp_path, "/no/such/daemon"]
    subprocess.run(command, stderr=subprocess.DEVNULL, check=False)
    assert ", in _spawn" in (tmp_path / "clusterd.log").read_text()


def logged(error: Exception, times: int = 1) -> list[str]:
    """Return the lines that a service writes if it raises this error again and again."""
    stream = io.StringIO()
    log = configure_logging("info", stream)
    for _ in range(times):
        try:
            raise error.with_traceback(None)
        except Exception:
            log.error("failed", exc_info=True)
    return stream.getvalue().splitlines()


def test_the_exception_that_is_being_handled_is_logged_once() -> None:
    lines = logged(ValueError("odd"), times=1000)
    assert (len(lines), lines[0].split()[3:], lines[-1].split()[3:]) == (5, ["failed"], ["ValueError:", "odd"])


def test_hostile_text_in_an_exception_is_bounded_and_forges_nothing() -> None:
    lines = logged(ValueError(f"\n<2>forged\x1b[2J{'x' * 1000}" * 1000))
    assert len(lines) < 130
    assert all(" error     " in line and len(line) < 400 and line.isprintable() for line in lines[1:])


def test_a_request_that_pydantic_quotes_is_left_out() -> None:
    with pytest.raises(pydantic.ValidationError, match="hunter2") as caught:
        pydantic.TypeAdapter(int).validate_python({"password": "hunter2"})
    assert "hunter2" not in "".join(logged(caught.value))


def test_many_different_errors_are_counted_and_reported_later() -> None:
    now, admitted = 0.0, []
    process = Tracebacks(LookupError, lambda: now)
    for number in range(100):
        with contextlib.suppress(LookupError):
            admitted.append(process(None, "error", {"event": f"{number}", "traceback": "text"}))
    now = tracebacks.REPEAT
    later = process(None, "error", {"event": "0", "traceback": "text"})
    assert (len(admitted), later["omitted_tracebacks"]) == (21, 79)
