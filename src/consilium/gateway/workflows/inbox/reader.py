"""Read a patient's new records for each of her followers, without a request that the ledger would refuse."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import AsyncIterator, Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Final

from consilium.client.certified_state import judge_in_rounds
from consilium.client.linking import document
from consilium.client.operations.charts import access
from consilium.client.operations.charts.scope import scope_of
from consilium.client.operations.network.history import RecordLine
from consilium.client.rpc.disclosure_log import StaffRead
from consilium.client.rpc.quorum import NO_QUORUM, outage_since_ms
from consilium.client.session import Session
from consilium.config.result_rules import result_rules_of
from consilium.contracts.kernel.classes import GENERAL
from consilium.contracts.records.records import COMPARTMENTS, PATIENTS
from consilium.database import Database, following, inbox
from consilium.database.following import Follower
from consilium.database.inbox import Check, Item
from consilium.formats.results.ranking import agreed_birth_date, rank
from consilium.gateway.protocols.audit.events import EXPORT, Activity, activity_events
from consilium.gateway.protocols.audit.trail import AuditTrail
from consilium.gateway.shared.charts.chart import Entry
from consilium.gateway.shared.charts.prediction import AccessPredictor
from consilium.gateway.shared.charts.records import ChartReader
from consilium.gateway.shared.charts.successors import successors
from consilium.gateway.shared.core.requester import TREATMENT, FhirRequester
from consilium.gateway.shared.gate.disclosures import Disclosure
from consilium.gateway.shared.gate.gate import Gate
from consilium.gateway.shared.queued.access import QueuedAccess, hidden_among
from consilium.gateway.shared.queued.notices import bundle_of
from consilium.gateway.shared.queued.previews import NOTHING_QUEUED, QueuedRecord
from consilium.gateway.workflows.inbox import corrected_files, link_search
from consilium.gateway.workflows.inbox.delivery import WRITER, answers, named_order_ids, named_orders
from consilium.gateway.workflows.inbox.reading import Audience, NewRecord, Reading
from consilium.gateway.workflows.inbox.related_records import RelatedRecords, compartments_of
from consilium.gateway.workflows.inbox.roster import Roster
from consilium.gateway.workflows.inbox.visibility import ANY_TYPE, roles_allow
from consilium.ingest.matching import chart_summaries
from consilium.ingest.matching.catching_up import repairing_among
from consilium.ingest.matching.following_events import NEWS_MS_MAX
from consilium.ledger.errors import Refused
from consilium.ledger.state import StateReader
from consilium.runtime.clock import wall_ms

ORDERER_WAIT_MS_MAX: Final = 5 * 60_000
"""How long the writer of a critical result waits for the orderer's receipt, which normally comes within seconds."""
QUEUED_ORDERER_WAIT_MS: Final = 60_000
"""That wait for a queued result, of which it is not yet known whether the orderer may read it."""
_NEW_GENERAL: Final = b"general"
"""Stands for the general compartment of a patient whom the ledger does not know yet."""
LINK_SEARCH_TIMEOUT_S: Final = 20.0
"""A search for links delays new records for at most this long."""
REPORT_RECORDS_MAX: Final = 200
"""The writer also reads the rest of a bundle of at most this size, to find the report that names the order."""


