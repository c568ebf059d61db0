"""Applies planned configuration changes (clusterd/config/change_plan.py) and waits for their outcome.

A change becomes active on all nodes at once. All members must then reconnect in time, on every new link and on every
link that was up before. Otherwise, the change is rolled back on all nodes (clusterd/reconfig/trial.py).
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext, suppress
from functools import partial
from typing import cast

from clusterd.client import Client, ClientError, ConfigRefused, Conflict, Failed, NotFound, OutcomeUnknown, Timeout
from clusterd.config import device_section
from clusterd.config.amend import Edit
from clusterd.config.change_plan import ConfigChange, node_votes, plan_change, plan_votes
from clusterd.config.draft import ConfigDraft
from clusterd.control.responses.cluster import Reloaded
from transport.errors import BadArgument

Waiting = Callable[[], AbstractContextManager[object]]
"""Returns the context in which a change waits for its confirmation, for example one that shows a countdown."""
MAX_TIMEOUT = 3600.0
"""The longest timeout that the daemon accepts, in seconds."""
_ROLLBACK_TIME = 60.0
"""Seconds to wait for a rollback after the confirmation window. Disconnected nodes must first rejoin the others."""


class Reconfigured(Reloaded, total=False):
    """The outcome of a configuration change. confirmed: None if the nodes did not have to confirm it."""

    confirmed: bool | None
    diff: list[str]
    dry_run: bool
    steps: list[str]


def change_config(client: Client, edit: Edit, dry_run: bool = False) -> None:
    """Apply an edit to the active configuration, and wait until all nodes have confirmed it.

    dry_run: only check whether the nodes would accept the edit.
    Raises NotFound if the edited object no longer exists. Errors from `run_change` are passed on.
    """
    with _missing_is_not_found():
        change = prepare_change(client, edit)
    if dry_run:
        preview_change(client, change)
    else:
        run_change(client, change)


def prepare_change(client: Client, edit: Edit) -> ConfigChange:
    """Plan an edit of the daemon's active configuration.

    Raises BadArgument if the edit is invalid, for example because its node does not exist or its address is
    already in use.
    Raises ConfigError if the syntax is invalid before or after the edit.
    """
    present = client.config_text()
    return plan_change(present["text"].encode(), present["config_version"], edit)


def preview_change(client: Client, change: ConfigChange) -> Reloaded:
    """Return the effect that a change would have. Raises the errors of Client.configure."""
    return client.configure(change.after.decode(), change.version, dry_run=True)


def run_change(client: Client, change: ConfigChange, waiting: Waiting = nullcontext) -> Reconfigured:
    """Activate a change on all nodes, and wait until they have confirmed it. Return the outcome.

    Raises the errors of Client.configure and `wait_for_confirmation`.
    """
    active = client.configure(change.after.decode(), change.version, dry_run=False)
    return wait_for_confirmation(client, active, waiting)


def wait_for_confirmation(client: Client, active: Reloaded, waiting: Waiting) -> Reconfigured:
    """Wait until all nodes have confirmed a configuration change.

    Return a copy of `active` with the additional field `confirmed`, which is None if no confirmation was needed.

    active: the daemon's response to the request that activated the change.

    Raises Failed if the change was rolled back, and OutcomeUnknown if the wait times out.
    """
    outcome = cast("Reconfigured", {**active, "confirmed": None})
    if (window := active["confirm_s"]) is None:
        return outcome
    try:
        with waiting():
            ended = client.config_confirmed(min(window + _ROLLBACK_TIME, MAX_TIMEOUT))
    except Timeout:
        text = "the change has not been confirmed or rolled back yet"
        raise OutcomeUnknown(text, "run clusterctl status to see which nodes are missing") from None
    except KeyboardInterrupt:
        client.close()  # later requests must not wait behind the unanswered one
        raise
    outcome |= {"confirmed": ended["confirmed"], "config_version": ended["config_version"]}
    if not ended["confirmed"]:
        cause = f": {'; '.join(ended['reasons'])}" if ended["reasons"] else " by `clusterctl config undo`"
        text = f"the change was rolled back on all nodes{cause}"
        raise Failed(text, "the previous configuration is active", **outcome, reasons=ended["reasons"])
    return outcome


def read_draft(client: Client) -> ConfigDraft:
    """Return the daemon's active configuration, ready for inspection or editing."""
    return ConfigDraft(client.config_text()["text"].encode())


def configured_votes(client: Client, node: int) -> int:
    """Return a node's votes in the configuration, which may differ from its current votes. Raises NotFound."""
    with _missing_is_not_found():
        return node_votes(read_draft(client), node)


def change_votes(
    client: Client, node: int, wanted: int, apply: Callable[[Edit, int], object] | None = None, dry_run: bool = False
) -> None:
    """Change a node's votes in steps of one, so that two partitions can never both be quorate.

    apply:   an optional function to call for each step instead of `change_config`. It receives the edit and the
             resulting number of votes.
    dry_run: check only the first step, because later steps become valid only once it has been applied.
    """
    edits = plan_votes(node, configured_votes(client, node), wanted)
    if edits and dry_run:
        first = next(iter(edits))
        check_node_change(client, edits[first], apply and (lambda edit: apply(edit, first)))
    elif edits:
        with device_without_votes(client):
            for count, edit in edits.items():
                if apply is None:
                    change_config(client, edit)
                else:
                    apply(edit, count)


@contextmanager
def device_without_votes(client: Client) -> Iterator[None]:
    """Set the quorum device's votes to 0 inside the `with` block, so that the nodes' votes can change.

    quorum/overlap.py explains why this is necessary. Afterwards, the device's votes are set to match the nodes' new
    votes. If that fails, the member with the lowest id sets them later (server/admission/device_votes.py).

    If the members need the device's votes for quorum, the device keeps them and the block still runs. Dead nodes can be
    removed even then, provided that the members cannot end up disagreeing about the removal.
    """
    with suppress(ConfigRefused):
        change_device_votes(client, lambda _: 0)
    try:
        yield
    finally:
        with suppress(ClientError):
            change_device_votes(client, device_section.wanted_votes)


def change_device_votes(client: Client, wanted: Callable[[ConfigDraft], int]) -> None:
    """Change the quorum device's votes in steps of one. Do nothing if there is no device.

    wanted: a function that takes the current configuration and returns the target number of votes.
    """
    while True:
        draft = read_draft(client)
        votes = wanted(draft)
        if device_section.has_votes(draft, votes):
            return
        with suppress(Conflict):  # the daemon has taken this step first (server/admission/device_votes.py)
            change_config(client, partial(device_section.step_towards, votes=votes))


def check_node_change(client: Client, edit: Edit, preview: Callable[[Edit], object] | None = None) -> None:
    """Dry-run a configuration edit that requires the quorum device to have no votes (see `device_without_votes`).

    If the device has votes and they can be lowered, only the lowering is checked, not the edit.

    preview: a function that checks the edit itself. It is called if the device has no votes or must keep them.

    Raises ConfigRefused if the nodes refuse the edit.
    """
    if device_section.device_votes(read_draft(client)):
        with suppress(ConfigRefused):  # as in `device_without_votes`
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
