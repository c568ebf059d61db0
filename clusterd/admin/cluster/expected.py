"""Sets the expected votes, for `clusterctl expected` and `pvecm expected`."""

from __future__ import annotations

from typing import TYPE_CHECKING

from clusterd.client import Client

if TYPE_CHECKING:
    from clusterd.control.responses.status import Quorum


def set_expected(client: Client, votes: int, dry_run: bool = False) -> tuple[Quorum, bool]:
    """Set the expected votes. Return the resulting quorum state, and whether `votes` differs from the old value."""
    differs = client.quorum()["votes"]["expected"] != votes
    verdict = client.set_expected(votes, dry_run=dry_run)  # also sets the minimum for allow_downscale
    return verdict, differs
