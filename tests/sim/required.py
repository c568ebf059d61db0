"""Calculates after how many runs a rare event must have happened at least once.

An event that is missing by chance must not fail a session. An event that is known to occur in a certain share of seeds
is therefore required only after enough seeds: it is then missing by chance less than once in a million sessions. There
are about a hundred such events, so any of them is missing by chance less than once in ten thousand sessions.
"""

from __future__ import annotations

from math import ceil, log

CHANCE = 1e-6  # probability that an event is missing by chance when it is first required
LEAST = 150  # seeds before any event is required
# The share of seeds with the event, for each one in less than a tenth of them. Counted over 5,741 seeds, rounded down.
# An event that becomes rarer must be entered here; longer sessions then require it.
SHARES = {
    "reshape done": 0.001,
    "torn writes": 0.003,
    "replayed from before a key rotation": 0.004,
    "device-disk": 0.004,
    "lame duck": 0.03,
    "set-votes done": 0.006,
    "set-expected done": 0.006,
    "restored with memory": 0.009,
    "rollback": 0.014,
    "cancel-wait done": 0.015,
    "device-lost": 0.015,
    "device-one-way": 0.015,
    "operator overrides": 0.018,
    "records torn inside": 0.02,
    "link-remove done": 0.02,
    "Z1": 0.02,
    "Z2": 0.02,
    "votes done": 0.02,
    "device-power": 0.02,
    "S5": 0.022,
    "replayed from before a restart": 0.025,
    "device-pause": 0.025,
    "device-slow": 0.025,
    "link-add done": 0.028,
    "L3": 0.028,
    "device-down": 0.03,
    "X1": 0.035,
    "runs with strangers as the only fault": 0.038,
    "expected done": 0.04,
    "option done": 0.04,
    "writes lost before their fsync": 0.04,
    "address done": 0.04,
    "device-cut": 0.04,
    "site done": 0.04,
    "O7": 0.04,
    "removals": 0.043,
    "bit flipped in memory": 0.045,
    "disk-broken": 0.048,
    "other-cluster": 0.05,
    "packet-filter": 0.05,
    "writes_with_half_of_the_data": 0.05,
    "rot": 0.055,
    "same-name": 0.055,
    "remove done": 0.055,
    "cookies requested": 0.062,
    "flood": 0.065,
    "reflect": 0.065,
    "copy": 0.065,
    "forge": 0.065,
    "replay": 0.065,
    "link 0 down with another up": 0.066,
    "timeouts lowered": 0.03,
    "timeouts raised": 0.05,
    "L2": 0.068,
    "disk-hung": 0.075,
    "add done": 0.08,
    "clocks-jump": 0.08,
    "shut down": 0.05,
    "guests fenced": 0.03,
    "guests taken": 0.02,
    "guests taken despite a mark": 0.002,
    "guests spared": 0.05,
    "guests relaxed for a restart in turn": 0.02,
    "guests moved for maintenance": 0.03,
    "guests moved for sleep": 0.008,
    "guests brought back": 0.02,
    "guests shut down": 0.01,
}


def required_from(name: str) -> int:
    """Return the number of seeds after which the event must have happened."""
    share = SHARES.get(name)
    return LEAST if share is None else max(LEAST, ceil(log(CHANCE) / log(1 - share)))


def is_required(name: str, runs: int) -> bool:
    """Return True if the event must have happened. runs: number of seeds, without stored plans."""
    return runs >= required_from(name)
