"""No command waits without a deadline unless it was asked to, and none claims falsely that nothing was changed."""

from __future__ import annotations

import ast
import io
import itertools
import os
import re
import shlex
import socket
import sys
from collections.abc import Callable
from pathlib import Path

import pytest

from clusterd.cli.main import main
from clusterd.cli.parse import parse
from clusterd.cli.pvecm.__main__ import main as pvecm
from clusterd.cli.pvecm.commands import COMMANDS as PVECM
from clusterd.cli.root import ROOT as CLUSTERCTL
from clusterd.client import Client, NoDaemon, Timeout
from clusterd.control import frames, sockets
from clusterd.host import local_arbiter as local_client
from clusterd.qnetd.__main__ import main as qnetd
from guests.cli.qm import COMMANDS as QM
from tests.clusterd.admin.shared.test_https_client import PAIRS
from tests.clusterd.cli.silence import Silence
from tests.clusterd.conftest import ServedNode
from tests.clusterd.fake import FakeBackend
from tests.clusterd.mount.test_session import HELLO
from tests.harness.processes import ROOT

CERTIFICATE = PAIRS["member"].certificate.decode()
FAST = "fs put a; lock run a --no-wait -- true; quorum --watch; api-token create a; guest start 100"
OTHERS = """
    status; quorum; wait-quorum --timeout 1; node list; link list; update status; events; events --follow;
    link check; explain quorum; explain failover; compat status; join-info; node invite; password --remove;
    node remove n3 --yes; node maintenance n1 on; node maintenance n1 off; node sleep n3 --yes; node wake n3;
    shutdown;
    recover --yes 3; backup out --passphrase-file in; expected 2; config reload; config undo; config rewrite;
    link add 2 n1=10.0.2.1 n2=10.0.2.2 n3=10.0.2.3; link set 0 --priority 2; link remove 1;
    node set n2 --votes 2; node rename n2 db2; config show; config get totem.token; config edit;
    node set n2 --address 10.0.0.9; config set totem.token 3000; rename --cluster new; key rotate;
    arbiter setup 127.0.0.1 --yes; arbiter status; arbiter remove --yes; fs cas a --revision 0; fs cat file;
    fs edit file; fs ls; fs stat file; fs rm file; fs mkdir d; fs mv file b; fs apply parts;
    fs watch; fs log; fs diff file; fs restore file --revision 1; fs outcome 00000000000000000000000000000000;
    fs discarded; log; log --follow; lock run a -- true; lock ctdb a; lock list; lock release a; value get a;
    task list; task show 1-aaaaaaaaaaaa;
    value set a b; user list; user password anna --password-file in; user remove anna;
    user enable-totp anna; user reset-totp anna;
    user add anna --password-file in; api-token list; api-token remove a; guest list; guest status 100;
    guest create; guest destroy 100 --yes; guest shutdown 100; guest stop 100; guest reset 100; guest console 100;
    guest log 100; guest migrate 100 n2; guest drain n1; guest recover 100 --from n2 --yes;
    guest replicate 100 n2; guest next-id; guest release; storage list;
    guest renumber 100 101; guest vnc 100; storage rename local other;
    guest set 100 cores=2; guest import 100 local:import/a local; guest resize 100 scsi0 1G; guest eject 100;
    guest hide-passwords;
    guest template 100; guest clone 100; guest rule; guest backup 100; guest backups; guest restore local:backup/vm-1-a;
    qm set 100 --cores 2; qm clone 100 101; qm template 100; qm resize 100 scsi0 1G; qm disk resize 100 scsi0 1G;
    qm importdisk 100 local:import/a local; qm disk import 100 local:import/a local;
    qm reboot 100; qm cloudinit update 100;
    ha status; ha add 100; ha remove 100; ha pause; ha resume;
    pvecm status; pvecm nodes; pvecm expected 2;
    pvecm delnode n3; pvecm qdevice remove; pvecm qdevice setup 127.0.0.1; qm list; qm config 100; qm create 100;
    qm destroy 100; qm migrate 100 n2; qm reset 100; qm shutdown 100; qm start 100; qm status 100; qm stop 100;
    certificate set pair; certificate show; certificate remove; qm terminal 100"""
LINES = [[line.strip() for line in lines.split(";")] for lines in (FAST, OTHERS)]
ON_THE_HOST = "create add join updatecerts leave import restore install uninstall start stop web doctor lab qnetd"
"""Commands that would change or examine this machine. They use the same clients, and `run_command`."""
WITHOUT_DAEMON = "storage keygen identity manual completion help version apiver"
PROGRAMS = {"pvecm": PVECM, "qm": QM}
FOLLOWING = ("--watch", "--follow", "watch", "ctdb")  # asked to continue once the daemon has responded


def test_the_table_has_every_command() -> None:
    names = [command.words for command in CLUSTERCTL.walk() if command.words not in ("node restart", "arbiter allow")]
    names += [f"{program} {command.name}" for program, commands in PROGRAMS.items() for command in commands]
    exempt = {*ON_THE_HOST.split(), *WITHOUT_DAEMON.split()}
    names = [name for name in names if name.removeprefix("pvecm ").split()[0] not in exempt and name != "qm help"]
    lines = [f"{line} " for lines in LINES for line in lines]
    assert [name for name in names if not any(line.startswith(f"{name} ") for line in lines)] == []


