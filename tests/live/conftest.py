"""Fixtures for the live tests: a function that starts labs, and one lab that several tests can share."""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import TYPE_CHECKING

import pytest

from clusterd.lab import actions
from tests.harness.cluster import Cluster, labs
from tests.harness.networks import enter_namespace, namespaces
from tests.harness.units import capabilities_of

if TYPE_CHECKING:  # tests without pages do not load Playwright
    from playwright.sync_api import Browser

    from tests.harness.pages import Pages


@pytest.fixture(scope="session", autouse=True)
def _rights_of_the_unit() -> Iterator[None]:
    """Run the daemons of all labs with the capabilities and the umask of the installed service.

    They keep the user who runs the tests, because this user owns the labs' files.
    """
    command, rights = actions.daemon_command, capabilities_of("clusterd")
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(actions, "daemon_command", lambda lab, ident: [*rights, *command(lab, ident)])
        yield


@pytest.fixture
def lab(tmp_path: Path) -> Iterator[Callable[..., Cluster]]:
    """Return a function that starts a cluster for this test: `lab(nodes, *settings)`."""
    with labs(tmp_path) as make:
        yield make


@pytest.fixture(scope="module")
def lab_of_module(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Callable[..., Cluster]]:
    """Return the same function as `lab`, but for all tests in a file."""
    with labs(tmp_path_factory.mktemp("labs")) as make:
        yield make


@pytest.fixture(scope="module")
def three_of_module(lab_of_module: Callable[..., Cluster]) -> Cluster:
    return lab_of_module(3)


@pytest.fixture
def three(three_of_module: Cluster) -> Cluster:
    """Return a complete cluster of three nodes, shared by all tests in a file. It keeps the files of earlier tests."""
    return three_of_module.repair()


@pytest.fixture(scope="module")
def browser() -> Iterator[Browser]:
    """Yield Chromium, for all tests in a file. As root, it and all labs started after it have their own network.

    Chromium aborts its requests whenever a network interface appears, and other tests create some.
    """
    from tests.harness.pages import chromium

    with ExitStack() as stack:
        if os.geteuid() == 0:
            (name,) = stack.enter_context(namespaces(1))
            stack.enter_context(enter_namespace(name))
        yield stack.enter_context(chromium())


@pytest.fixture(scope="module")
def site_of_module(browser: Browser, lab_of_module: Callable[..., Cluster]) -> Cluster:
    return lab_of_module(3)


@pytest.fixture
def pages(browser: Browser, site_of_module: Cluster) -> Iterator[Pages]:
    """Yield the pages of a cluster of three nodes. Fail if the browser's console has any line."""
    from tests.harness.pages import Pages

    opened = Pages(browser, site_of_module.repair())
    yield opened
    opened.close()
