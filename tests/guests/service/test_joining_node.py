"""While a node's join can still be rolled back, its guests keep running, and it gains and loses none."""

from __future__ import annotations

import pytest

from clusterd.client import Conflict
from guests.cluster import tree
from guests.core.duties import MISSING_FILE_TIMEOUT
from guests.service.lifecycle import power
from tests.guests.service.rack import Rack


def test_the_time_without_a_file_counts_only_after_the_join(rack: Rack) -> None:
    rack.add_guest()
    rack.n1.call(power.start)
    del rack.cluster.tree["nodes/n1/qemu-server/100.conf"]
    rack.n1.supervise()
    rack.wait(1)
    rack.n1.daemon.joining = True
    rack.wait(3 * MISSING_FILE_TIMEOUT)
    rack.n1.daemon.joining = False
    rack.wait(MISSING_FILE_TIMEOUT - 1)
    assert rack.n1.condition() == "running"
    rack.wait(MISSING_FILE_TIMEOUT)
    assert rack.n1.condition() == "quit"


def test_a_joining_node_receives_no_guest(rack: Rack) -> None:
    rack.add_guest()
    rack.n2.daemon.joining = True
    node, guest = rack.n1.run(tree.require_node(rack.n1.daemon, "n2")), rack.n1.run(rack.n1.host.require_own(100))
    with pytest.raises(Conflict, match="n2 is still joining"):
        rack.n1.run(rack.n1.host.exchange.ask(node, "check-arrival", guest=guest))
