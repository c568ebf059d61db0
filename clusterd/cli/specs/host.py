"""Defines the commands that install clusterd on this host and start or stop it."""

from __future__ import annotations

from clusterd.cli.command import Argument, Command

COMMANDS = (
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
