"""Exchange envelopes with other nodes: small ones in batches, and large ones one chunk at a time.

A node serves an envelope only to a validator of an institution that should hold it, never if it is erased, and only
after the node has caught up once, so that a restored vault cannot bring erased data back. Any peer may ask which
envelopes and key shares the node holds.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from itertools import accumulate, compress
from typing import Final

import structlog

from consilium.ledger import codec
from consilium.ledger.errors import PeerFault, Refused
from consilium.ledger.state import StateReader
from consilium.ledger.validators import ValidatorSet
from consilium.node.custody.holders import HolderLookup, Holders
from consilium.node.custody.peer_messages import (
    HOLDINGS_BYTES_MAX,
    HOLDINGS_FORMAT,
    LIMITS,
    EnvelopePiece,
    EnvelopeRequest,
    Holding,
    Holdings,
    HoldingsAsk,
)
from consilium.node.peers.messages import Kind
from consilium.node.peers.port import Peers
from consilium.node.peers.requests import UNSENT, PeerRequests
from consilium.runtime.clock import monotonic_s
from consilium.runtime.threads import entered, in_vault_thread
from consilium.storage.vault.port import PIECE_BYTES, EnvelopeStore, is_intact

KINDS: Final = (Kind.ENVELOPE_REQUEST, Kind.ENVELOPE_PIECE, Kind.HOLDINGS_ASK, Kind.HOLDINGS_ANSWER)
ANSWERS_HOLDINGS: Final = "holdings"
"""The capability that a node advertises if it supports batches. Earlier releases serve only chunks."""
PIECE_TIMEOUT_S: Final = 10.0
SERVING_S_MAX: Final = 2.0
"""A node ends a batch early after this time, because an object store may be slow."""
VERIFIED_BYTES_MAX: Final = 16 * 1024 * 1024
"""How much a node reads to verify the envelopes that it confirms in one answer."""
REMOTE_CHECKS_AT_ONCE: Final = 8
REPLIES_AT_ONCE: Final = 2
ANSWERED_AT_ONCE: Final = 4
WAITING_PER_PEER_MAX: Final = 4
WAITING_MAX: Final = 64
DAMAGED_WEIGHT: Final = 10
UNASKED_WEIGHT: Final = 5

_ABSENT: Final = Holding(None, False, b"")
_log = structlog.get_logger("consilium.replication")


class EnvelopeTransfer:
    """Both sides of the exchange.

    `is_current` returns whether this node has caught up, `capabilities_of` returns a peer's capabilities, and
    `holds_share` returns whether this node has the current key share of a compartment's epoch. `suspect` is told the
    digest of an envelope that turned out to be damaged, and `needs_repair` returns whether one is already known to be.
    """

    def __init__(
        self,
        *,
        state: Callable[[], StateReader],
        vault: EnvelopeStore,
        validators: Callable[[], ValidatorSet],
        peers: Peers,
        is_current: Callable[[], bool],
        capabilities_of: Callable[[bytes], str],
        holds_share: Callable[[bytes, int], bool],
        suspect: Callable[[bytes], None],
        needs_repair: Callable[[bytes], bool],
    ) -> None:
        self._state = state
        self._vault = vault
        self._validators = validators
        self._peers = peers
        self._is_current = is_current
        self._capabilities_of = capabilities_of
        self._holds_share = holds_share
        self._suspect = suspect
        self._needs_repair = needs_repair
        self._pending_chunks: dict[tuple[bytes, bytes, int], asyncio.Future[EnvelopePiece]] = {}
        self._replies = asyncio.Semaphore(REPLIES_AT_ONCE)
        self._answering = asyncio.Semaphore(ANSWERED_AT_ONCE)
        self._requests = PeerRequests(
            HOLDINGS_FORMAT,
            peers,
            self._answer,
            total_max=WAITING_MAX,
            per_peer_max=WAITING_PER_PEER_MAX,
        )

    async def run(self) -> None:
        """Answer the peers' batch requests until cancelled."""
        await self._requests.run()

    def connected(self) -> dict[bytes, bytes | None]:
        """Return the institution of each connected peer, or None for a peer that is not a validator."""
        institutions = {validator.key: validator.institution for validator in self._validators().validators}
        return {peer: institutions.get(peer) for peer in sorted(self._peers.connected())}

    def supports_batches(self, peer: bytes) -> bool:
        """Return whether a peer's software version supports batch requests."""
        return ANSWERS_HOLDINGS in self._capabilities_of(peer).split()

    def blame(self, peer: bytes, refusal: Refused) -> None:
        """Report a peer that sent something other than the requested envelope."""
        self._peers.fault(peer, PeerFault(str(refusal), DAMAGED_WEIGHT))

    # Requests

    async def ask(
        self,
        peer: bytes,
        record_holders: Sequence[Holders],
        *,
        with_envelopes: bool,
        within_s: float = PIECE_TIMEOUT_S,
    ) -> list[Holding] | None:
        """Ask a peer which of these records' envelopes and key shares it holds. Return None if it does not answer.

        The answer may cover only the first records in `record_holders`.
        """
        request = HoldingsAsk(
            UNSENT, [(holders.identifier, holders.digest) for holders in record_holders], with_envelopes
        )
        raw = await self._requests.put(peer, request, within_s)
        if raw is None:
            return None
        try:
            return codec.decode(raw, Holdings, HOLDINGS_BYTES_MAX).holdings[: len(record_holders)]
        except Refused as refusal:
            self.blame(peer, refusal)
            return None

    async def stream(self, peer: bytes, holders: Holders) -> bool:
        """Fetch and store one envelope in chunks, and return whether the peer served it.

        Raises Refused `vault.damaged` if the peer sent other bytes, and the vault's errors.
        """
        received_bytes = await in_vault_thread(self._vault.received, holders.digest)
        try:
            return await self._stream_rest(peer, holders.digest, holders.identifier)
        except Refused as refusal:
            if not received_bytes or refusal.code != "vault.damaged":
                raise
        # The partial data may have come from another peer, so retry from the start before blaming this one.
        return await self._stream_rest(peer, holders.digest, holders.identifier)

    async def _stream_rest(self, peer: bytes, digest: bytes, record_id: bytes) -> bool:
        """Fetch the rest of an envelope from one peer. A partial download is kept for the next attempt."""
        async with entered(lambda: self._vault.resume(digest), in_vault_thread) as incoming_envelope:
            chunk_index, size = incoming_envelope.size // PIECE_BYTES, None
            while size is None or chunk_index * PIECE_BYTES < size:
                reply = await self._request_chunk(peer, EnvelopeRequest(digest, record_id, chunk_index))
                if reply is None or reply.size is None:
                    return False
                expected_bytes = min(PIECE_BYTES, reply.size - chunk_index * PIECE_BYTES)
                if (size is not None and size != reply.size) or len(reply.data) != expected_bytes:
                    raise Refused("vault.damaged", f"the chunks of {digest.hex()[:16]} are inconsistent")
                size = reply.size
                await in_vault_thread(incoming_envelope.write, reply.data)
                chunk_index += 1
            await in_vault_thread(incoming_envelope.finish)
            return True

    async def _request_chunk(self, peer: bytes, request: EnvelopeRequest) -> EnvelopePiece | None:
        request_key = peer, request.digest, request.piece
        reply_future: asyncio.Future[EnvelopePiece] = asyncio.get_running_loop().create_future()
        self._pending_chunks[request_key] = reply_future
        try:
            if not self._peers.send(peer, Kind.ENVELOPE_REQUEST, codec.encode(request)):
                return None
            async with asyncio.timeout(PIECE_TIMEOUT_S):
                return await reply_future
        except TimeoutError:
            return None
        finally:
            self._pending_chunks.pop(request_key, None)

    # Answers

    async def handle(self, peer: bytes, kind: int, body: bytes) -> None:
        """Handle a message of one of KINDS. Raises PeerFault or Refused if the peer is at fault."""
        if kind in (Kind.HOLDINGS_ASK, Kind.HOLDINGS_ANSWER):
            self._requests.handle(peer, kind, body)
        elif kind == Kind.ENVELOPE_PIECE:
            chunk = codec.decode(body, EnvelopePiece, LIMITS[Kind.ENVELOPE_PIECE])
            reply_future = self._pending_chunks.get((peer, chunk.digest, chunk.piece))
            if reply_future is not None and not reply_future.done():
                reply_future.set_result(chunk)
        else:
            request = codec.decode(body, EnvelopeRequest, LIMITS[Kind.ENVELOPE_REQUEST])
            async with self._replies:
                try:
                    reply = await in_vault_thread(self._read_chunk, self._institution_of(peer), request)
                except Refused as refusal:
                    _log.warning("vault.not_served", reason=str(refusal))
                    reply = EnvelopePiece(request.digest, request.piece, None, b"")
            self._peers.send(peer, Kind.ENVELOPE_PIECE, codec.encode(reply))

    def confirm(self, record_digests: Sequence[tuple[bytes, bytes]]) -> list[Holding]:
        """Return what this node holds of these (record id, digest) pairs, without envelopes.

        This blocks on disk I/O. Raises Refused `vault.behind` until the node has caught up, and `vault.unavailable`.
        """
        if not self._is_current():
            raise Refused("vault.behind")
        lookup = HolderLookup(self._state())
        sizes_and_holders = [
            self._size_and_holders(lookup, record_id, digest) for record_id, digest in record_digests
        ]
        intact_digests = self._find_intact(
            {holders.digest: size for size, holders in sizes_and_holders if holders is not None}
        )
        has_share_by_epoch: dict[tuple[bytes, int], bool] = {}
        holdings: list[Holding] = []
        for size, holders in sizes_and_holders:
            if holders is None or holders.digest not in intact_digests:
                holdings.append(_ABSENT)
                continue
            epoch_id = holders.record.compartment, holders.record.epoch
            if epoch_id not in has_share_by_epoch:
                has_share_by_epoch[epoch_id] = self._holds_share(*epoch_id)
            holdings.append(Holding(size, has_share_by_epoch[epoch_id], b""))
        return holdings

    def _find_intact(self, sizes_by_digest: Mapping[bytes, int]) -> set[bytes]:
        """Return those of the indexed envelopes that the store really has, and report the others for repair.

        The smallest are read and verified, up to VERIFIED_BYTES_MAX. The others must be present with the right size,
        and must not be waiting for repair.
        """
        digests = sorted(sizes_by_digest, key=sizes_by_digest.__getitem__)
        cumulative_sizes = accumulate(sizes_by_digest[digest] for digest in digests)

        def check(digest: bytes, cumulative_size: int) -> bool:
            if cumulative_size <= VERIFIED_BYTES_MAX:
                return is_intact(self._vault, digest)
            return not self._needs_repair(digest) and self._vault.is_present(digest)

        if self._vault.remote:
            with ThreadPoolExecutor(REMOTE_CHECKS_AT_ONCE) as pool:
                intact_digests = set(compress(digests, pool.map(check, digests, cumulative_sizes)))
        else:
            intact_digests = set(compress(digests, map(check, digests, cumulative_sizes, strict=True)))
        for digest in digests:
            if digest not in intact_digests and not self._needs_repair(digest):
                self._suspect(digest)
        return intact_digests

    async def _answer(self, peer: bytes, request: HoldingsAsk) -> bytes:
        async with self._answering:
            if request.with_envelopes:
                holdings = await in_vault_thread(
                    self._read_batch, self._institution_of(peer), request.records
                )
            else:
                holdings = await in_vault_thread(self.confirm, request.records)
        return codec.encode(Holdings(holdings))

    def _read_batch(
        self, institution: bytes | None, record_digests: Sequence[tuple[bytes, bytes]]
    ) -> list[Holding]:
        """Return the first envelopes that fit in an answer.

        A request for an envelope that the institution should not hold is not a fault, because the peer may be a block
        ahead of this node. Raises Refused `vault.behind` until the node has caught up, so that the peer does not
        conclude that the envelopes are lost.
        """
        if not self._is_current():
            raise Refused("vault.behind")
        lookup, deadline_s = HolderLookup(self._state()), monotonic_s() + SERVING_S_MAX
        holdings: list[Holding] = []
        total_bytes = 0
        for record_id, digest in record_digests:
            size, holders = self._size_and_holders(lookup, record_id, digest)
            if holders is None or not holders.includes(institution):
                holdings.append(_ABSENT)
            elif size > PIECE_BYTES:
                holdings.append(Holding(size, False, b""))
            else:
                envelope = self._read(digest)
                holdings.append(_ABSENT if envelope is None else Holding(size, False, envelope))
                total_bytes += size
                if total_bytes >= PIECE_BYTES or monotonic_s() > deadline_s:
                    break
        return holdings

    def _size_and_holders(
        self, lookup: HolderLookup, record_id: bytes, digest: bytes
    ) -> tuple[int, Holders | None]:
        """Return an envelope's size and holders. The holders are None if this node cannot serve it."""
        size = self._vault.size(digest) if self._is_current() else None
        holders = None if size is None else lookup.of(record_id)
        if size is None or holders is None or holders.digest != digest or lookup.is_erased(holders):
            return 0, None
        return size, holders

    def _read(self, digest: bytes) -> bytes | None:
        try:
            envelope = self._vault.get(digest)
        except Refused as refusal:
            if refusal.code != "vault.damaged":
                raise
            envelope = None
        if envelope is None:
            self._suspect(digest)
        return envelope

    def _institution_of(self, peer: bytes) -> bytes | None:
        return next(
            (validator.institution for validator in self._validators().validators if validator.key == peer),
            None,
        )

    def _read_chunk(self, institution: bytes | None, request: EnvelopeRequest) -> EnvelopePiece:
        empty_reply = EnvelopePiece(request.digest, request.piece, None, b"")
        if not self._is_current():
            return empty_reply
        lookup = HolderLookup(self._state())
        holders = lookup.of(request.record)
        if holders is None or holders.digest != request.digest or not holders.includes(institution):
            raise PeerFault("the peer requested an envelope that it is not entitled to hold", UNASKED_WEIGHT)
        if lookup.is_erased(holders) or self._vault.erased(request.digest):
            return empty_reply
        size = self._vault.size(request.digest)
        chunk = self._vault.piece(request.digest, request.piece)
        if size is None or (chunk is None and size):
            return empty_reply
        return EnvelopePiece(request.digest, request.piece, size, chunk or b"")
