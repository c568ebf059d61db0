"""Tests that pvecm prints exactly what scripts for Proxmox VE expect, without the defects of the original.

golden/ contains the expected outputs, with the date masked.
"""

from __future__ import annotations

import errno
import re
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from clusterd.auth import audit
from clusterd.cli.pvecm import status as status_command
from clusterd.cli.pvecm.__main__ import main
from clusterd.cli.pvecm.commands import COMMANDS
from clusterd.cli.pvecm.parse import parse
from clusterd.cli.pvecm.syntax import Command, Failure, Parameter, integer
from clusterd.client import Client
from tests.clusterd.conftest import ServedNode
from transport.errors import NoQuorum, OutcomeUnknown, Refused

GOLDEN = Path(__file__).with_name("golden")
ROOT = Path(__file__).parents[4]


class Pvecm:
    """Runs pvecm: `pvecm("status")` returns (exit status, stdout, stderr)."""

    def __init__(self, capsys: pytest.CaptureFixture[str]) -> None:
        self._capsys = capsys

    def __call__(self, *words: str) -> tuple[int, str, str]:
        status = main(list(words))
        out, err = self._capsys.readouterr()
        return status, out, err


@pytest.fixture
def pvecm(
    node: ServedNode, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> Pvecm:
    monkeypatch.setenv("CLUSTERD_SOCKET", node.path)
    monkeypatch.setattr(status_command, "CONFIG_FILE", str(tmp_path / "corosync.conf"))
    return Pvecm(capsys)


def golden(name: str, out: str) -> None:
    """Compare the output with its golden file, including trailing spaces, after checking and masking the date."""
    date = r"[A-Z][a-z]{2} [A-Z][a-z]{2} [ 1-3]\d \d\d:\d\d:\d\d \d{4}"
    masked = re.sub(f"(?m)^(Date:             ){date}$", r"\1DATE", out)
    assert masked == (GOLDEN / f"{name}.txt").read_text()


def test_status(pvecm: Pvecm):
    """The status has four blocks, hexadecimal ids and the addresses of link 0. The command exits 0 if quorate."""
    status, out, err = pvecm("status")
    assert (status, err) == (0, "")
    golden("status", out)


def test_status_without_quorum(pvecm: Pvecm, node: ServedNode):
    """The status shows "Activity blocked" and no flags, and the command exits 2."""
    node.backend.members, node.backend.quorate = [1], False
    status, out, err = pvecm("status")
    assert (status, err) == (2, "")
    golden("blocked", out)


DEVICE_TABLE = """
Membership information
----------------------
    Nodeid      Votes    Qdevice Name
0x00000001          1    A,V,NMW 127.77.0.1 (local)
0x00000002          1   A,NV,NMW 127.77.0.2
0x00000003          1         NR 127.77.0.3
0x00000000          1            Qdevice
"""


@pytest.mark.parametrize(
    ("casting", "last"), [(True, "1            Qdevice\n"), (False, "0            Qdevice (votes 1)\n")]
)
def test_status_with_a_quorum_device(pvecm: Pvecm, node: ServedNode, casting: bool, last: str):
    """The device's states and votes are printed byte for byte as corosync-quorumtool does (207 to 211)."""
    states = {1: "A,V,NMW", 2: "A,NV,NMW", 3: None}
    status = node.backend.status

    def with_device() -> Any:
        now = status()
        rows = [{**row, "qdevice": states[row["id"]]} for row in now["nodes"]]
        return {**now, "nodes": rows, "qdevice": {"votes": 1, "casting": casting}}

    node.backend.status = with_device
    assert pvecm("status")[1].endswith(DEVICE_TABLE.replace("1            Qdevice\n", last))
    states.update(dict.fromkeys(states, "NR"))
    assert "Qdevice" not in pvecm("status")[1]


def test_status_of_removed_node(pvecm: Pvecm, node: ServedNode):
    """The note about the removal goes to stderr, because scripts parse stdout."""
    status = node.backend.status

    def removed() -> Any:
        now = status()
        now["cluster"]["removed"] = {"time": 1.0, "by": "n2"}
        return now

    node.backend.status = removed
    _, out, err = pvecm("status")
    golden("status", out)
    assert re.fullmatch(
        r"This node was removed from the cluster on .* by n2\.\nTo use this host again, run: clusterctl leave\n", err
    )


def test_nodes(pvecm: Pvecm, node: ServedNode):
    """`pvecm nodes` lists only members, with their names and decimal ids."""
    node.backend.members = [1, 3]
    status, out, err = pvecm("nodes")
    assert (status, err) == (0, "")
    golden("nodes", out)


def test_removed_member_has_no_name(pvecm: Pvecm, node: ServedNode):
    """A removed node that is still a member of the ring is listed without a name."""
    node.backend.members = [1, 2, 9]
    assert pvecm("nodes")[1].endswith("         2          1 n2\n         9          0 \n")


def test_status_resolves_host_names(pvecm: Pvecm, node: ServedNode):
    """Host names are shown as IP addresses, as corosync shows them."""
    nodes = node.backend.nodes

    def named() -> Any:
        rows = nodes()["nodes"]
        return {"nodes": [{**row, "addresses": [f"{row['name']}.lan", *row["addresses"][1:]]} for row in rows]}

    node.backend.nodes = named
    golden("status", pvecm("status")[1])


def test_status_without_daemon_reads_the_file(pvecm: Pvecm, node: ServedNode, tmp_path: Path):
    """The command prints the first block and exits 1. Without the file, it asks if this node is part of a cluster."""
    node.stop()
    asked = "Error: Corosync config '/etc/pve/corosync.conf' does not exist - is this node part of a cluster?\n"
    for command in ("status", "nodes"):
        assert pvecm(command) == (255, "", asked)
    (tmp_path / "corosync.conf").write_text("totem {\n  cluster_name: lab\n  config_version: 7\n}\n")
    status, out, err = pvecm("status")
    assert (status, err) == (1, "Cannot initialize CMAP service\n")
    golden("silent", out)
    assert pvecm("nodes") == (1, "", "Cannot initialize CMAP service\n")


def test_missing_closing_brace_is_reported(pvecm: Pvecm, node: ServedNode, tmp_path: Path):
    """A missing closing brace is reported, although Proxmox VE itself accepts such a file."""
    node.stop()
    (tmp_path / "corosync.conf").write_text("totem {\n  cluster_name: lab\n")
    assert pvecm("status")[2].startswith(f"{tmp_path}/corosync.conf:2: Missing closing brace\n")


def test_expected_is_silent_on_success(pvecm: Pvecm, node: ServedNode):
    """The value is active when the command ends, and the cluster log names the user."""
    assert pvecm("expected", "2") == (0, "", "")
    assert node.backend.expected == 2
    assert node.backend.entries[-1]["text"].endswith(": set the expected votes to 2")


def test_changes_are_logged(pvecm: Pvecm, node: ServedNode, monkeypatch: pytest.MonkeyPatch):
    """The log names the user and the address, as with clusterctl."""
    monkeypatch.setattr(audit, "current_user", lambda: ("alice", "10.1.1.1"))
    pvecm("expected", "2")
    assert node.backend.entries[-1]["text"].endswith(" (login: alice from 10.1.1.1): set the expected votes to 2")


@pytest.mark.parametrize(
    "error, code",
    [
        (Refused("3 votes are present"), "CS_ERR_INVALID_PARAM"),
        (OutcomeUnknown("not seen in force"), "CS_ERR_TRY_AGAIN"),
        (NoQuorum("this node is leaving"), "CS_ERR_TRY_AGAIN"),
    ],
)
def test_expected_reports_corosync_error_codes(pvecm: Pvecm, node: ServedNode, error: Exception, code: str):
    node.backend.fail = error
    assert pvecm("expected", "1") == (1, "", f"Unable to set expected votes: {code}\n")


@pytest.mark.parametrize(
    "words, said",
    [
        (["expected"], "400 not enough arguments\n"),
        (["expected", "1", "2"], "400 too many arguments\n"),
        (["expected", "0"], "400 Parameter verification failed.\nexpected: value must have a minimum value of 1\n"),
        (
            ["expected", "x"],
            "400 Parameter verification failed.\nexpected: type check ('integer') failed - got 'x'\n",
        ),
        (["expected", "1", "--link8", "x"], "Unknown option: link8\n400 unable to parse option\n"),
    ],
)
def test_parameter_errors(pvecm: Pvecm, words: list[str], said: str):
    """The error is followed by the usage, and the command exits 255."""
    assert pvecm(*words) == (255, "", f"{said}pvecm expected <expected>\n")


def test_missing_and_unknown_commands(pvecm: Pvecm):
    usage = pvecm("help")[1]
    assert usage.startswith("USAGE: pvecm <COMMAND> [ARGS] [OPTIONS]\n")
    assert pvecm() == (255, "", f"ERROR: no command specified\n{usage}")
    assert pvecm("bogus") == (255, "", f"ERROR: unknown command 'pvecm bogus'\n{usage}")


@pytest.mark.parametrize(
    ("words", "problem"),
    [(["qdevice"], "'pvecm qdevice' is incomplete"), (["qdevice", "bogus"], "unknown command 'pvecm qdevice bogus'")],
)
def test_an_incomplete_command_shows_its_group(pvecm: Pvecm, words: list[str], problem: str):
    """The error lists only the commands that begin with the same word."""
    status, out, err = pvecm(*words)
    first, _, _, *usages = err.splitlines()
    assert (status, out, first) == (255, "", f"ERROR: {problem}")
    assert [line.split()[:3] for line in usages] == [["pvecm", "qdevice", "remove"], ["pvecm", "qdevice", "setup"]]


def test_help(pvecm: Pvecm):
    """Help is available for all commands, for one command, and in full."""
    assert [f"       {command.usage}" for command in COMMANDS] == pvecm("help")[1].splitlines()[2:]
    assert "<expected>  <integer> (1 - N)" in pvecm("help", "expected")[1]
    assert all(command.help in pvecm("help", "--verbose")[1] for command in COMMANDS)
    assert pvecm("help", "bogus")[0] == 255
    assert "<address>  <string>" in pvecm("help", "qdevice", "setup")[1]


def test_commands_may_be_abbreviated(pvecm: Pvecm):
    """A unique prefix of a command is enough, as in Proxmox VE."""
    assert pvecm("ap") == pvecm("apiver") == (0, "1\n", "")


def test_options_are_parsed_like_getopt_long():
    """Options are parsed as Getopt::Long parses them, and all invalid ones are reported."""
    options = (Parameter("votes", "", "<integer>", integer(1)), Parameter("nodeid", "", "<integer>", integer(1)))
    command = Command("create", "", "", (Parameter("name", "", "<string>"),), (*options, Parameter("force", "")))
    none = {"name": "lab", "votes": None, "nodeid": None, "force": None}
    assert parse(command, ["lab"]) == none
    assert parse(command, ["--votes=2", "lab", "--force"]) == {**none, "votes": 2, "force": True}
    assert parse(command, ["-nodeid", "3", "--force", "0", "lab"]) == {**none, "nodeid": 3, "force": False}
    with pytest.raises(Failure) as caught:
        parse(command, ["lab", "--votes", "0", "--nodeid", "x"])
    assert str(caught.value).splitlines()[1:] == [
        "votes: value must have a minimum value of 1",
        "nodeid: type check ('integer') failed - got 'x'",
        "pvecm create <name> [OPTIONS]",
    ]


@pytest.mark.parametrize("words", [["--fingerprint"], ["--fingerprint="], ["--fingerprint", ""]])
def test_option_without_its_value_is_refused(pvecm: Pvecm, words: list[str]):
    """A missing value is an error, as in Getopt::Long. Otherwise, `add` would ignore --fingerprint and ask the user."""
    said = "Option fingerprint requires an argument\n400 unable to parse option\npvecm add <hostname> [OPTIONS]\n"
    assert pvecm("add", "n1", *words) == (255, "", said)


def test_keygen(pvecm: Pvecm, tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    """The key has 256 bytes that only root may read. Its directory is created, and no file is ever replaced."""
    monkeypatch.setattr("os.geteuid", lambda: 0)
    file = tmp_path / "new" / "authkey"
    status, out, _ = pvecm("keygen", str(file))
    assert (status, out.splitlines()[1:]) == (
        0,
        ["Gathering 2048 bits for key from /dev/urandom.", f"Writing corosync key to {file}."],
    )
    assert (file.stat().st_mode & 0o777, len(file.read_bytes())) == (0o400, 256)
    assert pvecm("keygen", str(file)) == (255, "", f"key file '{file}' already exists\n")
    monkeypatch.setattr("os.geteuid", lambda: 1000)
    assert pvecm("keygen", "x") == (1, "", "Error: Authorization key must be generated as root user.\n")


def test_keygen_can_be_repeated_after_a_full_disk(pvecm: Pvecm, tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    """A failed keygen leaves no incomplete key file, which the next call would refuse to replace."""

    def fail(_: int) -> None:
        raise OSError(errno.ENOSPC, "No space left on device")

    monkeypatch.setattr("os.geteuid", lambda: 0)
    file = tmp_path / "authkey"
    with monkeypatch.context() as full:
        full.setattr("os.fsync", fail)
        assert pvecm("keygen", str(file))[::2] == (1, f"{file}: No space left on device\n")
    assert pvecm("keygen", str(file))[0] == 0


def test_full_stderr_keeps_exit_status():
    """The exit status is correct even if the error message cannot be written."""
    words = [sys.executable, "-m", "clusterd.cli.pvecm", "bogus"]
    with Path("/dev/full").open("w") as full:
        assert subprocess.run(words, stdout=subprocess.PIPE, stderr=full, check=False, cwd=ROOT).returncode == 255


def test_full_stdout_does_not_stop_keygen(tmp_path: Path):
    """The key is written even if the command cannot print its progress."""
    code = "import os, sys; os.geteuid = lambda: 0; from clusterd.cli.pvecm.__main__ import main; sys.exit(main())"
    words = [sys.executable, "-c", code, "keygen", str(tmp_path / "authkey")]
    with Path("/dev/full").open("w") as full:
        done = subprocess.run(words, stdout=full, stderr=subprocess.PIPE, text=True, check=False, cwd=ROOT)
    assert done.returncode == 1
    assert done.stderr == "standard output: No space left on device; the command itself succeeded\n"
    assert len((tmp_path / "authkey").read_bytes()) == 256


def test_imports_no_heavy_modules():
    """pvecm imports no heavy modules, because scripts call it in loops."""
    code = "import sys\nfrom clusterd.cli.pvecm.__main__ import main\nmain(['apiver'])\nprint(*sys.modules)"
    loaded = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True, cwd=ROOT).stdout
    assert not {"rich", "pydantic", "asyncio", "clusterd.cli.root"} & set(loaded.split())


def test_online_node_is_not_removed(pvecm: Pvecm):
    """The removal of an online node is refused, and the error lists the alternatives."""
    status, out, err = pvecm("delnode", "n3")
    assert (status, out) == (255, "")
    assert err == "n3 is online (switch it off first, or run clusterctl node remove n3 --leave)\n"


def test_delnode_lists_remaining_guests(pvecm: Pvecm, node: ServedNode, monkeypatch: pytest.MonkeyPatch):
    """Notes about the guests and references left behind go to stderr, because scripts parse stdout."""
    from clusterd.admin.node import remove

    node.backend.members = [1, 2]
    left = remove.Leftovers((101, 102), {"replication.cfg": ("101-0",)}, ())
    monkeypatch.setattr(remove, "find_leftovers", lambda *_: left)
    status, out, err = pvecm("delnode", "n3")
    assert (status, out) == (0, "Killing node 3\n")
    assert err.startswith(
        "nodes/n3 still contains the guests 101, 102\nreferences to n3 remain in replication.cfg (101-0)\n"
    )


def test_updatecerts(pvecm: Pvecm, node: ServedNode):
    """The command creates the node's directories and a log entry, and accepts all options of Proxmox VE."""
    status, out, err = pvecm("updatecerts", "--unmerge-known-hosts")
    assert (status, err) == (0, "")
    assert out.startswith("created a certificate authority for the cluster\n")
    assert any(entry["text"].endswith(" priv/pve-root-ca.key") for entry in node.backend.entries)
    with Client(node.path) as client:
        assert client.stat("nodes/n1/qemu-server")["type"] == "dir"
    assert pvecm("updatecerts", "--force", "--silent") == (0, "", "")


def test_joining_over_ssh_names_the_replacement(pvecm: Pvecm):
    """Playbooks for Proxmox VE use this option."""
    status, out, err = pvecm("add", "10.0.0.1", "-use_ssh")
    assert (status, out) == (255, "")
    assert "clusterd does not use SSH" in err and "`clusterctl join 10.0.0.1`" in err


def test_errors_of_clusterctl_have_no_prefix(pvecm: Pvecm, node: ServedNode):
    """A user who typed `pvecm` sees no other program's name. The exit status is that of clusterctl."""
    status = node.backend.status
    node.backend.status = lambda: {**status(), "nodes": status()["nodes"][:2], "qdevice": None}
    code, out, err = pvecm("qdevice", "setup", "n2")
    assert (code, out) == (2, "")
    assert err.startswith("n2 belongs to n2, and an arbiter on a node fails together with it")


def test_qdevice_has_the_checks_of_proxmox(pvecm: Pvecm, node: ServedNode, monkeypatch: pytest.MonkeyPatch):
    """The checks come before any change, with the messages of Proxmox VE (203, 217)."""
    ran: list[object] = []
    setup = "clusterd.cli.arbiter.setup.set_up_here"
    monkeypatch.setattr(setup, lambda ui, arbiter, yes: ran.append((arbiter.host, arbiter.algorithm, yes)))
    monkeypatch.setattr("clusterd.admin.arbiter.remove.remove_arbiter", lambda *_, **options: ran.append("remove"))
    odd = "Clusters with an odd node count are not officially supported!\n"
    assert pvecm("qdevice", "setup", "10.0.0.9")[2].startswith(odd)
    assert pvecm("qdevice", "remove")[2] == "No QDevice configured!\n"
    assert pvecm("qdevice", "setup", "10.0.0.9", "--force")[0] == 0
    status = node.backend.status

    def two_nodes() -> Any:
        now = status()
        return {**now, "nodes": now["nodes"][:2], "qdevice": configured}

    node.backend.status, configured = two_nodes, None
    assert pvecm("qdev", "set", "10.0.0.9", "--network", "10.0.0.0/24")[0] == 0
    configured = node.backend.device()
    assert pvecm("qdevice", "setup", "10.0.0.9")[2] == "QDevice already configured!\n"
    assert pvecm("qdevice", "remove") == (0, "\nRemoved Qdevice.\n", "")
    node.backend.members = [1]
    assert pvecm("qdevice", "remove")[2] == "All nodes must be online! Node n2 is offline, aborting.\n"
    assert ran == [("10.0.0.9", "lms", True), ("10.0.0.9", None, False), "remove"]


def test_a_host_is_not_added_from_a_member(pvecm: Pvecm):
    """Proxmox VE's `pvecm add --use_ssh` runs this on a member."""
    status, _, errors = pvecm("addnode", "n4", "--force", "1")
    assert (status, errors) == (
        255,
        "a host cannot be added from a member: run `clusterctl join ADDRESS` on the new host\n",
    )


def test_delnode_names_the_clients_and_the_keys_that_remain(pvecm: Pvecm, node: ServedNode):
    node.backend.members = [1, 2]
    with Client(node.path) as client:
        client.mkdir("priv")
        client.put("priv/qdevice.pem", b"damaged")
    status, out, err = pvecm("delnode", "n3")
    assert (status, out) == (0, "Killing node 3\n")
    assert "all clients of n1, n2." in err and "not all keys that n3 had could be replaced" in err
    assert "clusterctl arbiter status" in err
