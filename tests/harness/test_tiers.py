"""Markers decide which tests run, every test is in an area of `make test-full`, and CI runs the changed areas."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import tomllib
from collections import Counter
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.harness import tiers
from tests.harness.processes import ROOT

PROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text())
AREAS = (ROOT / "tests/areas.mk").read_text()
TIERS = """
def test_plain(): ...
@mark.system
def test_system(): ...
@mark.full
class TestFull:
    def test_full(self): ...
    @mark.fast
    def test_fast(self): ...
"""
Run = Callable[..., pytest.RunResult]


@pytest.fixture
def run(pytester: pytest.Pytester, monkeypatch: pytest.MonkeyPatch) -> Run:
    """Return a function that runs pytest with the project's markers on a file with the given text."""
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    pytester.makeini("[pytest]\nmarkers =\n  " + "\n  ".join(PROJECT["tool"]["pytest"]["ini_options"]["markers"]))

    def run_pytest(source: str, *arguments: str) -> pytest.RunResult:
        pytester.makepyfile(test_it=f"from pytest import mark\n{source}")
        return pytester.runpytest_inprocess("-rA", *arguments, plugins=[tiers])

    return run_pytest


@pytest.mark.parametrize(
    ("arguments", "selected"),
    [
        ((), {"plain", "fast"}),
        (("test_it.py",), {"plain", "fast"}),
        (("-m", "system"), {"system"}),
        (("-m", "not alone"), {"plain", "system", "full", "fast"}),
        (("test_it.py::test_system",), {"system"}),
    ],
)
def test_the_fast_tier_is_the_default(run: Run, arguments: tuple[str, ...], selected: set[str]) -> None:
    assert set(re.findall(r"PASSED .*::test_(\w+)", run(TIERS, *arguments).stdout.str())) == selected


def test_a_fast_test_may_need_nothing(run: Run) -> None:
    """It fails even where the need is met, because the fast tier is the same on every machine."""
    run('@mark.needs("sh")\ndef test_it(): ...').assert_outcomes(errors=1)


@pytest.mark.parametrize("need", ["no-such-program", "libnosuch", "/no/such/file"])
def test_a_missing_tool_is_named_with_the_command_that_installs_it(run: Run, need: str) -> None:
    result = run(f'@mark.system\n@mark.needs("sh", "{need}")\ndef test_it(): ...', "-m", "system")
    result.stdout.fnmatch_lines([f"SKIPPED*needs {need}: run `make test-deps` as root"])
    assert result.ret == 0


def test_a_skip_can_fail_the_run(run: Run) -> None:
    assert run("@mark.skip\ndef test_it(): ...", "--no-skips").ret == pytest.ExitCode.TESTS_FAILED


def test_a_test_without_its_hardware_is_deselected_and_listed(run: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(tiers.HARDWARE, "FUSE", lambda: False)
    result = run('@mark.hardware("FUSE")\ndef test_it(): ...\ndef test_other(): ...', "--no-skips")
    result.stdout.fnmatch_lines(["deselected for lack of hardware: test_it.py::test_it (FUSE)"])
    result.assert_outcomes(passed=1, deselected=1)
    assert result.ret == 0


def paths_of_areas(kind: str) -> list[Path]:
    words = " ".join(re.findall(rf"^\w+\.{kind} := (.*)", AREAS, re.M)).replace("$(wildcard", "").replace(")", "")
    return [path for word in words.split() for path in (ROOT.glob(word) if "*" in word else [ROOT / word])]


def test_every_test_file_is_in_exactly_one_area() -> None:
    found = Counter(file for path in paths_of_areas("tests") for file in [*path.rglob("test_*.py")] or [path])
    folders = PROJECT["tool"]["pytest"]["ini_options"]["testpaths"]
    assert found == Counter(file for folder in folders for file in (ROOT / folder).rglob("test_*.py"))


def test_every_area_is_listed_and_names_existing_code() -> None:
    (listed,) = re.findall(r"^AREAS := (.*)", AREAS.replace("\\\n", ""), re.M)
    assert sorted(listed.split()) == sorted(set(re.findall(r"^(\w+)\.\w+ :?= ", AREAS, re.M)))
    assert [path for path in paths_of_areas("code") if not path.exists()] == []


def test_the_dev_extra_names_the_tools_of_the_locked_environment() -> None:
    locked = "".join((ROOT / "packaging/locks" / name).read_text() for name in ("dev.in", "bench.in"))
    extra = "\n".join(PROJECT["project"]["optional-dependencies"]["dev"])
    assert set(re.findall(r"^\w[\w-]*", extra, re.M)) == set(re.findall(r"^\w[\w-]*", locked, re.M))


@pytest.mark.full
@pytest.mark.needs("git")
def test_ci_runs_the_changed_areas_that_fit_and_names_the_others(tmp_path: Path) -> None:
    """A change that is more than four hours older than the newest commit does not count."""
    shutil.copytree(ROOT / ".ci", tmp_path / ".ci")
    make = tmp_path / "make"
    areas = "old 1 a\\nlong 50 b\\nbad 1 b\\nshort 1 a b\\n"
    make.write_text(f'#!/bin/sh\ncase $* in areas) printf "{areas}" ;; *=bad*) exit 2 ;; *) echo "make $*" ;; esac\n')
    make.chmod(0o755)
    git = "git -c user.name=n -c user.email=n@example.org"
    script = ["git init -q"]
    for file, hour in (("a", 10), ("b", 15)):
        script.append(f"touch {file}; git add {file}; GIT_COMMITTER_DATE=2020-01-01T{hour}:00 {git} commit -qm {file}")
    environment = {**os.environ, "PATH": f"{tmp_path}:{os.environ['PATH']}"}
    command = ["sh", "-ec", "\n".join([*script, ".ci/run"])]
    done = subprocess.run(command, cwd=tmp_path, env=environment, stdout=subprocess.PIPE, text=True)
    assert done.returncode == 1
    assert [" ".join(line.split()) for line in done.stdout.splitlines()] == [
        "make test",
        "make test-deps test-system",
        "make test-full AREA=short SEED=1",
        "areas that passed: short",
        "areas that failed: bad",
        "left out for lack of time: long",
        "left out as unchanged: old",
        "to run the changed ones: make test-full SEED=1 AREA='long'",
    ]


@pytest.mark.system
@pytest.mark.needs("root", "ip")
def test_nothing_outlives_an_isolated_command(tmp_path: Path) -> None:
    """Its bridge, its mount and its daemon are gone, and it has seen no network but its own loopback interface."""
    mark = f"1000.{os.getpid()}"
    script = f"ip -brief link; ip link add escaped type bridge; mount -t tmpfs x {tmp_path}; setsid -f sleep {mark}"
    links = subprocess.check_output([ROOT / "tests/harness/isolate.sh", "sh", "-ec", script], text=True, timeout=30)
    assert [line.split()[0] for line in links.splitlines() if "DOWN" not in line] == ["lo"]
    assert b"escaped" not in subprocess.check_output(["ip", "link"])
    assert not tmp_path.is_mount()
    assert mark not in subprocess.check_output(["ps", "-eo", "args"], text=True)
