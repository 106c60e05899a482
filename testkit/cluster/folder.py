"""A local cluster: N institutions in one folder, a real process each.

    DIR/genesis.json       what offline verification needs
    DIR/clock.json         how far time was put forward, once it was: see clock.py
    DIR/node-0 … node-N-1  a node's folder each, see founding/network.py; also `pid` and `node.log`

Everything that is known about a cluster stands in its files: a command that starts, shows or stops it needs no
other program to be alive. Creating happens beside the place and is moved there in one step, so that a folder is a whole
cluster or none.
"""

from __future__ import annotations

import asyncio
import contextlib
import secrets
import shutil
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

import aiohttp

from consilium.client import wallet as wallets
from consilium.client.crypto import tag_keys
from consilium.client.crypto.sharing import CUSTODIANS_MAX
from consilium.client.rpc import RpcClient
from consilium.client.session import Session
from consilium.client.wallet import Wallet
from consilium.client.wallet.file import LOCAL_COST
from consilium.config.addresses import (
    ALL_INTERFACES as ALL_INTERFACES,
    GENESIS_FILE as GENESIS_FILE,
    HOST_RPC_PORT as HOST_RPC_PORT,
    own_tls,
    rpc_url as rpc_url,
)
from consilium.config.editor import change_config
from consilium.config.layout import CARD_FILE, CONFIG_FILE, PASSPHRASE_FILE, WALLET_FILE
from consilium.config.loader import Config, load_config, write_peers
from consilium.config.sections import Peer, host_and_port
from consilium.config.simulated_clock import CLOCK_FILE, clock_environment, on_loopback, reach
from consilium.ledger.errors import DETAIL_CHARS_MAX, Refused
from consilium.ledger.genesis import Genesis, genesis_to_json
from consilium.ledger.validators import VALIDATORS_MAX
from consilium.node.membership.genesis import ceremony as founding, terms
from consilium.node.membership.genesis.ceremony import FoundingCard, Place
from consilium.runtime import files
from consilium.runtime.clock import ForwardClock, begin_clock, wall_ms
from consilium.runtime.net.ports import LOOPBACK, Reservation, held_for_nodes, is_free
from consilium.runtime.retry import Retry
from consilium.runtime.threads import entered
from consilium.testkit.cluster import processes
from consilium.testkit.cluster.processes import ProcessMark

PASSPHRASE_BYTES: Final = 32
HOST_P2P_PORT: Final = 7100
START_TIMEOUT_S: Final = 60.0
STOP_TIMEOUT_S: Final = 20.0
CLOCK_TIMEOUT_S: Final = 30.0
STATUS_TIMEOUT_S: Final = 2.0
HEALTH_TIMEOUT_S: Final = 2.0
HEALTH_POLL: Final = Retry(first_s=0.05)
"""A node is another process: whether it is ready can only be asked."""


@dataclass(frozen=True, slots=True)
class NodeFolder:
    """One node of a local cluster, as its files tell."""

    index: int
    path: Path

    @property
    def name(self) -> str:
        """The folder's name, `node-0`."""
        return self.path.name

    def config(self) -> Config:
        """Its configuration, without what the environment says to one node. Raises Refused `config.*`."""
        return load_config(self.path / CONFIG_FILE, {})

    def running(self) -> ProcessMark | None:
        """Its process, if one runs."""
        return processes.running(self.path)

    def card(self) -> FoundingCard:
        """What its institution made public."""
        return founding.read_card(self.path / CARD_FILE)

    def institution(self) -> Wallet:
        """The wallet of its institution, which a local cluster keeps with its passphrase."""
        return wallets.load(self.path / WALLET_FILE, files.read_secret(self.path / PASSPHRASE_FILE))

    def url(self) -> str:
        """Its RPC's address. Raises Refused `rpc.unreachable` where it does not run."""
        return rpc_url(self.config())

    def token(self) -> str:
        """The token of its RPC's privileged methods."""
        return files.load_token(self.config().token_path)


@dataclass(frozen=True, slots=True)
class NodeReport:
    """A node for the status table; `status` is its own answer, None where it gave none."""

    index: int
    name: str
    pid: int | None
    rpc: str | None
    status: dict[str, Any] | None
    error: str | None


