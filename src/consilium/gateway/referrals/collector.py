"""Find the referrals in the records that the institution writes by any route, and in other members' notices.

The ledger's events drive it, so a crash loses nothing, and a restored database catches up from its older position.
Handling an event twice has no further effect, so every gateway does it.
"""

from __future__ import annotations

import re
from collections.abc import AsyncIterator, Callable, Sequence
from typing import Final

import structlog
from msgspec.structs import replace

from consilium.client.operations.network.history import records_of
from consilium.client.rpc import EventAt
from consilium.client.rpc.patient_requests import NOTICE_RECORDS_MAX
from consilium.client.session import Session
from consilium.contracts.access import consent, death, delegation, lost_keys, treatment
from consilium.contracts.people import identity
from consilium.contracts.records import records
from consilium.contracts.writing import corrections
from consilium.database import member_notices, referrals
from consilium.database.referrals import NOTICE_KINDS, Referral, Role
from consilium.formats.fhir import orders
from consilium.formats.fhir.referrals import (
    DOCUMENT_TYPES,
    OPEN_STATES,
    Version,
    recipients_of,
    with_content,
    with_focus,
)
from consilium.formats.fhir.values import text
from consilium.gateway.gate.gate import Gate
from consilium.gateway.referrals.own_records import (
    Content,
    addresses_of,
    belongs,
    is_named,
    read_own,
    versions_of,
)
from consilium.gateway.shared import bookmarked_events
from consilium.ingest.matching.following_events import is_historical
from consilium.ingest.matching.journal import IntakeJournal
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.ledger.execution import EVENT_BYTES_MAX
from consilium.runtime.transient_errors import is_node_error

UNKNOWN_RECORDS_MAX: Final = 256
"""A larger bundle that the import journal does not know is a bulk load, and its records are not decrypted."""
BATCH_NOTICES: Final = 100
_ACCESS_KINDS: Final = (
    consent.GRANTED.name,
    consent.REVOKED.name,  # A block is a consent that denies.
    delegation.PASSED_ON.name,
    treatment.ATTESTED.name,
    lost_keys.REVIEWED.name,
    death.VETOED.name,
    death.REVERSED.name,
    identity.STATUS_CHANGED.name,
)
"""The events that can give access to the patient who is their first subject, or give it back."""
_KINDS: Final = (records.COMPLETED.name, corrections.CORRECTED.name, *_ACCESS_KINDS)
_REQUEST: Final = re.compile(r"ServiceRequest/([0-9a-f]{32})")

_log = structlog.get_logger("gateway")
_Finding = tuple[Referral, tuple[bytes, ...]]


