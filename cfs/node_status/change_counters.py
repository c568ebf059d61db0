"""Counts changes to certain files, to the membership and to the guests, so that programs know when to reread them.

The counters are shown in `.version`, `.members` and `.vmlist`. They are reset when the daemon restarts, so a program
must first check whether `starttime` has changed. They increase with every change, and sometimes without one.
"""

from __future__ import annotations

import re
from collections.abc import Iterable

from cfs.tree.guests import parse_guest_path
from cfs.tree.operations import TreeChange

OBSERVED_FILES = (
    *("corosync.conf", "corosync.conf.new", "storage.cfg", "user.cfg", "domains.cfg", "notifications.cfg"),
    *("priv/notifications.cfg", "priv/shadow.cfg", "priv/acme/plugins.cfg", "priv/tfa.cfg", "priv/token.cfg"),
    *("priv/wg-keys.cfg", "datacenter.cfg", "vzdump.cron", "vzdump.conf", "jobs.cfg", "ha/crm_commands"),
    *("ha/manager_status", "ha/resources.cfg", "ha/rules.cfg", "ha/groups.cfg", "ha/fence.cfg", "status.cfg"),
    *("replication.cfg", "ceph.conf", "sdn/vnets.cfg", "sdn/zones.cfg", "sdn/controllers.cfg", "sdn/subnets.cfg"),
    *("sdn/ipams.cfg", "sdn/mac-cache.json", "sdn/pve-ipam-state.json", "sdn/dns.cfg", "sdn/fabrics.cfg"),
    *("sdn/route-maps.cfg", "sdn/prefix-lists.cfg", "sdn/.running-config", "virtual-guest/cpu-models.conf"),
    *("virtual-guest/profiles.cfg", "firewall/cluster.fw", "mapping/directory.cfg", "mapping/pci.cfg"),
    *("mapping/usb.cfg", "priv/ipam.db", "priv/macs.db", "sdn/fabrics/openfabric.cfg", "sdn/fabrics/ospf.cfg"),
)
"""Files in the tree that have their own counters: those of Proxmox VE 8 and 9."""

_GUEST_DIRECTORY = re.compile(r"nodes(/[^/]+(/(qemu-server|lxc|openvz))?)?")
_FILES_BELOW = {
    above: tuple(file for file in OBSERVED_FILES if file.startswith(f"{above}/"))
    for above in {file.rpartition("/")[0] for file in OBSERVED_FILES}
    | {file.partition("/")[0] for file in OBSERVED_FILES}
}
"""The observed files below each directory, at any depth."""


class ChangeCounters:
    """The change counters of this process.

    members: counts changes to the members, their addresses and their configuration.
    guests:  counts changes to the guest list.
    """

    def __init__(self) -> None:
        self.files = dict.fromkeys(OBSERVED_FILES, 0)
        self.members = 0
        self.guests = 0
        self._guests: dict[str, int] = {}  # path -> value of `guests` at its last change
        self._all_guests = 0  # value of `guests` when all guests may last have changed
        self._last_members: object = None

    def update_members(self, members: object) -> None:
        """Increment the membership counter if `members` differs from the value in the previous call.

        members: all the information that is shown about the members.
        """
        if members != self._last_members:
            self._last_members = members
            self.members += 1

    def on_changes(self, changes: Iterable[TreeChange]) -> None:
        """Increment the counters of the files and guests that these tree changes affect."""
        for change in changes:
            if change.to is None:
                self._count_change(change.path, change.op == "rm")
            else:
                self._count_change(change.path, True)
                self._count_change(change.to, False)

    def on_replaced(self) -> None:
        """Increment the counters of all files and guests, because the whole tree has been replaced."""
        for path in self.files:
            self.files[path] += 1
        self._count_all_guests()

    def guest_version(self, path: str) -> int:
        """Return a counter that increases with each change to this guest's configuration.

        path: the path of the configuration file.
        """
        return max(self._all_guests, self._guests.get(path, 0))

    def _count_change(self, path: str, deleted: bool) -> None:
        if path in self.files:
            self.files[path] += 1
        elif parse_guest_path(path) is not None:
            self.guests += 1
            if deleted:
                self._guests.pop(path, None)
            else:
                self._guests[path] = self.guests
        else:  # may be a directory that was removed or renamed together with its content
            for file in _FILES_BELOW.get(path, ()):
                self.files[file] += 1
            if _GUEST_DIRECTORY.fullmatch(path):
                self._count_all_guests()

    def _count_all_guests(self) -> None:
        self.guests += 1
        self._all_guests = self.guests
        self._guests.clear()
