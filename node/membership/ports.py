"""The parts of a running node that the exchanges of addresses and of moves use."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection
from dataclasses import dataclass

from consilium.config.loader import Config
from consilium.ledger.crypto import SigningKey
from consilium.node.peers.port import Peers
from consilium.node.services.private_data.forwarding import capable_peers


@dataclass(frozen=True, kw_only=True, slots=True)
class MembershipPorts:
    """A node's identity, its connections, and its view of the members."""

    node_key: SigningKey
    chain_id: bytes
    peers: Peers
    capabilities_of: Callable[[bytes], str]
    validator_keys: Callable[[], Collection[bytes]]
    newest_key: Callable[[bytes], bytes]
    """Returns the key that has replaced a node's key, or the same key."""
    config: Callable[[], Config]
    """Returns the configuration in use."""
    reload: Callable[[], Awaitable[Config]]
    """Rereads the configuration's peers from the files."""

    def capable_peers(self, capability: str) -> list[bytes]:
        """Return the connected peers that have announced a capability."""
        return capable_peers(self.peers, self.capabilities_of, capability)
