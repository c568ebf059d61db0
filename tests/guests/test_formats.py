"""Pins the formats that guests/ shares with version 0.4.0: messages, records, reports and files in /etc/pve.

In guests/, many Python names are formats too. During an update, the other nodes still run the previous version, and so
do the QEMUs and the fencer of an updated node. A name that differs could then leave an HA guest unfenced.

formats.txt is a recording of the previous release. Never edit it to make a test pass. After a release, record it anew:

    CLUSTERD_RECORD=1 .venv/bin/pytest -m full tests/guests/test_formats.py -k previous
"""

from __future__ import annotations

import json
import os
import re
import subprocess
import sys
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import click
import pytest

from guests.__main__ import command
from guests.cluster import console_socket, reports
from guests.cluster.reports import GuestState, Report, Trouble
from guests.cluster.tree import Guest
from guests.config.guest_file import renumbering_lock
from guests.config.ha_settings import HaSettings, parse_ha_settings
from guests.config.options import Route
from guests.core.planned_work import PlannedWork
from guests.fencing.fencer import UNIT
from guests.qemu import quiescing
from guests.qemu.paths import HostPaths, Process
from guests.qemu.starter import Launch
from guests.service.migration.incoming import Arrival
from guests.service.replication.replica_store import Replica
from guests.service.transfer.dirty_bitmaps import bitmap_name
from tests.guests import recording_service
from tests.guests.recording_service import describe_parameters, describe_shape
from tests.guests.site import NODES, Site, needs_qemu
from tests.harness.cluster import Row, labs
from tests.harness.previous_version import OtherVersion
from tests.harness.processes import ROOT
from tests.harness.waiting import wait_until

RECORDING = Path(__file__).with_name("formats.txt")
RETIRED = "parameter create "  # version 0.4.0 accepts this operation, but never calls it
RECORDED = {line for line in RECORDING.read_text().splitlines() if not line.startswith(RETIRED)}


def check_formats(seen: set[str], recorded: set[str]) -> None:
    """Require all recorded lines. Allow new ones, unless the previous version would refuse them or omit them."""
    assert sorted(recorded - seen) == []
    known = "|".join({line.split()[1] for line in RECORDED if line.startswith("parameter ")})
    forbidden = re.compile(rf"parameter ({known}) .*: required|message \d+ ({known}) request\.")
    assert sorted(filter(forbidden.match, seen - recorded)) == []


def test_the_operations_take_the_same_parameters() -> None:
    check_formats(set(describe_parameters()), {line for line in RECORDED if line.startswith("parameter ")})


@pytest.mark.parametrize(
    ("record", "text"),
    [
        (Process(pid=7, start=9), "[7, 9]"),
        (Guest(vmid=100, node="n1", revision=7, text="kvm: 0"), '[100, "n1", 7, "kvm: 0"]'),
        (Route(network="10.0.0.0/8", secure=True, limit=7), '["10.0.0.0/8", true, 7]'),
        (
            Arrival(node="n1", revision=7, created=["v"], is_recovery=True, uses_replica=False),
            '["n1", 7, ["v"], true, false]',
        ),
        (
            Replica(generation="g", time=7, identity="u", sizes={"v": 9}, step="merge"),
            '["g", 7, "u", {"v": 9}, "merge"]',
        ),
        (
            PlannedWork(revision=1, pause_length=2, pause_end=3.0, unconfirmed=[4], daemon=5, restart_end=6.0),
            "[1, 2, 3.0, [4], 5, 6.0]",
        ),
        (
            GuestState(state="moving", since=7, peer="n2", detail="d", pending="p", addresses="a"),
            '["moving", 7, "n2", "d", "p", "a"]',
        ),
        (
            Trouble(severity="error", text="t", fix="f", code="c", since=7, guest=100),
            '["error", "t", "f", "c", 7, 100]',
        ),
    ],
    ids=lambda value: "" if isinstance(value, str) else type(value).__name__,
)
def test_records_keep_the_order_of_their_fields(record: tuple[object, ...], text: str) -> None:
    assert json.dumps(record) == text


