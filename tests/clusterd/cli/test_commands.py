"""Tests of all commands on a served node: JSON, exit status and the line on stderr."""

from __future__ import annotations

import subprocess
import sys
import threading
import time
from collections.abc import Callable
from pathlib import Path

import pytest

from cfs import errors as cfs
from clusterd import __version__
from clusterd.control.errors import ConfigRefused
from clusterd.lab import layout
from tests.clusterd.cli.conftest import Ctl, shaped
from tests.clusterd.conftest import ServedNode
from tests.clusterd.fake import UNKNOWN
from transport import errors


@pytest.mark.parametrize(
    "line, operation",
    [
        ("status", "status"),
        ("quorum", "quorum"),
        ("wait-quorum", "quorum"),
        ("wait-quorum --timeout 5", "quorum"),
        ("nodes", "nodes"),
        ("link list", "links"),
        ("expected 2", "quorum"),
        ("reload", "reload"),
        ("key rotate", "key_rotate"),
        ("fs put new Makefile", "fs_put"),
        ("fs cas new --revision 0 Makefile", "fs_cas"),
        ("fs stat dir/file", "fs_stat"),
        ("fs stat /", "fs_stat"),
        ("fs rm dir -r", "fs_rm"),
        ("fs mkdir dir/sub", "fs_mkdir"),
        ("fs mv dir/file dir/moved", "fs_mv"),
        ("fs discarded", "fs_discarded"),
        ("fs outcome " + "0" * 32, "fs_outcome"),
        ("log", "log_read"),
        ("log --write hello --priority 3", "log_write"),
        ("value set kv/a x", "value_set"),
    ],
)
def test_json_has_documented_shape(ctl: Ctl, line: str, operation: str, monkeypatch: pytest.MonkeyPatch):
    """Each command prints exactly one object on one line of stdout and nothing on stderr, and exits 0."""
    monkeypatch.chdir(Path(__file__).parents[3])
    assert ctl("fs", "mkdir", "dir").status == 0
    assert ctl("fs", "put", "dir/file", stdin=b"hello").status == 0
    run = ctl(*line.split(), "--json")
    assert (run.status, run.err) == (0, "")
    shaped(operation, run.json)


def test_cat_as_json_is_text_or_base64(ctl: Ctl):
    ctl("fs", "put", "text", stdin="grüß dich\n".encode())
    ctl("fs", "put", "bytes", stdin=b"\xff\x00")
    text, binary = ctl("fs", "cat", "text", "--json").json, ctl("fs", "cat", "/bytes", "--json").json
    assert set(text) == {"path", "revision", "size", "mtime", "encoding", "data"}
    assert (text["path"], text["encoding"], text["data"]) == ("text", "utf-8", "grüß dich\n")
    assert (binary["encoding"], binary["data"], binary["size"]) == ("base64", "/wA=", 2)


def test_cat_prints_special_files(ctl: Ctl):
    """`fs cat` can print special files without a mount."""
    assert ctl("fs", "cat", ".members").out == "{}"
    found = ctl("fs", "cat", "/.vmlist", "--json").json
    assert found == {"path": ".vmlist", "size": 2, "encoding": "utf-8", "data": "{}"}


def test_cat_prints_raw_bytes(node: ServedNode, tmp_path: Path):
    """The bytes are read from a real pipe."""
    data = bytes(range(256))
    (tmp_path / "in").write_bytes(data)
    command = [sys.executable, "-m", "clusterd.cli", "--socket", node.path, "fs"]
    subprocess.run([*command, "put", "x", str(tmp_path / "in")], check=True, capture_output=True)
    assert subprocess.run([*command, "cat", "x"], check=True, capture_output=True).stdout == data


def test_ls_is_sorted_and_optionally_recursive(ctl: Ctl):
    ctl("fs", "mkdir", "b/c", "-p")
    ctl("fs", "put", "a", stdin=b"x")
    listing = ctl("fs", "ls", "--json").json
    assert set(listing) == {"path", "revision", "entries"}
    assert [entry["path"] for entry in listing["entries"]] == ["a", "b"]
    everything = ctl("fs", "ls", "-R", "--json").json["entries"]
    assert [(entry["path"], entry["type"]) for entry in everything] == [("a", "file"), ("b", "dir"), ("b/c", "dir")]
    for entry in everything:
        shaped("fs_stat", entry)


