"""Create, start and stop a local cluster: N institutions in one folder, each with its own process.

    DIR/genesis.json       needed for offline verification
    DIR/clock.json         the simulated clock's offset, if time was advanced
    DIR/node-0 … node-N-1  one folder for each node, which also has `pid` and `node.log`

All of a cluster's state is in these files, so no supervisor process is needed. A cluster is built in a temporary
sibling folder and then renamed, so its creation is atomic.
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
from consilium.client.wallet.file import LOCAL_COST, ROOT_BYTES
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
from consilium.config.sections.node import Peer
from consilium.config.sections.values import host_and_port
from consilium.config.simulated_clock import CLOCK_FILE, clock_environment, on_loopback, reach
from consilium.contracts.people import choices
from consilium.ledger.errors import DETAIL_CHARS_MAX, Refused
from consilium.ledger.genesis import Genesis, genesis_to_json
from consilium.ledger.validators import VALIDATORS_MAX
from consilium.node.membership.genesis import ceremony as founding, terms
from consilium.node.membership.genesis.ceremony import FoundingCard, NodeEndpoints
from consilium.runtime import files
from consilium.runtime.clock import ForwardClock, begin_clock, wall_ms
from consilium.runtime.net.ports import LOOPBACK, Reservation, is_free, reserve_node_ports
from consilium.runtime.retry import Retry
from consilium.runtime.threads import entered
from consilium.testkit.cluster import processes, readiness
from consilium.testkit.cluster.processes import ProcessMark

PASSPHRASE_BYTES: Final = 32
HOST_P2P_PORT: Final = 7100
START_TIMEOUT_S: Final = 60.0
STOP_TIMEOUT_S: Final = 20.0
CLOCK_TIMEOUT_S: Final = 30.0
STATUS_TIMEOUT_S: Final = 2.0
HEALTH_TIMEOUT_S: Final = 2.0
HEALTH_POLL: Final = Retry(first_s=0.1, max_s=0.2)
"""Readiness is polled, because a node is a separate process."""


@dataclass(frozen=True, slots=True)
class NodeFolder:
    """The folder of one node in a local cluster."""

    index: int
    path: Path

    @property
    def name(self) -> str:
        """The folder's name, `node-0`."""
        return self.path.name

    def config(self) -> Config:
        """Load the node's configuration, ignoring environment variables. Raises Refused `config.*`."""
        return load_config(self.path / CONFIG_FILE, {})

    def running(self) -> ProcessMark | None:
        """Return the node's process, or None if it is not running."""
        return processes.running(self.path)

    def card(self) -> FoundingCard:
        """Return the institution's public validator descriptor."""
        return founding.read_card(self.path / CARD_FILE)

    def institution(self) -> Wallet:
        """Open the institution's wallet. A local cluster stores the passphrase in the same folder."""
        return wallets.load(self.path / WALLET_FILE, files.read_secret(self.path / PASSPHRASE_FILE))

    def url(self) -> str:
        """Return the node's RPC address. Raises Refused `rpc.unreachable` if the node is not running."""
        return rpc_url(self.config())

    def token(self) -> str:
        """Return the token for the node's privileged RPC methods."""
        return files.load_token(self.config().token_path)


