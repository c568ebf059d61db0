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
        "Time until a silent node has failed",
        "A shorter time detects failures earlier. A longer one tolerates networks and hosts that pause.",
        lambda config: str(round(config.transport.totem.token * 1000)),
        unit="ms",
    ),
    Setting(
        "totem.confirm",
        "Trial of each change",
        "Unless all nodes confirm a change within this time, it is rolled back. 0 switches trials off.",
        lambda config: str(config.confirm),
        unit="s",
    ),
    Setting(
        "totem.link_mode",
        "Use of several links",
        "With one link at a time, the others take over if it fails.",
        lambda config: config.transport.link_mode,
        choices={"passive": "one at a time", "active": "all at once", "rr": "in turn"},
    ),
    Setting(
        "quorum.wait_for_all",
        "Wait for all nodes after a complete shutdown",
        "The cluster gains quorum for the first time only when all nodes are present.",
        lambda config: _switch(
            config.quorum.two_node if config.quorum.wait_for_all is None else config.quorum.wait_for_all
        ),
        choices=_SWITCH,
    ),
    Setting(
        "quorum.last_man_standing",
        "Lower the expected votes when nodes fail",
        "If nodes fail one after another, the others keep quorum with fewer votes.",
        lambda config: _switch(config.quorum.last_man_standing),
        choices=_SWITCH,
    ),
    Setting(
        "quorum.auto_tie_breaker",
        "Let one half of the votes continue",
        "If the cluster splits into equal halves, the one with the lowest node id keeps quorum.",
        lambda config: _switch(config.quorum.auto_tie_breaker),
        choices=_SWITCH,
    ),
    Setting(
        "store.durability",
        "A write of a file is complete when it is",
        "In memory is faster, but a power failure of all nodes can lose the latest writes.",
        lambda config: config.durability,
        choices={"disk": "on the disks of a majority", "memory": "in the memory of a majority"},
    ),
    Setting(
        "system.firewall",
        "Open the cluster's ports in the firewalls",
        "The nodes open their firewalls only for each other.",
        lambda config: _switch(config.firewall),
        choices=_SWITCH,
    ),
    Setting(
        "web.terminal",
        "Terminals in the web interface",
        "Administrators can open a terminal on each node. It asks for an account of that host.",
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
