"""Configures all tests. Hypothesis draws the same examples in every run, other ones with `--seed`, and many more with
`make fuzz`. The number of steps in the enumerated stories is printed at the end."""

from __future__ import annotations

import gc
import os
import signal
import sys
import threading
from collections.abc import Iterator

import pytest
from hypothesis import HealthCheck, settings

from tests.sim.stories.counts import Counts

_HANDLED = signal.SIGINT, signal.SIGTERM, signal.SIGHUP, signal.SIGQUIT, signal.SIGCONT, signal.SIGPIPE

settings.register_profile("seeded", deadline=None, database=None, suppress_health_check=[HealthCheck.too_slow])
settings.register_profile("steady", settings.get_profile("seeded"), derandomize=True)
settings.register_profile("long", settings.get_profile("seeded"), max_examples=10_000, print_blob=True)


def pytest_configure(config: pytest.Config) -> None:
    if config.option.seed is not None:
        config.option.hypothesis_seed = config.option.seed
    profile = "steady" if config.option.hypothesis_seed is None else "seeded"
    settings.load_profile(os.environ.get("HYPOTHESIS_PROFILE", profile))
    os.environ["MPLCONFIGDIR"] = str(config.rootpath / "build/matplotlib")  # instead of the home directory
    _let_children_receive_signals()
    if not hasattr(config, "workerinput"):  # the process that reports, not a worker
        config.pluginmanager.register(Counts(), "stories")


def _let_children_receive_signals() -> None:
    """Replace the ignored signals of `nohup` and of background jobs with handlers, which programs do not inherit."""
    signal.signal(signal.SIGINT, signal.default_int_handler)
    for number in (signal.SIGHUP, signal.SIGQUIT):
        if signal.getsignal(number) is signal.SIG_IGN:
            signal.signal(number, lambda *_: None)


def pytest_collection_finish() -> None:
    """Exempt the collected tests from garbage collection, which would otherwise stall random tests for a long time."""
    gc.freeze()


@pytest.fixture(autouse=True)
def _keep_hooks_and_handlers() -> Iterator[None]:
    """Restore the exception hooks and signal handlers after a test that has run a service, which replaces them."""
    hooks = sys.excepthook, sys.unraisablehook, threading.excepthook
    handlers = {number: signal.getsignal(number) for number in _HANDLED}
    yield
    sys.excepthook, sys.unraisablehook, threading.excepthook = hooks
    for number, handler in handlers.items():
        signal.signal(number, handler)
