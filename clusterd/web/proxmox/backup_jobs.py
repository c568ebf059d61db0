"""Finds guests that no backup job of Proxmox VE covers. Disabled jobs cover nothing.

Source: pve-manager, PVE/VZDump.pm, get_included_guests. The jobs are in `jobs.cfg`, and the members of pools in
`user.cfg`.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping
from typing import Any

_SEPARATORS = re.compile(r"[\s,;]+")


def not_backed_up(guests: Iterable[Mapping[str, Any]], jobs: str, users: str) -> list[dict[str, Any]]:
    """Return the guests without a backup job, as Proxmox VE's API does.

    guests:      the guests' rows in `resources`.
    jobs, users: the texts of jobs.cfg and user.cfg.
    """
    pools, enabled = dict(_pools(users)), [job for job in _backup_jobs(jobs) if job.get("enabled") != "0"]
    return [
        {"vmid": guest["vmid"], "type": guest["type"], "name": guest.get("name", "")}
        for guest in guests
        if not any(_covers(job, str(guest["vmid"]), guest["node"], pools) for job in enabled)
    ]


def _covers(job: Mapping[str, str], guest: str, node: str, pools: Mapping[str, set[str]]) -> bool:
    if job.get("node", node) != node:
        return False
    if "pool" in job:
        return guest in pools.get(job["pool"], ())
    if "vmid" in job:
        return guest in _SEPARATORS.split(job["vmid"])
    return job.get("all") == "1" and guest not in _SEPARATORS.split(job.get("exclude", ""))


def _backup_jobs(text: str) -> Iterator[dict[str, str]]:
    """Yield the settings of each backup job. A job starts with `vzdump: NAME`, followed by indented settings."""
    for section in re.split(r"\n(?=\S)", text):
        head, *lines = section.splitlines() or [""]
        if head.startswith("vzdump:"):
            yield {words[0]: words[1].strip() for line in lines if len(words := line.strip().split(None, 1)) == 2}


def _pools(text: str) -> Iterator[tuple[str, set[str]]]:
    """Yield the name and the guests of each pool, from lines of the form `pool:NAME:COMMENT:GUESTS:STORAGES:`."""
    for line in text.splitlines():
        fields = line.split(":")
        if fields[0] == "pool" and len(fields) > 3:
            yield fields[1], set(_SEPARATORS.split(fields[3]))
