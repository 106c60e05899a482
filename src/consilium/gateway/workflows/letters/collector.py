"""Find the addressed letters and the shortened copies among the records that the institution writes by any route."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Final, NamedTuple

from consilium.client.operations.network.history import records_of
from consilium.client.operations.records.records import general_compartment
from consilium.client.rpc import EventAt
from consilium.client.session import Session
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.contracts.records import records
from consilium.database import DatabaseTransaction, addressed_letters
from consilium.database.addressed_letters import UNKNOWN_ADDRESSEE, AddressedLetter
from consilium.database.jobs import Follower
from consilium.formats import strict
from consilium.formats.fhir.letters import addressees_of, original_of
from consilium.formats.fhir.referrals import DOCUMENT_TYPES
from consilium.gateway.protocols.subscriptions.topics import RECORD_KINDS
from consilium.gateway.shared.gate.gate import Gate
from consilium.gateway.workflows.letters.own_letters import Doctors, read_letter
from consilium.gateway.workflows.referrals.collector import ACCESS_KINDS, EVENT_TIMEOUT_S
from consilium.gateway.workflows.referrals.own_records import versions_of
from consilium.ingest.classification.institution_table import table_of
from consilium.ingest.matching.journal import IntakeJournal
from consilium.ingest.validation.periods import data_period
from consilium.ledger import codec
from consilium.ledger.execution import EVENT_BYTES_MAX, Event

RECENT_MS: Final = 30 * DAY_MS
"""An older letter is part of a loaded history, and its addressee has had it by post."""
STAY_MS_MAX: Final = 365 * DAY_MS
"""A recent letter can be about a stay that began this long ago."""


class _Finding(NamedTuple):
    letter: AddressedLetter
    copy_ids: tuple[bytes, ...] = ()


class Collector:
    """Declares the `job` that follows the ledger. `on_change` is called when a letter needs a new look."""

    def __init__(
        self, institution: Session, journal: IntakeJournal, gate: Gate, on_change: Callable[[], None]
    ) -> None:
        self._institution = institution
        self._journal = journal
        self._database = journal.database
        self._gate = gate
        self._doctors = Doctors(institution, self._database)
        self._screens_letters = table_of(self._database.config).screens_letters
        self.job = Follower[Sequence[_Finding]](
            name="letters.events",
            database=self._database,
            rpc=institution.rpc,
            clock_ms=lambda: institution.clock_ms,
            kinds=(*RECORD_KINDS, *ACCESS_KINDS),
            load_bookmark=addressed_letters.bookmark,
            save_bookmark=addressed_letters.put_bookmark,
            find=self._find,
            apply=_store,
            patient_of=lambda event: event.subjects[0],
            order_by=lambda event: event.subjects[0],
            on_applied=on_change,
            starts_now=True,
            timeout_s=EVENT_TIMEOUT_S,
        )

    def _known(self, accounts: Sequence[bytes]) -> list[AddressedLetter]:
        with self._database.read() as transaction:
            return [
                letter
                for account in accounts
                for letter in addressed_letters.of_patient(transaction, account)
            ]

    async def _find(self, entry: EventAt) -> list[_Finding]:
        event, patient = entry.event, entry.event.subjects[0]
        if event.kind != records.COMPLETED.name:
            accounts = [patient, *await self._gate.linked_accounts(patient)]
            return list(map(_Finding, await self._database.query(self._known, accounts)))
        if event.subjects[1] != self._institution.identity or not (
            record_ids := await self._documents(event)
        ):
            return []
        known = await self._database.query(self._known, [patient])
        findings = list(map(_Finding, known))
        for record_id, earlier_id in record_ids.items():
            findings += await self._findings_in(event, record_id, earlier_id, known)
        return findings

    async def _documents(self, event: Event) -> dict[bytes, bytes]:
        """Map a bundle's records that can be recent letters to their earlier versions."""
        patient, bundle = (
            event.subjects[0],
            codec.decode(event.data, records.Completed, EVENT_BYTES_MAX).bundle,
        )
        if fingerprints := await self._database.read_grouped(self._journal.recorded_in, patient, bundle):
            return {
                fingerprint.record: fingerprint.earlier
                for fingerprint in fingerprints
                if fingerprint.kind in DOCUMENT_TYPES and fingerprint.record and not fingerprint.is_original
                if (fingerprint.period[1] or fingerprint.period[0] or event.time_ms)
                > event.time_ms - STAY_MS_MAX
            }
        # The SDK has written the bundle, or the journal was restored from a backup.
        lines = [
            line
            for line in await records_of(self._institution.rpc, patient)
            if (line.author, line.bundle, line.visible) == (self._institution.identity, bundle, True)
        ]
        if not lines:
            return {}
        has_letters = await self._database.query(self._known, [patient])
        general_id, _, _ = await general_compartment(self._institution, patient)
        return {line.record: b"" for line in lines if has_letters or line.compartment != general_id}

    async def _findings_in(
        self, event: Event, record_id: bytes, earlier_id: bytes, known: Sequence[AddressedLetter]
    ) -> list[_Finding]:
        session, patient = self._institution, event.subjects[0]
        record = await read_letter(session, record_id)
        if record is None or record.resource.get("resourceType") not in DOCUMENT_TYPES:
            return []

        async def first_version(version_id: bytes) -> bytes:
            histories = await versions_of(session, patient, [version_id])
            return histories[0][0].record if histories else version_id

        if original := original_of(record.resource):
            letter_id = await first_version(bytes.fromhex(original.partition("/")[2]))
            copy_ids = (await first_version(earlier_id or record_id),)
            return [_Finding(letter, copy_ids) for letter in known if letter.letter == letter_id]
        written = data_period({"date": record.resource.get("date")}, strict.date_zone())
        times_ms = (written and written.start_ms, record.header.period_end_ms, record.header.period_start_ms)
        if max(filter(None, times_ms), default=event.time_ms) < event.time_ms - RECENT_MS:
            return []
        links = addressees_of(record.resource)
        members = await self._doctors.members_of(links)
        # Without the screen every letter is restricted, and each one that goes by post would open an item.
        if self._screens_letters and self._doctors.unknown_among(links, members):
            members[UNKNOWN_ADDRESSEE] = UNKNOWN_ADDRESSEE
        # The ledger may link a version to its predecessor only in a later block.
        letter_id = await first_version(earlier_id or record_id) if members else b""
        return [
            _Finding(AddressedLetter(patient, letter_id, addressee, member, event.time_ms))
            for addressee, member in members.items()
            if member != session.identity
        ]


def _store(transaction: DatabaseTransaction, findings: Sequence[_Finding]) -> None:
    for letter, copy_ids in findings:
        addressed_letters.wake(transaction, letter, copy_ids)
