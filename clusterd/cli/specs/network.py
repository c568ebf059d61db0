"""Defines the commands that measure networks."""

from __future__ import annotations

from clusterd.cli.command import Argument, Command, Option, seconds
from clusterd.netcheck import ports

COMMANDS = (
    Command(
        "check-network",
        "network.check:check",
        "check whether the network is suitable for a cluster",
        arguments=(Argument("ADDR", "addresses of another host on link 0, link 1, ...", required=False, many=True),),
        options=(
            Option("listen", "respond to another host and print the command to run there"),
            Option("code-file", "read the code from FILE (`-` for stdin)", "FILE", complete="file"),
            Option("seconds", "seconds per path (default: 1) or to listen (default: 300)", "S", convert=seconds),
            Option(
                "links", "with --listen: only the ports of these links, such as 0,1", "LINKS", convert=ports.parse_links
            ),
            Option("ports", "with --listen: use these ports; default: 5405-5412", "PORTS", convert=ports.parse_ports),
        ),
        notes="Measures latency, loss and MTU in both directions on the cluster's UDP ports.\n"
        "Without ADDR, it measures the paths from this node to all other nodes. If there\n"
        "is no cluster yet, run it with --listen on one host, then run the printed\n"
        "command on the other and enter the code. Exits 0 if the network is good or\n"
        "usable, else 1.",
    ),
)