@dataclass(frozen=True, slots=True)
class Situation:
    """What the database and the ledger say about one account. `followers` includes those that she has stopped."""

    patient: bytes
    checks: Sequence[Check]
    followers: Sequence[Follower]
    is_stopped: bool
    items: Sequence[Item]
    restored_ms: int
    lines: Mapping[bytes, RecordLine]
    general: Sequence[bytes]
    queued: Mapping[bytes, QueuedRecord] = field(default_factory=dict)
    """The records among `lines` that the ledger does not have yet."""
    postponed_bundles: Collection[bytes] = ()
    """Other institutions' bundles, if an outage keeps them closed, and the queued parts that lack a preview."""
    birth_date: str = ""
    """The date in the institution's own records. It is loaded only if the institution has critical limits."""
    related: RelatedRecords | None = None
    """Adds further records to `lines`. Without it, `lines` is the whole chart."""
    is_node_behind: bool = False
    """Whether the node lacked the block of a check when the records were listed."""
    unread_ids: set[bytes] = field(default_factory=set)
    """The ids of the records that a reader was allowed to read, but that did not open."""

    def missed_ids(self, audience_key: str) -> set[bytes]:
        """Return the records that a follower could not read when they were new, from the last week that has any."""
        checks = (check for check in self.checks if check.audience == audience_key)
        return {
            record_id
            for check in checks
            for record_id in check.missed
            if record_id in self.lines and self.lines[record_id].anchored_ms > check.queued_ms - NEWS_MS_MAX
        }

    def waits_for_node(self, check: Check, repairing_ids: Collection[bytes]) -> bool:
        """Return whether the node has yet to fetch a block or an envelope that a check needs."""
        if check.height and self.is_node_behind:
            return True
        bundle_ids = {self.lines[record_id].bundle for record_id in repairing_ids}
        line = self.lines.get(check.record)
        if line is not None and line.later is None:
            return line.bundle in bundle_ids
        # A check of corrections, or of an earlier version, may need any of the records.
        return check.bundle in bundle_ids if check.bundle else bool(repairing_ids)

    def is_anchored(self, check: Check) -> bool:
        """Return whether a check's own record is complete or queued, or was erased. A request for access needs the
        ledger, and a search for changes needs every bundle.
        """
        if self.postponed_bundles and not (check.bundle or check.record or check.missed):
            return False
        if check.bundle in self.postponed_bundles or (check.asks_access and check.record in self.queued):
            return False
        line = self.lines.get(check.record)
        return not check.record or (line is not None and (line.visible or line.erased))


def audiences_of(situation: Situation) -> list[Audience]:
    """Return the followers by clinician and team, then former followers who have items, and last the writer."""
    followers = (
        []
        if situation.is_stopped
        else [follower for follower in situation.followers if follower.reason != "received-order"]
    )
    # A plan without a known author adds nothing to a named doctor's following.
    if any(follower.follows_chart and follower.clinician for follower in followers):
        followers = [
            follower
            for follower in followers
            if follower.clinician or follower.team or not follower.follows_chart
        ]
    audiences: dict[str, Audience] = {}
    for follower in followers:
        key = f"{follower.clinician.hex()}/{follower.team}"
        earlier_followers = audiences[key].followers if key in audiences else ()
        audiences[key] = Audience(key, follower.clinician, follower.team, (*earlier_followers, follower))
    for item in situation.items:
        if item.audience not in ("", WRITER):
            audiences.setdefault(item.audience, Audience(item.audience, item.clinician, item.team))
    return [*audiences.values(), Audience(WRITER)]


def new_records(lines: Mapping[bytes, RecordLine], record_ids: Collection[bytes]) -> list[NewRecord]:
    """Return the current version of each of these records, with the version that came before all of them."""
    earlier_ids = {line.later: line.record for line in lines.values() if line.later is not None}
    current_ids = successors(list(lines.values()), record_ids)
    news = []
    for current_id in dict.fromkeys(current_ids.get(record_id, record_id) for record_id in record_ids):
        if current_id is None:
            continue
        versions = [current_id]
        while versions[-1] in earlier_ids:
            versions.append(earlier_ids[versions[-1]])
        first_new = max(index for index, version in enumerate(versions) if version in record_ids)
        older_ids = (version for version in versions[first_new + 1 :] if not lines[version].is_placeholder)
        news.append(
            NewRecord(
                lines[current_id],
                next(older_ids, None),
                frozenset(versions),
                tuple(versions[: first_new + 1]),
            )
        )
    return news


def _general_ids(patient: bytes, state: StateReader) -> tuple[bytes, ...]:
    account = PATIENTS.get(state, patient)
    return tuple(
        compartment_id
        for compartment_id in (account.compartments if account else ())
        if (compartment := COMPARTMENTS.get(state, compartment_id)) and compartment.general
    )


def _awaited_ids(situation: Situation) -> set[bytes]:
    """Return the orders, their answers, and the records in items whose new version has not been read."""
    orders = [follower for follower in situation.followers if not follower.follows_chart]
    return {
        *(record_id for order in orders for record_id in order.records),
        *(answer.record for order in orders for answer in order.answers),
        *(part.record for item in situation.items for part in item.parts if part.change == "outdated"),
    }


def _missed_ids_to_retry(situation: Situation) -> set[bytes]:
    """Return the missed records, unless the new records will show whether all their compartments have opened.

    A new role, or a consent that starts later, opens a compartment without any event on the ledger.
    """
    bundle_ids = {check.bundle for check in situation.checks}
    new_compartments = {
        compartments_of(line) for line in situation.lines.values() if line.bundle in bundle_ids
    }
    return {
        record_id
        for check in situation.checks
        if not new_compartments.issuperset(check.missed_compartments)
        for record_id in check.missed
    }


