"""Find the referrals in the records that the institution writes by any route, and in other members' notices.

The ledger's events drive it, so a crash loses nothing, and a restored database catches up from its older position.
"""

from __future__ import annotations

import re
from collections.abc import AsyncIterator, Callable, Sequence
from typing import Final, NamedTuple

import structlog
from msgspec.structs import replace

from consilium.client.operations.network.history import records_of
from consilium.client.rpc import EventAt
from consilium.client.rpc.patient_requests import NOTICE_RECORDS_MAX
from consilium.client.session import Session
from consilium.contracts.access import consent, death, delegation, lost_keys, treatment
from consilium.contracts.people import choices, identity
from consilium.contracts.records import records
from consilium.contracts.writing import corrections
from consilium.database import DatabaseTransaction, member_notices, referrals
from consilium.database.jobs import Follower, ItemId
from consilium.database.member_notices import Notice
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
from consilium.gateway.shared.listed_work import ListedWork
from consilium.ingest.matching.following_events import is_historical
from consilium.ingest.matching.journal import IntakeJournal
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.ledger.execution import EVENT_BYTES_MAX, Event
from consilium.runtime.jobs import Periodic
from consilium.runtime.transient_errors import is_node_error

UNKNOWN_RECORDS_MAX: Final = 256
"""A larger bundle that the import journal does not know is a bulk load, and its records are not decrypted."""
POLL_INTERVAL_S: Final = 1.0
"""The node stores other members' notices, so the gateway has to look for them."""
REFERRALS_PER_QUERY: Final = 200
_ACCESS_KINDS: Final = (
    consent.GRANTED.name,
    consent.REVOKED.name,  # A block is a consent that denies.
    delegation.PASSED_ON.name,
    treatment.ATTESTED.name,
    choices.CHOSEN.name,
    lost_keys.REVIEWED.name,
    death.VETOED.name,
    death.REVERSED.name,
    identity.STATUS_CHANGED.name,
)
"""The events that can give access, or give it back. Their first subject is the patient, or a reinstated member."""
_KINDS: Final = (records.COMPLETED.name, corrections.CORRECTED.name, *_ACCESS_KINDS)
_REQUEST: Final = re.compile(r"ServiceRequest/([0-9a-f]{32})")

_log = structlog.get_logger("gateway")
_Finding = tuple[Referral, tuple[bytes, ...]]


class _Findings(NamedTuple):
    referrals: Sequence[_Finding]
    has_new_access: bool


class Collector:
    """Declares the jobs that add records to referrals. `on_change` is called when a referral needs a new look."""

    def __init__(
        self, institution: Session, journal: IntakeJournal, gate: Gate, on_change: Callable[[], None]
    ) -> None:
        self._institution = institution
        self._journal = journal
        self._database = journal.database
        self._gate = gate
        self._on_change = on_change
        self.events_job = Follower[_Findings](
            name="referrals.events",
            database=self._database,
            rpc=institution.rpc,
            clock_ms=lambda: institution.clock_ms,
            kinds=_KINDS,
            load_bookmark=referrals.bookmark,
            save_bookmark=referrals.put_bookmark,
            find=self._find,
            apply=_store,
            patient_of=lambda event: event.subjects[0],
            order_by=lambda event: event.subjects[0],
            on_applied=on_change,
            starts_now=True,
        )
        notices = ListedWork[Notice](
            name="referrals.notices",
            database=self._database,
            clock_ms=lambda: institution.clock_ms,
            select=lambda transaction, limit: member_notices.received(
                transaction, tuple(NOTICE_KINDS.values()), limit
            ),
            handle=self._take_notice,
            identify=lambda notice: ItemId(
                notice.member + notice.patient + notice.subject + notice.kind.encode(), notice.patient
            ),
        )
        self.notices_job = Periodic(notices.name, POLL_INTERVAL_S, notices.run, wait_first=False)

    async def _take_notice(self, notice: Notice) -> None:
        """Add the records that another member's notice names. Whether they belong is checked when they are read."""

        def take() -> None:
            with self._database.write() as transaction:
                if not member_notices.finish_unchanged(transaction, notice):
                    return
                role: Role = "recipient" if notice.kind == NOTICE_KINDS["sender"] else "sender"
                referral = self._new(notice.patient, notice.subject, role, notice.member)
                referral = referrals.current(transaction, referral) or referral
                is_whole = len(notice.records) < NOTICE_RECORDS_MAX
                is_behind = is_whole and not set(referral.shared) <= set(notice.records)
                referrals.wake(transaction, replace(referral, is_peer_behind=is_behind), notice.records)

        await self._database.run(take)
        self._on_change()

    def _new(self, patient: bytes, request_id: bytes, role: Role, peer: bytes) -> Referral:
        return Referral(patient, request_id, role, peer, changed_ms=self._institution.clock_ms)

    def _known(self, accounts: Sequence[bytes]) -> list[Referral]:
        with self._database.read() as transaction:
            return [
                referral for account in accounts for referral in referrals.of_patient(transaction, account)
            ]

    async def _find(self, entry: EventAt) -> _Findings | None:
        if await self._is_member_reinstated(entry.event):
            findings = await self._unsettled_with(entry.event.subjects[0])
        else:
            findings = await self._findings_in(entry)
        return _Findings(findings, entry.event.kind in _ACCESS_KINDS) if findings else None

    async def _is_member_reinstated(self, event: Event) -> bool:
        if event.kind != identity.STATUS_CHANGED.name:
            return False
        subject = await self._institution.state(identity.IDENTITIES, event.subjects[0])
        return subject is not None and (subject.kind, subject.status) == (identity.INSTITUTION, "active")

    async def _unsettled_with(self, member: bytes) -> list[_Finding]:
        """Return the referrals that a party's suspension may have held up. No index names the other party."""

        def read_page(after_id: bytes) -> tuple[list[Referral], bytes]:
            with self._database.read() as transaction:
                page = referrals.after_id(transaction, after_id, REFERRALS_PER_QUERY)
                unsettled = [
                    referral
                    for referral in page
                    if member in (self._institution.identity, referral.peer)
                    and (
                        _is_unsettled(referral) or member_notices.is_undelivered(transaction, referral.notice)
                    )
                ]
                return unsettled, referrals.id_of(transaction, page[-1]) if page else b""

        found, last_id = await self._database.query(read_page, b"")
        while last_id:
            unsettled, last_id = await self._database.query(read_page, last_id)
            found += unsettled
        return [(referral, ()) for referral in found]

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


def _store(transaction: DatabaseTransaction, findings: _Findings) -> None:
    for found, record_ids in findings.referrals:
        referral = referrals.current(transaction, found) or replace(found, versions=())
        if findings.has_new_access:
            referral = replace(referral, withheld=())
            member_notices.retry_now(transaction, referral.notice)
        referrals.wake(transaction, referral, record_ids)


def _is_unsettled(referral: Referral) -> bool:
    is_open = referral.progress is None or referral.progress.state in OPEN_STATES
    return is_open or bool(referral.needs or referral.withheld) or referral.has_unread_records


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