def create_cluster(
    folder: Path,
    nodes: int,
    *,
    network: str = "local",
    hosts: str | None = None,
    settings: Mapping[str, Mapping[str, Any]] | None = None,
    ports: Sequence[int] | None = None,
    places: Sequence[Place] | None = None,
    decided: Mapping[str, Any] = terms.NO_CHANGES,
    names: Sequence[str] = (),
    begins_ms: int | None = None,
    progress: Callable[[str], None] = lambda step: None,
) -> list[NodeFolder]:
    """Found a network of `nodes` institutions in a new or empty folder.

    Without `hosts` all nodes listen on loopback, at ports that the system gave. With `hosts`, such as `node-{}`, each
    is meant for a host or container of this name, and listens there on all interfaces, at HOST_P2P_PORT and
    HOST_RPC_PORT. `settings` are further keys of every configuration, by section; `ports` are 2 * nodes ports that the
    caller has reserved, to be used in place of the system's; `places`, one of each node, take the place of all three.
    `decided` are settings of the network that differ from those of `terms.local_terms`, by name. `names` are those of
    the institutions, one each; without them an institution is called as its node's folder. `begins_ms` (ms since 1970)
    founds it at another time than this machine's, from which its clock goes on: on loopback alone.

    Raises Refused `founding.folder_taken`, `founding.bad_cards`, `founding.bad_terms`, `config.*`, `clock.*`.
    """
    if not 1 <= nodes <= VALIDATORS_MAX:
        raise Refused("founding.bad_cards", f"{nodes} nodes; a network has 1 to {VALIDATORS_MAX}")
    founding.make_empty(folder)
    building = folder.parent / f".{folder.name}.{secrets.token_hex(4)}"
    building.mkdir(mode=0o700)
    try:
        with Reservation(0 if hosts or ports or places else 2 * nodes) as reserved:
            chosen = places or _places(nodes, hosts, ports or reserved.ports, settings or {})
            _build(building, network, chosen, decided, names, begins_ms, progress)
        building.rename(folder)
    except BaseException:
        shutil.rmtree(building, ignore_errors=True)
        raise
    return open_cluster(folder)


def open_cluster(folder: Path) -> list[NodeFolder]:
    """The nodes of a cluster's folder. Raises Refused `cluster.missing`."""
    found = {path.name: path for path in folder.glob("node-*") if (path / CONFIG_FILE).is_file()}
    nodes = [NodeFolder(index, folder / f"node-{index}") for index in range(len(found))]
    if not nodes or not (folder / GENESIS_FILE).is_file() or any(node.name not in found for node in nodes):
        raise Refused("cluster.missing", str(folder))
    return nodes


def cluster_genesis(folder: Path) -> Genesis:
    """The cluster's genesis document."""
    return founding.read_genesis(folder / GENESIS_FILE)


async def start_cluster(
    folder: Path,
    *,
    only: Sequence[int] | None = None,
    timeout_s: float = START_TIMEOUT_S,
    progress: Callable[[str], None] = lambda step: None,
) -> list[NodeFolder]:
    """Start the nodes that do not run (`only` these), on their own, and wait until each answers that it is healthy.

    Returns those that were started. Where one dies or is not healthy in time, those started here are stopped again,
    and Refused `cluster.node_died` or `cluster.not_ready` says which, with the end of its log.
    """
    nodes = open_cluster(folder)
    chosen = [node for node in nodes if only is None or node.index in only]
    starting = [node for node in chosen if node.running() is None]
    await asyncio.to_thread(_settle_ports, nodes, starting)
    async with entered(lambda: held_for_nodes([one for node in starting for one in _ports(node.config())])):
        await _start_all(folder, starting, timeout_s, progress)
    return starting


async def _start_all(
    folder: Path, starting: Sequence[NodeFolder], timeout_s: float, progress: Callable[[str], None]
) -> None:
    marks: dict[int, ProcessMark] = {}
    try:
        for node in starting:
            forget_ports(node.config())
            marks[node.index] = processes.start_node(
                node.path, owned=False, environment=clock_environment(folder, node.config())
            ).mark
        progress(f"{len(starting)} {'process' if len(starting) == 1 else 'processes'} started")
        async with asyncio.timeout(timeout_s):
            for node in starting:
                await wait_healthy(node, marks[node.index])
                progress(f"{node.name} is ready")
    except BaseException as error:
        await asyncio.shield(
            _end_all([(node, marks[node.index]) for node in starting if node.index in marks])
        )
        if isinstance(error, TimeoutError):
            slow = next((node for node in starting if not _answers(node.config())), starting[0])
            tail = processes.log_tail(slow.path)
            raise Refused(
                "cluster.not_ready", f"{slow.name} is not healthy after {timeout_s:g} s\n{tail}"
            ) from None
        raise


async def stop_cluster(
    folder: Path, *, only: Sequence[int] | None = None, timeout_s: float = STOP_TIMEOUT_S
) -> list[tuple[NodeFolder, bool]]:
    """Stop the nodes that run (`only` these): asked first, forced after the time. Returns each and whether it went by
    itself."""
    chosen = [node for node in open_cluster(folder) if only is None or node.index in only]
    pairs = [(node, mark) for node in chosen if (mark := node.running()) is not None]
    return await _end_all(pairs, timeout_s)


