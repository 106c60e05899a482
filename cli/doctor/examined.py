"""One node as the checks see it: its files, its own word where it runs, and what its peers answer.

Each is read once, when the first check asks for it. What cannot be read is refused in the words of whoever reads it for
the node too.
"""

from __future__ import annotations

import asyncio
import contextlib
from functools import cached_property
from pathlib import Path
from typing import Any, Final

from consilium.cli.doctor.calling import Answer
from consilium.cli.doctor.machine import Machine
from consilium.client.rpc import RpcClient
from consilium.config.addresses import own_tls, rpc_url
from consilium.config.layout import CARD_FILE, node_config
from consilium.config.loader import Config
from consilium.config.port_owners import node_processes
from consilium.config.sections import Peer
from consilium.ledger.crypto import SigningKey
from consilium.ledger.errors import Refused
from consilium.ledger.genesis import Genesis
from consilium.node.membership.genesis.ceremony import read_card
from consilium.node.stores.disk import CHAIN_FOLDER, FOLDERS, read_genesis
from consilium.runtime.files import load_node_key
from consilium.runtime.locks import folder_lock

STATUS_TIMEOUT_S: Final = 3.0


class Examined:
    """See the module. `folder` stands in commands as it was typed."""

    def __init__(self, folder: Path, machine: Machine | None = None) -> None:
        self.folder = folder
        self.machine = machine or Machine()

    @cached_property
    def config(self) -> Config:
        """Its configuration. Raises Refused `config.*`, `cli.bad_value`."""
        return node_config(self.folder)

    @cached_property
    def key(self) -> SigningKey:
        """Its key. Raises Refused `config.*`."""
        return load_node_key(self.config.key_path)

    @cached_property
    def genesis(self) -> Genesis:
        """Its network's genesis. Raises Refused `config.*`, `genesis.malformed`."""
        return read_genesis(self.config)

    @cached_property
    def disks(self) -> list[Path]:
        """The folders of its stores, as far as they are there: each may lie on a disk of its own."""
        data = self.config.data_dir
        return [path for path in (data, *(data / name for name in FOLDERS)) if path.exists()]

    @cached_property
    def process(self) -> int | None:
        """Its process, where it runs on this machine and can be seen."""
        here = self.config.folder
        return next((pid for pid, folder in node_processes() if folder.resolve() == here), None)

    @cached_property
    def status(self) -> dict[str, Any] | None:
        """What it says of itself; None where it does not answer, or somebody else does at its old port."""
        with contextlib.suppress(Refused):
            said = asyncio.run(self._ask())
            return said if said.get("node_id") == self.key.public.hex() else None
        return None

    @property
    def runs(self) -> bool:
        """Whether it runs, however well: in a container, say, where only its lock can be seen."""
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
        """The keys of the nodes that it is connected to."""
        return frozenset(one["key"] for one in (self.status or {}).get("peers", ()) if one["connected"])

    @property
    def answers(self) -> list[Answer]:
        """What the other nodes answer whose addresses it has. Those to which it is connected are not called."""
        return [one for one in self._heard if one.peer != self.itself]

    @property
    def own_answer(self) -> Answer | None:
        """What somebody answers at the address that others have of this node, while it does not run."""
        return next((one for one in self._heard if one.peer == self.itself), None)

    @cached_property
    def itself(self) -> Peer | None:
        """This node as others dial it; None where its folder has no card. Raises Refused `founding.bad_card`."""
        card = self.config.folder / CARD_FILE
        return read_card(card).peer if card.exists() else None

    @cached_property
    def _heard(self) -> list[Answer]:
        called = [peer for peer in self.config.p2p.peers if peer.key.hex() not in self.connected]
        if self.itself is not None and not self.runs:
            called.append(self.itself)
        machine = self.machine
        return asyncio.run(machine.call(self.key, self.genesis.chain_id, called, machine.clock_ms))

    async def _ask(self) -> dict[str, Any]:
        url = rpc_url(self.config)
        async with RpcClient(url, timeout_s=STATUS_TIMEOUT_S, tls=own_tls(self.config)) as rpc:
            return await rpc.status()
