"""A cluster with one host, and further hosts that join it. The commands can be interrupted at any step."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from clusterd.client import Client
from tests.harness.hosts import NamespaceHost, hosts
from tests.harness.processes import ROOT, check_build
from tests.harness.waiting import wait_until

START = """
from clusterd.admin.processes import service
from clusterd.state.node_paths import node_paths
service.start(node_paths(None, None, "/run/clusterd/clusterd.sock"))
"""
"""A script that starts the services as a boot does."""
PATIENCE = 10.0
"""Seconds within which a joining host must become a member."""
CUTTING = f"{ROOT}/tests/harness/cutting:{ROOT}"


class JoinSite:
    """The cluster `prod` of hp1, whose verdicts are recorded from the start, and further hosts."""

    def __init__(self, made: list[NamespaceHost], place: Path) -> None:
        self.member, self.host, self.other, *self.more = made
        self.count, self.held = place / "steps", place / "steps.held"
        self.patient = place / "patient"
        """While this file exists, joins have their real deadline instead of PATIENCE."""
        deadline = {"CLUSTERD_JOIN_PATIENCE": str(PATIENCE), "CLUSTERD_JOIN_PATIENT": str(self.patient)}
        for host in made:
            host.environment = {"PYTHONPATH": CUTTING, **deadline}
        self.member.ctl("create", "prod")
        check_build(json.loads(self.member.ctl("status", "--json").stdout))
        self.token = self.new_token()
        self.verdicts = place / "verdicts"
        with self.verdicts.open("wb") as out:
            words = (sys.executable, "-m", "clusterd.cli", "quorum", "--watch", "--json")
            environment = {**os.environ, "PYTHONPATH": str(ROOT)}
            self._watch = subprocess.Popen(self.member.command(*words), stdout=out, env=environment, cwd="/")

    def close(self) -> None:
        self._watch.kill()
        self._watch.wait()

    def join(self, host: NamespaceHost) -> None:
        status, output = self.finish(self.start_join(host))
        assert status == 0, output

    def leave(self, host: NamespaceHost) -> None:
        host.ctl("leave", "--yes")
        self.renew_token()

    def renew_token(self) -> None:
        """Replace the join token and all certificates after a node has left, because that node had their keys."""
        self.member.ctl("updatecerts")
        self.token = self.new_token()

    def new_token(self) -> str:
        return self.member.ctl("node", "invite", "--ttl", "1h").stdout.split()[0]

    def names(self) -> list[str]:
        with client_of(self.member) as one:
            return [node["name"] for node in one.nodes()["nodes"]]

    def quorum_losses(self) -> list[str]:
        """Return the time, the reason and the ring members of each verdict without quorum on the first host."""
        verdicts = [json.loads(line) for line in self.verdicts.read_text().splitlines()]
        assert verdicts
        return [f"{one['time']}: {one['reason']} {one['members']}" for one in verdicts if not one["quorate"]]

    def start_join(self, host: NamespaceHost, cut: int | str = 0) -> subprocess.Popen[str]:
        """Start `clusterctl join` on a host, as `start_command` does."""
        file = self.count.with_name(f"token-{self.token[:8]}")
        if not file.exists():  # another host may be reading it
            file.write_text(self.token)
        return self.start_command(host, cut, "add", self.member.address(), "--token-file", str(file))

    def start_command(self, host: NamespaceHost, cut: int | str, *words: str) -> subprocess.Popen[str]:
        """Start clusterctl on a host.

        cut: the step after which it is killed or held (cutting/sitecustomize.py).
        """
        self.held.unlink(missing_ok=True)
        cutting = {"CUT_AT": str(cut), "CUT_COUNT": str(self.count)}
        adding = subprocess.Popen(
            host.command(sys.executable, "-m", "clusterd.cli", *words),
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            env={**os.environ, **host.environment, **cutting},
            cwd="/",
        )
        if isinstance(cut, str):
            wait_until(lambda: self.held.exists() or adding.poll() is not None)
            assert adding.poll() is None, adding.communicate()
        return adding

    def finish(self, adding: subprocess.Popen[str]) -> tuple[int, str]:
        """Let a command finish. Return its exit status and output."""
        self.held.unlink(missing_ok=True)
        output, _ = adding.communicate(timeout=60)
        return adding.returncode, output


def client_of(host: NamespaceHost) -> Client:
    """Return a client of the daemon on that host."""
    return Client(f"/proc/{host.pid}/root/run/clusterd/clusterd.sock")


@contextmanager
def make_site(place: Path, names: list[str]) -> Iterator[JoinSite]:
    """Yield the cluster of the first host, with the others."""
    with hosts(place, names) as made:
        site = JoinSite(made, place)
        try:
            yield site
        finally:
            site.close()
