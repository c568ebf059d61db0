"""Defines all clusterctl commands: their names, arguments, options, help texts and the functions that run them.

The parser, the help, shell completion and the manual pages are all derived from this table. Its rows are in `specs/`.
The table is plain data without heavy imports, which keeps startup fast: `clusterctl status` takes 150 ms. With typer,
even an empty command takes 240 ms.
"""

from __future__ import annotations

from clusterd.cli.command import Argument, Command, CommandGroup, Option
from clusterd.cli.specs import (
    diagnose,
    host,
    lab,
    shared,
)
from clusterd.host import extensions

__all__ = [
    "BY_WORDS",
    "COMMANDS",
    "GLOBAL_OPTIONS",
    "GROUPS",
    "GROUP_WORDS",
    "TOPICS",
    "Argument",
    "Command",
    "Option",
]

GLOBAL_OPTIONS = (
    Option("socket", "default: $CLUSTERD_SOCKET or /run/clusterd/clusterd.sock", "PATH", complete="file"),
    Option("node", "id or name of the lab node to connect to", "N", complete="node"),
    Option("lab", "name of the lab; default: $CLUSTERD_LAB or `default`", "NAME", complete="lab"),
    Option("json", "print one JSON object per line"),
    Option("version", "print the version"),
    Option("help", "print help; after a command, print that command's help", short="h"),
)

_ADDED = {word: one for word, one in extensions.load_all("commands").items() if isinstance(one, CommandGroup)}

GROUPS = {
    "update": "Update the nodes, one after the other",
    "explain": "Predict the effects of failures",
    "key": "Manage the cluster key",
    "link": "Manage links, the networks that connect the nodes",
    "fs": "Read and change the files that all nodes share",
    "lock": "Run commands under cluster-wide locks",
    "value": "Share status values with all nodes",
    "qdevice": "Manage the arbiter, which decides who continues alone",
    "qnetd": "Show the arbiter that runs on this host",
    "compat": "Run programs for corosync and pmxcfs",
    "user": "Manage the users of the web interface",
    "api-token": "Manage access to the HTTP API",
    "certificate": "Use your own certificates for HTTPS",
    **{word: group.title for word, group in _ADDED.items()},
    "lab": "Run a test cluster of real daemons on this host, without root",
}

TOPICS = {
    "check": (*diagnose.COMMANDS,),
    "services": (*shared.COMMANDS, *(one for group in _ADDED.values() for one in group.commands)),
    "host": host.COMMANDS,
    "lab": lab.COMMANDS,
}
"""Commands by topic, in the order of `clusterctl --help`."""

COMMANDS = tuple(command for commands in TOPICS.values() for command in commands)
BY_WORDS = {tuple(command.words.split()): command for command in COMMANDS}
GROUP_WORDS = tuple(dict.fromkeys(words[0] for words in BY_WORDS if len(words) > 1))
