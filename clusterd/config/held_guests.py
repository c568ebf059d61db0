"""Names the files that hold back restored guests, because the original cluster may still run them on the same disks.

`restore` writes `ha/held/VMID` for each guest. While that file exists, nothing starts, copies, moves or destroys the
guest. `clusterctl guest start` and `clusterctl guest release` remove it.
"""

from __future__ import annotations

TEXT = b"This guest was restored from a backup. It stays off until `clusterctl guest start` or `guest release`.\n"
