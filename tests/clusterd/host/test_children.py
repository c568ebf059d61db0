"""The daemon's children start without its capabilities, and there is only one way to start them."""

from __future__ import annotations

import re
import subprocess
import sys

import grimp
import pytest

from clusterd.host import children, kernel
from tests.harness.processes import ROOT

STARTS = re.compile(
    r"subprocess\.(Popen|run|call|check_\w+|get\w*output)\(|from subprocess import|subprocess_(exec|shell)"
    r"|os\.(fork|posix_spawn|spawn|system|popen)|multiprocessing|ProcessPool|\b(run_command|systemctl)\("
)


@pytest.mark.slow
def test_the_daemon_starts_programs_only_through_start_child() -> None:
    """The daemon imports deadlines.py to resolve names; a call of its `run_command` counts as a start."""
    graph = grimp.build_graph(
        "clusterd", "cfs", "quorum", "transport", exclude_type_checking_imports=True, cache_dir=None
    )
    modules = {"clusterd.__main__", *graph.find_upstream_modules("clusterd.__main__")}
    assert "clusterd.daemon.heuristics" in modules
    paths = {name: ROOT / name.replace(".", "/") for name in modules}
    files = {name: path / "__init__.py" if path.is_dir() else path.with_suffix(".py") for name, path in paths.items()}
    starting = {name for name, file in files.items() if STARTS.search(file.read_text())}
    assert starting == {"clusterd.host.children", "clusterd.host.deadlines"}


@pytest.mark.parametrize(("uid", "trusted", "as_nobody"), [(0, False, True), (0, True, False), (997, False, False)])
def test_capabilities_are_cleared_first_and_only_roots_foreign_commands_change_user(
    monkeypatch: pytest.MonkeyPatch, uid: int, trusted: bool, as_nobody: bool
) -> None:
    steps: list[list[str]] = []
    monkeypatch.setattr("os.geteuid", lambda: uid)
    monkeypatch.setattr(kernel, "clear_ambient_capabilities", lambda: steps.append([]))
    monkeypatch.setattr(subprocess, "Popen", lambda words, **_: steps.append(words))
    children.start_child(["/bin/true"], trusted=trusted)
    assert steps[0] == [] and ("--reuid=65534" in steps[1]) == as_nobody


PARENT = """
from clusterd.host import children, kernel
kernel._call("prctl", 28, 1, 0, 0, 0)  # SECBIT_NOROOT: from now on, root's programs get only ambient capabilities
children.start_child(["grep", "CapPrm", "/proc/self/status"], trusted=True).wait()
"""


@pytest.mark.system
@pytest.mark.needs("root", "setpriv")
def test_a_child_has_none_of_the_ambient_capabilities() -> None:
    command = ["setpriv", "--inh-caps=+net_admin", "--ambient-caps=+net_admin", sys.executable, "-c", PARENT]
    assert subprocess.check_output(command, cwd=ROOT).split() == [b"CapPrm:", b"0" * 16]
