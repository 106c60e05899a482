"""Replicate the institution's envelopes: fetch missing or damaged ones from other custodians, and drop unanchored
ones.

An envelope belongs with its record's author and its compartment's custodians, and the chain determines who may
request it. Transfers are resumable and proceed one chunk at a time. An envelope is stored only if its digest
matches the chain. Erased envelopes are neither requested nor served, and nothing is served until the node has
caught up once, so a restored vault cannot bring erased data back.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable
from typing import Final, NamedTuple, Protocol

import msgspec
import structlog

from consilium.client.crypto.envelope import HEAD_LENGTH_BYTES, parse_head
from consilium.client.crypto.record_streams import head_length
from consilium.consensus.freshness import Newest
from consilium.contracts.erasure import erasure_types
from consilium.contracts.kernel import keys
from consilium.contracts.records import (
    records,
    tombstones,
)
from consilium.ledger import codec
from consilium.ledger.errors import PeerFault, Refused
from consilium.ledger.execution import EVENT_BYTES_MAX
from consilium.ledger.state import Overlay, StateReader
from consilium.ledger.validators import ValidatorSet
from consilium.node.custody.eraser import (
    Eraser,
    recall_erasures,
)
from consilium.node.peers.messages import LIMITS, EnvelopePiece, EnvelopeRequest, Kind
from consilium.node.peers.port import Peers
from consilium.runtime.threads import entered, in_vault_thread
from consilium.storage.chain import ChainStore, Place
from consilium.storage.events import EVENT_INDEX_LAST
from consilium.storage.vault.anchors import AnchoredInState, AnchorIndex
from consilium.storage.vault.port import PIECE_BYTES, EnvelopeStore, is_whole

KINDS: Final = (Kind.ENVELOPE_REQUEST, Kind.ENVELOPE_PIECE)
FOLLOWED: Final = (records.ANCHORED.name, erasure_types.CARRIED.name)
EVENTS_PAGE: Final = 1_000
STATE_PAGE: Final = 2_000
SWEEP_DIGESTS: Final = 64
SWEEP_BYTES: Final = 4 * 1024 * 1024
"""The bytes verified per sweep round. A hundred gigabytes take about a day."""
WANTED_MAX: Final = 10_000
"""The limit of the fetch queue. The sweep finds any overflow again later."""
PAUSE_S: Final = 2.0
PIECE_TIMEOUT_S: Final = 10.0
REPLIES_AT_ONCE: Final = 2
CLOCKS_APART_MS_MAX: Final = 60_000
"""The assumed maximum difference between this node's clock and the validators'."""
DAMAGED_WEIGHT: Final = 10
UNASKED_WEIGHT: Final = 5

_log = structlog.get_logger("consilium.replication")

# These skip the canonical encoding check, because this node wrote the data and checksums protect it.
_anchored_in: Final = msgspec.msgpack.Decoder(records.Anchored)
_record_in: Final = msgspec.msgpack.Decoder(records.Record)


def follow_state(chain: ChainStore, index: AnchorIndex) -> None:
    """Index every record in state. This scans the whole state, so use a thread."""
    after = b""
    while page := list(chain.state_rows(after, STATE_PAGE)):
        after = page[-1][0]
        found = []
        for _, key, _ in page:
            record = records.RECORDS.get(chain.state, key[1:]) if key[:1] == keys.RECORD else None
            if record is not None and record.envelope != tombstones.BLANK:
                found.append(
                    AnchoredInState(record.envelope, key[1:], record.compartment, record.anchored_ms)
                )
        index.follow_state(found)


class _Holders(NamedTuple):
    """The institutions (16-byte ids) that should hold an envelope."""

    digest: bytes
    institutions: frozenset[bytes]
    erased: bool


def _custodians(state: StateReader, compartment: bytes, epoch: int) -> list[bytes]:
    known = records.EPOCHS.get(state, compartment, records.epoch_bytes(epoch))
    return known.custodians if known is not None else []


def _holders(identifier: bytes, state: StateReader) -> _Holders | None:
    """Return the holders of a record's envelope: its author and its compartment's custodians."""
    record = records.RECORDS.get(state, identifier)
    if record is None:
        return None
    custodians = _custodians(state, record.compartment, record.epoch)
    erased = records.is_erased(state, record)
    return _Holders(record.envelope, frozenset([record.author, *custodians]), erased)


class FreshnessCheck(Protocol):
    """Checks that this node has every decided block. `node.consensus.freshness.Freshness` implements it."""

    async def confirm(self) -> None:
        """Return once the node is up to date. Raises Refused `custodian.stale`."""
        ...

    def require(self, height: int) -> None:
        """Raise Refused `custodian.stale` unless a recent check covers reading the chain at `height`."""
        ...

    async def witnesses(self, nonce: bytes) -> list[Newest]:
        """Return validators' signed freshness responses for this nonce."""
        ...

    @property
    def confirmed_height(self) -> int | None:
        """The height of the last successful freshness check."""
        ...

    @property
    def may_be_confirmed(self) -> bool:
        """Whether any connected peer can answer a freshness request."""
        ...