@dataclass(frozen=True, slots=True)
class NodeReport:
    """One row of the cluster's status table. `status` is None if the node did not respond."""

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
    places: Sequence[NodeEndpoints] | None = None,
    decided: Mapping[str, Any] = terms.NO_CHANGES,
    sharing: choices.Default | None = None,
    names: Sequence[str] = (),
    begins_ms: int | None = None,
    progress: Callable[[str], None] = lambda step: None,
) -> list[NodeFolder]:
    """Create a network of `nodes` institutions in a new or empty folder.

    The institutions' ids ascend in node order, so a patient's default custodians are the enrolling node and the next
    ones.

    Args:
        hosts: A host name pattern such as `node-{}`. Each node then listens on all interfaces, at HOST_P2P_PORT and
            HOST_RPC_PORT. By default, nodes listen on loopback at ports that the system assigns.
        settings: Extra configuration keys for every node, by section.
        ports: Two reserved ports for each node, to use instead of assigned ones.
        places: The addresses and settings of each node. They replace `hosts`, `settings` and `ports`.
        decided: Network settings that differ from `terms.local_terms`, by name.
        sharing: The default for sharing, with every institution as a provider. None leaves it to a vote.
        names: The institutions' names. The default is the name of each node's folder.
        begins_ms: The genesis time in Unix milliseconds, from which the cluster's clock runs. It requires loopback.

    Raises:
        Refused: `founding.folder_taken`, `founding.bad_cards`, `founding.bad_terms`, `config.*` or `clock.*`.
    """
    if not 1 <= nodes <= VALIDATORS_MAX:
        raise Refused("founding.bad_cards", f"a network needs 1 to {VALIDATORS_MAX} nodes, not {nodes}")
    founding.make_empty(folder)
    staging_folder = folder.parent / f".{folder.name}.{secrets.token_hex(4)}"
    staging_folder.mkdir(mode=0o700)
    try:
        with Reservation(0 if hosts or ports or places else 2 * nodes) as reservation:
            endpoints = places or _default_endpoints(nodes, hosts, ports or reservation.ports, settings or {})
            _build(staging_folder, network, endpoints, decided, sharing, names, begins_ms, progress)
        staging_folder.rename(folder)
    except BaseException:
        shutil.rmtree(staging_folder, ignore_errors=True)
        raise
    return open_cluster(folder)


def open_cluster(folder: Path) -> list[NodeFolder]:
    """Return the nodes in a cluster's folder. Raises Refused `cluster.missing`."""
    paths_by_name = {path.name: path for path in folder.glob("node-*") if (path / CONFIG_FILE).is_file()}
    nodes = [NodeFolder(index, folder / f"node-{index}") for index in range(len(paths_by_name))]
    if (
        not nodes
        or not (folder / GENESIS_FILE).is_file()
        or any(node.name not in paths_by_name for node in nodes)
    ):
        raise Refused("cluster.missing", str(folder))
    return nodes


def cluster_genesis(folder: Path) -> Genesis:
    """Return the cluster's genesis document."""
    return founding.read_genesis(folder / GENESIS_FILE)


async def start_cluster(
    folder: Path,
    *,
    only: Sequence[int] | None = None,
    timeout_s: float = START_TIMEOUT_S,
    progress: Callable[[str], None] = lambda step: None,
) -> list[NodeFolder]:
    """Start the stopped nodes, or `only` some, as detached processes. Return them once healthy and connected.

    If a node exits or is not healthy in time, all nodes started here are stopped again.

    Raises:
        Refused: `cluster.node_died` or `cluster.not_ready`, with the node's name and the end of its log.
    """
    nodes = open_cluster(folder)
    selected_nodes = [node for node in nodes if only is None or node.index in only]
    stopped_nodes = [node for node in selected_nodes if node.running() is None]
    await asyncio.to_thread(_reassign_taken_ports, nodes, stopped_nodes)
    async with entered(
        lambda: reserve_node_ports([address for node in stopped_nodes for address in _ports(node.config())])
    ):
        await _start_all(folder, stopped_nodes, timeout_s, progress)
    return stopped_nodes


