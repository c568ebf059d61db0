"""Defines the marker files that keep restored guests from starting.

The original cluster may still be running these guests on the same disks. `restore` therefore writes `ha/held/VMID` for
each guest. While that file exists, nothing starts, copies, moves or destroys the guest. `clusterctl guest start` and
`clusterctl guest release` remove the file.
"""

from __future__ import annotations

TEXT = b"This guest was restored from a backup. It stays off until `clusterctl guest start` or `guest release`.\n"
