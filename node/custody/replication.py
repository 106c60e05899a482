"""Keep the vault in step with the chain: follow anchors and erasures, and drop the envelopes that nothing anchors.

An envelope belongs with its record's author and its compartment's current custodians (`holders`). The replicator
queues each new one that is missing here, `verification` finds those that were lost or damaged, and `envelope_repair`
fetches both from other nodes through `envelope_transfer`.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections import deque
from collections.abc import Callable
from typing import Final, Protocol

import msgspec
import structlog

from consilium.client.crypto.envelope import HEAD_LENGTH_BYTES, parse_head
from consilium.client.crypto.record_streams import head_length
from consilium.consensus.freshness import Newest
from consilium.contracts.erasure import erasure_types
from consilium.contracts.erasure.erasure_types import ERASURES
from consilium.contracts.kernel import keys
from consilium.contracts.records import (
    records,
    sharings,
    tombstones,
)
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.ledger.execution import EVENT_BYTES_MAX
from consilium.ledger.transaction import VALIDITY_MAX_MS
from consilium.ledger.validators import ValidatorSet
from consilium.node.custody.envelope_repair import QUEUED_MAX, EnvelopeRepair
from consilium.node.custody.envelope_transfer import KINDS as KINDS, EnvelopeTransfer
from consilium.node.custody.eraser import (
    Eraser,
    recall_erasures,
)
from consilium.node.custody.holders import HolderLookup, Holders
from consilium.node.custody.ledger_reader import LedgerReader
from consilium.node.custody.verification import Findings, Verification
from consilium.node.peers.port import Peers
from consilium.runtime.clock import monotonic_s
from consilium.runtime.periodic import next_round_s, until_next_round_s
from consilium.runtime.retry import Retry
from consilium.runtime.threads import in_vault_thread
from consilium.storage.chain import ChainStore, Place
from consilium.storage.events import EVENT_INDEX_LAST
from consilium.storage.vault.anchors import AnchoredInState, AnchorIndex
from consilium.storage.vault.port import EnvelopeStore

FOLLOWED_EVENTS: Final = (
    records.ANCHORED.name,
    sharings.RESHARED.name,
    erasure_types.CARRIED.name,
    erasure_types.REQUESTED.name,
)
EVENTS_PAGE: Final = 4_000
STATE_PAGE: Final = 2_000
COLLECT_DIGESTS: Final = 1_000
COLLECT_ANCHORS_MAX: Final = 4 * COLLECT_DIGESTS
"""The most anchors that one garbage collection step scans. The step looks up any further envelopes individually."""
COLLECT_PASSES_PER_GRACE: Final = 24
"""The most passes of garbage collection in one grace period, which is one an hour by default."""
SUSPECTS_MAX: Final = 1_000
PAUSE_S: Final = 2.0
"""The longest wait for a block, and the interval between steps of garbage collection."""
FOLLOW_GAP_S: Final = 0.05
"""The shortest interval between two reads of new events, so that a busy chain is read several blocks at a time."""
QUEUE_WAIT: Final = Retry(first_s=0.1, within_s=10.0)
"""How long the replicator waits for room in the repair queue on its way to the tip. Erasures wait as long.

Only a verification pass of the whole vault would find an envelope that the queue drops.
"""
CLOCKS_APART_MS_MAX: Final = 60_000
"""The assumed maximum difference between this node's clock and the validators'."""
ANCHOR_LIFETIME_MS: Final = VALIDITY_MAX_MS + CLOCKS_APART_MS_MAX
"""How long after an envelope's arrival the transaction that anchors it can stay valid, in block time."""

_log = structlog.get_logger("consilium.replication")

# This skips the canonical encoding check, because this node wrote the data and checksums protect it.
_anchored_decoder: Final = msgspec.msgpack.Decoder(records.Anchored)


