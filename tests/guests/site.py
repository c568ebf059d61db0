"""Runs a lab whose nodes have the service for guests, and checks guests that count (guests/config/counter.py).

Each node's processes share a process group, so a test can kill the whole node, its daemon, its service or one QEMU.
"""

from __future__ import annotations

import io
import json
import os
import re
import signal
import subprocess
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, redirect_stdout, suppress
from pathlib import Path
from typing import Any

import pytest

from clusterd.admin.cluster.status import full_status
from clusterd.cli.main import main
from clusterd.client import ClientError
from guests.cluster import reports
from guests.config.counter import counter_disk
from guests.config.guest_file import format_keys, guest_path
from guests.qemu.paths import HostPaths, Process
from guests.qemu.programs import QEMU
from tests.harness.cluster import Cluster, Row
from tests.harness.processes import ROOT, start_process
from tests.harness.waiting import wait_until

NODES = (1, 2, 3)
_STAGED_SERVICE = ("-m", "tests.guests.staged_service")
_FIRMWARE = re.compile(rb"^\s*$|[a-z\x1b]")  # the messages of SeaBIOS
needs_qemu = pytest.mark.needs(QEMU, "qemu-img")


class Command:
    """A `clusterctl` command with --json. It runs in the background, or else in this process, which is faster."""

    def __init__(self, socket: str, words: tuple[object, ...], background: bool) -> None:
        self.words = ["--socket", socket, "--json", *map(str, words)]
        command = [sys.executable, "-m", "clusterd.cli", *self.words]
        self.process = subprocess.Popen(command, cwd=ROOT, stdout=-1, stderr=-1, text=True) if background else None

    def wait(self) -> tuple[int, Row]:
        if self.process is None:
            with redirect_stdout(io.StringIO()) as printed:
                status = main(self.words)
            return status, json.loads(printed.getvalue())
        output, errors = self.process.communicate(timeout=60)
        assert output and "Traceback" not in errors, errors
        return self.process.returncode, json.loads(output)

    def succeeds(self) -> Row:
        status, answer = self.wait()
        assert status == 0, answer
        return answer

    def fails(self, status: int) -> str:
        """Return the error's message and hint."""
        found, answer = self.wait()
        assert found == status, answer
        return f"{answer['error']['message']} ({answer['error']['hint']})"