async def _start_all(
    folder: Path, nodes: Sequence[NodeFolder], timeout_s: float, progress: Callable[[str], None]
) -> None:
    async def statuses() -> list[readiness.Status]:
        return [report.status for report in await cluster_status(folder) if report.status is not None]

    async def wait_ready(node: NodeFolder) -> None:
        await wait_healthy(node, processes_by_index[node.index])
        progress(f"{node.name} is ready")

    processes_by_index: dict[int, ProcessMark] = {}
    try:
        for node in nodes:
            forget_ports(node.config())
            processes_by_index[node.index] = processes.start_node(
                node.path, owned=False, environment=clock_environment(folder, node.config())
            ).mark
        progress(f"{len(nodes)} {'process' if len(nodes) == 1 else 'processes'} started")
        # Watch all nodes at once: the first cannot become healthy if too many of the others have exited.
        waits = [asyncio.create_task(wait_ready(node)) for node in nodes]
        try:
            async with asyncio.timeout(timeout_s):
                await asyncio.gather(*waits)
        finally:
            for wait in waits:
                wait.cancel()
            await asyncio.gather(*waits, return_exceptions=True)
        await readiness.wait_connected(statuses)
    except BaseException as error:
        await asyncio.shield(
            _end_all(
                [(node, processes_by_index[node.index]) for node in nodes if node.index in processes_by_index]
            )
        )
        if isinstance(error, TimeoutError):
            slow_node = next((node for node in nodes if not _has_recorded_ports(node.config())), nodes[0])
            log_tail = processes.log_tail(slow_node.path)
            raise Refused(
                "cluster.not_ready", f"{slow_node.name} is not healthy after {timeout_s:g} s\n{log_tail}"
            ) from None
        raise


async def stop_cluster(
    folder: Path, *, only: Sequence[int] | None = None, timeout_s: float = STOP_TIMEOUT_S
) -> list[tuple[NodeFolder, bool]]:
    """Stop the running nodes, or `only` some, and kill those that outlast the timeout.

    Return each node with a flag that is true if it stopped gracefully.
    """
    selected_nodes = [node for node in open_cluster(folder) if only is None or node.index in only]
    running_nodes = [(node, process) for node in selected_nodes if (process := node.running()) is not None]
    return await _end_all(running_nodes, timeout_s)


async def cluster_status(folder: Path) -> list[NodeReport]:
    """Request the status of all nodes concurrently."""
    return list(await asyncio.gather(*(_report(node) for node in open_cluster(folder))))


def cluster_clock(folder: Path) -> ForwardClock:
    """Return the cluster's simulated clock.

    Raises:
        Refused: `cluster.missing` or `clock.*`; `clock.real_network` if a node is not on loopback.
    """
    for node in open_cluster(folder):
        if not on_loopback(node.config()):
            raise Refused("clock.real_network", str(folder))
    return ForwardClock(folder / CLOCK_FILE, cluster_genesis(folder).chain_id)


async def reach_time(folder: Path, time_ms: int, timeout_s: float = CLOCK_TIMEOUT_S) -> None:
    """Wait until every running node has a block at or after this time. Raises Refused `clock.not_followed`."""
    genesis = cluster_genesis(folder)
    running_nodes = [node for node in open_cluster(folder) if node.running() is not None]
    async with contextlib.AsyncExitStack() as stack:
        sessions = []
        for node in running_nodes:
            rpc = await stack.enter_async_context(RpcClient(node.url()))
            sessions.append(Session(rpc, genesis, node.institution()))
        try:
            async with asyncio.timeout(timeout_s):
                await reach(sessions, time_ms)
        except TimeoutError:
            raise Refused("clock.not_followed", f"no block had the new time after {timeout_s:g} s") from None


async def wait_healthy(node: NodeFolder, process: ProcessMark, *, only_answering: bool = False) -> None:
    """Wait until a newly started node reports that it is healthy. The caller sets the timeout.

    With `only_answering`, any HTTP response is enough.

    Raises:
        Refused: `cluster.node_died`, with the end of the node's log.
    """
    timeout = aiohttp.ClientTimeout(total=HEALTH_TIMEOUT_S)
    config = node.config()  # Reading it costs more than a health request.
    async with aiohttp.ClientSession(timeout=timeout) as session:
        async for _ in HEALTH_POLL.schedule():
            if await _is_healthy(session, config, only_answering):
                return
            if not await asyncio.to_thread(lambda: process.alive):
                exit_reason = processes.exit_reason(node.path, DETAIL_CHARS_MAX - len(node.name) - 1)
                raise Refused("cluster.node_died", f"{node.name}\n{exit_reason}")


def forget_ports(config: Config) -> None:
    """Delete the file in which the node's last run recorded its ports."""
    config.ports_path.unlink(missing_ok=True)