def follow_state(chain: ChainStore, index: AnchorIndex) -> None:
    """Index every record and erasure in state. This scans the whole state, so use a thread."""
    cursor = b""
    while page := list(chain.state_rows(cursor, STATE_PAGE)):
        cursor = page[-1][0]
        anchors = []
        for _, key, _ in page:
            record = records.RECORDS.get(chain.state, key[1:]) if key[:1] == keys.RECORD else None
            if record is not None and record.envelope != tombstones.BLANK:
                anchors.append(
                    AnchoredInState(
                        record.envelope,
                        key[1:],
                        record.compartment,
                        record.anchored_ms,
                        record.bundle,
                        record.position,
                    )
                )
        index.follow_state(anchors)
        erasure_ids = [key[1:] for _, key, _ in page if key[:1] == keys.ERASURE]
        erasures = ((ERASURES.get(chain.state, erasure_id), erasure_id) for erasure_id in erasure_ids)
        index.follow_erasures([(erasure.patient, erasure_id) for erasure, erasure_id in erasures if erasure])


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

    `institution` is None for an observer. Private data, which `is_private_data` identifies, is collected elsewhere.
    `next_block` returns an event that is set at the next commit. `capabilities_of` and `holds_share` are as in
    `EnvelopeTransfer`.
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
        is_private_data: Callable[[bytes], bool] = lambda digest: False,
        next_block: Callable[[], asyncio.Event] = asyncio.Event,
        capabilities_of: Callable[[bytes], str] = lambda peer: "",
        holds_share: Callable[[bytes, int], bool] = lambda compartment, epoch: False,
    ) -> None:
        self._freshness = freshness
        self._is_private_data = is_private_data
        self._next_block = next_block
        self._institution = institution
        self._chain = chain
        self._vault = vault
        self._index = index
        self._validators = validators
        self._clock_ms = clock_ms
        self._grace_ms = grace_ms
        self._eraser = eraser
        self._key = key
        self._began_ms = clock_ms()
        self._tips: dict[bytes, int] = {}
        """The height that each validator has announced since startup."""
        self._current = False
        self._answered = asyncio.Event()
        """Set when a quorum has first announced its height."""
        self._target_height: int | None = None
        """The lowest height that a quorum has announced since startup."""
        self._followed_position: Place | None = None
        """A copy of the index's position, which saves a thread switch if a block has no events."""
        self._followed_time_ms = 0
        """The time of a block up to which the index has every anchor."""
        self._collection_cursor = b""
        self._collection_began_ms: int | None = None
        self._suspects: deque[bytes] = deque(maxlen=SUSPECTS_MAX)
        self.transfer = EnvelopeTransfer(
            state=lambda: chain.state,
            vault=vault,
            validators=validators,
            peers=peers,
            is_current=lambda: self._current,
            capabilities_of=capabilities_of,
            holds_share=holds_share,
            suspect=self.suspect,
            needs_repair=lambda digest: self.repair.is_queued(digest),
        )
        self.repair = EnvelopeRepair(
            lambda: chain.state, vault, self.transfer, lambda: set(validators().keys) - {key}
        )
        self.verification = Verification(
            institution=institution,
            state=lambda: chain.state,
            vault=vault,
            index=index,
            eraser=eraser,
            repair=self.repair,
            clock_ms=clock_ms,
        )

    async def run(self) -> None:
        """Follow the chain until cancelled. Only a local fault ends the task."""
        logged_reason, collected_s = "", monotonic_s()
        while True:
            next_block = self._next_block()
            try:
                await self._catch_up()
                if monotonic_s() >= next_round_s(collected_s, PAUSE_S):
                    collected_s = monotonic_s()
                    await self._collect_if_due()
                logged_reason = ""
            except Refused as refusal:
                if refusal.code != "vault.unavailable":
                    raise
                if refusal.detail != logged_reason:
                    _log.warning("vault.unavailable", reason=refusal.detail)
                logged_reason = refusal.detail
            await asyncio.sleep(FOLLOW_GAP_S)
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(until_next_round_s(PAUSE_S)):
                    await (next_block.wait() if self._current else _any_of(next_block, self._answered))
            self._answered.clear()

    async def round(self) -> None:
        """Follow the chain to its tip, and run one step each of verification, repair and garbage collection."""
        await self._catch_up()
        await self.verification.step()
        await self.repair.drain()
        await in_vault_thread(self._collect)

    async def _collect_if_due(self) -> None:
        """Continue the current pass of garbage collection, or start the next one if it is due."""
        if not self._collection_cursor:
            now_ms, began_ms = self._clock_ms(), self._collection_began_ms
            if began_ms is not None and 0 <= now_ms - began_ms < self._grace_ms // COLLECT_PASSES_PER_GRACE:
                return
            self._collection_began_ms = now_ms
        await in_vault_thread(self._collect)

    async def _catch_up(self) -> None:
        tip, wait_schedule = self._chain.tip, QUEUE_WAIT.schedule()
        while self._may_be_behind() and (findings := await asyncio.to_thread(self._follow)) is not None:
            self.verification.count_new(findings.assigned)
            while (
                self._current
                and not self.repair.has_room(len(findings.missing))
                and await wait_schedule.pause()
            ):
                pass
            self.repair.add(findings.missing)
        self._followed_time_ms = tip.time_ms
        self._current = self._current or self._is_current(tip.height, tip.time_ms)
        if self._suspects:
            self.repair.add(await in_vault_thread(self._examine_suspects))

    def _may_be_behind(self) -> bool:
        return self._followed_position is None or self._chain.may_have_events(self._followed_position)

    def suspect(self, digest: bytes) -> None:
        """Have an envelope verified soon, because a read found it missing or damaged. Any thread may call this."""
        self._suspects.append(digest)

    @property
    def current(self) -> bool:
        """Whether this node has caught up: it has reached the height that a quorum announced, or a block made since
        startup.

        If so, it has applied every erasure that was certified before it started.
        """
        return self._current

    def tip_claimed(self, peer: bytes, height: int) -> None:
        """Record a peer's announced height."""
        if not self._current and peer in self._validators():
            self._tips[peer] = height
            if self._target_height is None and self._quorum_height(0) is not None:
                self._answered.set()  # Wake the task, because reads are rejected until the node is current.

    def _is_current(self, followed_height: int, time_ms: int) -> bool:
        """Return whether the node has caught up.

        Announced heights are untrusted, so only a height backed by an honest validator counts. The lowest since
        startup suffices, because newer ones keep running ahead. An observer that reaches only first-release
        observers cannot run a freshness check, and accepts a block whose time is after startup.
        """
        freshness = self._freshness
        can_check_freshness = freshness is not None and freshness.may_be_confirmed
        if not can_check_freshness and time_ms > self._began_ms + CLOCKS_APART_MS_MAX:
            return True
        quorum_height = None if freshness is None else freshness.confirmed_height
        if quorum_height is None:
            quorum_height = self._quorum_height(followed_height)
        if quorum_height is not None:
            self._target_height = (
                quorum_height if self._target_height is None else min(quorum_height, self._target_height)
            )
        return self._target_height is not None and followed_height >= self._target_height

    def _quorum_height(self, followed_height: int) -> int | None:
        """Return the height that a quorum supports, counting this node at `followed_height`, or None if too few have
        announced.
        """
        validators = self._validators()
        heights_by_peer = {peer: height for peer, height in self._tips.items() if peer in validators}
        if self._key in validators:
            heights_by_peer[self._key] = followed_height
        sorted_heights = sorted(heights_by_peer.values(), reverse=True)
        return sorted_heights[validators.f] if len(sorted_heights) >= validators.quorum else None

    @property
    def is_remote(self) -> bool:
        """Whether the envelopes are in an object store."""
        return self._vault.remote

    @property
    def missing(self) -> int:
        """How many envelopes are known to be missing or damaged here."""
        return self.repair.queued + self.verification.unqueued

    async def handle(self, peer: bytes, kind: int, body: bytes) -> None:
        """Handle a message of one of KINDS. Raises PeerFault or Refused if the peer is at fault."""
        await self.transfer.handle(peer, kind, body)

    # --- scanning (in a thread) ---------------------------------------------------------------------------------------

    def _follow(self) -> Findings | None:
        """Process one page of events, after first indexing a base snapshot's state. Return None at the tip."""
        base_position = Place(self._chain.base, EVENT_INDEX_LAST)
        if self._chain.base and self._index.followed() < base_position:
            follow_state(self._chain, self._index)
            recall_erasures(self._chain, self._eraser)
            self._index.follow([], base_position)
            return Findings([], [])
        followed_position = self._index.followed()
        page, end_position = self._chain.events_of_kinds(followed_position, EVENTS_PAGE, FOLLOWED_EVENTS)
        if end_position == followed_position:
            self._followed_position = end_position
            return None
        lookup = HolderLookup(self._chain.state)
        anchored_records: list[Holders] = []
        gained_records: list[Holders] = []
        for event in page:
            if event.kind == erasure_types.CARRIED.name:
                self._eraser.apply(codec.decode(event.data, erasure_types.Erased, EVENT_BYTES_MAX))
                continue
            if event.kind == erasure_types.REQUESTED.name:
                self._eraser.keep_request(
                    codec.decode(event.data, erasure_types.ErasureAsked, EVENT_BYTES_MAX).erasure
                )
                continue
            if event.kind == sharings.RESHARED.name:
                self.verification.recount_soon()
                if len(gained_records) < QUEUED_MAX:  # The next verification pass finds the others.
                    gained_records += self._gained_records(
                        lookup, codec.decode(event.data, sharings.Reshared, EVENT_BYTES_MAX)
                    )
                continue
            holders = lookup.of(_anchored_decoder.decode(event.data).record)
            if holders is not None and holders.record.envelope != tombstones.BLANK:
                anchored_records.append(holders)
        self._index.follow(
            [
                (record_holders.record.envelope, record_holders.identifier)
                for record_holders in anchored_records
            ],
            end_position,
        )
        self.verification.note_arrivals(len(anchored_records))
        assigned_records = [
            record_holders
            for record_holders in anchored_records
            if record_holders.includes(self._institution)
        ]
        findings = self.verification.examine(lookup, assigned_records, reads_content=False)
        self._followed_position = end_position
        return Findings(findings.assigned, [*gained_records, *findings.missing])

    def _gained_records(self, lookup: HolderLookup, reshare_event: sharings.Reshared) -> list[Holders]:
        """Return the records whose envelopes this institution lacks after re-sharing has made it a custodian."""
        compartment = records.COMPARTMENTS.get(self._chain.state, reshare_event.compartment)
        if compartment is None or self._institution not in reshare_event.added:
            return []
        record_ids = LedgerReader(self._chain, self._index).records_in(
            compartment.patient, reshare_event.compartment
        )
        epoch_records = (
            holders
            for holders in map(lookup.of, record_ids)
            if holders is not None and holders.record.epoch == reshare_event.epoch
        )
        return self.verification.examine(lookup, epoch_records, reads_content=False).missing

    def _examine_suspects(self) -> list[Holders]:
        lookup = HolderLookup(self._chain.state)
        digests = {self._suspects.popleft() for _ in range(len(self._suspects))}
        looked_up_holders = [
            lookup.of(record_id) for record_id in map(self._index.record_of, digests) if record_id is not None
        ]
        suspect_records = [
            holders for holders in looked_up_holders if holders is not None and holders.digest in digests
        ]
        return self.verification.examine(lookup, suspect_records, reads_content=True).missing

    def _collect(self) -> None:
        """Delete the unanchored envelopes that are older than the grace period, and whose anchors have expired.

        Only block time expires a transaction. While the chain is halted or this node is behind, an anchor can
        therefore still arrive, however late the clock is.
        """
        page = self._vault.digests(self._collection_cursor, COLLECT_DIGESTS)
        self._collection_cursor = page[-1][0] if len(page) == COLLECT_DIGESTS else b""
        cutoff_ms = min(self._clock_ms(), self._followed_time_ms) - max(self._grace_ms, ANCHOR_LIFETIME_MS)
        anchored_digests = (
            self._index.between(page[0][0], page[-1][0], COLLECT_ANCHORS_MAX) if page else set()
        )
        unanchored_digests = [
            digest
            for digest, _ in page
            if digest not in anchored_digests
            and self._index.record_of(digest) is None
            and not self._is_private_data(digest)
            and (self._vault.came_ms(digest) or cutoff_ms) < cutoff_ms
            and self._is_record(digest)
        ]
        if unanchored_digests:
            _log.info("vault.collected", envelopes=self._vault.forget(unanchored_digests))

    def _is_record(self, digest: bytes) -> bool:
        """Return whether the envelope is an encrypted record. The vault also holds other encrypted data."""
        first_chunk = self._vault.piece(digest, 0) or b""
        try:
            head_end = head_length(first_chunk)
            if head_end is None:
                return False
            parse_head(first_chunk[HEAD_LENGTH_BYTES:head_end])
        except Refused:
            return False
        return True


async def _any_of(*events: asyncio.Event) -> None:
    """Wait until one of the events is set."""
    wait_tasks = [asyncio.create_task(event.wait()) for event in events]
    try:
        await asyncio.wait(wait_tasks, return_when=asyncio.FIRST_COMPLETED)
    finally:
        for task in wait_tasks:
            task.cancel()