@pytest.mark.parametrize("line", [*LINES[0], *(pytest.param(line, marks=pytest.mark.full) for line in LINES[1])])
def test_a_command_ends_whenever_the_daemon_falls_silent(
    serve, monkeypatch: pytest.MonkeyPatch, tmp_path: Path, capsys: pytest.CaptureFixture[str], line: str
) -> None:
    """The daemon stops before its greeting, or at any later request."""
    words = shlex.split(line)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("EDITOR", "sed -i s/old/new/")
    monkeypatch.delenv("VISUAL", raising=False)
    Path("in").write_text("correct horse battery staple\n")
    Path("pair").write_bytes(PAIRS["member"].certificate + PAIRS["member"].key)
    Path("parts").write_text("mkdir d\n")
    if words[0] == "pvecm":
        monkeypatch.setattr(os, "geteuid", lambda: 0)
    if "ctdb" in words:
        monkeypatch.setattr(os, "getppid", os.getpid)  # in a pid namespace, the parent may be init
    monkeypatch.setattr("guests.cluster.calls._START_TIMEOUT", 0.01)  # no service is running
    monkeypatch.setattr(
        FakeBackend, "web_identity", lambda _: {"certificate": CERTIFICATE, "key": "", "authority": None}
    )
    silence = Silence(monkeypatch)
    for answered in range(2) if {*words} & {*FOLLOWING} else itertools.count():
        node: ServedNode = serve(f"{answered}.sock")
        silence.left, silence.waited = 1000, 0.0
        with Client(node.path) as client:
            client.put("file", b"old\n")
            client.mkdir("nodes/n1/qemu-server", parents=True)
            before = client.put("nodes/n1/qemu-server/100.conf", b"memory: 64\n")["revision"]
        monkeypatch.setenv("CLUSTERD_SOCKET", node.path)
        monkeypatch.setattr(sys, "stdin", io.TextIOWrapper(io.BytesIO(b"text\n")))
        silence.left = answered
        status = pvecm(words[1:], PROGRAMS[words[0]]) if words[0] in PROGRAMS else main(words)
        message = capsys.readouterr().err
        if silence.left >= 0:
            assert answered, f"the command has not used the daemon: {message}"
            break
        assert silence.waited < 300
        assert words[0] in PROGRAMS or status in (0, 3, 5, 124) or re.search("no response|is not running", message), (
            message
        )
        silence.left = 1000
        with Client(node.path) as client:
            assert status not in (3, 4, 124) or client.ls()["revision"] == before, message
        node.stop()


@pytest.mark.parametrize(
    ("line", "status"),
    [("status", 124), ("authority", 124), ("invite", 5), ("forget a", 5), ("sign /dev/null --cluster a", 5)],
)
def test_a_command_of_a_silent_arbiter_ends(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], line: str, status: int
) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("signal.signal", lambda *_: None)
    for name in ("_TIMEOUT", "_QUERY_TIMEOUT"):
        monkeypatch.setattr(local_client, name, 0.01)
    with socket.create_server("socket", family=socket.AF_UNIX):
        assert qnetd(["--socket", "socket", *line.split()]) == status
    assert f"did not respond to `{line.split()[0]}` within 0.01 s" in capsys.readouterr().err


@pytest.mark.parametrize(("words", "seconds"), [([], 600), (["--wait", "30"], 30), (["--wait", "never"], None)])
def test_a_restart_waits_without_a_limit_only_on_request(words: list[str], seconds: float | None) -> None:
    assert list(parse(["node", "restart", *words]).params.values()) == [seconds]


@pytest.mark.parametrize(("answered", "error"), [(1, NoDaemon), (2, Timeout)])
@pytest.mark.parametrize(
    "wait", [lambda client: next(client.follow()), lambda client: client.lease("a", wait=0).acquire()]
)
def test_a_subscription_that_is_not_confirmed_or_not_served_ends(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, wait: Callable[[Client], object], answered: int, error: type
) -> None:
    """A daemon with a damaged store confirms `follow`, but sends no tree."""
    own, daemon = socket.socketpair()
    daemon.sendall(b"".join(map(frames.pack, [{**HELLO, "max_file_bytes": 1}, {"id": 1, "ok": {}}][:answered])))
    monkeypatch.setattr(sockets, "connect", lambda *_: own)
    Silence(monkeypatch).left = -1
    with daemon, pytest.raises(error):
        wait(Client("socket"))


def test_no_command_runs_a_program_or_resolves_a_name_without_a_deadline() -> None:
    """Such calls belong in clusterd/host/deadlines.py, or need a timeout."""
    unlimited = {"subprocess.run", "subprocess.call", "subprocess.check_output", "socket.getaddrinfo", "socket.getfqdn"}
    folders = (
        "clusterd/cli",
        "clusterd/admin",
        "clusterd/cli/pvecm",
        "clusterd/lab",
        "clusterd/qnetd",
        "guests/cli",
        "guests/admin",
    )
    texts = {path: path.read_text() for folder in folders for path in (ROOT / folder).rglob("*.py")}
    found = [
        f"{path}:{call.lineno}"
        for path, text in texts.items()
        if any(name in text for name in unlimited)
        for call in ast.walk(ast.parse(text))
        if isinstance(call, ast.Call) and ast.unparse(call.func) in unlimited
        if "timeout" not in {keyword.arg for keyword in call.keywords}
    ]
    assert found == []
