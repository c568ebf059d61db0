"""Markers decide which tests run, and every test is in an area of `make test-full`."""

from __future__ import annotations

import os
import re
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
@mark.slow
def test_slow(): ...
@mark.system
def test_system(): ...
@mark.full
class TestFull:
    def test_full(self): ...
    @mark.any_user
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
        ((), {"plain", "fast", "slow"}),
        (("test_it.py",), {"plain", "fast", "slow"}),
        (("--tier", "fast"), {"plain", "fast"}),
        (("--tier", "slow"), {"slow"}),
        (("-m", "system"), {"system"}),
        (("-m", "not alone"), {"plain", "system", "full", "fast", "slow"}),
        (("test_it.py::test_system",), {"system"}),
    ],
)
def test_the_tests_of_any_user_are_the_default(run: Run, arguments: tuple[str, ...], selected: set[str]) -> None:
    assert set(re.findall(r"PASSED .*::test_(\w+)", run(TIERS, *arguments).stdout.str())) == selected


def test_a_fast_test_may_need_nothing(run: Run) -> None:
    """It fails even where the need is met, because the fast tier is the same on every machine."""
    run('@mark.needs("sh")\ndef test_it(): ...').assert_outcomes(errors=1)


@pytest.mark.parametrize("need", ["no-such-program", "libnosuch", "/no/such/file"])
def test_a_missing_tool_is_named_with_the_command_that_installs_it(run: Run, need: str) -> None:
    result = run(f'@mark.system\n@mark.needs("sh", "{need}")\ndef test_it(): ...', "-m", "system")
    result.stdout.fnmatch_lines([f"SKIPPED*needs {need}: run `make test-deps` as root"])
    assert result.ret == 0


def test_a_run_that_should_be_compiled_fails_on_sources(run: Run) -> None:
    assert run("def test_it(): ...", "--compiled").ret == pytest.ExitCode.USAGE_ERROR


def test_a_skip_can_fail_the_run(run: Run) -> None:
    assert run("@mark.skip\ndef test_it(): ...", "--no-skips").ret == pytest.ExitCode.TESTS_FAILED


def test_a_test_without_its_hardware_is_deselected_and_listed(run: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(tiers.HARDWARE, "FUSE", lambda: False)
    result = run('@mark.hardware("FUSE")\ndef test_it(): ...\ndef test_other(): ...', "--no-skips")
    result.stdout.fnmatch_lines(["deselected for lack of hardware: test_it.py::test_it (FUSE)"])
    result.assert_outcomes(passed=1, deselected=1)
    assert result.ret == 0


def paths_of_areas() -> list[Path]:
    words = " ".join(re.findall(r"^\w+\.tests := (.*)", AREAS, re.M)).replace("$(wildcard", "").replace(")", "")
    return [path for word in words.split() for path in (ROOT.glob(word) if "*" in word else [ROOT / word])]


def test_every_test_file_is_in_exactly_one_area() -> None:
    found = Counter(file for path in paths_of_areas() for file in [*path.rglob("test_*.py")] or [path])
    folders = PROJECT["tool"]["pytest"]["ini_options"]["testpaths"]
    assert found == Counter(file for folder in folders for file in (ROOT / folder).rglob("test_*.py"))


def test_every_area_is_listed() -> None:
    (listed,) = re.findall(r"^AREAS := (.*)", AREAS.replace("\\\n", ""), re.M)
    assert sorted(listed.split()) == sorted(set(re.findall(r"^(\w+)\.\w+ :?= ", AREAS, re.M)))


def test_the_dev_extra_names_the_tools_of_the_locked_environment() -> None:
    locked = "".join((ROOT / "packaging/locks" / name).read_text() for name in ("dev.in", "bench.in"))
    extra = "\n".join(PROJECT["project"]["optional-dependencies"]["dev"])
    assert set(re.findall(r"^\w[\w-]*", extra, re.M)) == set(re.findall(r"^\w[\w-]*", locked, re.M))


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
