"""Sets the expected votes, for `clusterctl expected` and `pvecm expected`."""

from __future__ import annotations

from typing import TYPE_CHECKING

from clusterd.client import Client
from clusterd.setup import audit

if TYPE_CHECKING:
    from clusterd.control.responses.status import Quorum


def set_expected(client: Client, votes: int, dry_run: bool = False) -> tuple[Quorum, bool]:
    """Set the expected votes and log a change. Return the verdict, and True if they were different before."""
    differs = client.quorum()["votes"]["expected"] != votes
    verdict = client.set_expected(votes, dry_run=dry_run)  # also sets the minimum for allow_downscale
    if differs and not dry_run:
        audit.log(client, f"expected votes were set to {votes}")
    return verdict, differs
