"""Delete the envelopes, key shares and consent conditions that the ledger has erased, then attest to it.

`apply` runs as the replicator follows the chain, before later events, and writes tombstones and deletions in one
synced write. `settle` ensures that the deleted bytes have left the stores' files. Only then does the institution
sign an attestation. Every step is idempotent and is repeated after a crash.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Final, Protocol

import structlog

from consilium.contracts.access import consent
from consilium.contracts.erasure.erasure_types import CARRIED, ERASURES, AttestErasure, Erased
from consilium.contracts.kernel import keys
from consilium.contracts.records import (
    records,
    tombstones,
)
from consilium.contracts.registry import operation
from consilium.database import errors as database_errors
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.ledger.execution import EVENT_BYTES_MAX, Event
from consilium.node.consensus.ports import OperationSubmitter
from consilium.runtime.retry import Retry
from consilium.runtime.threads import in_vault_thread
from consilium.storage.chain import ChainStore
from consilium.storage.events import EVENT_INDEX_LAST, Place
from consilium.storage.pending_attestations import PendingErasures
from consilium.storage.vault.anchors import BEFORE_ALL, AnchorIndex
from consilium.storage.vault.port import EnvelopeStore, Undeleted

EVENTS_PAGE: Final = 1_000
INDEX_PAGE: Final = 1_000
ERASED_AT_ONCE: Final = 1_000
BACKOFF: Final = Retry(first_s=2.0, max_s=30.0)
"""The pause between rounds. It grows while a deletion fails, because each round repeats every deletion."""
SHARES_ROUNDS: Final = 1_800
"""The number of rounds between scans of all key shares, which is about an hour. The first scan runs at startup."""
IDLE_ROUNDS: Final = 300
"""The number of rounds between scrubs of data that was deleted without an erasure order."""
WAITING: Final = (
    "patients.directory_unusable",
    "vault.unavailable",
    *sorted(database_errors.CODES),
)
"""The errors that pause attestation until the operator fixes them. The node keeps running."""
SETTLED: Final = ("ok", "erasure.attested_already")

_log = structlog.get_logger("consilium.eraser")


class Shares(Protocol):
    """The key share operations that erasure needs."""

    def places(self, compartment: bytes) -> list[int]: ...

    def kept(self) -> Iterator[tuple[bytes, int]]: ...

    def erase(self, compartment: bytes, epoch: int) -> bool: ...

    def handed_digests(self) -> Iterator[bytes]: ...

    def erase_handed_keys(self, digests: Sequence[bytes]) -> None: ...

    def scrub(self) -> bool: ...


class Eraser:
    """Applies and attests erasures. Synchronous methods block on disk I/O, so call them in a thread.

    `institution` is None for an observer, and nothing is attested without a `submitter`. `forget_share` evicts a
    share from memory. `clear_beside` removes erased patients' data from other stores, such as emergency summaries.
    `erase_patient` applies a whole patient's erasure to the institution's database.
    """

    def __init__(
        self,
        *,
        institution: bytes | None,
        chain: ChainStore,
        vault: EnvelopeStore,
        shares: Shares,
        index: AnchorIndex,
        owed: PendingErasures,
        submitter: OperationSubmitter | None = None,
        forget_share: Callable[[bytes, int], None] = lambda compartment, epoch: None,
        clear_beside: Callable[[], object] = lambda: None,
        erase_patient: Callable[[bytes], object] | None = None,
    ) -> None:
        self._institution = institution
        self._chain = chain
        self._vault = vault
        self._shares = shares
        self._index = index
        self._owed = owed
        self._submitter = submitter
        self._forget_share = forget_share
        self._clear_beside = clear_beside
        self._erase_patient = erase_patient
        self._erased, self._scrubbed = 1, 0
        """Counters of erasures and of scrubbed erasures. They start unequal, in case a crash interrupted a scrub."""
        self._rounds = 0
        self._failures = 0
        self._problem = ""
        self._undeleted: Undeleted | None = None

    # ---- destroying

    def apply(self, told: Erased) -> None:
        """Delete everything that an executed erasure names or covers."""
        digests = list(told.envelopes)
        if told.records is None:
            digests += self._covered(told.patient)
            if told.compartment is None:
                digests += self._beside(told.patient)
                self._erased += 1  # Other stores may hold data about a patient who has no records.
        count = self.destroy(digests)
        shares = self._erase_shares(told)
        erasure = ERASURES.get(self._chain.state, told.erasure)
        # The database may know a patient for whom this institution holds no record and owes no attestation.
        concerns_database = (
            self._erase_patient is not None and told.records is None and told.compartment is None
        )
        if erasure is not None and (self._institution in erasure.missing or concerns_database):
            self._owed.add(told.erasure)
        _log.info("vault.erased", erasure=told.erasure.hex(), envelopes=count, shares=shares)

    def destroy(self, digests: Sequence[bytes]) -> int:
        """Permanently delete envelopes, and return how many were stored here."""
        count = 0
        for start in range(0, len(digests), ERASED_AT_ONCE):
            count += self._vault.erase(digests[start : start + ERASED_AT_ONCE])
            self._shares.erase_handed_keys(digests[start : start + ERASED_AT_ONCE])
            self._erased += 1
        return count

    def sweep(self) -> None:
        """Delete every indexed envelope that the state marks as erased."""
        state, after = self._chain.state, b""
        while page := self._index.anchored(after, INDEX_PAGE):
            after = page[-1][0]
            found = [(digest, records.RECORDS.get(state, identifier)) for digest, identifier in page]
            self.destroy([one for one, record in found if record and records.is_erased(state, record)])

    def _covered(self, patient: bytes) -> Iterator[bytes]:
        """Yield the digests of the patient's erased records that this node may hold."""
        state = self._chain.state
        for identifier in self._recorded(patient):
            record = records.RECORDS.get(state, identifier)
            if record is None or record.envelope == tombstones.BLANK or not records.is_erased(state, record):
                continue
            if records.patient_of(state, record) == patient:
                yield record.envelope

    def _recorded(self, patient: bytes) -> Iterator[bytes]:
        """Ids of the patient's records."""
        if self._chain.base:
            opened = records.PATIENTS.get(self._chain.state, patient)
            for compartment in opened.compartments if opened is not None else []:
                yield from self._index.in_compartment(compartment)
        for event in self._events(patient):
            if event.kind == records.ANCHORED.name:
                yield codec.decode(event.data, records.Anchored, EVENT_BYTES_MAX).record

    def _beside(self, patient: bytes) -> Iterator[bytes]:
        """Yield the digests of an erased patient's encrypted consent conditions."""
        if self._chain.base:
            for _, key, value in self._chain.state_rows():
                known = consent.CONSENTS.decode(value) if key[:1] == keys.CONSENT else None
                if known is not None and known.patient == patient and known.obligations is not None:
                    yield known.obligations
        for event in self._events(patient):
            if event.kind == consent.GRANTED.name:
                granted = codec.decode(event.data, consent.GrantConsent, EVENT_BYTES_MAX)
                if granted.patient == patient and granted.obligations is not None:
                    yield granted.obligations

    def _events(self, patient: bytes) -> Iterator[Event]:
        """Yield the events about the patient. Events before the chain's base snapshot are not available."""
        base = self._chain.base
        place = Place(base, EVENT_INDEX_LAST) if base else BEFORE_ALL
        while found := self._chain.events_of(patient, place, EVENTS_PAGE):
            place = found[-1][0]
            yield from (event for _, event in found)

    def _erase_shares(self, told: Erased) -> int:
        if told.records is not None:
            return 0
        state = self._chain.state
        if told.compartment is not None:
            compartments = [told.compartment]
        else:
            opened = records.PATIENTS.get(state, told.patient)
            compartments = opened.compartments if opened is not None else []
        places = [(one, epoch) for one in compartments for epoch in self._shares.places(one)]
        return self._destroy_shares(places)

    def _sweep_shares(self) -> None:
        """Delete every key share that the state marks as erased.

        The share store may be older than the vault, which holds the chain position.
        """
        self._destroy_shares(self._shares.kept())
        if self._rounds == 0 and (stale := list(filter(self._vault.erased, self._shares.handed_digests()))):
            self._shares.erase_handed_keys(stale)
            self._erased += 1

    def _destroy_shares(self, places: Iterable[tuple[bytes, int]]) -> int:
        state, count = self._chain.state, 0
        for compartment, epoch in places:
            known = records.COMPARTMENTS.get(state, compartment)
            if known is None or not tombstones.shares_erased(state, known.patient, compartment, epoch):
                continue
            count += self._shares.erase(compartment, epoch)
            self._erased += 1
            self._forget_share(compartment, epoch)
        return count

    # ---- attesting

    @property
    def unattested(self) -> int:
        """The number of erasures that are applied but not yet attested. This needs no disk access."""
        return self._owed.waiting

    @property
    def problem(self) -> str:
        """The reason why erasures cannot currently be attested, or an empty string."""
        return self._problem

    def settle(self) -> list[bytes]:
        """Scrub deleted data from disk, and return the erasures to attest, or none if the scrub is incomplete.

        An object that the store refuses to delete holds back only the erasures that cover it.
        Raises Refused `vault.unavailable`.
        """
        self._undeleted = None
        if self._rounds % SHARES_ROUNDS == 0:
            self._sweep_shares()
        owed = self._owed.some()
        self._rounds += 1
        erased = self._erased
        if not owed and erased == self._scrubbed and self._rounds % IDLE_ROUNDS:
            return []  # Data that was only replaced or garbage-collected can wait.
        self._clear_beside()
        self._erase_patients(owed)
        clean = self._shares.scrub()  # Scrub shares first, because a remote vault may be unavailable.
        try:
            if not self._vault.scrub() or not clean:
                return []
            self._scrubbed = erased
        except Undeleted as undeleted:
            if not clean:
                raise
            self._undeleted = undeleted
            owed = [one for one in owed if not self._covers_any(one, undeleted.digests)]
        done = [one for one in owed if not self._is_missing(one)]
        self._owed.strike(done)
        return [one for one in owed if one not in done]

    def _covers_any(self, erasure: bytes, digests: frozenset[bytes]) -> bool:
        """Return whether an erasure may cover one of these envelopes."""
        known = ERASURES.get(self._chain.state, erasure)
        if known is None:
            return True
        if known.records is None:
            beside = self._beside(known.patient) if known.compartment is None else ()
            # The event of an earlier erasure of single records names envelopes that the state no longer has.
            earlier = (one for told in self._carried(known.patient) for one in told.envelopes)
            if known.compartment is None and not digests.isdisjoint(earlier):
                return True
            return not digests.isdisjoint([*self._covered(known.patient), *beside])
        for told in self._carried(known.patient):
            if told.erasure == erasure:
                return not digests.isdisjoint(told.envelopes)
        # The event precedes the chain's base snapshot, so only the index can rule an envelope out.
        return any(self._index.record_of(digest) in (None, *known.records) for digest in digests)

    def _carried(self, patient: bytes) -> Iterator[Erased]:
        for event in self._events(patient):
            if event.kind == CARRIED.name:
                yield codec.decode(event.data, Erased, EVENT_BYTES_MAX)

    def _erase_patients(self, erasures: Sequence[bytes]) -> None:
        for known in (ERASURES.get(self._chain.state, one) for one in erasures):
            is_whole = known is not None and known.records is None and known.compartment is None
            if known is not None and is_whole and self._erase_patient is not None:
                self._erase_patient(known.patient)

    def _is_missing(self, erasure: bytes) -> bool:
        known = ERASURES.get(self._chain.state, erasure)
        return known is not None and self._institution in known.missing

    async def run(self) -> None:
        """Run until cancelled. Only a local fault ends the task."""
        while True:
            await self.round()
            await self._pause()

    async def _pause(self) -> None:
        """Wait for the next round. A new erasure ends the longer pause that follows a failure."""
        before, extra_s = self._erased, BACKOFF.delay_s(self._failures + 1) - BACKOFF.first_s

        async def has_new() -> bool:
            return self._erased != before

        await asyncio.sleep(BACKOFF.first_s)
        await Retry(first_s=BACKOFF.first_s, within_s=extra_s).poll(has_new)

    async def round(self) -> None:
        """Scrub deleted data, and attest the completed erasures."""
        try:
            ready = await in_vault_thread(self.settle)
        except Refused as refusal:
            if refusal.code not in WAITING:
                raise
            self._note_problem(refusal)
            return
        if self._undeleted is None:
            self._problem, self._failures = "", 0
        else:
            self._note_problem(self._undeleted)
        if self._submitter is None:
            return
        for erasure in ready:
            code = await self._submitter.submit(operation("erasure.attest", AttestErasure(erasure)))
            if code in SETTLED:
                await asyncio.to_thread(self._owed.strike, [erasure])
                _log.info("erasure.attested", erasure=erasure.hex())
            else:
                _log.warning("erasure.not_attested", erasure=erasure.hex(), code=code)
                return

    def _note_problem(self, refusal: Refused) -> None:
        if str(refusal) != self._problem:
            _log.warning(refusal.code, reason=refusal.detail, unattested=self.unattested)
        self._problem = str(refusal)
        self._failures += 1


def recall_erasures(chain: ChainStore, eraser: Eraser) -> None:
    """Apply every erasure in state, for a chain that started from a snapshot and lacks earlier events.

    This scans the whole state, so use a thread.
    """
    found: list[Erased] = []
    for _, key, value in chain.state_rows():
        if key[:1] == keys.ERASURE:
            known = ERASURES.decode(value)
            if known.carried_out_ms is not None:
                found.append(
                    Erased(key[1:], known.patient, known.records, [], known.compartment, known.epoch)
                )
    eraser.sweep()
    for told in found:
        eraser.apply(told)
