"""Defines the commands that run a test cluster on this host: `lab`."""

from __future__ import annotations

from clusterd.cli.command import Argument, Command, Option, number, seconds, votes

_NODES = Argument("N", "node ids or names, `arbiter`, or `all` nodes", many=True, complete="nodes")
_SIDE = "node ids or `arbiter`, separated by commas, or `all`"
_PAIR_OPTIONS = (
    Option("link", "only on link K", "K", convert=number(0, 7)),
    Option("one-way", "only in the direction from A to B"),
)
_UP_TIMEOUT = Option("timeout", "give up after S seconds (exit 124); default: 30", "S", default=30.0, convert=seconds)


COMMANDS = (
    Command(
        "lab up",
        "lab.lab:up",
        "start a cluster of N nodes and wait until it is ready",
        (Argument("N", "number of nodes, 1 to 32; default: 3", required=False, convert=number(1, 32)),),
        (
            Option("links", "number of links, 1 to 8; default: 2", "L", default=2, convert=number(1, 8)),
            Option("base", "use addresses 127.B.LINK.NODE; default: 77 or higher", "B", convert=number(1, 254)),
            Option("dir", "directory; default: /var/tmp/clusterd-lab-UID/NAME", "DIR", complete="file"),
            Option("votes", "votes of each node, such as 1,1,2", "V,V,..", convert=votes),
            Option("set", "set a corosync.conf key, such as totem.token=1000", "SECTION.KEY=VALUE", many=True),
            Option("arbiter", "start an arbiter beside the nodes"),
            Option("with", "run a further service on each node, such as guests", "SERVICE", many=True),
            Option("no-wait", "do not wait for the cluster to form"),
            _UP_TIMEOUT,
        ),
    ),
    Command("lab status", "lab.lab:status", "show the lab's nodes and cut links"),
    Command("lab kill", "lab.lab:kill", "kill nodes to simulate a crash (SIGKILL)", (_NODES,)),
    Command("lab stop", "lab.lab:stop", "stop nodes cleanly (SIGTERM)", (_NODES,)),
    Command("lab pause", "lab.lab:pause", "pause nodes (SIGSTOP)", (_NODES,)),
    Command("lab resume", "lab.lab:resume", "resume paused nodes (SIGCONT)", (_NODES,)),
    Command(
        "lab start",
        "lab.lab:start",
        "restart stopped nodes with their previous state",
        (_NODES,),
        (Option("no-wait", "do not wait for a stable ring"), _UP_TIMEOUT),
    ),
    Command(
        "lab cut",
        "lab.lab:cut",
        "drop all datagrams between nodes",
        (
            Argument("A", _SIDE, complete="nodes"),
            Argument("B", _SIDE, complete="nodes"),
        ),
        _PAIR_OPTIONS,
    ),
    Command(
        "lab heal",
        "lab.lab:heal",
        "undo `lab cut`, by default for all nodes",
        (
            Argument("A", _SIDE, required=False, complete="nodes"),
            Argument("B", _SIDE, required=False, complete="nodes"),
        ),
        _PAIR_OPTIONS,
    ),
    Command(
        "lab down",
        "lab.lab:down",
        "stop all nodes and delete the lab",
        options=(Option("keep", "keep the lab's files for the next `lab up`"),),
    ),
)
