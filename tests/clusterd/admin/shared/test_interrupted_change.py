"""Ctrl-C while a change of the configuration waits for its confirmation."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import nullcontext
from functools import partial
from unittest.mock import Mock

import pytest

from clusterd.admin.shared import config_change
from clusterd.config import amend
from clusterd.jobs import config_edit

EDIT = partial(amend.set_key, path="totem.token", text="4000")


def notes_after(run: Callable[[Mock], object]) -> list[str]:
    """Interrupt a change, and return the notes that the command would print."""
    client = Mock()
    client.config_text.return_value = {"text": "totem {\n  config_version: 1\n}\n", "config_version": 1}
    client.nodes.return_value = {"nodes": []}
    client.configure.return_value = {"confirm_s": 60.0, "confirm_why": None, "warnings": []}
    client.config_confirmed.side_effect = KeyboardInterrupt
    with pytest.raises(KeyboardInterrupt) as caught:
        run(client)
    return getattr(caught.value, "__notes__", [])


def test_a_requested_change_says_how_to_undo_it() -> None:
    (note,) = notes_after(lambda client: config_change.apply_change(client, EDIT, False, Mock(waiting=nullcontext), ""))
    assert "clusterctl config undo" in note


def test_a_step_of_another_workflow_suggests_no_undo() -> None:
    """`join` and `arbiter setup` roll their steps back themselves, so the change does not remain active."""
    assert notes_after(lambda client: config_edit.change_config(client, EDIT)) == []