def _default_endpoints(
    node_count: int, host_pattern: str | None, ports: Sequence[int], settings: Mapping[str, Mapping[str, Any]]
) -> list[NodeEndpoints]:
    if host_pattern is not None:
        if node_count > 1 and host_pattern.format("0") == host_pattern.format("1"):
            raise Refused(
                "founding.bad_address",
                f"{host_pattern!r} must contain {{}} as a placeholder for the node's number",
            )
        return [
            NodeEndpoints(
                f"{host_pattern.format(index)}:{HOST_P2P_PORT}",
                (ALL_INTERFACES, HOST_P2P_PORT),
                (ALL_INTERFACES, HOST_RPC_PORT),
                settings=settings,
            )
            for index in range(node_count)
        ]
    return [
        NodeEndpoints(
            f"{LOOPBACK}:{ports[2 * index]}",
            (LOOPBACK, ports[2 * index]),
            (LOOPBACK, ports[2 * index + 1]),
            settings=settings,
        )
        for index in range(node_count)
    ]


def _build(
    folder: Path,
    network_name: str,
    endpoints: Sequence[NodeEndpoints],
    network_settings: Mapping[str, Any],
    sharing: choices.Default | None,
    names: Sequence[str],
    begins_ms: int | None,
    progress: Callable[[str], None],
) -> None:
    # This import loads the whole node, which the other functions here do not need.
    from consilium.node.stores.disk import init_stores

    root_secrets = [secrets.token_bytes(ROOT_BYTES) for _ in endpoints]
    root_secrets.sort(key=lambda root_secret: Wallet.of_root(root_secret).identity)
    descriptors = []
    for index, node_endpoints in enumerate(endpoints):
        path = folder / f"node-{index}"
        passphrase = secrets.token_hex(PASSPHRASE_BYTES)
        descriptors.append(
            founding.make_folder(
                path,
                names[index] if names else path.name,
                node_endpoints,
                passphrase,
                passphrase_file=PASSPHRASE_FILE,
                cost=LOCAL_COST,
                root=root_secrets[index],
            )
        )
        files.create_secret(path / PASSPHRASE_FILE, passphrase)
        progress(f"{path.name}: keys")
    network_terms = terms.local_terms(
        [descriptor.institution for descriptor in descriptors], network_settings, sharing
    )
    genesis = founding.build_genesis(
        network_name, descriptors, wall_ms() if begins_ms is None else begins_ms, network_terms
    )
    files.write_atomically(folder / GENESIS_FILE, genesis_to_json(genesis))
    configs = [
        founding.join(folder / f"node-{index}", genesis, descriptors, {}) for index in range(len(endpoints))
    ]
    if begins_ms is not None:
        if not all(on_loopback(config) for config in configs):
            raise Refused("clock.real_network", "only a cluster on loopback can start at a simulated time")
        begin_clock(folder / CLOCK_FILE, genesis.chain_id, begins_ms)
    for index, config in enumerate(configs):
        init_stores(config, is_first_join=True)
        progress(f"node-{index}: stores")
    _deal_tag_key(genesis.chain_id, configs)


def _deal_tag_key(chain_id: bytes, configs: Sequence[Config]) -> None:
    """Generate the shared key for patient discovery, with a threshold of half the institutions."""
    from consilium.node.services.patient_index.key_file import PATIENTS_FOLDER, write_deals

    node_wallets = [
        wallets.load(
            config.folder / config.custodian.wallet_file,
            files.read_secret(config.folder / config.custodian.passphrase_file),
        )
        for config in configs
    ]
    institution_wallets = node_wallets[:CUSTODIANS_MAX]
    plan = tag_keys.plan(
        chain_id, [wallet.identity for wallet in institution_wallets], (len(institution_wallets) + 1) // 2
    )
    keys_by_identity = {wallet.identity: wallet.encryption_public for wallet in institution_wallets}
    recipients = [keys_by_identity[member] for member in plan.members]
    deals = [
        tag_keys.make_deal(plan, wallet.identity, wallet.signing, recipients)
        for wallet in institution_wallets
    ]
    for config, wallet in zip(configs, node_wallets, strict=True):
        write_deals(config.data_dir / PATIENTS_FOLDER, deals, wallet)


