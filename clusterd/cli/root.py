"""Lists all commands of clusterctl. Help, completion, the manual page and the reference are derived from this table.

To add a command, write a typed function in the folder of its topic, and add a line to the table below:

    @command                                                                  # declare.py
    @argument("path", "path in the cluster's file tree", TREE_PATH)           # types: values.py, or Value(parse)
    @argument("file", "file with the new content", LOCAL_FILE, required=False)
    @click.option("--revision", metavar="R", type=REVISION, required=True, help="expected revision")
    @options.dry_run                                                          # shared options: options.py
    def cas(ui: Terminal, path: str, file: str | None, revision: int, dry_run: bool) -> None:
        '''Write a file only if it is unchanged, else exit 6.

        Further paragraphs are the notes of the help, which must fit a terminal of 80x24.
        '''
        with ui.client() as client:
            result = workflow(client, path, ..., dry_run=dry_run, report=ui)  # clusterd/admin/
        ui.print_answer(result, lambda: "text for people")

Every option with a value needs a `metavar`. A command returns its exit status, or None for 0, and raises ClientError
if it fails. Other packages can add a Group through the entry point `clusterd.commands`. For good examples of commands,
see cluster/status.py.
"""

from __future__ import annotations

from collections.abc import Mapping

from clusterd.cli.declare import Group
from clusterd.host import extensions

