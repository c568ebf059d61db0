"""Runs a node: builds it from its files, connects it to sockets, disk and clock, and shuts it down cleanly.

At startup, the daemon reads the state from disk and builds the node. It opens the network sockets, then starts the
store's worker, the local socket and the node, in that order, and reports that it is ready. At shutdown, it leaves the
ring, closes the local socket, writes the store's queued data, and finally the state files. SIGHUP reloads the
configuration.
"""

from __future__ import annotations

import asyncio
import os
import signal
import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

from cfs.events import Outcome, ReadFailed, ReadReady, StatusChanged, TreeChanged, TreeReplaced
from cfs.io.discarded import DiscardedItem
from cfs.io.history import HISTORY, History
from cfs.io.store import Store
from cfs.log.disk_requests import (
    AppendLog,
    Checkpoint,
    MarkCommit,
    ProbeDisk,
    ReplaceStore,
    StoreHealth,
    StoreImage,
    TruncateTail,
)
from cfs.node_status.service import EntryLogged, ValueChanged
from clusterd import __version__
from clusterd.auth.credentials import find_gid, read_authority
from clusterd.compat.ipc.server import IpcServer
from clusterd.compat.programs import CompatServices
from clusterd.config.reload import compare_configs
from clusterd.config.schema import ClusterConfig, NodeSelector
from clusterd.control.codes import ARBITER, DEFAULT_SOCKET
from clusterd.control.errors import ConfigRefused
from clusterd.control.log_kinds import LogKind
from clusterd.control.responses.cluster import Rewritten
from clusterd.control.responses.files import Quarantined
from clusterd.control.responses.programs import Programs
from clusterd.control.responses.status import Cut, Delay, Verification
from clusterd.daemon import local_mode, state_files
from clusterd.daemon.address_book import AddressBook
from clusterd.daemon.config_file import ConfigFile
from clusterd.daemon.config_loader import ConfigLoader
from clusterd.daemon.device import ArbiterConnection
from clusterd.daemon.event_log import EventLog
from clusterd.daemon.local_mode import LocalMode
from clusterd.daemon.periodic import PeriodicTasks
from clusterd.daemon.quarantine_reader import QuarantineReader
from clusterd.daemon.state_files import StateFiles
from clusterd.daemon.store_verifier import StoreVerifier
from clusterd.daemon.votes import VoteChanger
from clusterd.host import allow_list, daily_backup, interfaces, network_card, power, proxmox, wake_on_lan
from clusterd.host.loop_delay import LoopDelay
from clusterd.host.own_thread import run_in_own_thread
from clusterd.host.realtime import freeze_new_tree
from clusterd.host.systemd import RESTART_SIGNAL, Notifier
from clusterd.host.waiting import wait_until_async
from clusterd.node.build import SavedNode, build_node
from clusterd.node.events import GroupRoom, LeaseUpdate, NodeEvent, PowerOff, ShutdownProgress
from clusterd.node.leave import LEAVE_TIMEOUT
from clusterd.node.restored_snapshot import SnapshotRestored
from clusterd.node.stop_request import StopRequested
from clusterd.reconfig.active_config import ConfigApplied, KeysChanged, LoadedConfig, SelfRemoved
from clusterd.reconfig.agreement import ChangeConcluded
from clusterd.reconfig.events import AddressesChanged, TrialEnded, TrialStarted
from clusterd.records import key_files, removed_nodes
from clusterd.server.connections.server import ControlServer
from clusterd.server.handlers.node_handlers import NodeHandlers
from clusterd.server.handlers.operations import OPERATIONS
from clusterd.server.handlers.status import NodeViews
from clusterd.state import cluster_log_file
from clusterd.state.cluster_log_file import ClusterLogFile
from clusterd.state.damage import mark_lost_store, save_copies
from clusterd.state.node_paths import NodePaths
from clusterd.state.unfinished_join import UnfinishedJoin
from quorum.device.client_events import Connect, Disconnect, RunHeuristics, Send, StartTls
from quorum.io import statefile
from quorum.votequorum import SaveState, Verdict
from transport.core import Log
from transport.errors import ClusterError, Refused
from transport.events import ConfigurationChange, MergingChange, PathChange, PeerMessage, Persist, ProbeReceived
from transport.groups import GroupChange, GroupMessage
from transport.ids import LinkId
from transport.io.alarm import clock
from transport.io.driver import Driver
from transport.io.failures import log_failure
from transport.io.files import DiscardingWriter, FileWriter, read_state_file
from transport.io.fork import ForkWatch, has_generation_id
from transport.io.repeat import Repeater
from transport.io.sockopts import SocketTrouble
from transport.io.udp import Datagram, UdpSockets
from transport.link.events import Address
from transport.link.links import Resolve
from transport.security.key_exchange import RemovalNotice