def test_local_requests_keep_the_names_of_their_fields() -> None:
    """A service that still runs the previous version sends these to programs that have been updated, or vice versa."""
    assert Launch._fields == ("command", "descriptors", "log", "console", "lock", "limits", "lifeline", "tpm")
    assert list(console_socket.Request.model_fields) == ["credential", "address", "vmid", "kind"]
    assert list(console_socket.NAMES) == ["screen", "console"]


def test_marks_that_outlive_the_service_keep_their_names() -> None:
    assert (quiescing.FROZEN, quiescing.HELD) == ("frozen", "held")
    assert bitmap_name(2, "abc") == "copy-2-abc"
    assert renumbering_lock(100) == "lock: renumber-100\n"


def test_a_report_keeps_its_keys() -> None:
    data = (
        b'{"time":7,"memory":9,"guests":{"100":["running",5]},"copies":{"101":3},"troubles":[],'
        b'"refused":["nas"],"unable":{"why":[102]},"level":2}'
    )
    report = Report(7, 9, {100: GuestState("running", 5)}, {101: 3}, [], ("nas",), {102: "why"}, 2)
    assert (report.encode(), reports.decode_report(data)) == (data, report)


def test_an_ha_file_keeps_its_keys() -> None:
    text = "node: 2\npatience: 133\nrelaxed: 123\n"
    settings = HaSettings(grace_period=10, node=2, relaxed=123)
    assert (settings.text, parse_ha_settings(text)) == (text, settings)


def test_the_fencer_and_the_fence_unit_find_a_guest_of_the_previous_version(tmp_path: Path) -> None:
    paths = HostPaths(tmp_path)
    folder = paths.run / "100"
    folder.mkdir(parents=True)
    start = int(Path("/proc/self/stat").read_text().rpartition(")")[2].split()[19])
    for name, text in {"process": f"[{os.getpid()}, {start}]", "patience": "7", "relaxed": "9.5"}.items():
        (folder / name).write_text(text)
    assert list(paths.list_ha_guests()) == [("100", Process(os.getpid(), start), 7, 9.5)]

    unit = (ROOT / "systemd/clusterd-guests-fence.service").read_text()
    assert f" {HostPaths().run}/*/patience;" in unit
    assert str(HostPaths().run) == "/run/clusterd-guests"
    assert UNIT == "clusterd-guests-guard.service"


@pytest.mark.parametrize("line", ["guard", "new-guard --socket s", "qemu", "power-off --name 100", "thaw"])
def test_the_commands_of_running_units_are_accepted(line: str) -> None:
    with click.Context(command) as context:
        assert command.parse_args(context, line.split()) == []


