"""The password for adding nodes must not be easy to guess."""

from __future__ import annotations

import json

import pytest

from clusterd.auth import password


@pytest.mark.parametrize(
    "weak",
    ["a", "k7#mPq2", "aaaaaaaa", "11223344", "12345678", "Qwertz123", "Passw0rd!", "Password2024", "admin-admin"],
)
def test_weak_passwords(weak: str):
    """Short passwords, sequences and common words are refused."""
    assert password.find_weakness(weak)


@pytest.mark.parametrize("strong", ["k7#mPq2x", "correct horse", "Tr0ub4dor&3", "пароль-для-всех", "0f3a9c17e2"])
def test_other_passwords(strong: str):
    """Random characters and several words are accepted, in any script."""
    assert password.find_weakness(strong, ["prod"]) == ""


def test_names_are_no_passwords():
    """Everyone in the network can find out the names of the cluster and its nodes."""
    assert password.find_weakness("Datacenter1!") == ""
    assert password.find_weakness("Datacenter1!", ["datacenter1"])


@pytest.mark.slow
def test_passwords_of_older_versions_are_recognized():
    """Older versions accepted any password, and their files still work."""
    file = password.password_file("correct horse")
    record = json.loads(file)
    del record["checked"]
    older = json.dumps(record).encode()
    assert password.matches("correct horse", file) and password.matches("correct horse", older)
    assert (password.was_checked(file), password.was_checked(older), password.was_checked(b"[")) == (True, False, False)
