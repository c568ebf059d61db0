"""Lists the commands `guest`, `ha` and `storage`. clusterd/cli/root.py shows how to add one."""

from __future__ import annotations

from clusterd.cli.declare import Group

GUEST = Group(
    "Run and migrate virtual machines (VMs).",
    {
        "list": "guests.cli.show:list_guests",
        "status": "guests.cli.show:status",
        "create": "guests.cli.create:create",
        "set": "guests.cli.settings:set_keys",
        "import": "guests.cli.settings:import_disk",
        **{word: f"guests.cli.settings:{word}" for word in ("resize", "eject", "template")},
        "hide-passwords": "guests.cli.settings:hide_passwords",
        "clone": "guests.cli.create:clone",
        "destroy": "guests.cli.create:destroy",
        "renumber": "guests.cli.create:renumber",
        **{word: f"guests.cli.power:{word}" for word in ("start", "shutdown", "stop", "reset")},
        "console": "guests.cli.console:console",
        "vnc": "guests.cli.vnc:vnc",
        "log": "guests.cli.show:log",
        "migrate": "guests.cli.migration:migrate",
        "drain": "guests.cli.migration:drain",
        "recover": "guests.cli.recovery:recover",
        "replicate": "guests.cli.replication:replicate",
        "rule": "guests.cli.affinity:rule",
        "backup": "guests.cli.backups:backup",
        "backups": "guests.cli.backups:list_backups",
        "restore": "guests.cli.backups:restore",
        "release": "guests.cli.power:release",
        "next-id": "guests.cli.create:next_id",
    },
    aliases={  # the words of version 0.4.0
        "take": "recover",
        "screen": "vnc",
        "protect": "guests.cli.ha:add_to_ha",
        "unprotect": "guests.cli.ha:remove_from_ha",
    },
    topics={
        "list, status, log": "Show all guests, one guest, or its events",
        "import, resize, eject": "Change a VM's disks, or eject an ISO image",
        "template, clone": "Make a template, or clone a guest",
        "renumber, next-id": "Change or reserve a guest's ID",
        "shutdown, stop, reset": "Shut down, power off or reset a guest",
        "console, vnc": "Open the serial or the graphical console",
        "backup, backups": "Back up a guest, or list the backups",
    },
)
HA = Group(
    "Manage high availability (HA): restart guests when their node fails.",
    {
        "status": "guests.cli.ha_status:status",
        "add": "guests.cli.ha:add_to_ha",
        "remove": "guests.cli.ha:remove_from_ha",
        "pause": "guests.cli.ha_pause:pause",
        "resume": "guests.cli.ha_pause:resume",
    },
    aliases={"on": "pause", "off": "resume"},  # `maintenance on` and `off` of version 0.4.0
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