class Replicator:
    """Keeps the vault in step with the chain.

    `institution` is None for an observer. Private data, which `is_letter` identifies, is collected elsewhere.
    """

    def __init__(
        self,
        *,
        institution: bytes | None,
        chain: ChainStore,
        vault: EnvelopeStore,
        index: AnchorIndex,
        validators: Callable[[], ValidatorSet],
        peers: Peers,
        clock_ms: Callable[[], int],
        grace_ms: int,
        eraser: Eraser,
        key: bytes,
        freshness: FreshnessCheck | None = None,
        is_letter: Callable[[bytes], bool] = lambda digest: False,
    ) -> None:
        self._freshness = freshness
        self._is_letter = is_letter
        self._institution = institution
        self._chain = chain
        self._vault = vault
        self._index = index
        self._validators = validators
        self._peers = peers
        self._clock_ms = clock_ms
        self._grace_ms = grace_ms
        self._eraser = eraser
        self._key = key
        self._began_ms = clock_ms()
        self._tips: dict[bytes, int] = {}
        """The height that each validator has announced since startup."""
        self._wanted: dict[bytes, bytes] = {}
        """The envelopes to fetch, as a map from digest to record id."""
        self._current = False
        self._answered = asyncio.Event()
        """Set when a quorum has first announced its height."""
        self._reached: int | None = None
        """The lowest height that a quorum has announced since startup."""
        self._swept = b""
        self._collected = b""
        self._asked: tuple[bytes, bytes, int] | None = None
        self._answer: asyncio.Future[EnvelopePiece] | None = None
        self._replies = asyncio.Semaphore(REPLIES_AT_ONCE)

    async def run(self) -> None:
        """Run until cancelled. Only a local fault ends the task."""
        told = ""
        while True:
            try:
                await self.round()
                told = ""
            except Refused as refusal:
                if refusal.code != "vault.unavailable":
                    raise
                if refusal.detail != told:
                    _log.warning("vault.unavailable", reason=refusal.detail)
                told = refusal.detail
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(PAUSE_S):
                    await self._answered.wait()
            self._answered.clear()

    async def round(self) -> None:
        """Follow the chain to its tip, fetch missing envelopes, and run one step of verification and collection."""
        tip = self._chain.tip
        while await asyncio.to_thread(self._follow):
            pass
        self._current = self._current or self._is_current(tip.height, tip.time_ms)
        await in_vault_thread(self._sweep)
        for digest, record in list(self._wanted.items()):
            if await self._fetch(digest, record):
                self._wanted.pop(digest, None)
        await in_vault_thread(self._collect)

    @property
    def current(self) -> bool:
        """Whether this node has reached a quorum's height, or a block made since startup.

        If so, it has applied every erasure that was certified before it started.
        """
        return self._current

    def tip_claimed(self, peer: bytes, height: int) -> None:
        """Record a peer's announced height."""
        if not self._current and peer in self._validators():
            self._tips[peer] = height
            if self._reached is None and self._claimed(0) is not None:
                self._answered.set()  # Wake the task, because reads are rejected until the node is current.

    def _is_current(self, followed: int, time_ms: int) -> bool:
        """Return whether the node has caught up.

        Announced heights are untrusted, so only a height backed by an honest validator counts. The lowest since
        startup suffices, because newer ones keep running ahead. An observer that reaches only first-release
        observers cannot run a freshness check, and accepts a block whose time is after startup.
        """
        freshness = self._freshness
        may_ask = freshness is not None and freshness.may_be_confirmed
        if not may_ask and time_ms > self._began_ms + CLOCKS_APART_MS_MAX:
            return True
        claimed = None if freshness is None else freshness.confirmed_height
        if claimed is None:
            claimed = self._claimed(followed)
        if claimed is not None:
            self._reached = claimed if self._reached is None else min(claimed, self._reached)
        return self._reached is not None and followed >= self._reached

    def _claimed(self, followed: int) -> int | None:
        """Return the height that a quorum supports, counting this node at `followed`, or None if too few have
        announced.
        """
        validators = self._validators()
        tips = {peer: tip for peer, tip in self._tips.items() if peer in validators}
        if self._key in validators:
            tips[self._key] = followed
        highest = sorted(tips.values(), reverse=True)
        return highest[validators.f] if len(highest) >= validators.quorum else None

    @property
    def missing(self) -> int:
        """How many envelopes are known to be missing or damaged here."""
        return len(self._wanted)

    # --- scanning (in a thread) ---------------------------------------------------------------------------------------

    def _follow(self) -> bool:
        """Process one page of events, after first indexing a base snapshot's state. Return False at the tip."""
        base = Place(self._chain.base, EVENT_INDEX_LAST)
        if self._chain.base and self._index.followed() < base:
            follow_state(self._chain, self._index)
            recall_erasures(self._chain, self._eraser)
            self._index.follow([], base)
            return True
        followed = self._index.followed()
        page, upto = self._chain.events_of_kinds(followed, EVENTS_PAGE, FOLLOWED)
        if upto == followed:
            return False
        tip = self._chain.state
        state = Overlay(tip)  # A page usually concerns few patients, so cache the reads.
        anchored: list[tuple[bytes, bytes]] = []
        own: dict[bytes, bytes] = {}
        for _, event in page:
            if event.kind == erasure_types.CARRIED.name:
                self._eraser.apply(codec.decode(event.data, erasure_types.Erased, EVENT_BYTES_MAX))
                continue
            identifier = _anchored_in.decode(event.data).record
            raw = tip.get(keys.RECORD + identifier)
            record = None if raw is None else _record_in.decode(raw)
            if record is not None and record.envelope != tombstones.BLANK:
                anchored.append((record.envelope, identifier))
                if self._belongs_here(record, state):
                    own[record.envelope] = identifier
        self._index.follow(anchored, upto)
        for digest, identifier in own.items():
            self._look(digest, identifier, state, whole=False)
        return True

    def _belongs_here(self, record: records.Record, state: Overlay) -> bool:
        """Return whether this institution should hold the record.

        Most records belong elsewhere, so only the sweep examines those.
        """
        if record.author == self._institution:
            return True
        return self._institution in state.recall(_custodians, record.compartment, record.epoch)

    def _sweep(self) -> None:
        """Verify the next few anchored envelopes. Successive rounds cover all of them."""
        page = self._index.anchored(self._swept, SWEEP_DIGESTS)
        read = 0
        state = self._chain.state
        for digest, identifier in page:
            self._swept = digest
            read += self._look(digest, identifier, state, whole=not self._vault.remote)
            if read > SWEEP_BYTES:
                return
        if len(page) < SWEEP_DIGESTS:
            self._swept = b""

    def _look(self, digest: bytes, identifier: bytes, state: StateReader, *, whole: bool) -> int:
        """Queue the envelope for fetching if it belongs here and is missing, or damaged if `whole`.

        Return the bytes read.
        """
        holders = _holders(identifier, state)
        if holders is None:
            return 0
        if holders.erased:
            if not self._vault.erased(digest):
                self._eraser.destroy([digest])
            return 0
        if holders.digest != digest or self._institution not in holders.institutions:
            return 0
        size = self._vault.size(digest)
        good = size is not None and (not whole or self._is_whole(digest))
        if not good and not self._vault.erased(digest) and len(self._wanted) < WANTED_MAX:
            self._wanted[digest] = identifier
        return (size or 0) if whole else 0

    def _is_whole(self, digest: bytes) -> bool:
        whole = is_whole(self._vault, digest)
        if not whole:
            _log.error("vault.damaged", digest=digest.hex())
        return whole

    def _collect(self) -> None:
        """Delete the unanchored envelopes that are older than the grace period."""
        page = self._vault.digests(self._collected, SWEEP_DIGESTS)
        self._collected = page[-1][0] if len(page) == SWEEP_DIGESTS else b""
        latest_ms = self._clock_ms() - self._grace_ms
        unneeded = [
            digest
            for digest, _ in page
            if self._index.record_of(digest) is None
            and not self._is_letter(digest)
            and (self._vault.came_ms(digest) or latest_ms) < latest_ms
            and self._is_record(digest)
        ]
        if unneeded:
            _log.info("vault.collected", envelopes=self._vault.forget(unneeded))

    def _is_record(self, digest: bytes) -> bool:
        """Return whether the envelope is an encrypted record. The vault also holds other encrypted data."""
        beginning = self._vault.piece(digest, 0) or b""
        try:
            end = head_length(beginning)
            if end is None:
                return False
            parse_head(beginning[HEAD_LENGTH_BYTES:end])
        except Refused:
            return False
        return True

    # ---- fetching

    async def _fetch(self, digest: bytes, identifier: bytes) -> bool:
        """Fetch an envelope from any holder. Return False if none served it, so that it is retried."""
        holders = await asyncio.to_thread(_holders, identifier, self._chain.state)
        if holders is None or holders.erased or await asyncio.to_thread(self._vault.erased, digest):
            return True
        connected = self._peers.connected()
        for validator in self._validators().validators:
            if validator.key in connected and validator.institution in holders.institutions:
                try:
                    if await self._fetch_from(validator.key, digest, identifier):
                        _log.info("vault.fetched", digest=digest.hex(), peer=validator.key.hex())
                        return True
                except Refused as refusal:
                    if refusal.code == "vault.unavailable":
                        raise
                    if refusal.code == "vault.deleted":
                        return True
                    self._peers.fault(validator.key, PeerFault(str(refusal), DAMAGED_WEIGHT))
        return False

    async def _fetch_from(self, peer: bytes, digest: bytes, identifier: bytes) -> bool:
        begun = await in_vault_thread(self._vault.received, digest)
        try:
            return await self._fetch_rest(peer, digest, identifier)
        except Refused as refusal:
            if not begun or refusal.code != "vault.damaged":
                raise
        # The partial data may have come from another peer, so retry from the start before blaming this one.
        return await self._fetch_rest(peer, digest, identifier)

    async def _fetch_rest(self, peer: bytes, digest: bytes, identifier: bytes) -> bool:
        """Fetch the rest of an envelope from one peer. A partial download is kept for the next attempt."""
        async with entered(lambda: self._vault.resume(digest), in_vault_thread) as incoming:
            number, size = incoming.size // PIECE_BYTES, None
            while size is None or number * PIECE_BYTES < size:
                answer = await self._ask(peer, EnvelopeRequest(digest, identifier, number))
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

    async def _ask(self, peer: bytes, request: EnvelopeRequest) -> EnvelopePiece | None:
        self._asked = peer, request.digest, request.piece
        self._answer = asyncio.get_running_loop().create_future()
        try:
            if not self._peers.send(peer, Kind.ENVELOPE_REQUEST, codec.encode(request)):
                return None
            async with asyncio.timeout(PIECE_TIMEOUT_S):
                return await self._answer
        except TimeoutError:
            return None
        finally:
            self._asked = self._answer = None

    # ---- answering

    async def handle(self, peer: bytes, kind: int, body: bytes) -> None:
        """A message of one of KINDS. Raises PeerFault or Refused where the peer is at fault."""
        if kind == Kind.ENVELOPE_PIECE:
            answer = codec.decode(body, EnvelopePiece, LIMITS[Kind.ENVELOPE_PIECE])
            waiting = self._answer if self._asked == (peer, answer.digest, answer.piece) else None
            if waiting is not None and not waiting.done():
                waiting.set_result(answer)
            return
        request = codec.decode(body, EnvelopeRequest, LIMITS[Kind.ENVELOPE_REQUEST])
        async with self._replies:
            try:
                reply = await in_vault_thread(self._reply, peer, request)
            except Refused as refusal:
                _log.warning("vault.not_served", reason=str(refusal))
                reply = EnvelopePiece(request.digest, request.piece, None, b"")
        self._peers.send(peer, Kind.ENVELOPE_PIECE, codec.encode(reply))

    def _reply(self, peer: bytes, request: EnvelopeRequest) -> EnvelopePiece:
        nothing = EnvelopePiece(request.digest, request.piece, None, b"")
        if not self._current:
            return nothing
        holders = _holders(request.record, self._chain.state)
        institution = next((v.institution for v in self._validators().validators if v.key == peer), None)
        if holders is None or holders.digest != request.digest or institution not in holders.institutions:
            raise PeerFault("the peer requested an envelope that it is not entitled to hold", UNASKED_WEIGHT)
        if holders.erased or self._vault.erased(request.digest):
            return nothing
        size = self._vault.size(request.digest)
        data = self._vault.piece(request.digest, request.piece)
        if size is None or (data is None and size):
            return nothing
        return EnvelopePiece(request.digest, request.piece, size, data or b"")
