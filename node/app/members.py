"""Track which nodes may connect to this node, and their display names."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from typing import Final

from consilium.config.loader import Config
from consilium.config.sections.node import PEERS_MAX, Peer
from consilium.contracts.network.ballot import newest_key
from consilium.node.app.startup import (
    NodeResources,
)
from consilium.node.consensus.key_grace import ReplacedKeyGrace
from consilium.node.consensus.member_names import names_from_state
from consilium.node.consensus.membership import (
    LEDGER_MEMBERS_MAX,
    members,
)
from consilium.node.stores.state_scan import search
from consilium.p2p.mesh import Mesh
from consilium.runtime.jobs import Periodic
from consilium.runtime.logging.setup import register_log_names

NAMES_EVERY_S: Final = 3_600.0
"""The interval between state scans for member names.

The node learns a name immediately from an admission vote that it executes, but must scan for names that arrived in a
snapshot.
"""
MEMBERS_MAX: Final = PEERS_MAX + LEDGER_MEMBERS_MAX
"""The mesh's peer limit, which covers configured peers, two validator sets and all candidates."""


class Members:
    """Combines the configured peers with the members that the ledger names.

    `names` maps other nodes' keys to their names, and is updated in place. `initial` holds the members at start-up.
    """

    def __init__(self, config: Config, resources: NodeResources) -> None:
        self._executor = resources.executor
        self._key = resources.key.public
        self._name = config.node.name
        self.names: dict[bytes, str] = {}
        self.configure(config.p2p.peers)
        self.initial = members(self._executor, self._peers)
        self._grace = ReplacedKeyGrace(self.initial)

    def configure(self, peers: Sequence[Peer]) -> None:
        """Apply the peer addresses and names of a configuration."""
        self._peers = peers
        self.names.update({bytes(peer.key): peer.name or self.names.get(peer.key, "") for peer in peers})
        self.update_names({})

    def all_names(self) -> dict[bytes, str]:
        """Return the names of this node and its peers by key."""
        return {**self.names, self._key: self._name}

    def update_names(self, voted_names: Mapping[bytes, str]) -> None:
        """Update node names, following key rotations. Configured names take precedence over names from votes."""
        state = self._executor.store.state
        self.names.update({key: name for key, name in voted_names.items() if not self.names.get(key)})
        self.names.update({newest_key(state, key): name for key, name in self.names.items()})
        register_log_names(self.all_names())

    def admit(self, mesh: Mesh) -> None:
        """Update the mesh's list of the nodes that may connect."""
        current_members = members(self._executor, self._peers)
        now_s = asyncio.get_running_loop().time()
        mesh.set_members(self._grace.admitted_peers(current_members, self._executor.store.state, now_s))

    def expire_replaced_keys(self, mesh: Mesh) -> None:
        """Remove the replaced keys whose grace period has ended."""
        if self._grace.is_due(asyncio.get_running_loop().time()):
            self.admit(mesh)

    def names_job(self) -> Periodic:
        """Declare the job that reads from state the names of members that are not in the configuration."""

        async def read() -> None:
            self.update_names(await self._voted_names())

        return Periodic("member names", NAMES_EVERY_S, read, wait_first=False)

    async def _voted_names(self) -> dict[bytes, str]:
        current_members = await asyncio.to_thread(members, self._executor, self._peers)
        if all(self.names.get(key) for key in current_members.keys() - {self._key}):
            return {}  # This is the usual case, and avoids scanning the whole state.
        return dict(await search(self._executor.store, lambda rows: names_from_state(rows).items()))
