"""Route peer messages: decode them within size limits, verify them off the event loop, and deliver them.

Each message is delivered, ignored as a duplicate, answered, or reported as a peer fault. The mesh calls `handle`
serially per peer and channel, so waiting here applies backpressure to that peer only.
"""

from __future__ import annotations

import asyncio
from typing import Final

from consilium.consensus.io import MessageReceived
from consilium.consensus.messages import (
    Commit,
    Decided,
    Message,
    Prepare,
    PrePrepare,
    decode_message,
    verify_message,
)
from consilium.ledger import codec
from consilium.ledger.batch import open_batch
from consilium.ledger.errors import PeerFault, Refused
from consilium.ledger.validators import VALIDATORS_MAX
from consilium.node.consensus.censorship import ACCEPT_EVERY_HEIGHTS
from consilium.node.consensus.driver import Driver
from consilium.node.consensus.executor import Executor
from consilium.node.consensus.forks import ForkWatch
from consilium.node.consensus.inbox import Inbox
from consilium.node.mempool.pool import Mempool, is_spent
from consilium.node.mempool.signatures import Checker
from consilium.node.peers.messages import LIMITS, BatchRequest, BlocksRequest, Kind, Tip
from consilium.node.peers.port import Peers
from consilium.node.sync.read_throttle import ReadThrottle
from consilium.node.sync.synchroniser import Synchroniser
from consilium.runtime.threads import in_verification_thread

FORGED_WEIGHT: Final = 50
NON_VALIDATOR_DIVISOR: Final = 16
"""A non-validator's mempool quota is a validator's quota divided by this."""
SPENT_REST_SHARE: Final = 4.0
"""If a peer's batch turns out to have no executable transaction, its channel is paused for this multiple of the
verification time. Such a batch is not a peer fault and is not stored, so neither peer scoring nor quotas would limit
it.
"""
SPENT_REST_S_MAX: Final = 0.25
INLINE_PROPOSAL_BATCHES: Final = 64
"""A proposal with at most this many batches and no justification is verified on the event loop."""
INLINE_BATCH_BYTES: Final = 128 * 1024
"""A batch up to this size is decoded on the event loop.

That takes under a millisecond, usually less than a thread hop.
"""


def _is_light(message: Message) -> bool:
    """Return whether the message needs only one signature check, which is faster than a thread hop."""
    if isinstance(message, PrePrepare):
        return message.justification is None and len(message.block.batches) <= INLINE_PROPOSAL_BATCHES
    return isinstance(message, Prepare | Commit)


