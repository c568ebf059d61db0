"""Renaming and removing files: only if nobody else has changed them, and with an entry for users of the web pages."""

from __future__ import annotations

from tests.clusterd.cli.conftest import Ctl


def test_a_file_is_removed_only_at_the_expected_revision(ctl: Ctl):
    seen = ctl("fs", "put", "a", "--json", stdin=b"1").json["revision"]
    ctl("fs", "put", "a", stdin=b"2")
    assert ctl("fs", "rm", "a", "--revision", str(seen)).status == 6
    assert "removed" in ctl("fs", "rm", "a", "--revision", str(seen + 1)).out


def test_a_renamed_file_can_leave_others_alone(ctl: Ctl):
    ctl("fs", "put", "a", stdin=b"1")
    ctl("fs", "put", "b", stdin=b"2")
    assert ctl("fs", "mv", "-n", "a", "b").status == 6 and ctl("fs", "cat", "b").status == 0
    assert "a  moved to c" in ctl("fs", "mv", "-n", "a", "c").out
