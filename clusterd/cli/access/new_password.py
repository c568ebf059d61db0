"""Reads a new password for adding nodes, and rejects weak ones."""

from __future__ import annotations

import sys
from collections.abc import Collection

from clusterd.cli.steps import prompt_new_secret, read_secret
from clusterd.client import UsageError


def read_new_password(file: str | None, prompt: str, names: Collection[str]) -> str:
    """Read a new password from a file or, if `file` is None, prompt until the password is strong enough.

    names: publicly known names, such as the cluster name. The strength check treats them as dictionary words.
    Return "" if the file or the input is empty. Raises UsageError if the password in the file is too weak.
    """
    from clusterd.auth.password import find_weakness

    while True:
        secret = read_secret(file) if file is not None else prompt_new_secret(prompt, "--password-file")
        weakness = find_weakness(secret, names) if secret else ""
        if not weakness:
            return secret
        if file is not None:
            raise UsageError(weakness, "use several random words or random characters")
        sys.stderr.write(f"{weakness.capitalize()}. Try again.\n")
