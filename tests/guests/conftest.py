"""Fixtures for the tests of guests: one site for each file."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from tests.guests.site import Site
from tests.harness.cluster import labs


@pytest.fixture(scope="module")
def guest_site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    with labs(tmp_path_factory.mktemp("labs")) as make:
        made = Site(make(3))
        try:
            yield made
        finally:
            made.close()


@pytest.fixture
def site(guest_site: Site) -> Iterator[Site]:
    """Yield three complete nodes without guests. Fail if a service has logged an internal error."""
    yield guest_site.repair()
    guest_site.remove_guests()
