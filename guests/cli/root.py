"""Lists the commands `clusterctl guest` and `clusterctl storage`. clusterd/cli/root.py shows how to add one."""

from __future__ import annotations

from clusterd.cli.declare import Group

GUEST = Group(
    "Run and move virtual machines.",
    {
        "list": "guests.cli.show:list_guests",
        "status": "guests.cli.show:status",
        "create": "guests.cli.create:create",
        "destroy": "guests.cli.create:destroy",
        **{word: f"guests.cli.power:{word}" for word in ("start", "shutdown", "stop", "reset")},
        "console": "guests.cli.console:console",
        "log": "guests.cli.show:log",
        **{word: f"guests.cli.move:{word}" for word in ("migrate", "drain", "take")},
        **{word: f"guests.cli.standby:{word}" for word in ("protect", "unprotect", "replicate")},
        "release": "guests.cli.power:release",
        "next-id": "guests.cli.create:next_id",
    },
)
STORAGE = Group(
    "Allow storages for guests on this host.",
    {
        "list": "guests.cli.storage:list_storages",
        "allow": "guests.cli.storage:allow",
        "withdraw": "guests.cli.storage:withdraw",
    },
)
