"""Reads and edits replication.cfg, which lists the nodes that keep replicas of local disks.

Each job is a section `local: VMID-NUMBER` with the keys `target`, `source` and `schedule`, as in Proxmox VE (pvesr(1)).
Only schedules with a fixed interval are supported. Editing a job preserves all other jobs and keys.
"""

from __future__ import annotations

import re
from itertools import count
from typing import NamedTuple

from clusterd.config.section_file import Section, format_sections, parse_sections

DEFAULT_SCHEDULE = "*/15"
_UNITS = {"s": (1, "*:*:*/{}", 59), "m": (60, "*/{}", 59), "h": (3600, "*/{}:00", 23)}
"""Unit -> seconds, the schedule for a number of them, and the highest number."""
_NAMED = {"minutely": 60, "hourly": 3600, "daily": 86400, "weekly": 7 * 86400}
_NAME = re.compile(r"([1-9]\d{0,9})-\d{1,9}", re.ASCII)


class Job(NamedTuple):
    """A job that replicates the local disks of a guest.

    name:  `VMID-NUMBER`.
    every: seconds between two runs; None if the schedule is not supported.
    """

    name: str
    vmid: int
    target: str
    schedule: str
    every: int | None
    disabled: bool


def schedule_for(interval: str) -> str:
    """Return the schedule for an interval such as `15m`. Raises ValueError."""
    if interval == "1d":
        return "daily"
    found = re.fullmatch(r"([1-9]\d?)([smh])", interval, re.ASCII)
    if found is None or int(found[1]) > _UNITS[found[2]][2]:
        raise ValueError("expected 1s to 59s, 1m to 59m, 1h to 23h, or 1d")
    return _UNITS[found[2]][1].format(found[1])


def interval_of(schedule: str) -> int | None:
    """Return the seconds between two runs of a schedule, or None if it is not supported."""
    for seconds, form, _ in _UNITS.values():
        if found := re.fullmatch(re.escape(form).replace(r"\{\}", r"([1-9]\d?)"), schedule, re.ASCII):
            return int(found[1]) * seconds
    return _NAMED.get(schedule)


def read_jobs(text: str) -> list[Job]:
    jobs = []
    for section in parse_sections(text):
        if (vmid := _guest_of(section)) and "target" in section.values:
            schedule = section.values.get("schedule", DEFAULT_SCHEDULE)
            disabled = section.values.get("disable", "0") != "0" or "remove_job" in section.values
            jobs.append(Job(section.name, vmid, section.values["target"], schedule, interval_of(schedule), disabled))
    return jobs


def set_job(text: str, vmid: int, source: str, target: str, schedule: str) -> str:
    """Return the text of replication.cfg after adding or updating a guest's job for the node `target`."""
    sections = parse_sections(text)
    section = next((one for one in sections if _is_job(one, vmid, target)), None)
    if section is None:
        names = {one.name for one in sections}
        section = Section("local", next(name for n in count() if (name := f"{vmid}-{n}") not in names), {})
        sections.append(section)
    section.values.update(target=target, schedule=schedule, source=source)
    for key in ("disable", "remove_job"):
        section.values.pop(key, None)
    return format_sections(sections)


def remove_jobs(text: str, vmid: int, target: str | None = None) -> str:
    """Return the text of replication.cfg after removing a guest's job for the node `target`.

    If `target` is None, all of the guest's jobs are removed.
    """
    sections = parse_sections(text)
    left = [one for one in sections if not _is_job(one, vmid, target)]
    return text if left == sections else format_sections(left)


def reverse_jobs(text: str, vmid: int, old: str, new: str) -> str:
    """Return replication.cfg, updated for a guest that migrates or fails over from node `old` to node `new`.

    A job that replicated the guest to `new` replicates it to `old` from now on.
    """
    sections = parse_sections(text)
    own = [one for one in sections if _is_job(one, vmid, None)]
    for section in own:
        section.values["source"] = new
        if section.values.get("target") == new:
            section.values["target"] = old
    return format_sections(sections) if own else text


def _guest_of(section: Section) -> int:
    """Return the VMID of a section of replication.cfg, or 0 if the section is not a replication job."""
    found = _NAME.fullmatch(section.name)
    return int(found[1]) if found and section.kind == "local" else 0


def _is_job(section: Section, vmid: int, target: str | None) -> bool:
    return _guest_of(section) == vmid and target in (None, section.values.get("target"))