class Router:
    """Dispatches peer messages to the consensus inbox, the mempool and the synchroniser."""

    def __init__(
        self,
        *,
        inbox: Inbox,
        driver: Driver,
        executor: Executor,
        mempool: Mempool,
        synchroniser: Synchroniser,
        peers: Peers,
        read_throttle: ReadThrottle | None = None,
        checker: Checker | None = None,
        forks: ForkWatch | None = None,
    ) -> None:
        self._forks = forks
        self._checker = checker or Checker()
        self._inbox = inbox
        self._driver = driver
        self._executor = executor
        self._mempool = mempool
        self._synchroniser = synchroniser
        self._peers = peers
        self._read_throttle = read_throttle or ReadThrottle()
        self._verifying_digests: set[bytes] = set()
        """The batches being verified, at most one per peer.

        A proposal often triggers a request for one of them, and the duplicate arrives before verification ends.
        """
        self._forward_heights: dict[bytes, int] = {}
        """The height at which each validator last forwarded another node's batch."""
        self.vote_heights: dict[bytes, int] = {}
        """The height of the latest vote that each validator has sent, even if it came too late to count."""

    async def handle(self, peer: bytes, kind: int, body: bytes) -> None:
        """Handle one peer message. Raises PeerFault or Refused if the peer is at fault."""
        match kind:
            case Kind.CONSENSUS:
                await self._handle_consensus(peer, body)
            case Kind.TIP:
                tip = codec.decode(body, Tip, LIMITS[Kind.TIP])
                self._synchroniser.hint(peer, tip.height)
                if peer in self._executor.context.validators:  # Non-validators request what they lack.
                    self._inbox.report_peer_height(peer, tip.height + 1)
                if self._forks is not None:
                    await self._forks.compare_tip(peer, tip)
            case Kind.HEADER if self._forks is not None:
                await self._forks.handle(peer, body)
            case Kind.ANCESTRY if self._forks is not None:
                await self._forks.check_ancestry(peer, body)
            case Kind.BATCH:
                await self._handle_batch(peer, body)
            case Kind.BATCH_REQUEST:
                await self._serve_batches(peer, body)
            case Kind.BLOCKS_REQUEST:
                await self._serve_blocks(peer, body)
            case Kind.BLOCKS:
                self._synchroniser.offer(peer, body)
            case _:
                raise PeerFault(f"unexpected message kind {kind}", FORGED_WEIGHT)

    async def _handle_consensus(self, peer: bytes, body: bytes) -> None:
        message = decode_message(body)
        context = self._executor.context
        if isinstance(message, Prepare | Commit) and message.sender == peer and peer in context.validators:
            self.vote_heights[peer] = min(message.height, context.height)
        validators = self._executor.validators_at(message.height)
        if validators is None:
            self._inbox.report_peer_height(peer, message.height)
            return
        if _is_light(message):
            verified_message = verify_message(message, self._executor.context.chain_id, validators)
        else:
            verified_message = await in_verification_thread(
                verify_message, message, self._executor.context.chain_id, validators
            )
        if isinstance(message, Decided) and self._forks is not None:
            parent, header = self._executor.context.parent, message.block.header
            if header.height == parent.height + 1 and header.parent != parent.hash:
                await self._forks.report_rival(peer, header, message.certificate)
                return
        await self._inbox.receive(MessageReceived(verified_message))

    async def _handle_batch(self, peer: bytes, body: bytes) -> None:
        if self._mempool.holds(body):
            return  # This is a duplicate, so skip hashing it.
        try:
            if len(body) <= INLINE_BATCH_BYTES:
                batch, digest = open_batch(body, self._executor.context.chain_id)
            else:
                batch, digest = await in_verification_thread(
                    open_batch, body, self._executor.context.chain_id
                )
        except Refused as refusal:
            raise PeerFault(str(refusal), FORGED_WEIGHT) from None
        if digest in self._verifying_digests or self._mempool.batch(digest) is not None:
            return
        is_forwarded = False
        if not self._mempool.is_wanted(digest):
            if self._mempool.was_decided(digest):
                return  # It was queued during catch-up. Verifying it would keep the node behind.
            if batch.author != peer:
                if self._mempool.was_wanted(digest):
                    return  # The response arrived after the height was decided.
                if peer not in self._executor.context.validators:
                    # This is not a fault: a lagging former validator may still forward its batches.
                    await asyncio.sleep(SPENT_REST_S_MAX)
                    return
                if not self._may_forward(peer):
                    return
                is_forwarded = True
            elif not self._mempool.may_add(batch.author, len(body), self._quota_divisor(batch.author)):
                return  # Its author resends it once blocks have freed space.
        began_s = asyncio.get_running_loop().time()
        self._verifying_digests.add(digest)
        try:
            verified_batch = await self._checker.batch(batch, digest, body)
        except Refused as refusal:
            raise PeerFault(f"the batch has an invalid transaction: {refusal}", FORGED_WEIGHT) from None
        finally:
            self._verifying_digests.discard(digest)
        if not self._mempool.is_wanted(digest):
            if is_spent(verified_batch, self._executor.context.parent.time_ms, self._executor.seen):
                # Two nodes may batch the same transactions legitimately. Slow down a peer that keeps doing so.
                elapsed_s = asyncio.get_running_loop().time() - began_s
                if elapsed_s > 0:
                    await asyncio.sleep(min(elapsed_s * SPENT_REST_SHARE, SPENT_REST_S_MAX))
                return
            if is_forwarded:
                self._mempool.make_room(
                    verified_batch.author, len(body), self._quota_divisor(verified_batch.author)
                )
            if not self._mempool.may_add(
                verified_batch.author, len(body), self._quota_divisor(verified_batch.author)
            ):
                return
        try:
            was_added = self._mempool.add_batch(
                verified_batch, self._executor.context.height, first=is_forwarded
            )
        except Refused as refusal:  # The batch exceeds the weight limit, which no honest node allows.
            raise PeerFault(str(refusal), FORGED_WEIGHT) from None
        if was_added:
            self._driver.batch_arrived()

    def _may_forward(self, peer: bytes) -> bool:
        """Return whether a validator may forward another overdue batch now. Validators forward such a batch before they
        accuse the primary of censorship.

        A forwarded batch is proposed first and always gets mempool space. Otherwise a batch's author could keep its
        quota on this node full, and cause a view change over a batch that this node never stored or had queued behind
        hundreds.
        """
        height = self._executor.context.height
        last_height = self._forward_heights.get(peer)
        if last_height is not None and height < last_height + ACCEPT_EVERY_HEIGHTS:
            return False
        if (
            last_height is None and len(self._forward_heights) >= VALIDATORS_MAX
        ):  # Drop the validators of earlier sets.
            self._forward_heights.clear()
        self._forward_heights[peer] = height
        return True

    def _quota_divisor(self, author: bytes) -> int:
        """Return the divisor of an author's mempool quota. Observers and candidates get a smaller share."""
        return 1 if author in self._executor.context.validators else NON_VALIDATOR_DIVISOR

    async def _serve_batches(self, peer: bytes, body: bytes) -> None:
        for digest in dict.fromkeys(codec.decode(body, BatchRequest, LIMITS[Kind.BATCH_REQUEST]).digests):
            batch = self._mempool.batch(digest)
            # A peer that is one block behind may lack a batch that is already committed here.
            encoded_batch = (
                batch.raw
                if batch is not None
                else await asyncio.to_thread(self._executor.store.batch, digest)
            )
            if encoded_batch is not None:
                self._peers.send(peer, Kind.BATCH, encoded_batch)

    async def _serve_blocks(self, peer: bytes, body: bytes) -> None:
        request = codec.decode(body, BlocksRequest, LIMITS[Kind.BLOCKS_REQUEST])

        def send_blocks(blocks: bytes | None) -> None:
            if blocks is not None:
                self._peers.send(peer, Kind.BLOCKS, blocks)

        read_blocks = self._executor.encoded_blocks
        if peer in self._executor.context.validators:
            send_blocks(await self._read_throttle.for_validator(read_blocks, request.first, request.count))
        else:
            await self._read_throttle.for_other(send_blocks, read_blocks, request.first, request.count)
