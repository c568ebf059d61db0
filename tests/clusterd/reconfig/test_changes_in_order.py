"""A configuration change takes effect for the very next message, not only in the next turn of the event loop."""

from clusterd.node.channels import CONFIG
from clusterd.reconfig.agreement import Agreement, ChangeKind
from clusterd.records.prepared import PreparedChanges
from tests.clusterd.memory import MemoryCluster, config_text, seeded_entropy
from transport.core import SilentLog
from transport.events import Delivery
from transport.service import Multicast


def test_a_proposal_is_judged_by_the_change_before_it() -> None:
    """Of two changes with the same version that are read in one turn, only the first is applied."""
    memory = MemoryCluster(1)
    memory.run(2.0)
    node = memory.hosts[1].node
    ring = node.endpoint.srp.ring_id
    first, second = config_text(1, version=2, extra="# first"), config_text(1, version=2, extra="# second")
    author = Agreement(
        1,
        str,
        lambda _kind, _body, _late: [],
        lambda _body: (2, frozenset()),
        PreparedChanges(),
        seeded_entropy("author"),
        SilentLog(),
    )
    author.was_quorate = True
    author.on_configuration((1,))
    order: list[bytes] = []

    def order_messages() -> bytes:
        payloads = [event.payload for event in iter(author.next_event, None) if isinstance(event, Multicast)]
        order.extend(payloads)
        return payloads[0]

    author.propose(ChangeKind.CONFIG, first)
    author.receive(1, order_messages(), memory.now)  # the proposal
    author.receive(1, order_messages(), memory.now)  # the only member's yes
    author.propose(ChangeKind.CONFIG, second)
    order_messages()
    for payload in order:
        node.router._deliver(Delivery(1, bytes((CONFIG,)) + payload, ring, 1), memory.now)
    memory.run_action(1, lambda: node.pump(memory.now))
    memory.run(1.0)
    assert node.active_config.config.text == first