class Site:
    """Three nodes with the storages `local` and `shared`."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.folder = Path(cluster.lab.directory)
        self._groups: dict[int, subprocess.Popen[bytes]] = {}
        self._services: dict[int, subprocess.Popen[bytes]] = {}
        self._next = 500
        self._losses = 0
        self._ring = cluster.ring(3)
        for name in ("shared", "consoles", "bin"):
            (self.folder / name).mkdir()

    # commands and queries

    def begin(self, *words: object, node: int = 3) -> Command:
        return Command(self.cluster.lab.socket(node), ("guest", *words), background=True)

    def attempt(self, *words: object, node: int = 3) -> Command:
        return Command(self.cluster.lab.socket(node), ("guest", *words), background=False)

    def run(self, *words: object, node: int = 3) -> Row:
        return self.attempt(*words, node=node).succeeds()

    def ha(self, *words: object, node: int = 3) -> Command:
        """Like `attempt`, but for `clusterctl ha` instead of `clusterctl guest`."""
        return Command(self.cluster.lab.socket(node), ("ha", *words), background=False)

    def put(self, path: str, text: str, node: int = 3) -> None:
        with self.cluster.client(node) as client:
            if "/" in path:
                client.mkdir(path.rpartition("/")[0], parents=True)
            client.put(path, text.encode())

    def read(self, path: str, node: int = 3) -> str:
        with self.cluster.client(node) as client:
            return client.cat(path, linearizable=True)["data"].decode()

    def owner(self, vmid: int, node: int = 3) -> str:
        with self.cluster.client(node) as client:
            client.cat("storage.cfg", linearizable=True)
            return json.loads(client.special(".vmlist")["text"])["ids"][str(vmid)]["node"]

    def report(self, node: int) -> Any:
        with self.cluster.client(node) as client:
            return reports.decode_report(client.value(reports.KEY)["data"])

    def state(self, vmid: int, node: int) -> str:
        """Return the state that a node reports."""
        return self.report(node).guests.get(vmid, reports.GuestState()).state

    def wait_problem(self, code: str, *, mentions: str = "", node: int = 3, **fields: object) -> Row:
        """Wait until a node shows a problem with this code and these fields, such as `guest`, and return it.

        mentions: a part of its text, for codes that have several causes.
        """
        wanted = {"code": code, **fields}

        def find() -> list[Row]:
            with self.cluster.client(node) as client:
                problems = full_status(client)["problems"]
            return [one for one in problems if wanted.items() <= one.items() and mentions in one["text"]]

        return wait_until(find, f"the problem {wanted} {mentions}")[0]

    def paths(self, node: int) -> HostPaths:
        return HostPaths(self.folder / f"n{node}")

    def qemu(self, vmid: int, node: int) -> Process | None:
        return self.paths(node).process(str(vmid))

    def qemus(self, vmid: int) -> list[int]:
        """Return the nodes that have a QEMU for a guest."""
        return [node for node in NODES if self.qemu(vmid, node)]

    def images(self, vmid: int, node: int | None) -> Path:
        """Return the directory of a guest's disks on a node, or on the shared storage."""
        return self.folder / ("shared" if node is None else f"n{node}/guests/storage/local") / f"images/{vmid}"

    def volumes(self, vmid: int, node: int) -> list[str]:
        return sorted(path.name for path in self.images(vmid, node).glob("*"))

    # guests

    def next_vmid(self) -> int:
        """Return a number that no guest of this site has had."""
        self._next += 1
        return self._next

    def add_guest(
        self,
        node: int = 1,
        *,
        shared: bool = False,
        form: str = "raw",
        direct: bool = False,
        dirty: int = 0,
        more: bytes = b"",
        **keys: object,
    ) -> int:
        """Add a guest that counts, as an administrator would by hand. more: follows the counter's part of the disk."""
        vmid = self.next_vmid()
        folder = self.images(vmid, None if shared else node)
        folder.mkdir(parents=True)
        (raw := folder / f"vm-{vmid}-disk-0.raw").write_bytes(counter_disk(dirty) + more)
        if form == "qcow2":
            subprocess.run(["qemu-img", "convert", "-O", form, raw, raw.with_suffix(".qcow2")], check=True)
            raw.unlink()
        disk = f"{'shared' if shared else 'local'}:{vmid}/vm-{vmid}-disk-0.{form}"
        disk += "" if direct else ",cache=writeback"  # with this and IDE, the guest needs the least CPU
        lines = {"memory": 32, "kvm": 0, "vga": "none", "serial0": "socket", "ide0": disk, **keys}
        self.put(guest_path(f"n{node}", vmid), format_keys(lines))
        return vmid

    def start_guest(self, node: int = 1, **options: Any) -> int:
        """Add a guest, start it, and wait until it counts."""
        vmid = self.add_guest(node, **options)
        self.run("start", vmid)
        self.wait_counting(vmid)
        return vmid

    def counts(self, vmid: int) -> list[int]:
        """Return the numbers that all QEMUs of a guest have printed, in the order of their starts."""
        printed = b"".join(path.read_bytes() for path in sorted(self.folder.glob(f"consoles/{vmid}.*")))
        return [int(line) for line in printed.split(b"\r\n")[:-1] if not _FIRMWARE.search(line)]

    def wait_counting(self, vmid: int) -> None:
        def size() -> int:
            return sum(path.stat().st_size for path in self.folder.glob(f"consoles/{vmid}.*"))

        before = size()
        wait_until(lambda: size() > before + 30, f"guest {vmid} counts")

    def check_runs_only_on(self, vmid: int, node: int) -> None:
        """Check that exactly one copy runs, on the guest's owner, and that no count is missing or repeated."""
        wait_until(lambda: self.qemus(vmid) == [node], f"one QEMU, on node {node}")
        wait_until(lambda: self.state(vmid, node) == "running", "running")
        self.wait_counting(vmid)
        assert self.owner(vmid, node) == f"n{node}"
        counts = self.counts(vmid)
        assert counts == list(range(1, len(counts) + 1))

    def read_disk(self, path: Path) -> tuple[int, bytes]:
        """Return the count on a disk that is not in use, and what follows the counter's part."""
        form, raw = "qcow2" if ".qcow2" in path.name else "raw", self.folder / "disk.raw"
        subprocess.run(["qemu-img", "convert", "-f", form, "-O", "raw", path, raw], check=True)
        data = raw.read_bytes()
        return int.from_bytes(data[512:516], "little"), data[len(counter_disk()) :]

    # faults

    @contextmanager
    def holding(self, node: int, point: str) -> Iterator[Any]:
        """Hold a node's service at a point (staged_service.py). Yield a function that waits until it is there."""
        hold, reached = (self.folder / f"n{node}/{word}-{point}" for word in ("hold", "at"))
        reached.unlink(missing_ok=True)
        hold.touch()
        try:
            yield lambda: wait_until(reached.exists, f"node {node} at {point}")
        finally:
            hold.unlink()

    def kill_qemu(self, vmid: int, node: int) -> None:
        process = self.qemu(vmid, node)
        assert process is not None
        process.send(signal.SIGKILL)
        wait_until(lambda: not process.exists(), "the end of QEMU")

    def stop_service(self, node: int, number: int = signal.SIGKILL) -> int:
        service = self._services.pop(node)
        service.send_signal(number)
        return service.wait(20)

    def kill_node(self, node: int) -> None:
        """Kill a node's service, guard, guests and daemon."""
        self._kill_group(node)
        self.cluster.kill(node)

    def _kill_group(self, node: int) -> None:
        if (group := self._groups.pop(node, None)) is not None:
            os.killpg(group.pid, signal.SIGKILL)
            group.wait()
        if node in self._services:
            self._services.pop(node).wait()
        for folder in self.paths(node).run.glob("*/"):
            wait_until(lambda name=folder.name: not self.paths(node).process(name), "the end of QEMU")

    def start_services(
        self, *nodes: int, wait: bool = True, sources: Path = ROOT, program: Sequence[str] = _STAGED_SERVICE
    ) -> None:
        """Start the services that are not running, and wait until they can be called. program: Python's arguments."""
        started = [node for node in nodes if node not in self._services]
        for node in started:
            if node not in self._groups:
                self._groups[node] = subprocess.Popen(["sleep", "infinity"], process_group=0)
            with self.cluster.client(node) as client:
                client.set_value(reports.KEY, b"")
            words = ["--socket", self.cluster.lab.socket(node), "--lab", self.folder / f"n{node}"]
            self._services[node] = start_process(
                [sys.executable, *program, *map(str, words)],
                self.folder / f"n{node}/services.log",
                {"PATH": f"{self.folder}/bin:{os.environ['PATH']}", "PYTHONPATH": str(sources)},
                cwd=sources,
                process_group=self._groups[node].pid,
            )
        for node in nodes if wait else ():
            wait_until(lambda node=node: self.report(node), f"the report of node {node}")

    def boot(self, *nodes: int) -> None:
        self.cluster.start(*nodes)
        self.start_services(*nodes)

    def repair(self) -> Site:
        """Undo all faults, and write the default options."""
        self.cluster.repair()
        self.put("storage.cfg", f"dir: shared\n\tpath {self.folder}/shared\n\tshared 1\n")
        self.put("datacenter.cfg", "")
        self.start_services(*NODES)
        return self

    def remove_guests(self) -> None:
        """Remove all guests and jobs, and check the services' logs."""
        self._losses += self._has_lost_a_node()
        if self._losses > 1:  # otherwise, the hold-downs of failing nodes would grow to a minute
            self.cluster.kill(*NODES)
            self._losses = 0
        self.cluster.repair()
        self._ring = self.cluster.ring(3)
        with self.cluster.client(3) as client:
            client.cat("storage.cfg", linearizable=True)
            for entry in client.ls(recursive=True)["entries"]:
                if entry["type"] == "file" and entry["path"].startswith(("ha/", "replication", "reserved")):
                    client.remove(entry["path"])
            for vmid, guest in json.loads(client.special(".vmlist")["text"]).get("ids", {}).items():
                client.remove(guest_path(guest["node"], vmid))
        for node in NODES:
            for _, process in ((one, self.paths(node).process(one.name)) for one in self.paths(node).run.glob("*/")):
                if process is not None:
                    process.send(signal.SIGKILL)
        logs = "".join(path.read_text() for path in sorted(self.folder.glob("n?/services.log")))
        print(logs, *(path.read_text() for path in self.folder.glob(f"n?/guests/state/{self._next}.log")))
        for path in self.folder.glob("n?/services.log"):
            path.write_text("")
        assert "Traceback" not in logs and "internal error" not in logs

    def _has_lost_a_node(self) -> bool:
        with suppress(ClientError):
            return self.cluster.ring(3) != self._ring
        return True

    def close(self) -> None:
        for node in NODES:
            with suppress(ProcessLookupError):
                self._kill_group(node)
