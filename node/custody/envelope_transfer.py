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
from consilium.storage.vault.port import PIECE_BYTES, EnvelopeStore, is_whole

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

    `current` returns whether this node has caught up, `about` returns a peer's capabilities, and `holds_share`
    returns whether this node has the current key share of a compartment's epoch. `suspect` is told the digest of an
    envelope that turned out to be damaged, and `needs_repair` returns whether one is already known to be.
    """

    def __init__(
        self,
        *,
        state: Callable[[], StateReader],
        vault: EnvelopeStore,
        validators: Callable[[], ValidatorSet],
        peers: Peers,
        current: Callable[[], bool],
        about: Callable[[bytes], str],
        holds_share: Callable[[bytes, int], bool],
        suspect: Callable[[bytes], None],
        needs_repair: Callable[[bytes], bool],
    ) -> None:
        self._state = state
        self._vault = vault
        self._validators = validators
        self._peers = peers
        self._current = current
        self._about = about
        self._holds_share = holds_share
        self._suspect = suspect
        self._needs_repair = needs_repair
        self._pieces: dict[tuple[bytes, bytes, int], asyncio.Future[EnvelopePiece]] = {}
        self._replies = asyncio.Semaphore(REPLIES_AT_ONCE)
        self._answering = asyncio.Semaphore(ANSWERED_AT_ONCE)
        self._requests = PeerRequests(
            HOLDINGS_FORMAT,
            peers,
            self._answer,
            at_once=WAITING_MAX,
            of_peer=WAITING_PER_PEER_MAX,
        )

    async def run(self) -> None:
        """Answer the peers' batch requests until cancelled."""
        await self._requests.run()

    def connected(self) -> dict[bytes, bytes | None]:
        """Return the institution of each connected peer, or None for a peer that is not a validator."""
        institutions = {one.key: one.institution for one in self._validators().validators}
        return {peer: institutions.get(peer) for peer in sorted(self._peers.connected())}

    def takes_batches(self, peer: bytes) -> bool:
        """Return whether a peer's program answers `ask`."""
        return ANSWERS_HOLDINGS in self._about(peer).split()

    def blame(self, peer: bytes, refusal: Refused) -> None:
        """Report a peer that sent something other than the requested envelope."""
        self._peers.fault(peer, PeerFault(str(refusal), DAMAGED_WEIGHT))

    # Requests

    async def ask(
        self, peer: bytes, wanted: Sequence[Holders], *, envelopes: bool, within_s: float = PIECE_TIMEOUT_S
    ) -> list[Holding] | None:
        """Return what a peer holds of the first records in `wanted`, or None if it does not answer."""
        ask = HoldingsAsk(UNSENT, [(one.identifier, one.digest) for one in wanted], envelopes)
        raw = await self._requests.put(peer, ask, within_s)
        if raw is None:
            return None
        try:
            return codec.decode(raw, Holdings, HOLDINGS_BYTES_MAX).holdings[: len(wanted)]
        except Refused as refusal:
            self.blame(peer, refusal)
            return None

    async def stream(self, peer: bytes, wanted: Holders) -> bool:
        """Fetch and store one envelope in chunks, and return whether the peer served it.

        Raises Refused `vault.damaged` if the peer sent other bytes, and the vault's errors.
        """
        begun = await in_vault_thread(self._vault.received, wanted.digest)
        try:
            return await self._stream_rest(peer, wanted.digest, wanted.identifier)
        except Refused as refusal:
            if not begun or refusal.code != "vault.damaged":
                raise
        # The partial data may have come from another peer, so retry from the start before blaming this one.
        return await self._stream_rest(peer, wanted.digest, wanted.identifier)

    async def _stream_rest(self, peer: bytes, digest: bytes, identifier: bytes) -> bool:
        """Fetch the rest of an envelope from one peer. A partial download is kept for the next attempt."""
        async with entered(lambda: self._vault.resume(digest), in_vault_thread) as incoming:
            number, size = incoming.size // PIECE_BYTES, None
            while size is None or number * PIECE_BYTES < size:
                answer = await self._ask_piece(peer, EnvelopeRequest(digest, identifier, number))
                if answer is None or answer.size is None:
                    return False
                expected = min(PIECE_BYTES, answer.size - number * PIECE_BYTES)
                if (size is not None and size != answer.size) or len(answer.data) != expected:
                    raise Refused("vault.damaged", f"a piece of {digest.hex()[:16]} does not fit the others")
                size = answer.size
                await in_vault_thread(incoming.write, answer.data)
                number += 1
            await in_vault_thread(incoming.finish)
            return True

    async def _ask_piece(self, peer: bytes, request: EnvelopeRequest) -> EnvelopePiece | None:
        asked = peer, request.digest, request.piece
        answer: asyncio.Future[EnvelopePiece] = asyncio.get_running_loop().create_future()
        self._pieces[asked] = answer
        try:
            if not self._peers.send(peer, Kind.ENVELOPE_REQUEST, codec.encode(request)):
                return None
            async with asyncio.timeout(PIECE_TIMEOUT_S):
                return await answer
        except TimeoutError:
            return None
        finally:
            self._pieces.pop(asked, None)

    # Answers

    async def handle(self, peer: bytes, kind: int, body: bytes) -> None:
        """Handle a message of one of KINDS. Raises PeerFault or Refused if the peer is at fault."""
        if kind in (Kind.HOLDINGS_ASK, Kind.HOLDINGS_ANSWER):
            self._requests.handle(peer, kind, body)
        elif kind == Kind.ENVELOPE_PIECE:
            answer = codec.decode(body, EnvelopePiece, LIMITS[Kind.ENVELOPE_PIECE])
            waiting = self._pieces.get((peer, answer.digest, answer.piece))
            if waiting is not None and not waiting.done():
                waiting.set_result(answer)
        else:
            request = codec.decode(body, EnvelopeRequest, LIMITS[Kind.ENVELOPE_REQUEST])
            async with self._replies:
                try:
                    reply = await in_vault_thread(self._piece, self._institution_of(peer), request)
                except Refused as refusal:
                    _log.warning("vault.not_served", reason=str(refusal))
                    reply = EnvelopePiece(request.digest, request.piece, None, b"")
            self._peers.send(peer, Kind.ENVELOPE_PIECE, codec.encode(reply))

    def confirm(self, wanted: Sequence[tuple[bytes, bytes]]) -> list[Holding]:
        """Return what this node holds of these (record id, digest) pairs, without envelopes.

        This blocks on disk I/O. Raises Refused `vault.behind` until the node has caught up, and `vault.unavailable`.
        """
        if not self._current():
            raise Refused("vault.behind")
        lookup = HolderLookup(self._state())
        stored = [self._stored(lookup, identifier, digest) for identifier, digest in wanted]
        intact = self._intact({holders.digest: size for size, holders in stored if holders is not None})
        shares: dict[tuple[bytes, int], bool] = {}
        found: list[Holding] = []
        for size, holders in stored:
            if holders is None or holders.digest not in intact:
                found.append(_ABSENT)
                continue
            place = holders.record.compartment, holders.record.epoch
            if place not in shares:
                shares[place] = self._holds_share(*place)
            found.append(Holding(size, shares[place], b""))
        return found

    def _intact(self, sizes: Mapping[bytes, int]) -> set[bytes]:
        """Return those of the indexed envelopes that the store really has, and report the others for repair.

        The smallest are read and verified, up to VERIFIED_BYTES_MAX. The others must be present with the right size,
        and must not be waiting for repair.
        """
        digests = sorted(sizes, key=sizes.__getitem__)
        totals = accumulate(sizes[digest] for digest in digests)

        def check(digest: bytes, total: int) -> bool:
            if total <= VERIFIED_BYTES_MAX:
                return is_whole(self._vault, digest)
            return not self._needs_repair(digest) and self._vault.is_present(digest)

        if self._vault.remote:
            with ThreadPoolExecutor(REMOTE_CHECKS_AT_ONCE) as pool:
                intact = set(compress(digests, pool.map(check, digests, totals)))
        else:
            intact = set(compress(digests, map(check, digests, totals)))
        for digest in digests:
            if digest not in intact and not self._needs_repair(digest):
                self._suspect(digest)
        return intact

    async def _answer(self, peer: bytes, ask: HoldingsAsk) -> bytes:
        async with self._answering:
            if ask.with_envelopes:
                found = await in_vault_thread(self._batch, self._institution_of(peer), ask.records)
            else:
                found = await in_vault_thread(self.confirm, ask.records)
        return codec.encode(Holdings(found))

    def _batch(self, institution: bytes | None, wanted: Sequence[tuple[bytes, bytes]]) -> list[Holding]:
        """Return the first envelopes that fit in an answer.

        A request for an envelope that the institution should not hold is not a fault, because the peer may be a block
        ahead of this node. Raises Refused `vault.behind` until the node has caught up, so that the peer does not
        conclude that the envelopes are lost.
        """
        if not self._current():
            raise Refused("vault.behind")
        lookup, deadline_s = HolderLookup(self._state()), monotonic_s() + SERVING_S_MAX
        found: list[Holding] = []
        total = 0
        for identifier, digest in wanted:
            size, holders = self._stored(lookup, identifier, digest)
            if holders is None or not holders.includes(institution):
                found.append(_ABSENT)
            elif size > PIECE_BYTES:
                found.append(Holding(size, False, b""))
            else:
                envelope = self._read(digest)
                found.append(_ABSENT if envelope is None else Holding(size, False, envelope))
                total += size
                if total >= PIECE_BYTES or monotonic_s() > deadline_s:
                    break
        return found

    def _stored(self, lookup: HolderLookup, identifier: bytes, digest: bytes) -> tuple[int, Holders | None]:
        """Return an envelope's size and holders. The holders are None if this node cannot serve it."""
        size = self._vault.size(digest) if self._current() else None
        holders = None if size is None else lookup.of(identifier)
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
        return next((one.institution for one in self._validators().validators if one.key == peer), None)

    def _piece(self, institution: bytes | None, request: EnvelopeRequest) -> EnvelopePiece:
        nothing = EnvelopePiece(request.digest, request.piece, None, b"")
        if not self._current():
            return nothing
        lookup = HolderLookup(self._state())
        holders = lookup.of(request.record)
        if holders is None or holders.digest != request.digest or not holders.includes(institution):
            raise PeerFault("the peer requested an envelope that it is not entitled to hold", UNASKED_WEIGHT)
        if lookup.is_erased(holders) or self._vault.erased(request.digest):
            return nothing
        size = self._vault.size(request.digest)
        data = self._vault.piece(request.digest, request.piece)
        if size is None or (data is None and size):
            return nothing
        return EnvelopePiece(request.digest, request.piece, size, data or b"")