def test_log_format(ctl: Ctl):
    """The newest entry comes last, as in `events`. Each shows its source and severity."""
    assert ctl("log").out == "no entries\n"
    ctl("log", "--write", "disk is\x1b[2J full", "--tag", "backup", "--priority", "3")
    ctl("log", "--write", "all is well")
    oldest, newest = ctl("log").out.splitlines()
    assert "  n1  note[" in newest and newest.endswith(": all is well")
    assert "  backup[" in oldest and oldest.endswith("error: disk is\\x1b[2J full")
    assert len(ctl("log", "-n", "1", "--json").json["entries"]) == 1
    assert ctl("log", "--user", "nobody else", "--json").json["entries"] == []


def test_status_value_as_bytes_and_json(ctl: Ctl):
    """Values come from the command line or standard input. An empty value deletes the key. Reading a missing one exits
    7."""
    assert ctl("value", "set", "kv/a", "grüß").out == "kv/a  set, 6 bytes\n"
    assert ctl("value", "get", "kv/a").out == "grüß"
    ctl("value", "set", "kv/a", stdin=b"\xff\x00")
    found = ctl("value", "get", "kv/a", "--json").json
    assert set(found) == {"node", "key", "version", "time", "encoding", "data"}
    assert (found["encoding"], found["data"]) == ("base64", "/wA=")
    assert ctl("value", "set", "kv/a", "").out == "kv/a  deleted\n"
    assert ctl("value", "get", "kv/a").status == ctl("value", "get", "kv/a", "--of", "n9").status == 7


def test_nodes_usage(ctl: Ctl):
    """The usual objects have one more field, which is null if a node has not reported its usage."""
    found = ctl("nodes", "--usage", "--json").json["nodes"]
    assert [node["usage"] and node["usage"]["cpu"] for node in found] == [0.25, None, None]
    plain = ctl("nodes", "--json").json["nodes"]
    assert [{key: node[key] for key in node if key != "usage"} for node in found] == plain
    assert ctl("nodes", "--usage").out.splitlines()[1].split("  ")[0] == "n1"


def test_quorum_exit_status(ctl: Ctl, node: ServedNode):
    """The status is 0 if quorate, else 4. The object is printed in both cases."""
    node.backend.quorate = False
    run = ctl("quorum", "--json")
    assert run.status == 4
    assert run.json["quorate"] is False
    assert run.err == "clusterctl: not quorate: 3 of 3 votes, 2 needed\n"
    assert ctl("status", "--json").status == 0


@pytest.mark.parametrize(
    "error, status, code",
    [
        (errors.Refused("the message"), 1, "FAILED"),
        (errors.BadArgument("the message"), 2, "USAGE"),
        (ConfigRefused("the message", ("f:3: bad", "f:4: worse")), 2, "CONFIG"),
        (errors.NoQuorum("the message"), 4, "NO_QUORUM"),
        (UNKNOWN, 5, "OUTCOME_UNKNOWN"),
        (cfs.Exists("the message"), 6, "CONFLICT"),
        (cfs.NoSuchEntry("the message"), 7, "NOT_FOUND"),
        (cfs.Denied("the message"), 8, "DENIED"),
        (errors.TooLarge("the message"), 9, "LIMIT"),
    ],
)
def test_exit_status_of_each_error(ctl: Ctl, node: ServedNode, error: Exception, status: int, code: str):
    """Errors print one line on stderr and exit with their code's status. --json also prints an object on stdout."""
    node.backend.fail = error
    run = ctl("fs", "put", "a", "--json")
    told = run.json["error"]
    assert (run.status, told["code"], told["message"], told["node"]) == (status, code, str(error), 1)
    assert isinstance(told["hint"], str)
    assert run.err.count("\n") == 1
    assert run.err.startswith("clusterctl: ")
    node.backend.fail = error
    plain = ctl("fs", "put", "a")
    assert (plain.status, plain.out, plain.err) == (status, "", run.err)