def _reassign_taken_ports(nodes: Sequence[NodeFolder], starting_nodes: Sequence[NodeFolder]) -> None:
    """Assign new ports to a stopped cluster if other programs have taken its ports.

    Raises Refused `cluster.port_taken` if some nodes are running, because they know the old addresses.
    """
    blocked_nodes = [node for node in starting_nodes if not _ports_free(node.config())]
    if not blocked_nodes:
        return
    if len(starting_nodes) < len(nodes):
        raise Refused("cluster.port_taken", _describe_taken_port(blocked_nodes[0]))
    with Reservation(2 * len(blocked_nodes)) as reservation:
        for index, node in enumerate(blocked_nodes):
            p2p_port, rpc_port = reservation.ports[2 * index : 2 * index + 2]
            change_config(node.path / CONFIG_FILE, {"p2p.port": str(p2p_port), "rpc.port": str(rpc_port)}, {})
    peers = [_peer(node) for node in nodes]
    for node, own_peer in zip(nodes, peers, strict=True):
        write_peers(node.config().peers_path, [peer for peer in peers if peer is not own_peer])


def _describe_taken_port(node: NodeFolder) -> str:
    """Describe which port is in use and by which process. This scans all processes, so use it only for errors."""
    from consilium.config.port_owners import describe_port_conflict

    config = node.config()
    listeners = ((config.p2p, "for nodes"), (config.rpc, "of the RPC"))
    conflicts = [
        describe_port_conflict(section.port, port_label)
        for section, port_label in listeners
        if section.port and not is_free(section.host, section.port)
    ]
    return f"{node.name}: {conflicts[0]}" if conflicts else node.name


def _peer(node: NodeFolder) -> Peer:
    """Return a node's current address. Its validator descriptor still has the address from genesis."""
    descriptor, config = node.card(), node.config()
    host, _ = host_and_port(descriptor.address)
    return Peer(key=descriptor.node_key, address=f"{host}:{config.p2p.port}", name=descriptor.name)


def _ports_free(config: Config) -> bool:
    return all(is_free(host, port) for host, port in _ports(config))


def _ports(config: Config) -> list[tuple[str, int]]:
    """Return the addresses that a node is configured to listen on, except those with system-assigned ports."""
    return [(section.host, section.port) for section in (config.p2p, config.rpc) if section.port]


async def _is_healthy(session: aiohttp.ClientSession, config: Config, only_answering: bool) -> bool:
    if not _has_recorded_ports(config):
        return False
    with contextlib.suppress(aiohttp.ClientError, TimeoutError, OSError):
        async with session.get(f"{rpc_url(config)}/healthz", ssl=False) as response:
            return only_answering or response.status == 200
    return False


def _has_recorded_ports(config: Config) -> bool:
    """Return whether the node has recorded its listening ports."""
    return config.ports_path.exists()


async def _end_all(
    running_nodes: Sequence[tuple[NodeFolder, ProcessMark]], timeout_s: float = STOP_TIMEOUT_S
) -> list[tuple[NodeFolder, bool]]:
    graceful_flags = await asyncio.gather(
        *(asyncio.to_thread(process.end, timeout_s) for _, process in running_nodes)
    )
    for node, _ in running_nodes:
        processes.forget(node.path)
        with contextlib.suppress(Refused):
            forget_ports(node.config())
    return [
        (node, was_graceful) for (node, _), was_graceful in zip(running_nodes, graceful_flags, strict=True)
    ]


async def _report(node: NodeFolder) -> NodeReport:
    process = node.running()
    if process is None:
        return NodeReport(node.index, node.name, None, None, None, "stopped")
    try:
        url = node.url()
    except Refused:
        return NodeReport(node.index, node.name, process.pid, None, None, "starting")
    try:
        async with RpcClient(url, timeout_s=STATUS_TIMEOUT_S, tls=own_tls(node.config())) as rpc:
            return NodeReport(node.index, node.name, process.pid, url, await rpc.status(), None)
    except Refused as refusal:
        return NodeReport(node.index, node.name, process.pid, url, None, refusal.code)
