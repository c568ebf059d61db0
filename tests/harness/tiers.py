"""A pytest plugin that gives meaning to the markers of pyproject.toml. CONTRIBUTING.md explains the tiers.

Without `-m`, pytest runs the tests that any user can run, unless a test is named with `::`. `--tier` takes a part.
"""

from __future__ import annotations

import ctypes.util
import os
import shutil
import socket
from collections.abc import Callable, Iterable
from functools import cache
from pathlib import Path
from typing import Any

import pytest

from clusterd import build
from transport.io.sockopts import set_gro, supports_gso

ANY_USER = "(any_user or not (system or full))"
TIERS = {None: ANY_USER, "fast": f"{ANY_USER} and not slow", "slow": f"{ANY_USER} and slow"}
"""The marker expression for each value of `--tier`."""


def _has_udp_offload() -> bool:
    with socket.socket(type=socket.SOCK_DGRAM) as probe:
        return supports_gso(probe) and set_gro(probe, True)


HARDWARE: dict[str, Callable[[], bool]] = {
    "UDP offload": _has_udp_offload,
    "FUSE": Path("/dev/fuse").exists,
    "tap devices": Path("/dev/net/tun").exists,
    "loop devices": Path("/dev/loop-control").exists,
}
"""Devices and features of the kernel that no package can provide."""


def first_are_fast(count: int, cases: Iterable[Any]) -> list[Any]:
    """Return cases for `parametrize`, of which the first `count` are in the fast tier. A tuple is several values."""
    return [
        case if number < count else pytest.param(*case if isinstance(case, tuple) else [case], marks=pytest.mark.full)
        for number, case in enumerate(cases)
    ]


@cache
def is_present(need: str) -> bool:
    """Return True if this process has what a `needs` marker names: `root`, a program, `libNAME`, or a file."""
    if need == "root":
        return os.geteuid() == 0
    if need.startswith("/"):
        return Path(need).exists()
    if need.startswith("lib"):
        return ctypes.util.find_library(need.removeprefix("lib")) is not None
    return shutil.which(need) is not None


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--tier", choices=("fast", "slow"), help="only the tests of `make test` or `make test-slow`")
    parser.addoption("--compiled", action="store_true", help="fail unless the cores are compiled")
    parser.addoption("--no-skips", action="store_true", help="fail if a test is skipped")
    parser.addoption("--seed", type=lambda text: int(text, 16), help="seed of randomized tests, in hexadecimal")


def pytest_configure(config: pytest.Config) -> None:
    if config.option.compiled and build() != "compiled":
        raise pytest.UsageError("the cores are not compiled: run `make ci STEPS=system`")
    if not config.option.markexpr and not any("::" in place for place in config.args):
        config.option.markexpr = TIERS[config.option.tier]
    config.pluginmanager.register(_Tiers(config))


@pytest.fixture
def run_seed(pytestconfig: pytest.Config) -> int | None:
    """Return the value of `--seed`. Without it, a test uses a fixed seed."""
    seed: int | None = pytestconfig.option.seed
    return seed


def _arguments(item: pytest.Item, marker: str) -> list[str]:
    return [name for mark in item.iter_markers(marker) for name in mark.args]


def _is_fast(item: pytest.Item) -> bool:
    markers = {mark.name for mark in item.iter_markers()}
    return "any_user" in markers or not markers & {"system", "full"}


class _Tiers:
    """Deselects and lists the tests that lack hardware, skips those that lack software, and judges the skips."""

    def __init__(self, config: pytest.Config) -> None:
        self._config = config
        self._without_hardware: set[str] = set()
        self._skipped = 0

    @pytest.hookimpl(trylast=True)  # after `-m`, so that only tests of the chosen tier are listed
    def pytest_collection_modifyitems(self, items: list[pytest.Item]) -> None:
        lacking = {name for name, exists in HARDWARE.items() if not exists()}
        left_out = {item: names for item in items if (names := lacking.intersection(_arguments(item, "hardware")))}
        self._without_hardware = {f"{item.nodeid} ({', '.join(sorted(names))})" for item, names in left_out.items()}
        self._config.hook.pytest_deselected(items=list(left_out))
        items[:] = [item for item in items if item not in left_out]
        if hasattr(self._config, "workeroutput"):
            self._config.workeroutput["without hardware"] = sorted(self._without_hardware)

    @pytest.hookimpl(optionalhook=True)
    def pytest_testnodedown(self, node: Any) -> None:
        """Take over the list of a worker, because the reporting process collects no tests."""
        self._without_hardware.update(getattr(node, "workeroutput", {}).get("without hardware", ()))

    @pytest.hookimpl(tryfirst=True)  # before the fixtures
    def pytest_runtest_setup(self, item: pytest.Item) -> None:
        needs = _arguments(item, "needs")
        if needs and _is_fast(item):
            pytest.fail("the fast tier runs on every machine: mark this test `system` or `full`", pytrace=False)
        if missing := [need for need in needs if not is_present(need)]:
            advice = "run it as root" if missing == ["root"] else "run `make test-deps` as root"
            pytest.skip(f"needs {', '.join(dict.fromkeys(missing))}: {advice}")

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        self._skipped += report.skipped

    def pytest_collectreport(self, report: pytest.CollectReport) -> None:
        self._skipped += report.skipped

    def pytest_sessionfinish(self, session: pytest.Session) -> None:
        if self._config.option.no_skips and self._skipped and session.exitstatus == pytest.ExitCode.OK:
            session.exitstatus = pytest.ExitCode.TESTS_FAILED

    def pytest_terminal_summary(self, terminalreporter: pytest.TerminalReporter) -> None:
        for line in sorted(self._without_hardware):
            terminalreporter.write_line(f"deselected for lack of hardware: {line}")
        if self._config.option.no_skips and self._skipped:
            terminalreporter.write_line("this run fails because tests were skipped", red=True)
