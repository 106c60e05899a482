"""Fetch the envelopes that this node should hold and lacks: new ones, and lost or damaged ones.

The node asks the record's other holders first, and then every other peer, because a former custodian or an observer
may have the last copy. It stores an envelope only if the digest matches the chain. Large envelopes have their own
workers, so that an imaging study does not delay small records.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field
from itertools import islice
from typing import Final

import structlog

from consilium.client.crypto.envelope import envelope_digest
from consilium.contracts.writing import corrections
from consilium.ledger.errors import Refused
from consilium.ledger.state import StateReader
from consilium.node.custody.envelope_transfer import EnvelopeTransfer
from consilium.node.custody.holders import HolderLookup, Holders
from consilium.node.custody.peer_messages import HOLDINGS_RECORDS_MAX
from consilium.runtime.clock import monotonic_s
from consilium.runtime.retry import Retry
from consilium.runtime.threads import in_vault_thread
from consilium.storage.vault.port import PIECE_BYTES, EnvelopeStore, is_whole

WANTED_MAX: Final = 30_000
"""The limit of the queue. The oldest entry makes room, and the next verification pass finds it again."""
BATCHES_AT_ONCE: Final = 4
STREAMS_AT_ONCE: Final = 2
BACKOFF: Final = Retry(first_s=0.1, max_s=5.0)
REPLACED_ATTEMPTS_MAX: Final = 2
RETRY_POLL_S: Final = 0.1
FRUITLESS_PAUSE_S: Final = 0.05
"""The pause after a batch that no peer could serve, which limits the cost of envelopes that are lost everywhere."""
EARLIER_RELEASE_DELAY_S: Final = 2.0
"""An earlier release penalises a request for a record that it has not committed yet, so it is asked this much later."""
SILENT_PEER_S: Final = 60.0
"""How long a peer that did not answer is asked last."""
LOST_AFTER_S: Final = 10.0
"""How long all validators must deny having an envelope before it counts as lost, because one may be a block behind."""

_log = structlog.get_logger("consilium.replication")


@dataclass(slots=True)
class _Wanted:
    """A queued envelope. If `streams` names peers, it waits for a worker that fetches it from them in chunks."""

    holders: Holders
    added_s: float
    due_s: float = 0.0
    failures: int = 0
    is_taken: bool = False
    was_absent: bool = False
    streams: list[bytes] = field(default_factory=list)
    denied_by: set[bytes] = field(default_factory=set)
    """The peers that lacked the envelope in the current attempt."""
    denied_since_s: float = math.inf


class EnvelopeRepair:
    """The queue of missing envelopes and the workers that fetch them. Use it from one event loop.

    `other_validators` returns the keys of all validators except this node.
    """

    def __init__(
        self,
        state: Callable[[], StateReader],
        vault: EnvelopeStore,
        transfer: EnvelopeTransfer,
        other_validators: Callable[[], set[bytes]],
    ) -> None:
        self._other_validators = other_validators
        self._lost: set[bytes] = set()
        self._state = state
        self._vault = vault
        self._transfer = transfer
        self._wanted: dict[bytes, _Wanted] = {}
        self._streaming: dict[bytes, _Wanted] = {}
        """The queued envelopes that wait to be fetched in chunks, so that their workers need not scan the queue."""
        self._changed = asyncio.Event()
        self._silent_until_s: dict[bytes, float] = {}
        self.dropped = 0
        """The number of missing envelopes that did not fit in the queue. The verification pass resets it."""
        self.fetched = 0
        """The number of envelopes that this node has fetched since it started."""

    @property
    def queued(self) -> int:
        """The number of envelopes in the queue."""
        return len(self._wanted)

    @property
    def untried(self) -> int:
        """The number of queued envelopes that wait for their first attempt in a batch."""
        return sum(not one.failures and not one.streams for one in self._wanted.values())

    @property
    def lost(self) -> int:
        """The number of queued envelopes that no validator has. They stay queued, because a backup may have them."""
        return len(self._lost)

    def is_lost(self, record: bytes) -> bool:
        """Return whether waiting will not bring a record's envelope. This blocks, and any thread may call it."""
        if record in self._lost:
            return True
        state = self._state()
        holders = HolderLookup(state).of(record) if _is_replaced(state, record) else None
        return holders is not None and not self._vault.has(holders.digest)

    def is_queued(self, digest: bytes) -> bool:
        """Return whether an envelope is known to be missing or damaged. Any thread may call this."""
        return digest in self._wanted

    def add(self, missing: Iterable[Holders]) -> None:
        """Queue envelopes for fetching."""
        now_s = monotonic_s()
        for holders in missing:
            if (known := self._wanted.get(holders.digest)) is not None:
                known.holders = holders
                continue
            if len(self._wanted) >= WANTED_MAX:
                self._finish([next(one for one in self._wanted.values() if not one.is_taken)])
                self.dropped += 1
            self._wanted[holders.digest] = _Wanted(holders, now_s)
            self._changed.set()

    def has_room(self, count: int) -> bool:
        """Return whether the queue can take `count` more envelopes without dropping one that it has not tried yet."""
        return self.queued + count <= WANTED_MAX or self.untried + count <= WANTED_MAX

    async def run(self) -> None:
        """Fetch until cancelled. Only a local fault ends the task."""
        async with asyncio.TaskGroup() as group:
            for streams in [False] * BATCHES_AT_ONCE + [True] * STREAMS_AT_ONCE:
                group.create_task(self._work(streams=streams))

    async def drain(self) -> None:
        """Make one attempt for every queued envelope, whether it is due or not."""
        waiting = [one for one in self._wanted.values() if not one.is_taken]
        for start in range(0, len(waiting), HOLDINGS_RECORDS_MAX):
            await self._attempt(waiting[start : start + HOLDINGS_RECORDS_MAX], math.inf)
        for one in waiting:
            if one.streams:
                await self._attempt([one], math.inf)

    async def _work(self, *, streams: bool) -> None:
        while True:
            now_s = monotonic_s()
            due = (
                one
                for one in (self._streaming if streams else self._wanted).values()
                if one.due_s <= now_s and not one.is_taken and bool(one.streams) == streams
            )
            if taken := list(islice(due, 1 if streams else HOLDINGS_RECORDS_MAX)):
                before = self.fetched
                await self._attempt(taken, now_s)
                if self.fetched == before:
                    await asyncio.sleep(FRUITLESS_PAUSE_S)
                continue
            self._changed.clear()
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(RETRY_POLL_S if self._wanted else None):
                    await self._changed.wait()

    async def _attempt(self, taken: Sequence[_Wanted], now_s: float) -> None:
        """Try to fetch a batch, or one envelope that waits to be streamed, and schedule the failures for a retry."""
        for one in taken:
            one.is_taken, one.denied_by = True, set()
        try:
            if len(taken) == 1 and taken[0].streams:
                await self._stream(taken[0])
            else:
                await self._fetch_batch(taken, now_s)
        except Refused as refusal:
            if refusal.code not in ("vault.unavailable", "vault.deleted"):
                raise
            _log.debug("vault.not_stored", reason=str(refusal))
        finally:
            left = [one for one in taken if self._wanted.get(one.holders.digest) is one]
            self._note_losses(left)
            for one in left:
                one.is_taken = False
                if one.streams:
                    self._streaming[one.holders.digest] = one
                    self._changed.set()
                else:
                    self._streaming.pop(one.holders.digest, None)
                    one.failures += 1
                    one.due_s = monotonic_s() + BACKOFF.delay_s(one.failures)

    def _note_losses(self, attempted: Sequence[_Wanted]) -> None:
        others, now_s = self._other_validators(), monotonic_s()
        for one in attempted:
            is_denied = not one.streams and others <= one.denied_by
            one.denied_since_s = min(one.denied_since_s, now_s) if is_denied else math.inf
            if now_s - one.denied_since_s >= LOST_AFTER_S:
                self._lost.add(one.holders.identifier)
            else:
                self._lost.discard(one.holders.identifier)

    async def _fetch_batch(self, taken: Sequence[_Wanted], now_s: float) -> None:
        if retried := [one for one in taken if one.failures]:
            self._finish(await in_vault_thread(self._obsolete, retried))
        connected = self._transfer.connected()
        authored = Counter(one.holders.record.author for one in taken)
        self._silent_until_s = {key: s for key, s in self._silent_until_s.items() if s > monotonic_s()}
        order = sorted(
            connected, key=lambda key: (key in self._silent_until_s, -authored[connected[key] or b""])
        )
        for holds in (True, False):
            for peer in order:
                asked = [
                    one
                    for one in taken
                    if one.holders.digest in self._wanted and one.holders.includes(connected[peer]) == holds
                ]
                if self._transfer.takes_batches(peer):
                    await self._ask(peer, asked)
                elif holds:
                    for one in asked:
                        if now_s - one.added_s >= EARLIER_RELEASE_DELAY_S:
                            one.streams.append(peer)

    async def _ask(self, peer: bytes, asked: Sequence[_Wanted]) -> None:
        """Store the small envelopes that one peer has, and note which large ones it has."""
        while asked:
            found = await self._transfer.ask(peer, [one.holders for one in asked], envelopes=True)
            if not found:
                self._silent_until_s[peer] = monotonic_s() + SILENT_PEER_S
                return
            answered = list(zip(asked, found, strict=False))
            asked = asked[len(found) :]
            for one, holding in answered:
                if holding.size is None:
                    one.denied_by.add(peer)
                elif not holding.envelope:
                    one.streams.append(peer)
            received = [(one, holding.envelope) for one, holding in answered if holding.envelope]
            if not received:
                continue
            stored = await in_vault_thread(self._store, received)
            if stored is None:
                self._transfer.blame(
                    peer, Refused("vault.damaged", "an envelope in a batch has another digest")
                )
                return
            self._finish([one for one, _ in received])
            self.fetched += stored
            _log.debug("vault.fetched", envelopes=stored, peer=peer.hex())

    def _store(self, received: Sequence[tuple[_Wanted, bytes]]) -> int | None:
        """Store the envelopes that are not erased, and return their number, or None if a digest is wrong."""
        if any(envelope_digest(envelope) != one.holders.digest for one, envelope in received):
            return None
        lookup = HolderLookup(self._state())
        kept = [
            (one.holders.digest, envelope)
            for one, envelope in received
            if not lookup.is_erased(one.holders) and not self._vault.erased(one.holders.digest)
        ]
        self._vault.put_many(kept)
        return len(kept)

    async def _stream(self, one: _Wanted) -> None:
        peers, one.streams = one.streams, []
        if await in_vault_thread(self._obsolete, [one]):
            self._finish([one])
            return
        for peer in peers:
            try:
                if await self._transfer.stream(peer, one.holders):
                    self._finish([one])
                    self.fetched += 1
                    _log.info("vault.fetched", digest=one.holders.digest.hex(), peer=peer.hex())
                    return
            except Refused as refusal:
                if refusal.code in ("vault.unavailable", "vault.deleted"):
                    raise
                self._transfer.blame(peer, refusal)

    def _obsolete(self, wanted: Sequence[_Wanted]) -> list[_Wanted]:
        """Return the entries that were erased, or whose envelope a client has delivered since they were queued.

        A lost record that a new version has replaced is also dropped, and only tried again once in each pass.
        """
        state = self._state()
        return [
            one
            for one in wanted
            if self._vault.erased(one.holders.digest)
            or self._has_arrived(one)
            or (one.failures >= REPLACED_ATTEMPTS_MAX and _is_replaced(state, one.holders.identifier))
        ]

    def _has_arrived(self, one: _Wanted) -> bool:
        size = self._vault.size(one.holders.digest)
        one.was_absent |= size is None
        if size is None or size > PIECE_BYTES:  # A large damaged envelope is not read again at every attempt.
            return size is not None and one.was_absent
        return is_whole(self._vault, one.holders.digest)

    def _finish(self, done: Iterable[_Wanted]) -> None:
        for one in done:
            one.streams = []
            self._wanted.pop(one.holders.digest, None)
            self._streaming.pop(one.holders.digest, None)
            self._lost.discard(one.holders.identifier)


def _is_replaced(state: StateReader, record: bytes) -> bool:
    version = corrections.VERSIONS.get(state, record)
    return version is not None and version.later is not None