async def cluster_status(folder: Path) -> list[NodeReport]:
    """Ask every node, at the same time, how it is."""
    return list(await asyncio.gather(*(_report(node) for node in open_cluster(folder))))


def cluster_clock(folder: Path) -> ForwardClock:
    """The clock that a cluster's nodes follow. Raises Refused `cluster.missing`, `clock.*`: `clock.real_network` where
    they are not on loopback."""
    for node in open_cluster(folder):
        if not on_loopback(node.config()):
            raise Refused("clock.real_network", str(folder))
    return ForwardClock(folder / CLOCK_FILE, cluster_genesis(folder).chain_id)


async def reach_time(folder: Path, time_ms: int, timeout_s: float = CLOCK_TIMEOUT_S) -> None:
    """Wait until all nodes that run have a block of this time. Raises Refused `clock.not_followed`."""
    genesis = cluster_genesis(folder)
    running = [node for node in open_cluster(folder) if node.running() is not None]
    async with contextlib.AsyncExitStack() as stack:
        sessions = []
        for node in running:
            rpc = await stack.enter_async_context(RpcClient(node.url()))
            sessions.append(Session(rpc, genesis, node.institution()))
        try:
            async with asyncio.timeout(timeout_s):
                await reach(sessions, time_ms)
        except TimeoutError:
            raise Refused("clock.not_followed", f"no block of the new time in {timeout_s:g} s") from None


async def wait_healthy(node: NodeFolder, mark: ProcessMark, *, only_answering: bool = False) -> None:
    """Wait until a node that was just started says that it serves and follows the chain, or `only_answering`: says
    anything at all; the caller sets the time.

    Raises Refused `cluster.node_died` with the end of its log.
    """
    timeout = aiohttp.ClientTimeout(total=HEALTH_TIMEOUT_S)
    config = node.config()  # once: to read it costs more than to ask
    async with aiohttp.ClientSession(timeout=timeout) as session:
        async for _ in HEALTH_POLL.schedule():
            if await _is_healthy(session, config, only_answering):
                return
            if not await asyncio.to_thread(lambda: mark.alive):
                said = processes.last_words(node.path, DETAIL_CHARS_MAX - len(node.name) - 1)
                raise Refused("cluster.node_died", f"{node.name}\n{said}")


def forget_ports(config: Config) -> None:
    """Remove the ports of the last run, which the next one will write anew."""
    config.ports_path.unlink(missing_ok=True)


def _places(
    nodes: int, hosts: str | None, ports: Sequence[int], settings: Mapping[str, Mapping[str, Any]]
) -> list[Place]:
    if hosts is not None:
        if nodes > 1 and hosts.format("0") == hosts.format("1"):
            raise Refused("founding.bad_address", f"{hosts!r}: needs {{}} where the node's number stands")
        return [
            Place(
                f"{hosts.format(index)}:{HOST_P2P_PORT}",
                (ALL_INTERFACES, HOST_P2P_PORT),
                (ALL_INTERFACES, HOST_RPC_PORT),
                settings=settings,
            )
            for index in range(nodes)
        ]
    return [
        Place(
            f"{LOOPBACK}:{ports[2 * index]}",
            (LOOPBACK, ports[2 * index]),
            (LOOPBACK, ports[2 * index + 1]),
            settings=settings,
        )
        for index in range(nodes)
    ]


def _build(
    folder: Path,
    network: str,
    places: Sequence[Place],
    decided: Mapping[str, Any],
    names: Sequence[str],
    begins_ms: int | None,
    progress: Callable[[str], None],
) -> None:
    # It brings in the whole node, which nobody else here needs.
    from consilium.node.stores.disk import init_stores

    cards = []
    for index, place in enumerate(places):
        path = folder / f"node-{index}"
        passphrase = secrets.token_hex(PASSPHRASE_BYTES)
        cards.append(
            founding.make_folder(
                path,
                names[index] if names else path.name,
                place,
                passphrase,
                passphrase_file=PASSPHRASE_FILE,
                cost=LOCAL_COST,
            )
        )
        files.create_secret(path / PASSPHRASE_FILE, passphrase)
        progress(f"{path.name}: keys")
    agreed = terms.local_terms([card.institution for card in cards], decided)
    genesis = founding.found(network, cards, wall_ms() if begins_ms is None else begins_ms, agreed)
    files.write_atomically(folder / GENESIS_FILE, genesis_to_json(genesis))
    configs = [founding.join(folder / f"node-{index}", genesis, cards, {}) for index in range(len(places))]
    if begins_ms is not None:
        if not all(on_loopback(config) for config in configs):
            raise Refused("clock.real_network", "it cannot begin at another time")
        begin_clock(folder / CLOCK_FILE, genesis.chain_id, begins_ms)
    for index, config in enumerate(configs):
        init_stores(config)
        progress(f"node-{index}: stores")
    _deal_tag_key(genesis.chain_id, configs)