COMMANDS: dict[str, str | Group] = {
    "status": ".cluster.status:status",
    "doctor": ".doctor:doctor",
    "log": ".cluster.log:log",
    "events": ".cluster.status:events",
    "quorum": ".cluster.status:quorum",
    "wait-quorum": ".cluster.status:wait_quorum",
    "version": ".help:version",
    "help": ".help:help_",
    # Forming a cluster
    "create": ".cluster.create:create",
    "join": ".cluster.join:join",
    "leave": ".cluster.leave:leave",
    "join-info": ".node.invite:info",
    "password": ".node.invite:password",
    "updatecerts": ".access.keys:updatecerts",
    "import": ".importing:import_",
    "rename": ".node.rename:rename_either",
    "expected": ".cluster.expected:expected",
    "keygen": ".access.keys:keygen",
    "identity": ".access.keys:identity",
    # Emergencies
    "backup": ".backup.backup:backup",
    "restore": ".backup.restore:restore",
    "recover": ".cluster.recover:recover",
    "shutdown": ".cluster.shutdown:shutdown",
    # This host
    "web": ".access.web_link:web",
    "manual": ".manual_pages:write_all",
    "completion": ".complete:script",
    "install": ".processes.this_host:install",
    "uninstall": ".processes.this_host:uninstall",
    "start": ".processes.this_host:start",
    "stop": ".processes.this_host:stop",
    # Nouns
    "node": Group(
        "List, invite, remove, change and restart nodes.",
        {
            "list": ".node.list:nodes",
            "invite": ".node.invite:invite",
            "remove": ".node.remove:remove",
            "rename": ".node.rename:rename",
            "set": ".node.set:set_",
            "restart": ".node.restart:restart",
            "maintenance": ".node.maintenance:maintenance",
            "sleep": ".node.sleep:sleep",
            "wake": ".node.wake:wake",
        },
    ),
    "link": Group(
        "Manage links, the networks that connect the nodes.",
        {
            "list": ".link.list:links",
            "check": ".link.check:check",
            "add": ".link.add:add",
            "set": ".link.set:set_",
            "remove": ".link.remove:remove",
        },
    ),
    "arbiter": Group(
        "Manage the arbiter, which breaks ties between nodes.",
        {
            "setup": ".arbiter.setup:setup",
            "status": ".arbiter.status:status",
            "allow": ".arbiter.allow:allow",
            "remove": ".arbiter.remove:remove",
        },
    ),
    "config": Group(
        "Show and change the configuration, corosync.conf.",
        {
            "show": ".config.get:show",
            "get": ".config.get:get",
            "set": ".config.set:set_",
            "edit": ".config.edit:edit",
            "undo": ".config.undo:undo",
            "reload": ".config.reload:reload",
            "rewrite": ".config.rewrite:rewrite",
        },
    ),
    "key": Group("Manage the cluster key.", {"rotate": ".access.keys:rotate"}),
    "fs": Group(
        "Read and change the files that all nodes share.",
        {
            "put": ".files.files:put",
            "cas": ".files.files:cas",
            "cat": ".files.files:cat",
            "edit": ".files.edit:edit",
            "ls": ".files.files:ls",
            "stat": ".files.files:stat",
            "rm": ".files.files:rm",
            "mkdir": ".files.files:mkdir",
            "mv": ".files.files:mv",
            "apply": ".files.apply:apply",
            "watch": ".files.files:watch",
            "log": ".files.history:log",
            "diff": ".files.history:diff",
            "restore": ".files.history:restore",
            "outcome": ".files.files:outcome",
            "discarded": ".files.discarded:discarded",
        },
    ),
    "lock": Group(
        "Run commands under cluster-wide locks.",
        {
            "run": ".lock.run:run",
            "ctdb": ".lock.ctdb:hold",
            "list": ".lock.run:list_",
            "release": ".lock.run:release",
        },
    ),
    "value": Group(
        "Share status values with all nodes.",
        {"get": ".cluster.status_values:get", "set": ".cluster.status_values:set_"},
    ),
    "task": Group(
        "Show the tasks of the web interface and the API.",
        {"list": ".cluster.tasks:list_", "show": ".cluster.tasks:show"},
    ),
    "user": Group(
        "Manage the users of the web interface.",
        {
            "add": ".access.users:add",
            "list": ".access.users:list_",
            "password": ".access.users:password",
            "enable-totp": ".access.users:enable_totp",
            "reset-totp": ".access.users:reset_totp",
            "remove": ".access.users:remove",
        },
    ),
    "api-token": Group(
        "Manage access to the HTTP API.",
        {"create": ".access.tokens:create", "list": ".access.tokens:list_", "remove": ".access.tokens:remove"},
    ),
    "certificate": Group(
        "Use your own certificates for HTTPS.",
        {"set": ".access.certificate:set_", "show": ".access.certificate:show", "remove": ".access.certificate:remove"},
    ),
    "update": Group("Update the nodes, one after the other.", {"status": ".cluster.update_status:status"}),
    "explain": Group(
        "Predict the effects of failures.",
        {"quorum": ".cluster.explain:quorum", "failover": ".cluster.explain:failover"},
    ),
    "compat": Group("Run programs for corosync and pmxcfs.", {"status": ".processes.compat_status:status"}),
    "qnetd": Group("Show the arbiter that runs on this host.", {"status": ".arbiter.qnetd_status:status"}),
    "lab": Group(
        """Run a test cluster of real daemons on this host, without root.

        Try:  clusterctl lab up                   start three nodes with two links
              clusterctl --node 1 status          run any command on one of them
              clusterctl lab cut 1 2,3            isolate node 1: it loses quorum
              clusterctl lab heal                 reconnect it
              clusterctl lab down
        """,
        {
            word: f".lab.lab:{word}"
            for word in ("up", "status", "kill", "stop", "pause", "resume", "start", "cut", "heal", "delay", "down")
        },
    ),
}

PVECM_WORDS = {"add": "join", "delnode": "node remove", "nodes": "node list", "qdevice": "arbiter"}
"""The words that users of pvecm know, and the commands that they run."""

ALIASES = PVECM_WORDS | {
    "maintenance": "ha",  # its name in 0.4.0
    "restart": "node restart",  # called by the maintainer script of the Debian package of 0.4.0
    # The first line of /etc/corosync/corosync.conf names these two (compat/listener/config_copy.py).
    "set": "config set",
    "reload": "config reload",
}
"""Words that work, but that the help does not show."""


class _Root(Group):
    def all_members(self) -> Mapping[str, str | Group]:
        """Return all top-level commands, including those that other packages provide through entry points.

        Running a built-in command does not require this lookup.
        """
        return self.members | extensions.entry_points("commands")


ROOT = _Root("Inspect and change a cluster and its files.", COMMANDS, ALIASES)