class Scenario:
    """Runs every operation with the command line and the services of one version, and collects what they exchange."""

    def __init__(self, site: Site, version: OtherVersion | None) -> None:
        self._site = site
        self._sources = version.directory if version else ROOT
        self._seen: set[str] = set()

    def play(self) -> set[str]:
        site = self._site
        site.put("storage.cfg", f"dir: shared\n\tpath {site.folder}/shared\n\tshared 1\n")
        site.start_services(*NODES, sources=self._sources, program=["-P", recording_service.__file__])
        self._change_a_guest()
        self._migrate_and_replicate()
        self._use_ha()
        self._recover()
        for node in NODES:
            self._seen.update((site.folder / f"n{node}/formats").read_text().splitlines())
        return self._seen

    def _change_a_guest(self) -> None:
        self._run("guest next-id")
        self._run("guest create 100 --demo")
        self._run("guest set 100 cores=1 scsi1=local:1M,format=raw onboot=1")
        self._run("guest resize 100 scsi1 2M")
        self._run("guest clone 100 200")
        self._run("guest renumber 200 201")
        self._run("guest rule 100 201 --apart --nodes n1,n2,n3")
        self._run("guest rule 201 --remove")
        backup = self._run("guest backup 100 --every 7d")["backup"]
        self._run("guest backup 100 --remove")
        self._run("guest backups")
        self._run(f"guest restore {backup} 202")
        self._run("guest destroy 202 --yes")
        (manifest,) = self._site.folder.glob("n1/guests/storage/**/backup.json")
        self._seen.update(describe_shape("manifest", json.loads(manifest.read_text())))

    def _migrate_and_replicate(self) -> None:
        self._run("guest migrate 201 n2")
        self._run("guest replicate 201 n3 --every 1d")
        self._run("guest replicate 201 n3 --remove")
        self._run("guest destroy 201 --yes")
        self._run("guest replicate 100 n2 --every 1d")
        self._run("guest start 100")
        self._run("guest replicate 100 n2")
        self._run("guest migrate 100 n2 --online --dry-run")
        self._run("guest migrate 100 n2 --online")
        self._seen.update(f"volume {name}" for name in self._site.volumes(100, 1))
        self._run("guest log 100")
        self._run("guest reset 100")
        self._use_the_console()

    def _use_ha(self) -> None:
        self._run("guest protect 100")
        self._run("maintenance on")
        self._run("maintenance off")
        self._run("node maintenance n2 on")
        self._seen.update(f"file run/100/{path.name}" for path in (self._site.paths(1).run / "100").iterdir())
        self._run("node maintenance n2 off")
        self._run("guest unprotect 100")
        self._run("guest shutdown 100")
        self._run("guest stop 100")

    def _recover(self) -> None:
        self._site.kill_node(2)
        wait_until(lambda: self._site.cluster.status(1)["ring"]["members"] == [1, 3], "the loss of n2")
        self._run("guest take 100 --from n2 --yes --use-copy")

    def _use_the_console(self) -> None:
        with self._start("guest console 100", stdin=subprocess.PIPE) as console:
            console.stdin.write(b"x")
            console.stdin.flush()
            notes = self._site.folder / "n2/formats"
            wait_until(lambda: all(f"console {kind}" in notes.read_text() for kind in ("input", "output")), "keys")
            self._run("guest stop 100")
            console.wait(30)
        self._run("guest start 100")

    def _start(self, line: str, **streams: int) -> subprocess.Popen[bytes]:
        words = [sys.executable, "-m", "clusterd.cli.main", "--socket", self._site.cluster.lab.socket(1), *line.split()]
        environment = {**os.environ, "PYTHONPATH": str(self._sources)}
        return subprocess.Popen(words, cwd=self._sources, env=environment, stdout=subprocess.PIPE, **streams)

    def _run(self, line: str) -> Row:
        """Run a command on n1, and then note the keys of the files that guests/ keeps in /etc/pve."""
        process = self._start(f"{line} --json")
        answer = json.loads(process.communicate(timeout=120)[0])
        assert process.returncode == 0, (line, answer)
        with self._site.cluster.client(1) as client:
            client.cat("storage.cfg", linearizable=True)
            paths = [entry["path"] for entry in client.ls(recursive=True)["entries"] if entry["type"] == "file"]
            for path in (path for path in paths if path.startswith(("ha/", "replication", "reserved"))):
                text = re.sub(r"[0-9]+", "0", client.cat(path)["data"].decode())
                self._seen.update(f"file {path}: {line.strip()}" for line in text.splitlines() if line)
        return answer


@pytest.fixture
def empty_site(tmp_path: Path) -> Iterator[Site]:
    """Yield three nodes without services."""
    with labs(tmp_path) as make, closing(Site(make(3))) as site:
        yield site


@pytest.mark.full
@needs_qemu
def test_this_version_uses_the_recorded_formats(empty_site: Site) -> None:
    check_formats(Scenario(empty_site, None).play(), RECORDED)


@pytest.mark.full
@needs_qemu
def test_the_recording_is_that_of_the_previous_version(
    empty_site: Site, tmp_path_factory: pytest.TempPathFactory
) -> None:
    seen = Scenario(empty_site, OtherVersion.former(tmp_path_factory.mktemp("former"))).play()
    if os.environ.get("CLUSTERD_RECORD"):
        RECORDING.write_text("".join(f"{line}\n" for line in sorted(seen)))
    else:
        assert sorted(RECORDED - seen) == []
