"""Build the mesh, and hand each of its messages to the part of the node that owns the message's kind."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Final

from consilium.appkit import contract_digests
from consilium.client.documents.listings import CAPABILITY as LISTINGS
from consilium.config.loader import Config
from consilium.ledger import codec
from consilium.ledger.errors import InvariantBroken, PeerFault, Refused
from consilium.node.app.kernel import Kernel
from consilium.node.app.members import MEMBERS_MAX, Members
from consilium.node.app.services import Services
from consilium.node.app.startup import (
    NodeResources,
)
from consilium.node.consensus.forks import CAPABILITY as HEADERS
from consilium.node.consensus.freshness import ASKABLE, KINDS as FRESHNESS_KINDS
from consilium.node.consensus.restart import KINDS as RESTART_KINDS
from consilium.node.custody.custody import KINDS as ENVELOPE_KINDS
from consilium.node.custody.envelope_transfer import ANSWERS_HOLDINGS
from consilium.node.custody.peer_messages import LIMITS as CUSTODY_LIMITS
from consilium.node.membership.addresses import (
    CAPABILITY as ADDRESSES,
    KINDS as ADDRESS_KINDS,
    LIMITS as ADDRESS_LIMITS,
)
from consilium.node.membership.fault_tolerance import CAPABILITY as LINKS, LIMITS as LINK_LIMITS
from consilium.node.membership.moves import CAPABILITY as MOVES, LIMITS as MOVE_LIMITS
from consilium.node.membership.recovery_peers import (
    CAPABILITY as OPERATORS,
    KINDS as RECOVERY_KINDS,
    LIMITS as OPERATOR_LIMITS,
)
from consilium.node.peers.messages import LIMITS as KERNEL_LIMITS, Kind, Tip
from consilium.node.portal.signed_entries import KINDS as ENTRY_KINDS, LIMITS as ENTRY_LIMITS
from consilium.node.recovery.coordinator import CAPABILITY as RECOVERS
from consilium.node.rpc.status import PRUNES
from consilium.node.services.event_history import (
    CAPABILITY as EVENTS,
    KINDS as EVENT_KINDS,
    LIMITS as EVENT_LIMITS,
)
from consilium.node.services.private_data.forwarding import CAPABILITY as LETTERS, KINDS as LETTER_KINDS
from consilium.node.services.private_data.peer_messages import LIMITS as LETTER_LIMITS
from consilium.node.services.private_data.repair import CAPABILITY as COPIES, KINDS as COPY_KINDS
from consilium.node.services.proxy.classical_calls import HYBRID
from consilium.node.services.proxy.forwarding import CAPABILITY as CALLS, KINDS as CALL_KINDS
from consilium.node.services.proxy.peer_messages import LIMITS as CALL_LIMITS
from consilium.node.sync.snapshots import KINDS as SNAPSHOT_KINDS
from consilium.p2p.mesh import Address, Mesh, MeshPolicy
from consilium.runtime.failing_parts import FailingParts
from consilium.runtime.threads import AGREEMENT, own_threads

LIMITS: Final[dict[int, int]] = (
    KERNEL_LIMITS
    | CUSTODY_LIMITS
    | LETTER_LIMITS
    | CALL_LIMITS
    | OPERATOR_LIMITS
    | ADDRESS_LIMITS
    | MOVE_LIMITS
    | LINK_LIMITS
    | EVENT_LIMITS
    | ENTRY_LIMITS
)
"""The size limit in bytes of every message kind. The mesh rejects unlisted kinds."""
RECONNECT_MAX_S: Final = 1.0
"""The maximum reconnect backoff, kept short so that commits resume as soon as a quorum is back.