class Collector:
    """Adds records to referrals. `on_change` is called when a referral needs a new look."""

    def __init__(
        self, institution: Session, journal: IntakeJournal, gate: Gate, on_change: Callable[[], None]
    ) -> None:
        self._institution = institution
        self._journal = journal
        self._database = journal.database
        self._gate = gate
        self._on_change = on_change

    async def follow(self) -> None:
        """Handle the ledger's events until cancelled. Raises Refused during an outage, and the next call resumes."""
        rpc, stored = self._institution.rpc, await self._database.query(self._bookmark)
        bookmark = await bookmarked_events.resume(rpc, _KINDS, stored)
        if stored is None:
            await self._database.run(self._store, [], str(bookmark), False)

        async def save(entry: EventAt, findings: list[_Finding]) -> None:
            position, has_new_access = str(bookmark.at(entry.cursor)), entry.event.kind in _ACCESS_KINDS
            await self._database.run(self._store, findings, position, has_new_access)
            self._on_change()

        await bookmarked_events.collect(rpc, _KINDS, bookmark, self._findings_in, save)

    async def take_notices(self) -> None:
        """Add the records that other members' notices name. Whether they belong is checked when they are read."""
        kinds = tuple(NOTICE_KINDS.values())

        def has_notices() -> bool:
            with self._database.read() as transaction:
                return bool(member_notices.received(transaction, kinds, 1))

        def take() -> None:
            with self._database.write() as transaction:
                for notice in member_notices.received(transaction, kinds, BATCH_NOTICES):
                    role: Role = "recipient" if notice.kind == NOTICE_KINDS["sender"] else "sender"
                    referral = self._new(notice.patient, notice.subject, role, notice.member)
                    referral = referrals.current(transaction, referral) or referral
                    is_whole = len(notice.records) < NOTICE_RECORDS_MAX
                    is_behind = is_whole and not set(referral.shared) <= set(notice.records)
                    referrals.wake(transaction, replace(referral, is_peer_behind=is_behind), notice.records)
                    member_notices.finish(transaction, notice)

        while await self._database.query(has_notices):
            await self._database.run(take)

    def _new(self, patient: bytes, request_id: bytes, role: Role, peer: bytes) -> Referral:
        return Referral(patient, request_id, role, peer, changed_ms=self._institution.clock_ms)

    def _bookmark(self) -> str | None:
        with self._database.read() as transaction:
            return referrals.bookmark(transaction)

    def _known(self, accounts: Sequence[bytes]) -> list[Referral]:
        with self._database.read() as transaction:
            return [
                referral for account in accounts for referral in referrals.of_patient(transaction, account)
            ]

    def _store(self, findings: Sequence[_Finding], position: str, has_new_access: bool) -> None:
        with self._database.write() as transaction:
            for found, record_ids in findings:
                referral = referrals.current(transaction, found) or replace(found, versions=())
                referral = replace(referral, withheld=()) if has_new_access else referral
                referrals.wake(transaction, referral, record_ids)
            referrals.put_bookmark(transaction, position)

    async def _findings_in(self, entry: EventAt) -> list[_Finding]:
        """Return the referrals that an event concerns, each with its new records."""
        event = entry.event
        is_completion = event.kind == records.COMPLETED.name
        patient = event.subjects[0]
        # A lifted block also gives back the access to the patient's merged and linked accounts.
        is_revocation = event.kind == consent.REVOKED.name
        other_accounts = await self._gate.linked_accounts(patient) if is_revocation else set()
        known = await self._database.query(self._known, [patient, *sorted(other_accounts)])
        if event.kind == corrections.CORRECTED.name:
            outdated_id = codec.decode(event.data, corrections.Corrected, EVENT_BYTES_MAX).outdated
            return [(referral, ()) for referral in known if outdated_id in referral.records]
        if not is_completion:
            return [(referral, ()) for referral in known]
        if (author := event.subjects[1]) != self._institution.identity:
            # The other party's notice can arrive before this node has the block of the record that it names.
            return [
                (referral, ())
                for referral in known
                if referral.peer == author and referral.has_unread_records
            ]
        completion = codec.decode(event.data, records.Completed, EVENT_BYTES_MAX)
        findings: list[_Finding] = []
        async for content, earlier_id in self._candidates(patient, completion, known, event.time_ms):
            if content.resource["resourceType"] == "ServiceRequest":
                sent = await self._sent(patient, content, earlier_id, known, event.time_ms)
                known += [referral for referral, _ in sent]
                findings += sent
            elif owners := [referral for referral in known if belongs(content, referral)]:
                findings += [(referral, (content.record,)) for referral in owners]
            elif content.resource["resourceType"] == "Task":
                findings += await self._answered_early(patient, content)
        return findings

    async def _candidates(
        self, patient: bytes, completion: records.Completed, known: list[Referral], time_ms: int
    ) -> AsyncIterator[tuple[Content, bytes]]:
        """Yield the records of a bundle that may concern a referral, requests first, each with its earlier version.

        The caller extends `known` in between, and the journal's resource types spare all other records the decryption.
        """
        fingerprints = await self._database.query(self._journal.recorded_in, patient, completion.bundle)
        for fingerprint in sorted(fingerprints, key=lambda fingerprint: fingerprint.kind != "ServiceRequest"):
            is_wanted = fingerprint.record and fingerprint.kind in _awaited_types(known)
            if is_wanted and (known or not _is_history(fingerprint.period, time_ms)):
                for content in await self._read([fingerprint.record]):
                    yield content, fingerprint.earlier
        if not fingerprints and completion.count > UNKNOWN_RECORDS_MAX:
            _log.info("referrals.bundle_skipped", records=completion.count)
        elif not fingerprints:  # The SDK has written the bundle, or the journal was restored from a backup.
            lines = await records_of(self._institution.rpc, patient)
            bundle_key = (self._institution.identity, completion.bundle)
            contents = await self._read(
                [line.record for line in lines if (line.author, line.bundle) == bundle_key]
            )
            for content in sorted(
                contents, key=lambda content: content.resource["resourceType"] != "ServiceRequest"
            ):
                yield content, b""

    async def _read(self, record_ids: Sequence[bytes]) -> list[Content]:
        contents = []
        for record_id in record_ids:
            try:
                content = await read_own(self._institution, record_id)
            except Refused as refusal:
                if is_node_error(refusal):
                    raise
                _log.warning("referrals.record_unreadable", code=refusal.code)
                continue
            contents += [content] if content and "resourceType" in content.resource else []
        return contents

    async def _sent(
        self, patient: bytes, content: Content, earlier_id: bytes, known: Sequence[Referral], time_ms: int
    ) -> list[_Finding]:
        """Return the referrals of an own ServiceRequest: one for each member that it names or has named."""
        is_sent = content.resource.get("status") == "active" and not _is_history(content.period, time_ms)
        named_ids = recipients_of(content.resource) if is_sent else []
        if not named_ids and not known:
            return []
        # The ledger may link a version to its predecessor only in a later block.
        histories = await versions_of(self._institution, patient, [earlier_id or content.record])
        request_id = histories[0][0].record if histories else content.record
        identities = await self._institution.states(identity.IDENTITIES, named_ids)
        peers = {
            member_id
            for member_id, member in zip(named_ids, identities, strict=True)
            if member is not None and member.kind == identity.INSTITUTION
        }
        peers |= {
            referral.peer for referral in known if (referral.request, referral.role) == (request_id, "sender")
        }
        request = Version(content.record, request_id, 0, time_ms, False, addresses=content.addresses)
        request = with_content(request, content.resource, b"", is_deleted=False)
        letter_ids = (
            await self._database.query(self._letters, patient, request) if peers and request.letters else []
        )
        return [
            (
                replace(self._new(patient, request_id, "sender", peer), versions=(request,)),
                (content.record, *letter_ids),
            )
            for peer in sorted(peers)
        ]

    def _letters(self, patient: bytes, request: Version) -> list[bytes]:
        """Return the own letters that a request names, which may have been written before it."""
        return [
            fingerprint.record
            for fingerprint in self._journal.recorded(patient)
            if fingerprint.record
            and fingerprint.kind in DOCUMENT_TYPES
            and is_named(
                addresses_of(fingerprint.kind, fingerprint.record, fingerprint.reference), request.letters
            )
        ]

    async def _answered_early(self, patient: bytes, task: Content) -> list[_Finding]:
        """Return the referral that an own Task answers although its notice has not arrived, or was lost."""
        links = orders.order_links(with_focus(task.resource))
        matches = (_REQUEST.fullmatch(text(link.get("reference"))) for link in links)
        request_ids = [bytes.fromhex(match[1]) for match in matches if match]
        return [
            (self._new(patient, first.record, "recipient", first.author), (task.record,))
            for first, *_ in (
                await versions_of(self._institution, patient, request_ids) if request_ids else ()
            )
            if first.author != self._institution.identity
        ]


def _awaited_types(known: Sequence[Referral]) -> set[str]:
    """Return the types of own records that can start a referral, or belong to one of a patient's referrals."""
    types = {"ServiceRequest", "Task", *(DOCUMENT_TYPES if known else ())}
    for referral in known:
        if referral.role == "recipient":
            progress = referral.progress
            is_open_order = progress and progress.state in OPEN_STATES and not progress.request.is_referral
            types |= {"Appointment", "DiagnosticReport", *(["Observation"] if is_open_order else [])}
    return types


def _is_history(period: tuple[int | None, int | None], recorded_ms: int) -> bool:
    return is_historical(period[1] or period[0] or recorded_ms, recorded_ms)
