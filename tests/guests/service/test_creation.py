"""Tests of the settings that a new guest is given."""

from __future__ import annotations

import pytest

from clusterd.client import ConfigRefused
from guests.config.machine import parse_machine


def test_a_wrong_setting_of_a_new_guest_names_no_file() -> None:
    with pytest.raises(ConfigRefused) as refused:
        parse_machine(100, "name: a b\n", doing="create")
    assert refused.value.message == "cannot create VM 100: name: 'a b' is not supported"