An unanswered dial sends its last packet after 3 s (RFC 6298) and times out after 5 s, so the next attempt follows
within 3 s.
"""
MEANT_FOR_PEERS: Final = (PeerFault, Refused, InvariantBroken)
"""The exceptions that a message handler passes on to the mesh or the node."""


def build_mesh(
    mesh_type: type[Mesh],
    config: Config,
    resources: NodeResources,
    members: Members,
    handler: Callable[[bytes, int, bytes], Awaitable[None]],
) -> Mesh:
    """Build the mesh without starting it. It announces the optional messages that this program understands."""
    store = resources.executor.store
    pruning = f" {PRUNES}" if config.storage.keep_blocks or store.base or store.lowest_whole > 1 else ""
    return mesh_type(
        key=resources.key,
        chain_id=resources.genesis.chain_id,
        members=members.initial,
        listen=Address(config.p2p.host, config.p2p.port),
        limits=LIMITS,
        handler=handler,
        policy=MeshPolicy(backoff_max_s=RECONNECT_MAX_S, peers_max=MEMBERS_MAX),
        about=f"{contract_digests.about()} {ASKABLE} {RECOVERS} {ANSWERS_HOLDINGS} {LETTERS} {CALLS} {COPIES} "
        f"{HYBRID} {OPERATORS} {ADDRESSES} {MOVES} {LINKS} {EVENTS} {LISTINGS} {HEADERS}{pruning}",
    )


async def dispatch(
    kernel: Kernel,
    services: Services,
    failing_parts: FailingParts,
    peer: bytes,
    message_kind: int,
    body: bytes,
) -> None:
    """Dispatch a message from the mesh. Raises PeerFault or Refused if the peer is at fault."""
    if message_kind in FRESHNESS_KINDS:
        await kernel.freshness.handle(peer, message_kind, body)
    elif message_kind in RESTART_KINDS:
        if message_kind == Kind.STATUS and kernel.freshness.take_status(peer, body):
            return
        with own_threads(AGREEMENT):
            await kernel.restart.handle(peer, message_kind, body)
    elif message_kind in RECOVERY_KINDS:
        with own_threads(AGREEMENT):
            await kernel.coordinator.handle(peer, message_kind, body)
    elif message_kind in ENVELOPE_KINDS:
        with failing_parts.isolate("envelope serving", MEANT_FOR_PEERS):
            await services.custody.handle(peer, message_kind, body)
    elif message_kind in LETTER_KINDS:
        with failing_parts.isolate("private data requests from peers", MEANT_FOR_PEERS):
            services.institution.letters.handle(peer, message_kind, body)
    elif message_kind in COPY_KINDS:
        with failing_parts.isolate("private data copies from peers", MEANT_FOR_PEERS):
            services.institution.private_data_repair.handle(peer, message_kind, body)
    elif message_kind in CALL_KINDS:
        with failing_parts.isolate("calls from peers", MEANT_FOR_PEERS):
            services.calls.handle(peer, message_kind, body)
    elif message_kind in ENTRY_KINDS:
        with failing_parts.isolate("signed entries", MEANT_FOR_PEERS):
            services.signed_entries.requests.handle(peer, message_kind, body)
    elif message_kind in ADDRESS_KINDS:
        with failing_parts.isolate("addresses from peers", MEANT_FOR_PEERS):
            services.addresses.handle(peer, message_kind, body)
    elif message_kind == Kind.MOVES:
        with failing_parts.isolate("addresses from peers", MEANT_FOR_PEERS):
            services.moves.handle(peer, body)
    elif message_kind in EVENT_KINDS:
        with failing_parts.isolate("event requests from peers", MEANT_FOR_PEERS):
            services.event_history.handle(peer, message_kind, body)
    elif message_kind == Kind.UNREACHABLE:
        services.fault_tolerance.handle(peer, body)
    elif message_kind in SNAPSHOT_KINDS:
        with failing_parts.isolate("snapshot serving", MEANT_FOR_PEERS), own_threads("snapshots"):
            await kernel.snapshots.handle(peer, message_kind, body)
    else:
        if message_kind == Kind.TIP:
            services.custody.tip_claimed(peer, codec.decode(body, Tip, LIMITS[Kind.TIP]).height)
        with own_threads(AGREEMENT):
            await kernel.router.handle(peer, message_kind, body)
