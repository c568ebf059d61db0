"""Lists the commands `guest`, `maintenance` and `storage`. clusterd/cli/root.py shows how to add one."""

from __future__ import annotations

from clusterd.cli.declare import Group

GUEST = Group(
    "Run and move virtual machines.",
    {
        "list": "guests.cli.show:list_guests",
        "status": "guests.cli.show:status",
        "create": "guests.cli.create:create",
        "set": "guests.cli.settings:set_keys",
        "import": "guests.cli.settings:import_disk",
        **{word: f"guests.cli.settings:{word}" for word in ("resize", "eject", "template")},
        "clone": "guests.cli.create:clone",
        "destroy": "guests.cli.create:destroy",
        "renumber": "guests.cli.create:renumber",
        **{word: f"guests.cli.power:{word}" for word in ("start", "shutdown", "stop", "reset")},
        "console": "guests.cli.console:console",
        "screen": "guests.cli.screen:screen",
        "log": "guests.cli.show:log",
        **{word: f"guests.cli.move:{word}" for word in ("migrate", "drain", "take")},
        **{word: f"guests.cli.standby:{word}" for word in ("protect", "unprotect", "replicate")},
        "rule": "guests.cli.placement:rule",
        "backup": "guests.cli.backups:backup",
        "backups": "guests.cli.backups:list_backups",
        "restore": "guests.cli.backups:restore",
        "release": "guests.cli.power:release",
        "next-id": "guests.cli.create:next_id",
    },
    topics={
        "list, status, log": "Show all guests, one guest, or its events",
        "import, resize, eject": "Change a guest's disks and CDs",
        "template, clone": "Make a template, or a copy of a guest",
        "renumber, next-id": "Change or reserve a guest's number",
        "shutdown, stop, reset": "The power button, the plug, the reset button",
        "console, screen": "Use a guest's serial port or its screen",
        "protect, unprotect": "Restart a guest elsewhere if its node fails",
        "backup, backups": "Back a guest up, or list the backups",
    },
)
MAINTENANCE = Group(
    "Suspend the fencing and restart of guests in the whole cluster.",
    {word: f"guests.cli.maintenance:{word}" for word in ("on", "off")},
)
STORAGE = Group(
    "Allow and rename the storages of guests.",
    {
        "list": "guests.cli.storage:list_storages",
        "allow": "guests.cli.storage:allow",
        "withdraw": "guests.cli.storage:withdraw",
        "rename": "guests.cli.storage:rename",
    },
)