def _add_queued_lines(
    lines: dict[bytes, RecordLine], records: Collection[QueuedRecord], general_id: bytes
) -> None:
    """Describe queued records as if the ledger had them. Equal categories stand for equal compartments."""
    counts = Counter(record.part for record in records)
    for position, (part, entry, earlier_id) in enumerate(records):
        compartment = (
            general_id if GENERAL in (entry.categories or ()) else bytes(sorted(entry.categories or ()))
        )
        lines[entry.record] = RecordLine(
            entry.record,
            compartment,
            bundle_of(part),
            position,
            counts[part],
            entry.author,
            entry.recorded_ms,
            b"",
            True,
        )
        if (earlier := lines.get(earlier_id)) is not None and earlier.later is None:
            lines[earlier_id] = replace(earlier, later=entry.record)


class NoticeReader:
    """Makes and logs the reads of notices. `institution` is the institution's session. The constructor blocks."""

    def __init__(
        self,
        institution: Session,
        database: Database,
        gate: Gate,
        roster: Roster,
        predictor: AccessPredictor,
        charts: ChartReader,
        trail: AuditTrail | None,
        escalation_ms: int,
        queued: QueuedAccess | None = None,
    ) -> None:
        self._queued = queued
        self._institution = institution
        self._database = database
        self._gate = gate
        self._roster = roster
        self._predictor = predictor
        self._charts = charts
        self._trail = trail
        self._orderer_wait_ms = min(escalation_ms, ORDERER_WAIT_MS_MAX)
        self._rules = result_rules_of(database.config)
        link_search.queue_backlog(database, lambda: institution.clock_ms)

    async def situation(self, patient: bytes, checks: Sequence[Check]) -> Situation:
        """Look up a patient's followers, items and records, after searching a newly followed account for links."""
        situation = await self._load_situation(patient, checks)
        audiences = [
            audience
            for audience in audiences_of(situation)
            if any(follower.follows_chart for follower in audience.followers)
        ]
        if outage_since_ms() is not None:
            return situation  # The links that are known apply.
        if not audiences or await self._database.query(link_search.is_finished, self._database, patient):
            return situation
        has_news = any(check.name != link_search.CHECK_NAME for check in checks)
        try:
            async with asyncio.timeout(LINK_SEARCH_TIMEOUT_S if has_news else None):
                if await self._search_for_links(situation, audiences):
                    await self._database.run(link_search.finish, self._database, patient)
        except Refused, TimeoutError:
            # An unreachable old record must not hold back a result. The next check searches again.
            if not has_news:
                raise
        return await self._load_situation(patient, checks)

    async def _search_for_links(self, situation: Situation, audiences: Sequence[Audience]) -> bool:
        """Store the links among an account's earlier records. Return False if no follower may read them yet."""
        if situation.related is not None:
            await situation.related.add_all()
        lines, patient = list(situation.lines.values()), situation.patient
        record_ids = {line.record for line in lines if link_search.could_be_link(line, situation.general)}
        record_ids.difference_update(self._new_ids(situation, audiences[0]), situation.queued)
        if not record_ids:
            return True
        for audience in audiences:
            async for candidate in self._roster.readers(audience.clinician, audience.team):
                readable_ids = await self._readable(candidate, situation, record_ids)
                scope = await scope_of(candidate.session, TREATMENT, patient, wait=False)
                if readable_ids == record_ids or (readable_ids and scope.has_all_general):
                    requester = await self._roster.signing(candidate)
                    entries = await self._charts.read_some(
                        requester, patient, self._institution.identity, lines, readable_ids
                    )
                    await self._log(requester, situation, entries)
                    await self._store_links(patient, entries)
                    return True
        return False

    async def _store_links(self, patient: bytes, entries: Mapping[bytes, Entry]) -> bool:
        """Store the links among some records, and return whether they have given the person another account."""
        session, has_new_account = self._institution, False

        def queue_search(account: bytes) -> None:
            with self._database.write() as transaction:
                link_search.queue(transaction, account, session.clock_ms)

        for record_id, entry in entries.items():
            if entry.type == document.HEADER.resource_type and (
                link := await document.verified_link_in(session, record_id, document.HEADER, entry.original)
            ):
                known_accounts = (await self._gate.person(patient)).accounts
                await self._gate.add_link(link)
                for account in (await self._gate.person(patient)).accounts:
                    if account not in known_accounts:
                        await self._database.run(queue_search, account)
                        has_new_account = True
        return has_new_account

    async def _load_situation(self, patient: bytes, checks: Sequence[Check]) -> Situation:
        session = self._institution
        # A quorum recovery can discard a check's block, so its time counts and not its height.
        event_ms = max((check.queued_ms for check in checks if check.height), default=0)
        is_node_behind = event_ms > 0 and await session.tip_ms() < event_ms
        accounts = (await self._gate.person(patient)).accounts
        # The queue is read first, so that a record is not missed while it moves to the ledger.
        queue = (
            NOTHING_QUEUED
            if self._queued is None
            else await self._queued.previews.of(patient, for_notices=True)
        )
        related = RelatedRecords(session.rpc, patient)
        await related.load(
            checks,
            (record_id for _, entry, earlier_id in queue.records for record_id in (entry.record, earlier_id)),
        )
        lines, is_cut_off = related.lines, outage_since_ms() is not None
        general = await judge_in_rounds(session.rpc.states, partial(_general_ids, patient)) or (_NEW_GENERAL,)
        postponed_bundles = {
            line.bundle for line in lines.values() if is_cut_off and line.author != session.identity
        }
        queued = {
            record.entry.record: record
            for record in queue.records
            if not record.entry.is_generated
            and not ((line := lines.get(record.entry.record)) and (line.visible or line.erased))
        }
        _add_queued_lines(lines, queued.values(), general[0])
        if not queue.is_complete:
            known_bundles = {b"", *(line.bundle for line in lines.values())}
            postponed_bundles |= {check.bundle for check in checks} - known_bundles

        def load() -> Situation:
            with self._database.read() as transaction:
                summaries = (
                    chart_summaries.read_summary(transaction, self._database.patient_ref(account))
                    for account in (accounts if self._rules.limits else ())
                )
                return Situation(
                    patient,
                    checks,
                    following.stored(transaction, accounts, session.clock_ms),
                    following.stopped_ms(transaction, accounts) is not None,
                    inbox.of_patient(transaction, patient),
                    inbox.restored_ms(transaction),
                    lines,
                    general,
                    queued,
                    postponed_bundles,
                    agreed_birth_date(day for summary in summaries if summary for day in summary.birth_dates),
                    related,
                    is_node_behind,
                )

        situation = await self._database.query(load)
        await related.add(_awaited_ids(situation) | _missed_ids_to_retry(situation))
        return situation

    async def repairing_ids(self, situation: Situation) -> set[bytes]:
        """Return the records that did not open because the node has yet to fetch them. Call this after `read`."""
        return await repairing_among(self._institution, sorted(situation.unread_ids))

    async def read(self, situation: Situation, audience: Audience) -> Reading | None:
        """Read what is new or has changed for an audience, or return None if nothing is."""
        lines, institution = situation.lines, self._institution.identity
        own_items = [item for item in situation.items if item.audience == audience.key]
        known_ids = {part.record for item in own_items for part in item.parts}
        changes = {
            record_id: successor_id
            for record_id, successor_id in successors(list(lines.values()), known_ids).items()
            if lines[record_id].bundle not in situation.postponed_bundles
        }
        news = new_records(lines, self._new_ids(situation, audience))
        wanted_ids = {new.line.record for new in news}  # A new report may list a known result.
        news = [new for new in news if new.line.record not in known_ids]
        # A known result may answer an order that came later.
        has_open_order = any(not (order.follows_chart or order.is_answered) for order in audience.followers)
        if not (news or changes or (wanted_ids and has_open_order)):
            return None
        wanted_ids |= {record_id for record_id in changes.values() if record_id}
        wanted_ids |= {new.baseline for new in news if new.baseline and lines[new.baseline].visible}
        wanted_ids |= {
            earlier_id for new in news for earlier_id in new.new_versions[1:2] if lines[earlier_id].visible
        }
        reading = Reading(
            situation.patient, institution, audience, lines, situation.general, news, changes, {}
        )
        reading = replace(
            reading,
            ranking=partial(rank, rules=self._rules, birth_date=situation.birth_date),
            missed_ids=situation.missed_ids(audience.key),
        )
        if audience.key == WRITER:
            return await self._read_as_writer(situation, reading, wanted_ids)
        if situation.is_stopped:
            return replace(reading, is_stopped=True)
        missing_key: Refused | None = None
        async for candidate in (candidates := self._roster.readers(audience.clinician, audience.team)):
            if readable_ids := await self._readable(candidate, situation, wanted_ids):
                is_recorded = not readable_ids <= situation.queued.keys()
                try:
                    requester = await self._roster.signing(candidate) if is_recorded else candidate
                except Refused as refusal:
                    if refusal.code != NO_QUORUM:
                        raise
                    missing_key = refusal  # This person cannot log in either, so a colleague takes over.
                    continue
                entries = await self._read_some(requester, situation, readable_ids)
                await self._log(requester, situation, entries)
                if await self._store_links(situation.patient, entries):
                    return await self.read(situation, audience)  # The other account may block this reader.
                unread_ids = {new.line.record for new in news}.difference(entries)
                reading = replace(
                    reading,
                    entries=entries,
                    reader=requester.session.identity,
                    colleague_may_read_rest=missing_key is not None
                    or await self._may_any_read(candidates, situation, unread_ids),
                )
                return await self._with_corrected_files(requester, situation, reading, own_items)
        if missing_key is not None:
            raise missing_key
        return reading

    async def _may_any_read(
        self, candidates: AsyncIterator[FhirRequester], situation: Situation, record_ids: Collection[bytes]
    ) -> bool:
        if not record_ids:
            return False
        try:
            async for candidate in candidates:
                if await self._readable(candidate, situation, record_ids):
                    return True
        except Refused:  # What has been read must not wait, so another check asks again.
            return True
        return False

    async def _with_corrected_files(
        self, requester: FhirRequester, situation: Situation, reading: Reading, items: Sequence[Item]
    ) -> Reading:
        if not (files := corrected_files.files_in(reading)):
            return reading
        if situation.related is not None:
            await situation.related.add_all()  # Any record of the file's author may point to it.
        known_ids, result = {part.record for item in items for part in item.parts}, reading
        for record_ids in corrected_files.searches(reading, files, items):
            open_ids = [
                record_id
                for record_id in record_ids
                if situation.lines[record_id].bundle not in situation.postponed_bundles
            ]
            entries = await self._read_some(
                requester, situation, await self._readable(requester, situation, open_ids)
            )
            await self._log(requester, situation, entries)
            result = corrected_files.with_documents(reading, files, entries, known_ids)
            found_ids = b"".join(result.corrected_files.values())
            if all(file.line.record in found_ids for file in files):
                break
        return result

    async def _read_some(
        self, requester: FhirRequester, situation: Situation, record_ids: set[bytes]
    ) -> dict[bytes, Entry]:
        entries = {
            record_id: record.entry
            for record_id, record in situation.queued.items()
            if record_id in record_ids
        }
        if recorded_ids := record_ids.difference(entries):
            lines, institution = list(situation.lines.values()), self._institution.identity
            entries |= await self._charts.read_some(
                requester, situation.patient, institution, lines, recorded_ids
            )
            situation.unread_ids.update(recorded_ids.difference(entries))
        if situation.related is not None:
            await situation.related.add(named_order_ids(entries.values()))
        return entries

    def _new_ids(self, situation: Situation, audience: Audience) -> dict[bytes, None]:
        """Return the records to look at, in order. The writer needs only those that an import has found critical."""
        record_ids = {check.record for check in situation.checks if not check.asks_access}
        bundle_ids = {check.bundle for check in situation.checks}
        bundle_ids |= {line.bundle for line in situation.lines.values() if line.record in record_ids}
        lines = [
            line
            for line in situation.lines.values()
            if line.bundle in bundle_ids and line.visible and not line.is_placeholder
            if line.bundle not in situation.postponed_bundles
        ]
        if audience.key == WRITER:
            # A restore may have lost the import's finding.
            critical_bundles = {line.bundle for line in lines if line.record in record_ids}
            lines = [
                line
                for line in lines
                if line.author == self._institution.identity
                and (
                    line.record in record_ids
                    or line.anchored_ms <= situation.restored_ms
                    or (line.bundle in critical_bundles and line.count <= REPORT_RECORDS_MAX)
                )
            ]
        elif not audience.followers:
            lines = []
        else:
            missed_lines = (
                situation.lines[record_id] for record_id in sorted(situation.missed_ids(audience.key))
            )
            lines += [
                line
                for line in missed_lines
                if line.visible and line.bundle not in situation.postponed_bundles
            ]
        return dict.fromkeys(line.record for line in lines)

    async def _readable(
        self, requester: FhirRequester, situation: Situation, record_ids: Collection[bytes]
    ) -> set[bytes]:
        """Return the records that the ledger, the patient's other accounts and the reader's roles would allow."""
        recorded_ids = [record_id for record_id in record_ids if record_id not in situation.queued]
        readable_ids = set(await self._predictor.readable(requester, recorded_ids)) if recorded_ids else set()
        queued_records = [
            situation.queued[record_id] for record_id in record_ids if record_id in situation.queued
        ]
        if queued_records and self._queued is not None:
            denied = await self._queued.denied(requester, situation.patient)
            hidden_ids = hidden_among(queued_records, denied, requester.session.identity, ())
            # The inbox shows no queued sensitive record to a reader who has any denial, so a colleague gets it.
            readable_ids |= {
                record.entry.record
                for record in queued_records
                if not denied or situation.lines[record.entry.record].compartment in situation.general
            } - hidden_ids
        disclosures = {
            Disclosure(ANY_TYPE, situation.patient, record_id)
            for record_id in readable_ids
            if roles_allow(
                requester, "", is_sensitive=situation.lines[record_id].compartment not in situation.general
            )
        }
        return {allowed.record for allowed in disclosures - await self._gate.withheld(requester, disclosures)}

    async def _read_as_writer(
        self, situation: Situation, reading: Reading, record_ids: set[bytes]
    ) -> Reading:
        """Read the institution's own results with its own key, and find out who else has ordered them."""
        requester = FhirRequester(self._institution, automated=True)
        lines = list(situation.lines.values())
        entries = await self._read_some(requester, situation, record_ids)
        reading, orderers, wait_ms = replace(reading, entries=entries), {}, self._orderer_wait_ms
        if outage_since_ms() is not None:
            return reading  # No orderer can be reached, so the writer must telephone.
        serious_entries = await asyncio.to_thread(
            lambda: [entry for entry in entries.values() if reading.ranking(entry.resource).needs_person]
        )
        for entry in serious_entries:
            order_lines = list(named_orders(reading, entry))
            for follower in situation.followers:
                if follower.orderer and answers(reading.answering(entry), follower):
                    order_lines += [line for line in lines if line.record in follower.records]
            for line in (line for line in order_lines if line.author != reading.institution):
                person = (line.written and line.written.practitioner) or line.author
                if entry.record in situation.queued:
                    orderers[entry.record], wait_ms = line.author, min(wait_ms, QUEUED_ORDERER_WAIT_MS)
                elif await self._predictor.readable(self._roster.predicted(person), [entry.record]):
                    orderers[entry.record] = line.author
        return replace(reading, orderers=orderers, orderer_wait_ms=wait_ms)

    async def ask_for_access(self, situation: Situation, order_id: bytes) -> None:
        """Ask the patient to let the orderer of a sensitive test read its result.

        This is the one request that the ledger is expected to refuse, because the patient learns of it that way.
        It names only the order's own compartments, which the order's anchor has already shown to the other members.
        """
        order, line = (
            next((follower for follower in situation.followers if order_id in follower.records), None),
            situation.lines[order_id],
        )
        if order is None or situation.is_stopped or not line.visible:
            return
        async for candidate in self._roster.readers(order.clinician, order.team):
            scope = await scope_of(candidate.session, TREATMENT, situation.patient, wait=False)
            scope = scope.without_selective()
            if not scope.denies(line):
                if not scope.permits(line):
                    requester = await self._roster.signing(candidate)
                    compartments = sorted({line.compartment, *line.also} - scope.permitted)
                    await access.request(
                        requester.session, TREATMENT, compartments=compartments, automated=True
                    )
                return

    async def _log(
        self, requester: FhirRequester, situation: Situation, record_ids: Collection[bytes]
    ) -> None:
        """Add a read to the audit log and to the patient's log, before it can become an item."""
        if self._trail is None or not record_ids:
            return
        reader, now_ms = requester.session.identity, wall_ms()
        activity = Activity(
            EXPORT, "inbox notice", person=reader, patients=[situation.patient], records=record_ids
        )
        read = StaffRead(
            now_ms,
            reader.hex(),
            requester.access.role,
            requester.access.title,
            requester.purpose,
            "notice",
            is_automated=True,
            is_general=any(
                situation.lines[record_id].compartment in situation.general for record_id in record_ids
            ),
        )
        events = activity_events(activity, self._institution.identity, now_ms)
        if not await self._trail.store(events, reads=[(situation.patient, read)]):
            raise Refused("gateway.not_logged")
