"""`lock ctdb` follows the protocol of ctdb's mutex helpers (Samba's cluster_mutex_helper.txt)."""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from clusterd.client import Client
from tests.clusterd.cli.conftest import Ctl
from tests.clusterd.cli.lock.test_run import held
from tests.clusterd.conftest import ServedNode
from tests.harness.waiting import wait_until

pytestmark = pytest.mark.timeout(30)


@contextmanager
def holding_helper(node: ServedNode, *parent: str) -> Iterator[subprocess.Popen[bytes]]:
    """Yield a helper that has reported the lock `a` as held, or the command `parent` that has started it."""
    line = [*parent, sys.executable, "-m", "clusterd.cli", "lock", "ctdb", "a"]
    environment = {**os.environ, "CLUSTERD_SOCKET": node.path}
    with subprocess.Popen(line, env=environment, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as process:
        try:
            assert process.stdout is not None
            assert (process.stdout.read(1), held(node)) == (b"0", 1)
            yield process
        finally:
            process.kill()


def test_sigterm_releases_the_lock(node: ServedNode):
    with holding_helper(node) as helper:
        helper.terminate()
        assert helper.communicate() == (b"", b"")
        wait_until(lambda: held(node) == 0)


def test_helper_ends_with_its_parent(node: ServedNode):
    """The output ends although the parent has not been reaped yet."""
    with holding_helper(node, "sh", "-c", '"$@" & wait', "sh") as parent:
        parent.kill()
        assert parent.communicate() == (b"", b"")
        assert held(node) == 0


def test_helper_ends_when_the_lock_is_lost(node: ServedNode):
    with holding_helper(node) as helper, Client(node.path) as client:
        client.release_lease("a")
        output, errors = helper.communicate()
        assert output == b""
        assert b"lock a was lost" in errors


def test_contention_is_not_an_error(ctl: Ctl, node: ServedNode):
    """ctdb logs everything on stderr, and expects contention at every recovery."""
    with Client(node.path) as client, client.lease("a"):
        run = ctl("lock", "ctdb", "a")
    assert (run.out, run.err) == ("1", "")


def test_missing_quorum_is_an_error(ctl: Ctl, node: ServedNode):
    """ctdb would take contention as proof that another node holds the lock."""
    node.backend.quorate = False
    run = ctl("lock", "ctdb", "a")
    assert run.out == "3"
    assert "quor" in run.err


def test_orphan_does_not_take_the_lock(ctl: Ctl, node: ServedNode, monkeypatch: pytest.MonkeyPatch):
    """If ctdb ends before the helper has started, nothing would release the lock."""
    monkeypatch.setattr(os, "getppid", lambda: 1)
    assert ctl("lock", "ctdb", "a").out == "3"
