"""Installed scripts and programs of version 0.3.0 import these names from the current version."""

from __future__ import annotations

from clusterd import client


def test_the_scripts_of_an_older_compat_package_find_their_functions():
    from clusterd.setup.processes import replaced_units

    assert callable(replaced_units.replace_units) and callable(replaced_units.restore_units)


def test_programs_find_the_errors_beside_the_clients():
    from clusterd.client.errors import NoQuorum

    assert NoQuorum is client.NoQuorum
