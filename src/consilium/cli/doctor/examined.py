"""The data that doctor checks examine: a node's files, its status if it is running, and its peers' responses.

Each value is loaded once, on first use, by the same code that the node uses, so errors have the same messages.
"""

from __future__ import annotations

import asyncio
import contextlib
from functools import cached_property
from pathlib import Path
from typing import Any, Final

from consilium.cli.doctor.machine import Machine
from consilium.cli.doctor.peer_probe import PeerProbeResult
from consilium.cli.doctor.registrations import Authority, Registrations, read_authority, read_registrations
from consilium.client.certified_state import CertifiedState
from consilium.client.rpc import RpcClient
from consilium.config.addresses import own_tls, own_token, rpc_url
from consilium.config.layout import CARD_FILE, node_config
from consilium.config.loader import Config
from consilium.config.node_key_file import open_node_key
from consilium.config.port_owners import node_processes
from consilium.config.sections.node import Peer
from consilium.contracts.network.ballot import RETIRED, newest_key
from consilium.ledger.crypto import SigningKey
from consilium.ledger.errors import Refused
from consilium.ledger.genesis import Genesis
from consilium.node.membership.genesis.ceremony import read_card
from consilium.node.stores.disk import CHAIN_FOLDER, FOLDERS, read_genesis
from consilium.runtime.files import exists, load_node_public_key
from consilium.runtime.locks import folder_lock

STATUS_TIMEOUT_S: Final = 3.0


class ExaminedNode:
    """A node under examination. `folder` is kept as the user typed it, for use in suggested commands.

    `is_pilot` applies a pilot's requirements even if the member does not have that preset.
    """

    def __init__(self, folder: Path, machine: Machine | None = None, *, is_pilot: bool = False) -> None:
        self.is_pilot = is_pilot
        self.folder = folder
        self.machine = machine or Machine()

    @cached_property
    def config(self) -> Config:
        """The node's configuration. Raises `Refused` (`config.*`, `cli.bad_value`)."""
        return node_config(self.folder)

    @cached_property
    def key(self) -> SigningKey:
        """The node's key, which may need the wallet. Raises `Refused` (`config.*`, `wallet.*`)."""
        return open_node_key(self.config)

    @cached_property
    def public_key(self) -> bytes:
        """The node's public key. Raises `Refused` (`config.*`)."""
        return load_node_public_key(self.config.key_path)

    @cached_property
    def genesis(self) -> Genesis:
        """The network's genesis. Raises `Refused` (`config.*`, `genesis.malformed`)."""
        return read_genesis(self.config)

    @cached_property
    def disks(self) -> list[Path]:
        """The node's data folder and its store folders, if they exist. Each may be on a separate disk."""
        data_dir = self.config.data_dir
        return [path for path in (data_dir, *(data_dir / name for name in FOLDERS)) if exists(path)]

    @cached_property
    def process(self) -> int | None:
        """The node's process id, or None if no such process is visible on this machine."""
        node_folder = self.config.folder
        return next((pid for pid, folder in node_processes() if folder.resolve() == node_folder), None)

    @cached_property
    def status(self) -> dict[str, Any] | None:
        """The node's status, or None if it does not respond or another node responds on its port."""
        with contextlib.suppress(Refused):
            node_status = asyncio.run(self._fetch_status())
            own_id = self.public_key
            if self.config.node.is_remote:
                own_id = read_card(self.config.folder / CARD_FILE).institution
            return node_status if node_status.get("node_id") == own_id.hex() else None
        return None

    @cached_property
    def registrations(self) -> Registrations | None:
        """The institution's roles, tables and clients, or None if its database cannot be opened."""
        with contextlib.suppress(Refused):
            return read_registrations(self.config)
        return None

    @cached_property
    def authority(self) -> Authority | None:
        """The institution's entries on the ledger, or None if the node cannot provide them."""
        if self.status is None or not self.status.get("institution"):
            return None
        institution = bytes.fromhex(self.status["institution"])
        voters = [bytes.fromhex(validator["institution"]) for validator in self.status["validators"]]

        async def read() -> Authority | None:
            async with self.client() as rpc:
                return await read_authority(rpc, institution, voters)

        with contextlib.suppress(Refused):
            return asyncio.run(read())
        return None

    @property
    def is_running(self) -> bool:
        """Whether the node is running, healthy or not. If it runs in another container, the lock on its chain store may
        be the only evidence.
        """
        return self.process is not None or self.status is not None or self._is_locked

    @cached_property
    def _is_locked(self) -> bool:
        try:
            with folder_lock(self.config.data_dir / CHAIN_FOLDER):
                return False
        except Refused as refusal:
            return refusal.code == "store.locked"

    @cached_property
    def connected(self) -> frozenset[str]:
        """The keys of the peers that the node is connected to."""
        return frozenset(peer["key"] for peer in (self.status or {}).get("peers", ()) if peer["connected"])

    @cached_property
    def disconnected_peers(self) -> list[Peer]:
        """The configured peers that are not connected. A running node omits those that the members have removed."""
        peers = [peer for peer in self.config.p2p.peers if peer.key.hex() not in self.connected]
        admitted_keys = {peer["key"] for peer in (self.status or {}).get("peers", ())}
        unlisted_keys = [bytes(peer.key) for peer in peers if peer.key.hex() not in admitted_keys]
        if self.status is None or not unlisted_keys:
            return peers

        async def read_removed_keys() -> list[bytes]:
            async with self.client() as rpc:
                return await CertifiedState(rpc).judge(
                    lambda state: [key for key in unlisted_keys if RETIRED.get(state, newest_key(state, key))]
                )

        with contextlib.suppress(Refused):
            removed_keys = asyncio.run(read_removed_keys())
            return [peer for peer in peers if peer.key not in removed_keys]
        return peers

    @property
    def peer_probes(self) -> list[PeerProbeResult]:
        """The probe results of the configured peers that the node is not already connected to."""
        return [probe for probe in self._probes if probe.peer != self.own_peer]

    @property
    def own_probe(self) -> PeerProbeResult | None:
        """The result of probing this node's advertised address, which is done only while the node is stopped."""
        return next((probe for probe in self._probes if probe.peer == self.own_peer), None)

    @cached_property
    def own_peer(self) -> Peer | None:
        """This node's advertised address and key, or None without a descriptor file.

        Raises `Refused` (`founding.bad_card`).
        """
        card_path = self.config.folder / CARD_FILE
        return read_card(card_path).peer if exists(card_path) else None

    @cached_property
    def _probes(self) -> list[PeerProbeResult]:
        peers_to_probe = list(self.disconnected_peers)
        if self.own_peer is not None and not self.is_running:
            peers_to_probe.append(self.own_peer)
        machine = self.machine
        return asyncio.run(machine.call(self.key, self.genesis.chain_id, peers_to_probe, machine.clock_ms))

    async def _fetch_status(self) -> dict[str, Any]:
        async with self.client() as rpc:
            return await rpc.status()

    def client(self) -> RpcClient:
        """Return a client for the node, with its token."""
        config = self.config
        return RpcClient(rpc_url(config), own_token(config), timeout_s=STATUS_TIMEOUT_S, tls=own_tls(config))
