"""Data that a merge has quarantined, displayed and restored with real commands on a real disk."""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Callable

import pytest

from tests.harness.cluster import Cluster
from tests.harness.processes import ROOT
from tests.harness.waiting import wait_until

pytestmark = pytest.mark.full
NOBODY = 65534


@pytest.mark.system
def test_quarantined_files_can_be_restored(lab: Callable[..., Cluster]) -> None:
    """The tree of a node that wrote alone is quarantined when it meets the majority, and each file can be restored."""
    cluster = lab(3)
    cluster.cut("1", "2,3")
    cluster.wait_ring(1)
    assert cluster.ctl(1, "expected", "1")[0] == 0
    with cluster.client(1) as client:
        client.put("mine", b"1")
        client.put("both", b"one")
    cluster.wait_writable(2)
    with cluster.client(2) as client:
        client.put("both", b"two")
    cluster.heal()
    cluster.wait_complete()
    (found,) = wait_until(lambda: cluster.ctl(1, "fs", "discarded")[1]["discarded"], "quarantined")
    assert cluster.ctl(2, "fs", "discarded")[1]["discarded"] == []

    code, answer, _ = cluster.ctl(1, "fs", "discarded", found["id"])
    assert (code, {row["path"]: row["present"] for row in answer["entries"]}) == (
        0,
        {"both": "other", "mine": "missing"},
    )
    assert cluster.ctl(1, "fs", "discarded", found["id"], "both")[1]["data"] == "one"
    assert cluster.ctl(1, "fs", "discarded", found["id"], "--all")[0] == 6
    assert cluster.ctl(1, "fs", "discarded", found["id"], "--all", "--overwrite")[0] == 0
    cluster.wait_equal()
    with cluster.client(3) as client:
        assert [client.cat(path)["data"] for path in ("both", "mine")] == [b"one", b"1"]


@pytest.mark.needs("root")
def test_quarantined_data_is_private(lab: Callable[..., Cluster]) -> None:
    """Another user of the host cannot read quarantined data."""
    cluster = lab(1)
    folder = cluster.state_dir(1) / "store" / "discarded" / "20260101T000000.000Z-gen-1"
    folder.mkdir(parents=True, mode=0o700)
    folder.parent.chmod(0o700)
    script = (
        "import os, sys; from pathlib import Path; from clusterd.jobs.quarantine import read_folder\n"
        "from clusterd.client import Denied\n"
        "import cfs.io.discarded\n"
        f"os.setgid({NOBODY}); os.setuid({NOBODY})\n"
        "try: read_folder(Path(sys.argv[1]))\n"
        "except Denied as error: sys.exit(error.exit_status)\n"
    )
    done = subprocess.run([sys.executable, "-c", script, str(folder)], cwd=ROOT, capture_output=True, check=False)
    assert done.returncode == 8, done.stderr
