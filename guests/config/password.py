"""Splits the password for cloud-init off a VM's file, which viewers can read, and puts it back. No I/O.

A private file holds a random ID and the password's hash. The VM's file has only that ID, as the key `cipassword-id`.
So a later VM with the same VMID inherits no password, and a lost password is noticed. Version 0.4.0 refuses the key,
and therefore never starts the VM without its password.

A text with the key `cipassword` is *revealed*. That is the form of Proxmox VE, of version 0.4.0, of backups, and of
the record of a running VM.
"""

from __future__ import annotations

import os
import re
from collections.abc import Mapping
from typing import NamedTuple

from guests.config.guest_file import read_keys

KEY = "cipassword"
ID_KEY = "cipassword-id"
MASK = "**********"

_DIGIT = "[./0-9A-Za-z]"
_SALT = r"[^$:\s]"
_ROUNDS = r"(rounds=[1-9][0-9]{1,8}\$)?"
_HASH_FORMATS = (
    rf"\$g?y\${_DIGIT}+\${_DIGIT}{{0,86}}\${_DIGIT}{{43}}",  # yescrypt and gost-yescrypt
    rf"\$7\${_DIGIT}{{11,97}}\${_DIGIT}{{43}}",  # scrypt
    rf"\$2[abxy]\$[0-9]{{2}}\${_DIGIT}{{53}}",  # bcrypt
    rf"\$6\${_ROUNDS}{_SALT}{{1,16}}\${_DIGIT}{{86}}",  # sha512crypt
    rf"\$5\${_ROUNDS}{_SALT}{{1,16}}\${_DIGIT}{{43}}",  # sha256crypt
    rf"\$1\${_SALT}{{1,8}}\${_DIGIT}{{22}}",  # md5crypt
)


class Hidden(NamedTuple):
    """The texts of a VM's file and of its private file. `private` is empty if the VM has no password."""

    public: str
    private: str


def is_hash(value: str) -> bool:
    """Return True if the whole value has one of the usual formats of crypt(5)."""
    return any(re.fullmatch(pattern, value) for pattern in _HASH_FORMATS)


def is_exposed(text: str) -> bool:
    """Return True if a VM's file has a password in any section, such as a snapshot."""
    return any(_key_of(line) == KEY for line in text.splitlines())


def hide(text: str, private: str) -> Hidden:
    """Move the password from a VM's file to its private file, and remove the passwords of snapshots.

    The value is kept as it is, even if it is not a hash. Another value would make cloud-init run again.

    private: the current text of the private file.
    """
    keys = read_keys(text)
    password = keys.get(KEY)
    if not password:
        return Hidden(_replace(text, {KEY}, ""), private if ID_KEY in keys else "")

    password_id = keys.get(ID_KEY, "")
    if _find_password(private, password_id) != password:
        password_id = os.urandom(8).hex()
    return Hidden(_replace(text, {KEY, ID_KEY}, f"{ID_KEY}: {password_id}\n"), f"{password_id} {password}\n")


def reveal(text: str, private: str) -> str:
    """Return a VM's file with its password in place of the ID. The ID stays if the private file lacks that password.

    A password that somebody has written into the VM's file overrides the private one.
    """
    keys = read_keys(text)
    if ID_KEY not in keys:
        return text

    password = keys.get(KEY) or _find_password(private, keys[ID_KEY])
    if not password:
        return text
    return _replace(text, {KEY, ID_KEY}, f"{KEY}: {password}\n")


def mask(keys: Mapping[str, str]) -> dict[str, str]:
    """Return a VM's keys for display: a password appears as `cipassword` with asterisks, wherever it is stored."""
    masked = dict(keys)
    has_id = masked.pop(ID_KEY, None) is not None
    if has_id or KEY in masked:
        masked[KEY] = MASK
    return masked


def _find_password(private: str, password_id: str) -> str:
    """Return the password in a private file, or "" if the file has another ID."""
    stored_id, _, password = private.partition("\n")[0].partition(" ")
    return password if password_id and stored_id == password_id else ""


def _key_of(line: str) -> str:
    return line.strip().partition(":")[0]


def _replace(text: str, keys: set[str], new_line: str) -> str:
    """Remove the lines of these keys from all sections, and put `new_line` in place of the first one."""
    lines = []
    for line in text.splitlines(keepends=True):
        if _key_of(line) in keys:
            lines.append(new_line)
            new_line = ""
        else:
            lines.append(line)
    return "".join(lines) or "\n"  # an empty text would delete the VM's file
