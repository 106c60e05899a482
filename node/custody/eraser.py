"""Delete the envelopes, key shares and consent conditions that the ledger has erased, then attest to it.

`apply` runs as the replicator follows the chain, before later events, and writes tombstones and deletions in one
synced write. `settle` ensures that the deleted bytes have left the stores' files. Only then does the institution
sign an attestation. Every step is idempotent and is repeated after a crash.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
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
from consilium.database.errors import is_database_failure
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.ledger.execution import EVENT_BYTES_MAX, Event
from consilium.node.consensus.ports import OperationSubmitter
from consilium.runtime.periodic import until_next_round_s
from consilium.runtime.retry import Retry
from consilium.runtime.threads import in_vault_thread
from consilium.runtime.transient_errors import is_outage, is_transient_error
from consilium.storage.chain import ChainStore
from consilium.storage.events import EVENT_INDEX_LAST, Place
from consilium.storage.vault.anchors import BEFORE_ALL, AnchorIndex
from consilium.storage.vault.pending_attestations import PendingErasures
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
ATTESTED_CODES: Final = ("ok", "erasure.attested_already")

_log = structlog.get_logger("consilium.eraser")


class Shares(Protocol):
    """The key share operations that erasure needs."""

    def epochs_of(self, compartment: bytes) -> list[int]: ...

    def stored_epochs(self) -> Iterator[tuple[bytes, int]]: ...

    def erase(self, compartment: bytes, epoch: int) -> bool: ...

    def handed_digests(self) -> Iterator[bytes]: ...

    def erase_handed_keys(self, digests: Sequence[bytes]) -> None: ...

    def scrub(self) -> bool: ...


class Eraser:
    """Applies and attests erasures. Synchronous methods block on disk I/O, so call them in a thread.

    `institution` is None for an observer, and nothing is attested without a `submitter`. `forget_share` evicts a
    share from memory. `clear_other_stores` removes erased patients' data from other stores, such as emergency
    summaries. `erase_patient` applies a whole patient's erasure to the institution's database, and `erase_copies`
    applies an erasure of some of a patient's records to it. `keep_receipt` receives the id of each applied erasure, and
    `save_receipts` returns the ids of those whose receipts it cannot save yet. The replicator passes the id of each
    request to `keep_request`. `note_parts` receives each erasure before anything is deleted, and `has_parts` returns
    whether parts of its records remain, so that it must not be attested yet.
    """

    def __init__(
        self,
        *,
        institution: bytes | None,
        chain: ChainStore,
        vault: EnvelopeStore,
        shares: Shares,
        index: AnchorIndex,
        pending_erasures: PendingErasures,
        submitter: OperationSubmitter | None = None,
        forget_share: Callable[[bytes, int], None] = lambda compartment, epoch: None,
        clear_other_stores: Callable[[], object] = lambda: None,
        erase_patient: Callable[[bytes], object] | None = None,
        erase_copies: Callable[[bytes], object] = lambda patient: None,
        keep_receipt: Callable[[bytes], object] = lambda erasure_id: None,
        keep_request: Callable[[bytes], object] = lambda erasure_id: None,
        save_receipts: Callable[[], Collection[bytes]] = tuple,
        note_parts: Callable[[Erased], object] = lambda erasure_event: None,
        has_parts: Callable[[bytes], bool] = lambda erasure_id: False,
    ) -> None:
        self._note_parts = note_parts
        self._has_parts = has_parts
        self._institution = institution
        self._chain = chain
        self._vault = vault
        self._shares = shares
        self._index = index
        self._pending_erasures = pending_erasures
        self._submitter = submitter
        self._forget_share = forget_share
        self._clear_other_stores = clear_other_stores
        self._erase_patient = erase_patient
        self._erase_copies = erase_copies
        self._keep_receipt = keep_receipt
        self.keep_request = keep_request
        self._save_receipts = save_receipts
        self._erased_count, self._scrubbed_count = 1, 0
        """Counters of erasures and of scrubbed erasures. They start unequal, in case a crash interrupted a scrub."""
        self._rounds = 0
        self._failures = 0
        self._problem = ""
        self.problem_code = ""
        """The code of `problem` or of a rejected attestation, for the job's status."""
        self._undeleted: Undeleted | None = None
        self._patient_error: Exception | None = None
        """The first error of the last round that held back one erasure only."""

    # ---- destroying

    def apply(self, erasure_event: Erased) -> None:
        """Delete everything that an executed erasure names or covers."""
        self._keep_receipt(erasure_event.erasure)
        self._note_parts(erasure_event)
        digests = list(erasure_event.envelopes)
        if erasure_event.records is None:
            digests += self._erased_digests(erasure_event.patient)
            if erasure_event.compartment is None:
                digests += self._condition_digests(erasure_event.patient)
                self._erased_count += 1  # Other stores may hold data about a patient who has no records.
        envelope_count = self.destroy(digests)
        share_count = self._erase_shares(erasure_event)
        erasure = ERASURES.get(self._chain.state, erasure_event.erasure)
        # The database may know a patient for whom this institution holds no record and owes no attestation.
        concerns_database = self._erase_patient is not None
        if erasure is not None and (self._institution in erasure.missing or concerns_database):
            self._pending_erasures.add(erasure_event.erasure)
        _log.info(
            "vault.erased", erasure=erasure_event.erasure.hex(), envelopes=envelope_count, shares=share_count
        )

    def apply_lost(self, erasure_event: Erased) -> None:
        """Apply an erasure that the ledger has lost. It has no holders, but it must still reach the database."""
        self.apply(erasure_event)
        self._pending_erasures.add(erasure_event.erasure)

    def destroy(self, digests: Sequence[bytes]) -> int:
        """Permanently delete envelopes, and return how many were stored here."""
        count = 0
        for start in range(0, len(digests), ERASED_AT_ONCE):
            count += self._vault.erase(digests[start : start + ERASED_AT_ONCE])
            self._shares.erase_handed_keys(digests[start : start + ERASED_AT_ONCE])
            self._erased_count += 1
        return count

    def sweep(self) -> None:
        """Delete every indexed envelope that the state marks as erased."""
        state, cursor = self._chain.state, b""
        while page := self._index.anchored(cursor, INDEX_PAGE):
            cursor = page[-1][0]
            digest_records = [(digest, records.RECORDS.get(state, record_id)) for digest, record_id in page]
            self.destroy(
                [digest for digest, record in digest_records if record and records.is_erased(state, record)]
            )

    def _erased_digests(self, patient: bytes) -> Iterator[bytes]:
        """Yield the digests of the patient's erased records that this node may hold."""
        state = self._chain.state
        for record_id in self._record_ids(patient):
            record = records.RECORDS.get(state, record_id)
            if record is None or record.envelope == tombstones.BLANK or not records.is_erased(state, record):
                continue
            if records.patient_of(state, record) == patient:
                yield record.envelope

    def _record_ids(self, patient: bytes) -> Iterator[bytes]:
        """Yield the ids of the patient's records."""
        if self._chain.base:
            patient_state = records.PATIENTS.get(self._chain.state, patient)
            for compartment in patient_state.compartments if patient_state is not None else []:
                yield from self._index.in_compartment(compartment)
        for event in self._events(patient):
            if event.kind == records.ANCHORED.name:
                yield codec.decode(event.data, records.Anchored, EVENT_BYTES_MAX).record

    def _condition_digests(self, patient: bytes) -> Iterator[bytes]:
        """Yield the digests of an erased patient's encrypted consent conditions."""
        if self._chain.base:
            for _, key, value in self._chain.state_rows():
                stored_consent = consent.CONSENTS.decode(value) if key[:1] == keys.CONSENT else None
                if (
                    stored_consent is not None
                    and stored_consent.patient == patient
                    and stored_consent.obligations is not None
                ):
                    yield stored_consent.obligations
        for event in self._events(patient):
            if event.kind == consent.GRANTED.name:
                grant = codec.decode(event.data, consent.GrantConsent, EVENT_BYTES_MAX)
                if grant.patient == patient and grant.obligations is not None:
                    yield grant.obligations

    def _events(self, patient: bytes) -> Iterator[Event]:
        """Yield the events about the patient. Events before the chain's base snapshot are not available."""
        base_height = self._chain.base
        cursor = Place(base_height, EVENT_INDEX_LAST) if base_height else BEFORE_ALL
        while page := self._chain.events_of(patient, cursor, EVENTS_PAGE):
            cursor = page[-1][0]
            yield from (event for _, event in page)

    def _erase_shares(self, erasure_event: Erased) -> int:
        if erasure_event.records is not None:
            return 0
        state = self._chain.state
        if erasure_event.compartment is not None:
            compartments = [erasure_event.compartment]
        else:
            patient_state = records.PATIENTS.get(state, erasure_event.patient)
            compartments = patient_state.compartments if patient_state is not None else []
        epoch_ids = [
            (compartment, epoch)
            for compartment in compartments
            for epoch in self._shares.epochs_of(compartment)
        ]
        return self._destroy_shares(epoch_ids)

    def _sweep_shares(self) -> None:
        """Delete every key share that the state marks as erased.

        The share store may be older than the vault, which holds the chain position.
        """
        self._destroy_shares(self._shares.stored_epochs())
        if self._rounds == 0 and (
            stale_digests := list(filter(self._vault.erased, self._shares.handed_digests()))
        ):
            self._shares.erase_handed_keys(stale_digests)
            self._erased_count += 1

    def _destroy_shares(self, epoch_ids: Iterable[tuple[bytes, int]]) -> int:
        state, count = self._chain.state, 0
        for compartment, epoch in epoch_ids:
            compartment_state = records.COMPARTMENTS.get(state, compartment)
            if compartment_state is None or not tombstones.shares_erased(
                state, compartment_state.patient, compartment, epoch
            ):
                continue
            count += self._shares.erase(compartment, epoch)
            self._erased_count += 1
            self._forget_share(compartment, epoch)
        return count

    # ---- attesting

    @property
    def unattested(self) -> int:
        """The number of erasures that are applied but not yet attested. This needs no disk access."""
        return self._pending_erasures.waiting

    @property
    def problem(self) -> str:
        """The reason why erasures cannot currently be attested, or an empty string."""
        return self._problem

    def settle(self) -> list[bytes]:
        """Scrub deleted data from disk, and return the erasures to attest, or none if the scrub is incomplete.

        An object that the store refuses to delete holds back only the erasures that cover it.
        Raises Refused `vault.unavailable`.
        """
        self._undeleted = self._patient_error = None
        if self._rounds % SHARES_ROUNDS == 0:
            self._sweep_shares()
        pending_ids = self._pending_erasures.pending_ids()
        self._rounds += 1
        erased_count = self._erased_count
        if not pending_ids and erased_count == self._scrubbed_count and self._rounds % IDLE_ROUNDS:
            return []  # Data that was only replaced or garbage-collected can wait.
        # A recovery may lose the block, so the node keeps the receipt before it erases the database or attests.
        unsaved_ids = self._save_receipts()
        pending_ids = [erasure_id for erasure_id in pending_ids if erasure_id not in unsaved_ids]
        self._clear_other_stores()
        pending_ids = [erasure_id for erasure_id in pending_ids if self._erase_from_database(erasure_id)]
        shares_scrubbed = (
            self._shares.scrub()
        )  # Scrub shares first, because a remote vault may be unavailable.
        try:
            if not self._vault.scrub() or not shares_scrubbed:
                return []
            self._scrubbed_count = erased_count
        except Undeleted as undeleted:
            if not shares_scrubbed:
                raise
            self._undeleted = undeleted
            pending_ids = [
                erasure_id
                for erasure_id in pending_ids
                if not self._covers_any(erasure_id, undeleted.digests)
            ]
        attested_ids = [erasure_id for erasure_id in pending_ids if not self._needs_attestation(erasure_id)]
        self._pending_erasures.remove(attested_ids)
        return [erasure_id for erasure_id in pending_ids if erasure_id not in attested_ids]

    def _covers_any(self, erasure_id: bytes, digests: frozenset[bytes]) -> bool:
        """Return whether an erasure may cover one of these envelopes."""
        erasure_state = ERASURES.get(self._chain.state, erasure_id)
        if erasure_state is None:
            return True
        if erasure_state.records is None:
            condition_digests = (
                self._condition_digests(erasure_state.patient) if erasure_state.compartment is None else ()
            )
            # The event of an earlier erasure of single records names envelopes that the state no longer has.
            earlier_digests = (
                digest
                for erasure_event in self._erasure_events(erasure_state.patient)
                for digest in erasure_event.envelopes
            )
            if erasure_state.compartment is None and not digests.isdisjoint(earlier_digests):
                return True
            return not digests.isdisjoint([*self._erased_digests(erasure_state.patient), *condition_digests])
        for erasure_event in self._erasure_events(erasure_state.patient):
            if erasure_event.erasure == erasure_id:
                return not digests.isdisjoint(erasure_event.envelopes)
        # The event precedes the chain's base snapshot, so only the index can rule an envelope out.
        return any(self._index.record_of(digest) in (None, *erasure_state.records) for digest in digests)

    def _erasure_events(self, patient: bytes) -> Iterator[Erased]:
        for event in self._events(patient):
            if event.kind == CARRIED.name:
                yield codec.decode(event.data, Erased, EVENT_BYTES_MAX)

    def _erase_from_database(self, erasure_id: bytes) -> bool:
        """Apply an erasure to the database. Return False if it failed for this patient only."""
        erasure_state = ERASURES.get(self._chain.state, erasure_id)
        if erasure_state is None:
            return True
        try:
            if erasure_state.records is not None or erasure_state.compartment is not None:
                self._erase_copies(erasure_state.patient)
            elif self._erase_patient is not None:
                self._erase_patient(erasure_state.patient)
        except Exception as error:
            if isinstance(error, Refused) and is_outage(error):
                raise
            self._patient_error = self._patient_error or error
            return False
        return True

    def _needs_attestation(self, erasure_id: bytes) -> bool:
        erasure_state = ERASURES.get(self._chain.state, erasure_id)
        is_owed = erasure_state is not None and self._institution in erasure_state.missing
        return is_owed and not self._has_parts(erasure_id)

    async def run(self) -> None:
        """Run until cancelled. Only a local fault ends the task."""
        while True:
            await self.round()
            await self._pause()

    async def _pause(self) -> None:
        """Wait for the next round. A new erasure ends the longer pause that follows a failure."""
        erased_before, extra_s = self._erased_count, BACKOFF.delay_s(self._failures + 1) - BACKOFF.first_s

        async def has_new_erasure() -> bool:
            return self._erased_count != erased_before

        await asyncio.sleep(until_next_round_s(BACKOFF.first_s))
        await Retry(first_s=BACKOFF.first_s, within_s=extra_s).poll(has_new_erasure)

    async def round(self) -> None:
        """Scrub deleted data, and attest the completed erasures."""
        try:
            completed_erasures = await in_vault_thread(self.settle)
        except Refused as refusal:
            if not is_transient_error(refusal) and not is_database_failure(refusal):
                raise
            self._note_problem(refusal)
            return
        error = self._patient_error
        if isinstance(error, Refused):
            self._note_problem(error)
        elif self._undeleted is not None:
            self._note_problem(self._undeleted)
        else:
            self._problem, self._failures = "", 0
        # The last code stays while an attestation waits, which can take until its timeout.
        if (rejection_code := await self._attest(completed_erasures)) or not self._problem:
            self.problem_code = rejection_code
        if error is not None and not isinstance(error, Refused):
            raise error

    async def _attest(self, erasure_ids: Sequence[bytes]) -> str:
        """Attest erasures, and return the code of the last rejection, or an empty string."""
        rejection_code = ""
        if self._submitter is None:
            return rejection_code
        for erasure_id in erasure_ids:
            code = await self._submitter.submit(operation("erasure.attest", AttestErasure(erasure_id)))
            if code in ATTESTED_CODES:
                await asyncio.to_thread(self._pending_erasures.remove, [erasure_id])
                _log.info("erasure.attested", erasure=erasure_id.hex())
            else:
                _log.warning("erasure.not_attested", erasure=erasure_id.hex(), code=code)
                self.problem_code = rejection_code = code
                if is_transient_error(Refused(code)):
                    break
        return rejection_code

    def _note_problem(self, refusal: Refused) -> None:
        if str(refusal) != self._problem:
            _log.warning(refusal.code, reason=refusal.detail, unattested=self.unattested)
        self._problem, self.problem_code = str(refusal), refusal.code
        self._failures += 1


def recall_erasures(chain: ChainStore, eraser: Eraser) -> None:
    """Apply every erasure in state, for a chain that started from a snapshot and lacks earlier events.

    This scans the whole state, so use a thread.
    """
    erasure_events: list[Erased] = []
    for _, key, value in chain.state_rows():
        if key[:1] == keys.ERASURE:
            erasure_state = ERASURES.decode(value)
            if erasure_state.outcome == "pending":
                eraser.keep_request(key[1:])
            if erasure_state.carried_out_ms is not None:
                erasure_events.append(
                    Erased(
                        key[1:],
                        erasure_state.patient,
                        erasure_state.records,
                        [],
                        erasure_state.compartment,
                        erasure_state.epoch,
                    )
                )
    eraser.sweep()
    for erasure_event in erasure_events:
        eraser.apply(erasure_event)