LEAVE_GRACE = 0.05
"""Seconds to wait before closing the sockets, so that the second copy of the leave message can be sent."""


@dataclass(slots=True)
class Options:
    """The command-line options of clusterd."""

    config: Path
    key: Path
    identity: Path
    state: Path
    socket: str
    lab: bool = False
    local: LocalMode | None = None


@dataclass(slots=True)
class LoadedFiles:
    """The configuration and keys, which are read before the daemon starts."""

    config: ClusterConfig
    key: bytes
    identity: bytes


class Daemon:
    """One clusterd process."""

    version = __version__

    def __init__(self, options: Options, files: LoadedFiles, log: Log, notifier: Notifier) -> None:
        self._options = options
        self.local = options.local is not None
        self.config_name = str(options.config)
        self._files = files
        self.authority = read_authority(files.config.gids, proxmox.GROUP if proxmox.is_installed() else None, log)
        self._gids = files.config.gids
        self._regrouping: asyncio.Task[None] | None = None
        self.log = self._log = log
        self._notify = notifier
        self._delay = LoopDelay()
        self.on_activity: Callable[[float], None] = lambda now: None
        """Called with the current time whenever the node has done work that creates objects."""
        self._stop = asyncio.Event()
        self._removed = self._restarting = False
        self._forks: ForkWatch | None = None
        self._following_names: asyncio.Task[None] | None = None
        self._unfinished_join = UnfinishedJoin(NodePaths(options.config, options.state, options.socket), log)

    # -- start and stop --------------------------------------------------------------------------------------

    async def run(self, ready: Callable[[], None]) -> int:
        """Run the node until a signal arrives or the node is removed. Then leave the ring and return the exit code.

        ready: called once the node is running, before systemd is notified.
        """
        self._prepare_loop()
        resolve = await self._resolve_names()
        saved = self._load_state()
        self._build_node(resolve, saved)
        self._create_writers()
        self._create_handlers()
        self._open_network(resolve)
        self._start_store(saved.store)
        await self._open_local_sockets()
        self._start_node()
        ready()
        self._report_ready()
        try:
            await self._stop.wait()
            if self._restarting:
                self.handlers.announce_restart()
        finally:
            await self._shut_down()
        if self._removed and self._unfinished_join.pending and self._unfinished_join.restore():
            os.execv(sys.executable, [sys.executable, *sys.orig_argv[1:]])
        return 0

    def _prepare_loop(self) -> None:
        self._loop = loop = asyncio.get_running_loop()
        loop.set_exception_handler(self._on_loop_error)
        # Start the only helper thread before the loop gets real-time priority. Later, the loop would have to wait until
        # the new thread, with ordinary priority, gets a processor.
        helper = ThreadPoolExecutor(1, "helper")
        helper.submit(lambda: None)  # without a job, the executor has no thread
        loop.set_default_executor(helper)
        for number in (signal.SIGTERM, signal.SIGINT):
            loop.add_signal_handler(number, self._on_stop_signal, number)
        loop.add_signal_handler(signal.SIGHUP, lambda: None)  # ignored while the configuration is being read

    def _on_stop_signal(self, number: int) -> None:
        self._restarting = number == RESTART_SIGNAL
        self._stop.set()

    async def _resolve_names(self) -> Resolve:
        """Return the addresses of all nodes."""
        config = self._files.config
        self._address_book = AddressBook(self._options.state, self._log)
        self._loader = ConfigLoader(
            self._loop,
            NodeSelector(id=config.me),
            self._options.config,
            self._address_book,
            lambda: self._driver.call_core(self.node.on_names_resolved),
        )
        if not self.local:  # in local mode there are no peers, and there may be no resolver
            await self._loader.resolve_names(config)
        return self._loader.resolve(config)

    def _load_state(self) -> SavedNode:
        """Read the store, the keys and the state files. In local mode, read only the store."""
        state, local, files = self._options.state, self._options.local, self._files
        state.mkdir(mode=0o750, parents=True, exist_ok=True)
        if local is None:
            mark_lost_store(state, files.identity)
        elif not local.empty_tree:
            mark_lost_store(state, None)
        self._store = Store(state / "store")
        image = self._store.open()
        self.history = History(self._store.root / HISTORY, self._log)
        if image.message:
            (self._log.debug if image.fresh else self._log.warning)(f"store: {image.message}")
        if local is not None:
            local_mode.check_store(image, local, files.config, self._store.root)
            for line in local_mode.START_WARNINGS:
                self._log.warning(line.format(files.config.name_of(files.config.me)))
            self.keyring = key_files.restore_keyring(files.key, None)
            return SavedNode(store=image)
        self.keyring = key_files.restore_keyring(files.key, self.read_state(key_files.NAME))
        saved = state_files.read_state(state, image, self._log)
        save_copies(state, files.identity, self.keyring, self._log)
        return saved

    def _build_node(self, resolve: Resolve, saved: SavedNode) -> None:
        """Create the node, its driver, its connection to the arbiter and its status views."""
        loop, now = self._loop, clock()
        self.node = node = build_node(
            LoadedConfig(self._files.config, resolve),
            self._loader.load,
            private_key=self._files.identity,
            keyring=self.keyring,
            remembered=saved,
            date=lambda: int(time.time()),
            entropy=os.urandom,
            now=now,
            log=self._log,
            alone=self.local,
        )
        node.sleep.boot = os.urandom(16).hex() if self._options.lab else wake_on_lan.read_boot_id()  # a lab has no host
        self._driver: Driver[NodeEvent] = Driver(
            loop, node, self._on_event, self._on_clock_jump, self._delay.on_late_timer
        )
        allowed = None if self._options.lab else allow_list.HEURISTICS
        self._arbiter = ArbiterConnection(loop, node, self._driver, self._address_book, self._log, allowed)
        self._views = NodeViews(node, self.version, started=now, now=clock, wall=time.time, loop=self._delay.facts)
        self._views.arbiter_address = lambda: self._arbiter.address
        self._views.problems.heuristics_refusal = lambda: self._arbiter.refusal
        self._views.is_join_pending = lambda: self._unfinished_join.pending

    def _create_writers(self) -> None:
        """Load the cluster log, and prepare to write it and the state files. Local mode writes neither."""
        loop, options = self._loop, self._options
        self._cluster_log = ClusterLogFile(options.state / cluster_log_file.NAME, self.node.node_status, self._log)
        self._cluster_log.load()
        if not self.local:
            self._cluster_log.start(loop)
        self._writer = DiscardingWriter(loop) if self.local else FileWriter(loop, self._on_write_error)
        self._state_files = StateFiles(self._writer, options.state, options.config, options.key)
        self._state_files.on_config_saved = self._on_config_saved
        self._config_file = ConfigFile(
            options.config,
            active=lambda: self.node.active_config.config,
            save=self._state_files.write_config,
            report=self._views.problems.set_own,
        )

    def _create_handlers(self) -> None:
        """Create the handlers that pass the node's events to clients, to corosync programs and to the log."""
        loop, node = self._loop, self.node
        self.handlers = handlers = NodeHandlers(loop, node, self._driver, self._views, self)
        self._frequent: dict[type, Callable[[Any], None]] = {
            GroupMessage: handlers.processes.on_message,
            AppendLog: self._store.submit,
            MarkCommit: self._store.submit,
            Outcome: handlers.on_outcome,
            TreeChanged: self._on_tree_changed,
        }
        """Handlers of the events of each message and write. These events do not concern `programs`."""
        votes = VoteChanger(self._options.socket)
        self.programs = CompatServices(
            node, handlers, self._log, authority=self.authority, record=handlers.record.add, change_votes=votes.change
        )
        self._event_log = EventLog(
            node, self._log, self._notify, handlers.on_event, self._write_history, loop.call_later
        )
        self._quarantine = QuarantineReader(self._options.socket)

    def _open_network(self, resolve: Resolve) -> None:
        loop = self._loop
        receive = self._on_datagrams
        if self._options.lab:
            from transport.io.delay_line import DelayLine

            receive = self._delay_line = DelayLine(loop, receive)
        bindings = {} if self.local else self._bindings(resolve)
        self._sockets = UdpSockets(loop, bindings, receive, self._on_socket_trouble)
        self._driver.attach(self._sockets)
        self._watch_generation()
        cuts = os.environ.get("CLUSTERD_LAB_CUTS")
        if self._options.lab and cuts:  # these cuts apply from the first datagram on
            from clusterd.lab.cuts import read_cuts, read_delays

            self.set_cuts(read_cuts(cuts), read_delays(str(Path(cuts).parent)))

    def _on_datagrams(self, batch: list[Datagram]) -> None:
        self._driver.on_datagrams(batch)
        if not self.node.replica.steady:  # a node that catches up creates many objects, but has no events
            self.on_activity(self._driver.input_time)

    def _start_store(self, image: StoreImage) -> None:
        """Start the store's worker, the history of the tree, and the regular check of the store's files."""
        self._store.start(self._loop, self._on_disk)
        replica = self.node.replica
        intact = image.health is StoreHealth.OK
        self.history.start(self._loop, replica.state.revision if intact else None, replica.take_loaded_changes())
        repair = partial(self._driver.call_core, self.node.repair_store)
        self._verifier = StoreVerifier(self._store.root, replica, repair, self._views.on_verified, self._log)
        self._verifier.start()

    async def _open_local_sockets(self) -> None:
        """Start serving clients and programs written for corosync, and start handling SIGHUP."""
        socket = self._options.socket
        self._server = ControlServer(
            self.handlers,
            OPERATIONS,
            socket,
            self._log,
            lab=self._options.lab,
            authority=self.authority,
            users=self.handlers.login,
            record=self.handlers.record,
        )
        await self._server.start()
        self._programs_server = IpcServer(self._loop, socket, self.programs, self._driver.after_events, self._log)
        self._programs_server.start()
        self._loop.add_signal_handler(signal.SIGHUP, self._on_hangup)

    def _start_node(self) -> None:
        """Start the node and its periodic tasks."""
        self._periodic = self._start_periodic_tasks()
        self._driver.call_core(self.node.start)
        self._notify.start_watchdog(Repeater(self._loop))  # never stopped, because the shutdown may take seconds
        if not self.local:
            self._address_book.start_saving(self._state_files.write)
            following = self._loader.follow_names(lambda: self.node.active_config.config)
            self._following_names = log_failure(self._loop.create_task(following))
        self._reports = Repeater(self._loop)
        self.handlers.start(self._reports)
        self.handlers.local.publish(power.KEY, self._encode_power())  # a UPS may not wait for the periodic tasks

    def _start_periodic_tasks(self) -> PeriodicTasks:
        handlers = self.handlers
        return PeriodicTasks(
            self._loop,
            admission=handlers.admission,
            device_votes=handlers.device_votes,
            config_file=self._config_file,
            end_sleep=handlers.end_sleep,
            unsettled=self._unfinished_join,
            config=lambda: self.node.active_config.config,
            abandon_join=self._abandon_join,
            exists=handlers.may_change,
            own_certificate=handlers.read_own_certificate,
            has_mount=self._server.has_mount,
            values={
                interfaces.ADDRESSES: self._encode_addresses,
                network_card.SPEEDS: network_card.encode_speeds,
                daily_backup.KEY: daily_backup.encode_last_success if self._owns_host else bytes,
                power.KEY: self._encode_power,
                wake_on_lan.KEY: self._encode_wake_facts,
                **handlers.login_values,
            },
            publish=handlers.local.publish,
            report=self._views.problems.set_own,
            state=self._options.state,
            socket=self._options.socket,
            log=self._log,
        )

    def _encode_addresses(self) -> bytes:
        if not self._options.lab:
            return interfaces.encode_usable()
        config = self.node.active_config.config
        return interfaces.encode_lab_addresses(min(config.transport.nodes[config.me].addresses.items())[1])

    def _encode_power(self) -> bytes:
        return b"1" if self._options.lab or (self._owns_host and power.is_available()) else b""

    def _encode_wake_facts(self) -> bytes:
        cards = () if self._options.lab else wake_on_lan.list_cards()
        return wake_on_lan.WakeFacts(self.node.sleep.boot, cards).encode()

    def _report_ready(self) -> None:
        config = self._files.config
        if not self.local:
            self._state_files.save_last_config(config)
        self._notify.ready(f"node {config.me}: {'local mode' if self.local else 'forming a ring'}")

    def _abandon_join(self) -> None:
        """Stop the daemon, so that `run` restores the files that this host had before its attempt to join."""
        self._removed = True
        self._stop.set()

    def _on_loop_error(self, loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
        """Exit after an exception in a loop callback, because the daemon's state may be inconsistent.

        A new process restores its state from disk. An error in a single request is handled elsewhere, and only that
        request fails.
        """
        error = context.get("exception")
        if error is None or "handle" not in context:
            loop.default_exception_handler(context)
            return
        self._log.error("internal error, exiting so that the service restarts from disk", exc_info=error)
        os._exit(1)

    async def _shut_down(self) -> None:
        what = "leaving local mode" if self.local else "leaving the ring"
        self._notify.stopping(what)
        self._log.info("stopping")
        self._programs_server.close()  # first, as in corosync: its programs must not receive a loss of quorum
        self._verifier.close()
        self._driver.call_core(self.node.leave)
        self.handlers.refuse_all()
        await wait_until_async(lambda: self.node.left, LEAVE_TIMEOUT, LEAVE_GRACE / 5)
        await asyncio.sleep(LEAVE_GRACE)  # for the second copy of the leave message
        self._periodic.close()
        if self._following_names is not None:
            self._following_names.cancel()
        await self._server.close()
        self._arbiter.close()
        self._reports.stop()
        self._driver.close()
        self._sockets.close()
        if self._options.lab:
            self._delay_line.close()
        if self._forks is not None:
            self._forks.close()
        await asyncio.to_thread(self._store.close)
        await asyncio.to_thread(self._cluster_log.close)
        await asyncio.to_thread(self._writer.close)
        self.history.stop()
        await asyncio.to_thread(self.history.close)  # last, because it takes seconds after a burst of writes
        self._notify.close()

    # -- events of the node ----------------------------------------------------------------------------------

    def _on_event(self, event: NodeEvent) -> None:
        self.on_activity(self._driver.input_time)
        if (handle := self._frequent.get(type(event))) is not None:
            handle(event)
        else:
            self._handle_event(event)
            self.programs.on_event(event)

    def _handle_event(self, event: NodeEvent) -> None:
        match event:
            case Checkpoint():
                self.history.flush()
                self._store.submit(event)
            case TruncateTail() | ReplaceStore() | ProbeDisk():
                self._store.submit(event)
            case TreeReplaced():
                self._on_tree_replaced(event)
            case ReadReady() | ReadFailed():
                self.handlers.on_barrier(event)
            case Verdict():
                self._event_log.on_verdict(event)
                self._views.problems.on_verdict(event.quorate, event.members)
                self.handlers.on_verdict()
                self.handlers.local.specials.count_members_change()
            case ConfigurationChange():
                self._event_log.on_membership(event)
                self._views.problems.on_membership(event)
                self.handlers.local.specials.count_members_change()
            case MergingChange():
                self._sockets.set_merging(event.merging)
            case PathChange():
                self._event_log.on_path(event)
            case StatusChanged():
                self._event_log.on_store_status()
                self.handlers.on_store_status()
                self._verifier.on_store_status()
                self._periodic.check_device_votes()
            case Persist():
                receipt = event.receipt
                self._state_files.write(
                    event.name, event.value, lambda: self._driver.call_core(self.node.on_file_written, receipt)
                )
            case SaveState():
                self._state_files.write(statefile.NAME, statefile.encode(event.state))
            case ConfigApplied():
                self._on_config(event)
            case AddressesChanged():
                self._sockets.reconfigure(self._bindings(self.node.active_config.resolve))
            case TrialStarted() | TrialEnded():
                self._event_log.on_trial(event)
                if isinstance(event, TrialEnded):
                    self.handlers.on_trial_ended(event)
            case KeysChanged():
                self._on_keys(event)
            case removed_nodes.RemovalsChanged():
                self._state_files.write(removed_nodes.NAME, event.data)
            case ChangeConcluded():
                self._writer.notify_when_saved(lambda saved: self.handlers.on_concluded(event, saved))
            case SnapshotRestored():
                self._on_restored([self.node.active_config.config.name_of(node) for node in event.reporters])
            case SelfRemoved() | RemovalNotice():
                self._on_removed(event)
            case StopRequested():
                self._on_stop_request(event)
            case ShutdownProgress():
                self.handlers.shutdown.on_progress()
            case PowerOff():
                self._power_off(event.reason)
            case GroupChange():
                self.handlers.processes.on_change(event)
            case LeaseUpdate():
                self.handlers.local_leases.on_lease_event(event)
            case ValueChanged():
                self.handlers.on_value_changed(event)
            case EntryLogged():
                self._cluster_log.append(event.node, event.entry)
                self.handlers.local.on_logged(event)
            case ProbeReceived():
                self.handlers.network.on_datagram(event)
            case PeerMessage():
                self.handlers.network.on_peer_message(event)
            case GroupRoom():
                self.handlers.group_senders.on_room()
            case Connect() | StartTls() | Send() | Disconnect() | RunHeuristics():
                self._arbiter.on_request(event)

    def _write_history(self, kind: LogKind, text: str, warn: bool) -> None:
        if not self._driver.closed:
            self.handlers.local.log_as_daemon(text, kind, warn)

    def _on_tree_changed(self, event: TreeChanged) -> None:
        self.history.on_tree_changed(event)
        self.handlers.local.specials.on_tree_change(event)
        self._arbiter.on_tree_change()
        self.handlers.on_tree_change()

    def _on_tree_replaced(self, event: TreeReplaced) -> None:
        state = self.node.replica.state
        self.history.on_tree_replaced(event, state.revision, state.copy_entries())
        self.handlers.local.specials.on_tree_change(event)
        self._arbiter.on_tree_change()
        self.handlers.on_tree_change(replaced=True)
        self._event_log.on_tree(event)
        freeze_new_tree()

    def _on_removed(self, event: SelfRemoved | RemovalNotice) -> None:
        """Handle the removal of this node from the cluster.

        If the node was a member at the time, the daemon stops once its pending file writes are complete.
        If the node is notified only after its removal, the daemon keeps running. However, if its join was still
        unfinished, the daemon restarts with the files from before the join.
        """
        self._event_log.on_removed(event)
        self._removed = True
        if isinstance(event, SelfRemoved):
            self._writer.notify_when_saved(lambda _: self._stop.set())
        else:
            self._views.reported_removal = {"time": float(event.date), "by": event.by}
            if self._unfinished_join.pending:  # the join failed: restart with the previous files
                self._stop.set()

    def _on_stop_request(self, event: StopRequested) -> None:
        """Stop the daemon if the request targets this node. Any member may send it, including this node itself."""
        name = self.node.active_config.config.name_of
        why = f", by request of {name(event.by)}" + (f" ({event.reason})" if event.reason else "")
        if event.node != self.node.me:
            self._log.info(f"{name(event.node)} is stopping{why}")
            return
        self.handlers.local.log_as_daemon(f"clusterd stops on {name(event.node)}{why}", warn=True)
        self._log.warning(f"stopping{why}")
        self._stop.set()

    @property
    def _owns_host(self) -> bool:
        """True for the host's installed daemon. No other one, such as that of a lab or a test, may power it off."""
        return self._options.socket == DEFAULT_SOCKET and not self._options.lab

    def _power_off(self, reason: str) -> None:
        """Ask systemd to power the host off, which stops this daemon in its turn. If that fails, stop the daemon."""
        self.handlers.local.log_as_daemon(f"{self.handlers.node_name} powers off: {reason}")
        self._log.warning(f"powering off: {reason}")
        if self._owns_host:
            try:
                power.power_off()
                return
            except OSError as error:
                self._log.error(f"cannot power off, so only clusterd stops: {power.SOCKET}: {error.strerror}")
        self._stop.set()

    def _on_disk(self, answers: list[tuple[int, str | None]]) -> None:
        if not self._driver.closed:
            self._driver.call_core(self.node.on_disk_answers, answers)

    def _on_config(self, event: ConfigApplied) -> None:
        self._views.reported_removal = None  # only listed nodes receive a configuration
        self._config_file.write(event.config)
        for line in event.config.warnings:
            self._log.warning(line)
        self._sockets.reconfigure(self._bindings(self.node.active_config.resolve))
        self._event_log.on_config(event)
        self._views.problems.restart = compare_configs(self._files.config, event.config).needs_restart
        self._periodic.check_certificates_soon()
        self.handlers.admission.on_config_applied()
        self.handlers.device_votes.on_config(event)
        self.handlers.local.specials.count_members_change()
        if event.config.gids != self._gids:
            self._gids = event.config.gids
            self._regrouping = log_failure(self._loop.create_task(self._change_group(self._gids)))
        self.handlers.on_tree_change()  # copies of the tree also contain this node's name

    def _on_config_saved(self, version: int) -> None:
        self._config_file.on_saved(version)
        self.node.sleep.on_config_saved(version)

    async def _change_group(self, gids: tuple[str, ...]) -> None:
        """Give the group's rights to another one. The old one does not keep them while the name service is asked."""
        self._set_group(None)
        group = await run_in_own_thread(partial(find_gid, gids, self._log))
        if gids == self._gids:
            self._set_group(group)

    def _set_group(self, group: int | None) -> None:
        self._server.set_group(group)
        self.handlers.on_tree_change()

    def _on_keys(self, event: KeysChanged) -> None:
        self._state_files.write_keys(self.keyring)
        self._event_log.on_keys(event)

    def _on_socket_trouble(self, trouble: SocketTrouble) -> None:
        if self._driver.closed:
            return
        node = self.node
        if trouble.kind in ("refused", "unreachable") and trouble.address is not None:
            self.handlers.network.probing.on_refused(trouble.link, trouble.address, trouble.reason)
            self._driver.call_core(node.on_refused, trouble.link, trouble.address, trouble.path_reason, trouble.sure)
        elif trouble.kind == "too_big" and trouble.address is not None:
            self._driver.call_core(node.on_too_big, trouble.link, trouble.address, trouble.size, trouble.sure)
        elif trouble.kind in ("bound", "unbound"):
            unbound = trouble.kind == "unbound"
            (self._log.warning if unbound else self._log.info)(f"link {trouble.link}: {trouble.reason}")
            self._driver.call_core(node.set_link_down, trouble.link, trouble.reason if unbound else None)

    def _on_write_error(self, path: Path, reason: str) -> None:
        self._log.error(f"cannot write {path}: {reason}; retrying every second")
        if path == self._options.config:
            self._config_file.on_write_error(reason)

    # -- configuration, and services for the handlers --------------------------------------------------------

    def read_config(self) -> bytes:
        """Return the content of the configuration file. Raises ClusterError."""
        try:
            return self._options.config.read_bytes()
        except OSError as error:
            raise ClusterError(f"cannot read {self._options.config}: {error.strerror}") from error

    async def rewrite_config(self, dry_run: bool) -> Rewritten:
        """Replace the configuration file with the active configuration. Raises ClusterError."""
        return await self._config_file.rewrite(dry_run)

    def read_state(self, name: str) -> bytes | None:
        """Return the content of a state file, or None if it is missing or unreadable. This call blocks."""
        return read_state_file(self._options.state / name, self._log)

    def write_state(self, name: str, data: bytes, done: Callable[[], None] | None = None) -> None:
        """Replace a state file in the background.

        done: called once the file is on disk.
        """
        self._state_files.write(name, data, done)

    def list_programs(self) -> Programs:
        return self.programs.describe()

    def send_probes(self, link: LinkId, address: Address, run: list[bytes]) -> None:
        """Send network measurement datagrams from the port that the cluster uses."""
        self._sockets.send_probes(link, address, run)

    def config_refused(self, reasons: tuple[str, ...]) -> None:
        """Log why a change to corosync.conf in the tree was refused."""
        self._event_log.on_config_refused(reasons)
        self._write_history("admin", f"corosync.conf not changed: {reasons[0][:500]}", warn=True)

    def config_written(self, version: int) -> None:
        """Record in the cluster log that a local program changed corosync.conf in the tree."""
        self.handlers.local.log_as_daemon(
            f"configuration version {version} is active: corosync.conf was changed in /etc/pve"
        )

    def _on_hangup(self) -> None:
        self._loop.create_task(self._reload())

    async def _reload(self) -> None:
        self._notify.reloading(time.monotonic_ns() // 1000)
        try:
            await self.handlers.admin.reload()
        except ConfigRefused as error:
            for line in error.problems or (str(error),):
                self._log.error(f"config: reload failed: {line}")
        self._notify.ready(self._event_log.status)

    def _bindings(self, resolve: Resolve) -> dict[LinkId, Address]:
        if self.node.active_config.config.standalone:  # there are no other nodes
            return {}
        return {link: address for (node, link), address in resolve.items() if node == self.node.me}

    # -- lab, clock, watchdog --------------------------------------------------------------------------------

    def set_cuts(self, cuts: list[Cut], delays: list[Delay]) -> None:
        """Cut or delay links between the nodes of a lab, or to its arbiter."""
        from clusterd.daemon import lab_cuts  # only labs need it

        me, resolve = self.node.me, self.node.active_config.resolve
        self._sockets.set_cuts(lab_cuts.cut_paths(cuts, me, resolve))
        self._arbiter.line.set_cut(*lab_cuts.cut_from_arbiter(cuts, me))
        trips = lab_cuts.round_trips(delays, me)
        self._delay_line.delays = lab_cuts.delayed_paths(trips, resolve)
        self._arbiter.line.round_trip = trips.get(ARBITER, 0.0)

    async def discarded(self) -> list[DiscardedItem]:
        """Return the list of quarantined items.

        The list is read from disk, because commands can also add items. Raises Refused if it cannot be read.
        """
        try:
            return await self._loop.run_in_executor(None, self._store.discarded)
        except OSError as error:
            raise Refused(f"cannot read the quarantined data: {error.strerror}") from None

    async def verify_store(self) -> Verification:
        """Verify the store's files on disk, and repair any damage. Raises Refused if the check cannot run."""
        return await self._verifier.verify()

    async def read_discarded(self, ident: str, path: str) -> Quarantined:
        """Return the list of files in a quarantined item, or the content of the file at `path`.

        Raises Refused if the item cannot be read.
        """
        return await self._quarantine.read(ident, path)

    def _on_clock_jump(self, seconds: float) -> None:
        """Renew the session keys after the wall clock has jumped.

        The cause may be a restored snapshot, whose packet counters may already have been used.
        """
        if not self._driver.closed:
            self._log.warning(f"clock jumped by {seconds:+.1f} s: renewing session keys with all nodes")
            self.node.renew_keys(self._driver.input_time)
            self._periodic.check_certificates_soon()

    def _watch_generation(self) -> None:
        if has_generation_id():
            try:
                self._forks = ForkWatch(self._loop, self._on_forked)
            except OSError as error:
                text = f"cannot watch this virtual machine's generation ID: {error.strerror}"
                self._log.warning(f"{text}; restart clusterd after restoring a memory snapshot")

    def _on_forked(self, sure: bool) -> None:
        """Restart the daemon if this virtual machine was cloned or restored from a memory snapshot.

        In either case, the state in memory is stale. Packet counters would be reused, the ring has changed, and
        the disk may differ from what the process expects. The quorum lease has expired, although it looks valid
        by the restored clock (docs/reference/guarantees.md, Q4). A new process relies only on the data on its disk,
        which the other nodes check.

        sure: False if it is uncertain that this has happened, because the kernel may just have lost a notification.
              Then only the session keys are renewed. That averts the main danger, the reuse of packet counters.
        """
        if sure:
            self._log.warning("virtual machine was restored from a snapshot or cloned: restarting from disk")
            os._exit(1)
        self._log.warning(
            "virtual machine may have been restored from a snapshot: renewing session keys with all nodes"
        )
        self._driver.call_core(self.node.renew_keys)

    def _on_restored(self, reporters: list[str]) -> None:
        """Restart the daemon, because peers have detected that this machine was restored from a memory snapshot.

        The peers have received messages that this process has no record of sending. This check catches restores
        that the hypervisor does not report.
        """
        text = f"virtual machine was restored from a memory snapshot (detected by {', '.join(reporters)})"
        self._log.warning(f"{text}: restarting from disk")
        os._exit(1)
