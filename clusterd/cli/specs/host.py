"""Defines the commands that install clusterd on this host and start or stop it."""

from __future__ import annotations

from clusterd.cli.command import Argument, Command, Option

PREFIX = Option("prefix", "parent directory of bin and share; default: /usr/local", "DIR", complete="file")
STAGING = Option("destdir", "install below DIR instead of /, for packaging", "DIR", default="", complete="file")


COMMANDS = (
    Command(
        "install",
        "cluster.host:install",
        "install clusterd's users, systemd units and commands",
        options=(PREFIX, STAGING, Option("compat", "also provide the sockets of corosync and pmxcfs")),
        notes="`make install` runs this command. If you installed or updated clusterd with pip,\n"
        "run it yourself. With --destdir, it only writes files; to create users and\n"
        "directories, run `install` again on the target host.",
    ),
    Command(
        "uninstall",
        "cluster.host:uninstall",
        "undo `install`, but keep configuration, data and users",
        options=(PREFIX, STAGING),
        notes="Stops this node's services first. The cluster still lists this host and expects\n"
        "its vote. To remove it from the cluster, run `clusterctl leave` before\n"
        "uninstalling.",
    ),
    Command(
        "start",
        "cluster.host:start",
        "start this node's services",
        notes="The services are clusterd, clusterd-mount (/etc/pve) and clusterd-web. With\n"
        "systemd, they also start at every boot, and clusterd-firewall with them; without\n"
        "it, run this command after each boot.",
    ),
    Command(
        "stop",
        "cluster.host:stop",
        "stop this node's services until `start` or a reboot",
        notes="The node leaves the ring cleanly, so the other nodes notice immediately. It\n"
        "remains in the configuration, and its vote is still expected.",
    ),
    Command(
        "manual",
        "manual_pages:write_all",
        "write the manual pages",
        (Argument("DIR", "a directory that man searches, e.g. /usr/local/share/man", complete="file"),),
        notes="Writes one page for each installed command.",
    ),
    Command(
        "completion",
        "complete:script",
        "print the completion script for your shell",
        (Argument("SHELL", "bash, zsh or fish", complete="shell"),),
        notes='bash: eval "$(clusterctl completion bash)"   (in ~/.bashrc)\n'
        'zsh:  eval "$(clusterctl completion zsh)"    (in ~/.zshrc, after compinit)\n'
        "fish: clusterctl completion fish > ~/.config/fish/completions/clusterctl.fish\n"
        "`install` sets this up for all users.",
    ),
)