def test_all_configuration_errors_are_printed(ctl: Ctl, node: ServedNode):
    node.backend.fail = ConfigRefused("corosync.conf cannot be applied", ("f:3: bad", "f:4: worse"))
    run = ctl("reload", "--json")
    assert run.json["error"]["problems"] == ["f:3: bad", "f:4: worse"]
    assert "f:3: bad; f:4: worse" in run.err


def test_failed_cas_reports_current_revision(ctl: Ctl):
    ctl("fs", "put", "a", stdin=b"1")
    run = ctl("fs", "cas", "a", "--revision", "0", "--json", stdin=b"2")
    assert (run.status, run.json["error"]["current_revision"]) == (6, 1)
    assert ctl("fs", "cas", "a", "--revision", "1", stdin=b"2").status == 0


def test_hanging_write_exits_5(ctl: Ctl, node: ServedNode):
    node.backend.hang = True
    began = time.monotonic()
    run = ctl("fs", "put", "a", "--timeout", "0.1", "--json")
    assert (run.status, run.json["error"]["code"]) == (5, "OUTCOME_UNKNOWN")
    assert run.json["error"]["operation_id"].endswith("-1f3a")
    assert time.monotonic() - began < 5


def test_write_is_repeated_with_its_id(ctl: Ctl, node: ServedNode):
    """If a command exits 5, the error contains an operation id. Repeating the command with this id applies the
    operation at most once (docs/reference/guarantees.md, S3)."""
    node.backend.fail = UNKNOWN
    error = ctl("fs", "put", "a", "--json", stdin=b"x").json["error"]
    assert f"fs outcome {error['operation_id']}" in error["hint"]
    for _ in range(2):
        run = ctl("fs", "put", "a", "--id", error["operation_id"], "--json", stdin=b"x")
        assert (run.status, run.json["revision"]) == (0, 1)
    ctl("fs", "mkdir", "d", "--id", "1" * 32)
    ctl("fs", "mv", "a", "d/a", "--id", "2" * 32)
    ctl("fs", "rm", "d", "-r", "--id", "3" * 32)
    ctl("fs", "cas", "b", "--revision", "0", "--id", "4" * 32)
    assert node.backend.calls[-4:] == ["1" * 32, "2" * 32, "3" * 32, "4" * 32]
    assert ctl("fs", "put", "a", "--id", "that one").status == 2


@pytest.mark.parametrize("line", ["status", "quorum", "quorum --watch", "fs watch", "events --follow", "fs put a"])
def test_missing_daemon_exits_3(ctl: Ctl, tmp_path: Path, line: str):
    run = ctl("--socket", str(tmp_path / "none"), *line.split(), "--json")
    assert (run.status, run.json["error"]["code"], run.json["error"]["node"]) == (3, "NO_DAEMON", None)


@pytest.mark.parametrize("line", ["frobnicate", "fs", "status --wrong", "--socket s --node 1 status", "--lab x status"])
def test_usage_error_exits_2(ctl: Ctl, line: str):
    """With --json, a usage error also prints an error object."""
    run = ctl(*line.split(), "--json")
    assert (run.status, run.json["error"]["code"]) == (2, "USAGE")
    assert run.err.count("\n") == 1


def test_unreadable_local_file_changes_nothing(ctl: Ctl, node: ServedNode, tmp_path: Path):
    """The local file is read before anything is sent."""
    run = ctl("fs", "put", "a", str(tmp_path / "nothing"))
    assert run.status == 1
    assert "No such file" in run.err
    assert node.backend.calls == []


def test_wait_quorum_times_out_with_124(ctl: Ctl, node: ServedNode, tmp_path: Path):
    """The command waits both for a missing daemon and for missing quorum."""
    node.backend.quorate = False
    run = ctl("wait-quorum", "--timeout", "0.2", "--json")
    assert (run.status, run.json["error"]["code"]) == (124, "TIMEOUT")
    assert "3 of 3 votes, 2 needed" in run.err
    run = ctl("--socket", str(tmp_path / "none"), "wait-quorum", "--timeout", "0.2")
    assert run.status == 124
    assert "no daemon is listening" in run.err


