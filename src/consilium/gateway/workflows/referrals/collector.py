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
from consilium.database.referrals import ENDING_KINDS, NOTICE_KINDS, Referral, Role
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
from consilium.formats.results.ranking import RESULT_TYPES
from consilium.gateway.shared.gate.gate import Gate
from consilium.gateway.shared.state.listed_work import ListedWork
from consilium.gateway.workflows.referrals import effects
from consilium.gateway.workflows.referrals.own_records import (
    Content,
    belongs,
    earlier_records,
    read_own,
    versions_of,
)
from consilium.ingest.matching.following_events import ANSWERED_ORDER_MS, is_historical, note_direct_result
from consilium.ingest.matching.journal import IntakeJournal
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.ledger.execution import EVENT_BYTES_MAX, Event
from consilium.runtime.jobs import Periodic
from consilium.runtime.transient_errors import is_node_error

EVENT_TIMEOUT_S: Final = 900.0
"""The gateway has to decrypt every record of a bundle that the import journal does not know."""
POLL_INTERVAL_S: Final = 1.0
"""The node stores other members' notices, so the gateway has to look for them."""
REFERRALS_PER_QUERY: Final = 200
ACCESS_KINDS: Final = (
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
_KINDS: Final = (records.COMPLETED.name, corrections.CORRECTED.name, *ACCESS_KINDS)
_REQUEST: Final = re.compile(r"ServiceRequest/([0-9a-f]{32})")

_log = structlog.get_logger("gateway")
_Finding = tuple[Referral, tuple[bytes, ...]]


class _Findings(NamedTuple):
    referrals: Sequence[_Finding]
    has_new_access: bool = False
    early_answers: Sequence[bytes] = ()
    """Own results and letters that were written before their order."""
    patient: bytes = b""
    time_ms: int = 0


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
            # A bundle can have a critical result, which must not wait behind an event that has failed.
            order_by=lambda event: None if event.kind == records.COMPLETED.name else event.subjects[0],
            on_applied=on_change,
            starts_now=True,
            timeout_s=EVENT_TIMEOUT_S,
        )
        notices = ListedWork[Notice](
            name="referrals.notices",
            database=self._database,
            clock_ms=lambda: institution.clock_ms,
            select=lambda transaction, limit: member_notices.received(
                transaction, (*NOTICE_KINDS.values(), *ENDING_KINDS.values()), limit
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
                is_from_sender = notice.kind in (NOTICE_KINDS["sender"], ENDING_KINDS["sender"])
                role: Role = "recipient" if is_from_sender else "sender"
                referral = self._new(notice.patient, notice.subject, role, notice.member)
                referral = referrals.current(transaction, referral) or referral
                if notice.kind in ENDING_KINDS.values():
                    effects.report_unread_ending(transaction, referral, self._institution.clock_ms)
                    return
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
        event, early_answers = entry.event, list[bytes]()
        if await self._is_member_reinstated(event):
            findings = await self._unsettled_with(event.subjects[0])
        else:
            findings, early_answers = await self._findings_in(event)
        if early_answers:
            return _Findings(findings, False, early_answers, event.subjects[0], event.time_ms)
        return _Findings(findings, event.kind in ACCESS_KINDS) if findings else None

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

    async def _findings_in(self, event: Event) -> tuple[list[_Finding], list[bytes]]:
        """Return an event's referrals with their new records, and the answers that preceded a new order."""
        is_completion = event.kind == records.COMPLETED.name
        patient = event.subjects[0]
        # An answer or a lifted block in a merged or linked account also concerns this one.
        accounts = {patient, *await self._gate.linked_accounts(patient)}
        known = await self._database.read_grouped(self._known, sorted(accounts))
        if event.kind == corrections.CORRECTED.name:
            outdated_id = codec.decode(event.data, corrections.Corrected, EVENT_BYTES_MAX).outdated
            return [(referral, ()) for referral in known if outdated_id in referral.records], []
        if not is_completion:
            return [(referral, ()) for referral in known], []
        # A notice can arrive before its record's block, and an unread request or Task can name one of these records.
        findings: list[_Finding] = [
            (referral, ())
            for referral in known
            if {referral.patient, *referral.other_accounts} != accounts
            or (
                referral.has_unread_records
                and event.subjects[1] in (referral.peer, self._institution.identity)
            )
        ]
        if event.subjects[1] != self._institution.identity:
            return findings, []
        early_answers: list[bytes] = []
        completion = codec.decode(event.data, records.Completed, EVENT_BYTES_MAX)
        async for content, earlier_id in self._candidates(patient, completion, known, event.time_ms):
            if content.resource["resourceType"] == "ServiceRequest":
                sent = await self._sent(patient, content, earlier_id, known, event.time_ms)
                known += [referral for referral, _ in sent]
                findings += sent
                if not (sent or earlier_id):
                    early_answers += await self._early_answers(patient, content, event.time_ms)
            if owners := [referral for referral in known if belongs(content, referral)]:
                findings += [(referral, (content.record,)) for referral in owners]
            elif content.resource["resourceType"] == "Task":
                findings += await self._answered_early(patient, content)
        return findings, early_answers

    async def _candidates(
        self, patient: bytes, completion: records.Completed, known: list[Referral], time_ms: int
    ) -> AsyncIterator[tuple[Content, bytes]]:
        """Yield the records of a bundle that may concern a referral, requests first, each with its earlier version.

        The caller extends `known` in between, and the journal's resource types spare all other records the decryption.
        """
        fingerprints = await self._database.read_grouped(
            self._journal.recorded_in, patient, completion.bundle
        )
        for fingerprint in sorted(fingerprints, key=lambda fingerprint: fingerprint.kind != "ServiceRequest"):
            is_wanted = fingerprint.record and fingerprint.kind in _awaited_types(known, time_ms)
            if is_wanted and (known or not _is_history(fingerprint.period, time_ms)):
                for content in await self._read([fingerprint.record]):
                    yield content, fingerprint.earlier
        if fingerprints:
            return
        # The SDK has written the bundle, or the journal was restored from a backup. It may be too large to keep.
        types_by_record: dict[bytes, str] = {}
        for line in await records_of(self._institution.rpc, patient):
            if (line.author, line.bundle) == (self._institution.identity, completion.bundle):
                for content in await self._read([line.record]):
                    types_by_record[line.record] = content.resource["resourceType"]
                    if types_by_record[line.record] in RESULT_TYPES:  # No import has told the inbox of it.
                        await self._database.run(
                            note_direct_result,
                            self._database,
                            patient,
                            line.record,
                            content.resource,
                            time_ms,
                        )
                    if content.resource["resourceType"] == "ServiceRequest":
                        yield content, b""
        for record_id, resource_type in types_by_record.items():
            if resource_type in _awaited_types(known, time_ms) - {"ServiceRequest"}:
                for content in await self._read([record_id]):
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
        return [
            (replace(self._new(patient, request_id, "sender", peer), versions=(request,)), (content.record,))
            for peer in sorted(peers)
        ]

    async def _early_answers(self, patient: bytes, order: Content, time_ms: int) -> list[bytes]:
        """Return the own records that have already answered a new order which names no member as its performer."""
        if order.resource.get("status") != "active" or _is_history(order.period, time_ms):
            return []
        order_numbers = orders.order_numbers_of(order.resource)
        return await earlier_records(
            self._institution,
            self._journal,
            patient,
            ordered_ms=time_ms,
            is_wanted=lambda content: orders.names_order(
                with_focus(content.resource), order.addresses, order_numbers
            ),
        )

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
    for record_id in findings.early_answers:
        effects.check_answer(transaction, findings.patient, record_id, findings.time_ms)
    for found, record_ids in findings.referrals:
        referral = referrals.current(transaction, found) or replace(found, versions=())
        if findings.has_new_access:
            referral = replace(referral, withheld=())
            member_notices.retry_now(transaction, referral.notice)
        referrals.wake(transaction, referral, record_ids)


def _is_unsettled(referral: Referral) -> bool:
    is_open = referral.progress is None or referral.progress.state in OPEN_STATES
    return is_open or bool(referral.needs or referral.withheld) or referral.has_unread_records


def _awaited_types(known: Sequence[Referral], now_ms: int) -> set[str]:
    """Return the types of own records that can start a referral, or belong to one of a patient's referrals."""
    types = {"ServiceRequest", "Task", *(DOCUMENT_TYPES if known else ())}
    for referral in known:
        if referral.role == "recipient":
            progress = referral.progress
            types |= {"Appointment", "DiagnosticReport"}
            # An order's first final result need not be its last.
            if (
                progress
                and not progress.request.is_referral
                and (progress.state in OPEN_STATES or now_ms < referral.changed_ms + ANSWERED_ORDER_MS)
            ):
                types.add("Observation")
    return types


def _is_history(period: tuple[int | None, int | None], recorded_ms: int) -> bool:
    return is_historical(period[1] or period[0] or recorded_ms, recorded_ms)
