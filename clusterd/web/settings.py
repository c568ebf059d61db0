"""Provides readable descriptions of the cluster's settings, together with their current values.

Each setting is a key of corosync.conf. `clusterctl config set` can change any key, including those not listed here.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import lru_cache
from typing import NamedTuple

from clusterd.config.schema import ClusterConfig, NodeSelector, load_config


class Setting(NamedTuple):
    """Describes one key of corosync.conf.

    name:    a short, readable name.
    about:   an explanation of the setting's effect.
    read:    a function that returns the current value, as it would be written in corosync.conf.
    unit:    the unit of a numeric value.
    choices: maps each allowed value to its meaning, if the setting has a fixed set of values.
    """

    key: str
    name: str
    about: str
    read: Callable[[ClusterConfig], str]
    unit: str = ""
    choices: Mapping[str, str] = {}

    def describe(self, value: str) -> str:
        return self.choices.get(value, f"{value} {self.unit}".strip())


class SettingValue(NamedTuple):
    """A setting with its current value.

    changed: True if corosync.conf sets the value, False if the default applies.
    """

    setting: Setting
    value: str
    changed: bool

    @property
    def text(self) -> str:
        return self.setting.describe(self.value)


_SWITCH = {"yes": "on", "no": "off"}


def _switch(on: object) -> str:
    return "yes" if on else "no"


SETTINGS = (
    Setting(
        "totem.token",
        "Failure detection timeout",
        "A node that does not respond for this long counts as failed. A shorter timeout detects failures sooner. "
        "A longer timeout tolerates short pauses of networks and hosts.",
        lambda config: str(round(config.transport.totem.token * 1000)),
        unit="ms",
    ),
    Setting(
        "totem.confirm",
        "Time to confirm a change",
        "A configuration change is rolled back unless all nodes confirm it within this time. 0 turns rollback off.",
        lambda config: str(config.confirm),
        unit="s",
    ),
    Setting(
        "totem.link_mode",
        "How multiple links are used",
        "If one link is used at a time, another link takes over when that link fails.",
        lambda config: config.transport.link_mode,
        choices={"passive": "one at a time (passive)", "active": "all at once (active)", "rr": "in turn (rr)"},
    ),
    Setting(
        "quorum.wait_for_all",
        "Wait for all nodes after a complete shutdown",
        "If on: after all nodes were down, the cluster has no quorum until every node is online.",
        lambda config: _switch(
            config.quorum.two_node if config.quorum.wait_for_all is None else config.quorum.wait_for_all
        ),
        choices=_SWITCH,
    ),
    Setting(
        "quorum.last_man_standing",
        "Lower the expected votes when nodes fail",
        "If on: when nodes fail one after another, the remaining nodes keep quorum with fewer votes.",
        lambda config: _switch(config.quorum.last_man_standing),
        choices=_SWITCH,
    ),
    Setting(
        "quorum.auto_tie_breaker",
        "Break ties automatically",
        "If on: when the cluster splits into equal halves, the half with the lowest node ID keeps quorum.",
        lambda config: _switch(config.quorum.auto_tie_breaker),
        choices=_SWITCH,
    ),
    Setting(
        "store.durability",
        "When a write to /etc/pve is complete",
        "A write is complete when a majority of the nodes has it on disk, or in memory. Memory is faster, but the "
        "latest writes can be lost if all nodes lose power.",
        lambda config: config.durability,
        choices={"disk": "on disk", "memory": "in memory"},
    ),
    Setting(
        "system.firewall",
        "Open the cluster's ports in the firewalls",
        "If on: each node opens the cluster's ports only for the other nodes.",
        lambda config: _switch(config.firewall),
        choices=_SWITCH,
    ),
    Setting(
        "web.terminal",
        "Terminals in the web interface",
        "If on: administrators can open a terminal on each node. The terminal asks for a login to that host.",
        lambda config: _switch(config.terminal),
        choices=_SWITCH,
    ),
)


@lru_cache(maxsize=2)  # open pages need them every few seconds
def read_settings(text: str, node: int) -> tuple[SettingValue, ...]:
    """Return the settings with their values in the configuration `text`. Raises ConfigError if it is invalid.

    node: the id of a node in the configuration's nodelist.
    """
    config = load_config(text.encode(), NodeSelector(id=node), active=True)
    return tuple(SettingValue(one, one.read(config), one.key in config.flat) for one in SETTINGS)
