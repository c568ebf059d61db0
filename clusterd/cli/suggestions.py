"""Suggests a command or an option for an unknown word."""

from __future__ import annotations

from collections.abc import Iterable

_MEANT = {
    "create": "init initialize bootstrap new add",
    "join": "addnode add-node enroll",
    "delnode": "remove rm delete del rmnode removenode remove-node delete-node evict eject expel kick forget",
    "status": "state stat info show overview summary",
    "nodes": "list ls members member hosts peers",
    "doctor": "health check diagnose verify",
    "events": "watch monitor follow",
    "node invite": "invite join-token",
    "node set": "set-votes set-address",
    "link list": "links",
    "link check": "check-network",
    "api-token": "token tokens api-tokens apitoken",
    "guest": "vm vms guests qemu machine",
    "user": "users account",
    "invite": "add join new create",
    "migrate": "move relocate",
    "destroy": "remove rm delete del",
    "restart": "reboot",
    "config": "configure edit change get",
    "node": "votes vote",
    "undo": "rollback revert back",
    "config undo": "undo rollback revert back",
    "key": "rotate",
    "release": "unlock free",
    "updatecerts": "certs certificates certificate renew",
    "fs": "file files cat put",
    "ls": "list dir",
    "list": "ls show status",
    "cat": "get read show print",
    "put": "write set create save",
    "rm": "remove delete del unlink",
    "mv": "move rename",
    "remove": "rm delete del revoke",
    "add": "create new",
    "set": "edit modify change",
    "up": "create start-all new",
    "down": "remove delete rm destroy",
}
"""Command -> synonyms that users may type."""
_DRASTIC = {
    "leave",
    "recover",
    "restart",
    "stop",
    "uninstall",
    "expected",
    "rm",
    "remove",
    "release",
    "kill",
    "down",
    "--force",
}
"""Words that are never suggested merely because of similar spelling."""


def find_by_synonym(word: str, known: Iterable[str]) -> str | None:
    """Return the first known command of which `word` is a synonym, or None."""
    return next((name for name in known if word.lower() in _MEANT.get(name, "").split()), None)


def suggest(word: str, known: Iterable[str]) -> str | None:
    """Return the known word that the user probably meant, or None.

    Prefer a synonym, then a word that starts with the typed text, and then a word with similar spelling.
    """
    known = list(known)
    if meant := find_by_synonym(word, known):
        return meant
    harmless = [name for name in known if name not in _DRASTIC]
    if len(word) > 2 and (longer := [name for name in harmless if name.startswith(word)]):
        return longer[0]
    import difflib  # slow to import, and needed only for errors

    near = next(iter(difflib.get_close_matches(word, known, 1, cutoff=0.66)), None)
    # Typos rarely change the first letter, but `restart` and `start` have different meanings.
    return near if near in harmless and word[0] == near[0] else None
