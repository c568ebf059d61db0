"""Lists the compatibility services for corosync and pmxcfs programs, and the classes that implement them.

Each class is instantiated with the daemon's `CompatServices`. Its module is imported only when a listener
(clusterd-compat) connects to the daemon, so that hosts without a listener do not load it.
"""

from __future__ import annotations

SERVICES: dict[str, dict[str, str]] = {
    "corosync": {
        "cpg": "clusterd.compat.corosync.cpg:Cpg",
        "quorum": "clusterd.compat.corosync.quorum:Quorum",
        "votequorum": "clusterd.compat.corosync.votequorum:Votequorum",
        "cmap": "clusterd.compat.corosync.cmap.service:Cmap",
        "cfg": "clusterd.compat.corosync.cfg:Cfg",
    },
    "pve2": {"pve2": "clusterd.compat.pve2.service:Pve2"},
}
"""Program of clusterd-compat -> name of the socket -> module and class, such as `clusterd.compat.corosync.cpg:Cpg`.

The services of corosync learn about a new ring in this order: cpg, quorum, votequorum, cmap, cfg.
"""