def _deal_tag_key(chain_id: bytes, configs: Sequence[Config]) -> None:
    """Let half of the institutions make tags of official numbers together, as all of them would agree on."""
    from consilium.node.services.patient_index.key_file import PATIENTS_FOLDER, write_deals

    owners = [
        wallets.load(
            config.folder / config.custodian.wallet_file,
            files.read_secret(config.folder / config.custodian.passphrase_file),
        )
        for config in configs[:CUSTODIANS_MAX]
    ]
    plan = tag_keys.plan(chain_id, [one.identity for one in owners], (len(owners) + 1) // 2)
    keys = {one.identity: one.encryption_public for one in owners}
    recipients = [keys[member] for member in plan.members]
    deals = [tag_keys.make_deal(plan, one.identity, one.signing, recipients) for one in owners]
    for config in configs:
        write_deals(config.data_dir / PATIENTS_FOLDER, deals)


def _settle_ports(nodes: Sequence[NodeFolder], starting: Sequence[NodeFolder]) -> None:
    """Give new ports to a stopped cluster whose ports were taken by others meanwhile.

    Raises Refused `cluster.port_taken` where other nodes of it run: these know the old addresses.
    """
    taken = [node for node in starting if not _ports_free(node.config())]
    if not taken:
        return
    if len(starting) < len(nodes):
        raise Refused("cluster.port_taken", _taken_port(taken[0]))
    with Reservation(2 * len(taken)) as reserved:
        for place, node in enumerate(taken):
            p2p, rpc = reserved.ports[2 * place : 2 * place + 2]
            change_config(node.path / CONFIG_FILE, {"p2p.port": str(p2p), "rpc.port": str(rpc)}, {})
    peers = [_peer(node) for node in nodes]
    for node, own in zip(nodes, peers, strict=True):
        write_peers(node.config().peers_path, [peer for peer in peers if peer is not own])


def _taken_port(node: NodeFolder) -> str:
    """Which port of a node is taken, and by whom. It takes a look at every process: only for a message."""
    from consilium.config.port_owners import taken

    config = node.config()
    wanted = ((config.p2p, "for nodes"), (config.rpc, "of the RPC"))
    found = [
        taken(place.port, what)
        for place, what in wanted
        if place.port and not is_free(place.host, place.port)
    ]
    return f"{node.name}: {found[0]}" if found else node.name


def _peer(node: NodeFolder) -> Peer:
    """Where a node of this machine is now; its card keeps the address of the founding."""
    card, config = node.card(), node.config()
    host, _ = host_and_port(card.address)
    return Peer(key=card.node_key, address=f"{host}:{config.p2p.port}", name=card.name)


def _ports_free(config: Config) -> bool:
    return all(is_free(host, port) for host, port in _ports(config))


def _ports(config: Config) -> list[tuple[str, int]]:
    """Where a node is to listen, but for what it leaves to the system."""
    return [(place.host, place.port) for place in (config.p2p, config.rpc) if place.port]


async def _is_healthy(session: aiohttp.ClientSession, config: Config, only_answering: bool) -> bool:
    if not _answers(config):
        return False
    with contextlib.suppress(aiohttp.ClientError, TimeoutError, OSError):
        async with session.get(f"{rpc_url(config)}/healthz", ssl=False) as response:
            return only_answering or response.status == 200
    return False


def _answers(config: Config) -> bool:
    """Whether the node has said where it listens."""
    return config.ports_path.exists()


async def _end_all(
    pairs: Sequence[tuple[NodeFolder, ProcessMark]], timeout_s: float = STOP_TIMEOUT_S
) -> list[tuple[NodeFolder, bool]]:
    went = await asyncio.gather(*(asyncio.to_thread(mark.end, timeout_s) for _, mark in pairs))
    for node, _ in pairs:
        processes.forget(node.path)
        with contextlib.suppress(Refused):
            forget_ports(node.config())
    return [(node, by_itself) for (node, _), by_itself in zip(pairs, went, strict=True)]


async def _report(node: NodeFolder) -> NodeReport:
    mark = node.running()
    if mark is None:
        return NodeReport(node.index, node.name, None, None, None, "stopped")
    try:
        url = node.url()
    except Refused:
        return NodeReport(node.index, node.name, mark.pid, None, None, "starting")
    try:
        async with RpcClient(url, timeout_s=STATUS_TIMEOUT_S, tls=own_tls(node.config())) as rpc:
            return NodeReport(node.index, node.name, mark.pid, url, await rpc.status(), None)
    except Refused as refusal:
        return NodeReport(node.index, node.name, mark.pid, url, None, refusal.code)
