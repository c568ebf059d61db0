"""Changes the active configuration by editing its text, in several steps if necessary."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from typing import TYPE_CHECKING

from clusterd.client import Client, ClientError, ConfigRefused, Failed, NotFound, OutcomeUnknown, Timeout
from clusterd.config import amend, device_section
from clusterd.config.amend import Edit
from clusterd.config.draft import ConfigDraft
from transport.errors import BadArgument

if TYPE_CHECKING:
    from clusterd.control.responses import cluster

MAX_TIMEOUT = 3600.0
"""The longest timeout that the daemon accepts, in seconds."""
_ROLLBACK_TIME = 60.0
"""Seconds to wait for a rollback after the confirmation window. Disconnected nodes must first rejoin the others."""


def change_config(client: Client, edit: Edit, dry_run: bool = False) -> cluster.Reloaded:
    """Apply an edit to the active configuration and wait until all nodes have confirmed it.

    dry_run: only return what would change.
    Raises NotFound if the edited object no longer exists, Failed if the change was rolled back, and the errors of
    Client.configure.
    """
    present = client.config_text()
    with _missing_is_not_found():
        text = amend.next_version(present["text"].encode(), edit)
    made = client.configure(text.decode(), present["config_version"], dry_run=dry_run)
    if window := made.get("confirm_s"):
        ended = wait_for_confirmation(client, window)
        if not ended["confirmed"]:
            raise Failed(
                f"the change was rolled back on all nodes: {'; '.join(ended['reasons'])}", "nothing was changed"
            )
    return made


def wait_for_confirmation(client: Client, window: float) -> cluster.Confirmed:
    """Wait until an unconfirmed change is confirmed or rolled back, and return the outcome.

    window: seconds within which all nodes must confirm the change.
    Raises OutcomeUnknown if neither happens in time.
    """
    try:
        return client.config_confirmed(min(window + _ROLLBACK_TIME, MAX_TIMEOUT))
    except Timeout:
        text = "the change has not been confirmed or rolled back yet"
        raise OutcomeUnknown(text, "run clusterctl status to see which nodes are missing") from None


def configured_votes(client: Client, node: int) -> int:
    """Return a node's votes in the configuration, which may differ from its current votes. Raises NotFound."""
    draft = ConfigDraft(client.config_text()["text"].encode())
    with _missing_is_not_found():
        return int(amend.last_value(amend.node_section(draft, node), "quorum_votes", "1"))


def change_votes(
    client: Client, node: int, wanted: int, apply: Callable[[Edit, int], object] | None = None, dry_run: bool = False
) -> None:
    """Change a node's votes one at a time, so that two parts of a split network can never both be quorate.

    Every way to change votes uses this function.

    apply:   applies the edit that leads to this number of votes, instead of `change_config`.
    dry_run: only check the first step, because the others are valid only after it.
    """
    present = configured_votes(client, node)
    step = 1 if wanted > present else -1
    edits = {
        count: partial(amend.set_votes, node=node, votes=count) for count in range(present + step, wanted + step, step)
    }
    if edits and dry_run:
        check_node_change(client, edits[present + step], apply and (lambda edit: apply(edit, present + step)))
    elif edits:
        with device_on_standby(client):
            for count, edit in edits.items():
                if apply is None:
                    change_config(client, edit)
                else:
                    apply(edit, count)


@contextmanager
def device_on_standby(client: Client) -> Iterator[None]:
    """Take the quorum device's votes away, because nodes' votes can change only without them (quorum/overlap.py).

    Afterwards, give the device the votes that suit the nodes. If this fails, the lowest-numbered member completes it
    (server/admission/device_votes.py). If the members need the device's vote, it stays. They can then still remove
    dead nodes, unless they could disagree about it.
    """
    with suppress(ConfigRefused):
        change_device_votes(client, lambda _: 0)
    try:
        yield
    finally:
        with suppress(ClientError):
            change_device_votes(client, device_section.wanted_votes)


def change_device_votes(client: Client, wanted: Callable[[ConfigDraft], int]) -> None:
    """Change the device's votes one at a time, until they are as `wanted` returns. Do nothing without a device."""
    while True:
        draft = ConfigDraft(client.config_text()["text"].encode())
        votes = wanted(draft)
        if device_section.has_votes(draft, votes):
            return
        change_config(client, partial(device_section.step_towards, votes=votes))


def check_node_change(client: Client, edit: Edit, preview: Callable[[Edit], object] | None = None) -> None:
    """Check the first step of an edit for which the quorum device must stand by, without changing anything.

    preview: checks the edit itself, if it is the first step.
    Raises ConfigRefused if the nodes refuse it.
    """
    if device_section.device_votes(ConfigDraft(client.config_text()["text"].encode())):
        with suppress(ConfigRefused):  # as in `device_on_standby`
            change_config(client, partial(device_section.step_towards, votes=0), dry_run=True)
            return
    (preview or partial(change_config, client, dry_run=True))(edit)


@contextmanager
def _missing_is_not_found() -> Iterator[None]:
    """Convert BadArgument to NotFound, because the edited object may just have been removed."""
    try:
        yield
    except BadArgument as error:
        raise NotFound(str(error), "nothing was changed") from None