def test_wait_quorum_waits_for_daemon(ctl: Ctl, serve: Callable[..., ServedNode], tmp_path: Path):
    """Once the daemon is running, the command waits for quorum."""

    def appear() -> None:
        served = serve("later.sock")
        served.run_in_loop(lambda: served.backend.set_quorate(False))
        time.sleep(0.1)
        served.run_in_loop(lambda: served.backend.set_quorate(True))

    later = threading.Timer(0.2, appear)
    later.start()
    run = ctl("--socket", str(tmp_path / "later.sock"), "wait-quorum", "--timeout", "20", "--json")
    later.join()
    assert run.status == 0
    assert run.json["quorate"] is True


def test_version_and_help(ctl: Ctl):
    assert ctl("--version").out == f"clusterctl {__version__} (interpreted)\n"
    assert ctl("--version", "--json").json == {"version": __version__, "build": "interpreted"}
    assert ctl("fs", "put", "--help").out.startswith("clusterctl fs put PATH [FILE]")


@pytest.mark.parametrize("line", ["lab", "--node 1 lab"])
def test_group_without_command_prints_help(ctl: Ctl, line: str):
    """The help is printed on stdout, and one error line on stderr."""
    run = ctl(*line.split())
    assert run.status == 2
    assert "lab up" in run.out
    assert run.err.count("\n") == 1


def test_client_has_all_error_codes():
    """The client and the daemon have separate tables of error codes, which must match."""
    from clusterd.control import client_errors
    from clusterd.control.codes import EXIT_STATUS

    kinds = [kind for kind in vars(client_errors).values() if isinstance(kind, type)]
    codes = {kind.code for kind in kinds if issubclass(kind, client_errors.ClientError)}
    assert codes == set(EXIT_STATUS)


LOADED = "import sys\nfrom clusterd.cli.main import main\nmain(sys.argv[1:])\nprint(*sys.modules, file=sys.stderr)"
HEAVY = {"asyncio", "uvloop", "pydantic", "structlog", "cryptography", "cffi", "cfs", "quorum", "ssl"}


@pytest.mark.parametrize(
    "line, unwanted",
    [
        ("status --json", HEAVY | {"rich"}),
        ("quorum", HEAVY | {"rich"}),
        ("fs put a Makefile", HEAVY | {"rich"}),
        ("status", HEAVY),
        ("--help", HEAVY | {"rich", "msgpack", "clusterd.cli.status"}),
        ("qnetd status", {"pydantic", "rich", "msgpack"}),  # the host of an arbiter lacks these
        ("nonsense", HEAVY | {"rich", "clusterd.cli.status"}),
    ],
)
def test_imported_modules(node: ServedNode, line: str, unwanted: set[str]):
    """`clusterctl status` may take 0.2 s of processor time, so it may not import heavy modules."""
    root = Path(__file__).parents[3]
    command = [sys.executable, "-c", LOADED, "--socket", node.path, *line.split()]
    done = subprocess.run(command, capture_output=True, text=True, check=True, cwd=root)
    assert not set(done.stderr.split()) & unwanted


def test_hint_to_use_node_option_for_lab(ctl: Ctl, tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    """Most users first run `clusterctl status` without --node after `clusterctl lab up`."""
    monkeypatch.delenv("CLUSTERD_SOCKET")
    monkeypatch.delenv("CLUSTERD_LAB", raising=False)
    monkeypatch.setattr("clusterd.cli.terminal.DEFAULT_SOCKET", str(tmp_path / "none"))
    monkeypatch.setattr(layout, "labs_directory", lambda: str(tmp_path))
    assert "--node" not in ctl("status").err
    (tmp_path / "default").mkdir()
    layout.write_json(f"{tmp_path}/default/lab.json", {"base": 77, "nodes": 2, "links": 2, "votes": [1, 1], "set": []})
    assert "to use the lab, add --node 1" in ctl("status").err
    (tmp_path / "default/lab.json").write_text("")  # a damaged lab must not hide the actual error
    assert ctl("status").status == 3
