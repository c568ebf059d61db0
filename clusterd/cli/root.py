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
see status/status.py.
"""

from __future__ import annotations

from collections.abc import Mapping

from clusterd.cli.declare import Group
from clusterd.host import extensions

COMMANDS: dict[str, str | Group] = {
    "status": ".status.status:status",
    "doctor": ".doctor:doctor",
    "log": ".shared.log:log",
    "events": ".status.status:events",
    "quorum": ".status.status:quorum",
    "wait-quorum": ".status.status:wait_quorum",
    "version": ".help:version",
    "help": ".help:help_",
    # Forming a cluster
    "create": ".cluster.create:create",
    "join": ".cluster.join:join",
    "leave": ".cluster.leave:leave",
    "join-info": ".cluster.invite:info",
    "password": ".cluster.invite:password",
    "updatecerts": ".config.keys:updatecerts",
    "import": ".cluster.importing:import_",
    "rename": ".config.nodes:rename_either",
    "expected": ".config.expected:expected",
    "keygen": ".config.keys:keygen",
    "identity": ".config.keys:identity",
    # Emergencies
    "backup": ".cluster.backup:backup",
    "restore": ".cluster.restore:restore",
    "recover": ".cluster.recover:recover",
    "shutdown": ".cluster.shutdown:shutdown",
    # This host
    "web": ".access.web_link:web",
    "manual": ".manual_pages:write_all",
    "completion": ".complete:script",
    "install": ".cluster.host:install",
    "uninstall": ".cluster.host:uninstall",
    "start": ".cluster.host:start",
    "stop": ".cluster.host:stop",
    # Nouns
    "node": Group(
        "List, invite, remove, change and restart nodes.",
        {
            "list": ".status.status:nodes",
            "invite": ".cluster.invite:invite",
            "remove": ".cluster.remove:remove",
            "rename": ".config.nodes:rename",
            "set": ".config.nodes:set_",
            "restart": ".cluster.restart:restart",
            "maintenance": ".cluster.node_maintenance:maintenance",
            "sleep": ".cluster.sleep:sleep",
            "wake": ".cluster.sleep:wake",
        },
    ),
    "link": Group(
        "Manage links, the networks that connect the nodes.",
        {
            "list": ".status.status:links",
            "check": ".network.check:check",
            "add": ".config.links:add",
            "set": ".config.links:set_",
            "remove": ".config.links:remove",
        },
        aliases={"change": "set"},
    ),
    "arbiter": Group(
        "Manage the arbiter, which breaks ties between nodes.",
        {
            "setup": ".cluster.arbiter:setup",
            "status": ".cluster.arbiter:status",
            "allow": ".cluster.arbiter:allow",
            "remove": ".cluster.arbiter:remove",
        },
    ),
    "config": Group(
        "Show and change the configuration, corosync.conf.",
        {
            "show": ".config.settings:show",
            "get": ".config.settings:get",
            "set": ".config.settings:set_",
            "edit": ".config.settings:edit",
            "undo": ".config.settings:undo",
            "reload": ".config.settings:reload",
        },
    ),
    "key": Group("Manage the cluster key.", {"rotate": ".config.keys:rotate"}),
    "fs": Group(
        "Read and change the files that all nodes share.",
        {
            "put": ".files.files:put",
            "cas": ".files.files:cas",
            "cat": ".files.files:cat",
            "edit": ".files.edit:edit",
            "ls": ".files.files:ls",
            "grep": ".files.grep:grep",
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
            "run": ".shared.lock:run",
            "ctdb": ".shared.ctdb:hold",
            "list": ".shared.lock:list_",
            "release": ".shared.lock:release",
        },
    ),
    "value": Group(
        "Share status values with all nodes.",
        {"get": ".shared.status_values:get", "set": ".shared.status_values:set_"},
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
    "update": Group("Update the nodes, one after the other.", {"status": ".status.update:status"}),
    "explain": Group(
        "Predict the effects of failures.", {"quorum": ".explain:quorum", "failover": ".explain:failover"}
    ),
    "compat": Group("Run programs for corosync and pmxcfs.", {"status": ".status.compat:status"}),
    "qnetd": Group("Show the arbiter that runs on this host.", {"status": ".status.arbiter:status"}),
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

ALIASES = {
    "nodes": "node list",
    "join-token": "node invite",
    "delnode": "node remove",
    "restart": "node restart",
    "add": "join",
    "links": "link list",
    "check-network": "link check",
    "qdevice": "arbiter",
    "set": "config set",
    "undo": "config undo",
    "reload": "config reload",
    # These take other arguments than their successors, so they have functions of their own.
    "set-votes": ".config.nodes:set_votes",
    "set-address": ".config.nodes:set_address",
}
"""The words of version 0.3 that the help no longer shows. Scripts use them, so they must keep working."""


class _Root(Group):
    def all_members(self) -> Mapping[str, str | Group]:
        """Return all top-level commands, including those that other packages provide through entry points.

        Running a built-in command does not require this lookup.
        """
        return self.members | extensions.entry_points("commands")


ROOT = _Root("Inspect and change a cluster and its files.", COMMANDS, ALIASES)
