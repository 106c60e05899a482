"""A practice whose inbox reads a chart in memory."""

from dataclasses import replace
from datetime import UTC, datetime, timedelta
from types import SimpleNamespace

import msgspec

from consilium.client.operations.network.history import RecordLine
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.database import following, inbox, member_notices
from consilium.database.following import Follower
from consilium.database.jobs import failed_items
from consilium.formats.results.ranking import rank
from consilium.gateway.shared.charts.chart import Entry
from consilium.gateway.workflows.inbox.checker import Checker
from consilium.gateway.workflows.inbox.deadlines import Deadlines
from consilium.gateway.workflows.inbox.reader import NoticeReader, Situation
from consilium.ledger.errors import Refused

NOW = datetime(2025, 6, 10, 12, tzinfo=UTC)
NOW_MS = int(NOW.timestamp() * 1_000)
LAST_YEAR = NOW - timedelta(days=365)
ESCALATION_MS = 30 * 60_000
ADA, BEN, LEE, MOSS, PRACTICE, HOSPITAL, GENERAL, SENSITIVE = (bytes([number]) * 16 for number in range(1, 9))
FAMILY_DOCTOR = Follower(ADA, following.REGISTRATION, "family-doctor", NOW_MS, clinician=LEE)
ORDER = Follower(ADA, "order", "order", NOW_MS, clinician=MOSS, order_numbers=(("", "P1"),))
ORDER_NUMBER = [{"value": "P1"}]


class Practice(NoticeReader):
    """The practice's inbox, with a chart in memory in place of the ledger, the custodians and the staff's logins."""

    def __init__(self, database):
        session = SimpleNamespace(identity=PRACTICE)
        gate = SimpleNamespace(withheld=self.nothing_withheld)
        super().__init__(session, database, gate, self, self, self, None, ESCALATION_MS)
        database.prepare(following.SCHEMA)
        database.prepare(inbox.SCHEMA)
        database.prepare(failed_items.SCHEMA)
        database.prepare(member_notices.SCHEMA)
        self.database, self.now_ms = database, NOW_MS
        self.lines, self.entries, self.requests = {}, {}, []
        self.permitted, self.clinicians, self.unreachable = {GENERAL}, [LEE, MOSS], set()
        self.checker = Checker(database, self, lambda: self.now_ms)
        self.deadlines = Deadlines(database, self, lambda: self.now_ms, ESCALATION_MS)

    async def nothing_withheld(self, requester, disclosures):
        return set()

    async def situation(self, patient, checks):
        if patient in self.unreachable:
            raise Refused("gateway.unreachable")
        with self.database.read() as transaction:
            followers = following.stored(transaction, [patient], self.now_ms)
            is_stopped = following.stopped_ms(transaction, [patient]) is not None
            items, restored_ms = inbox.of_patient(transaction, patient), inbox.restored_ms(transaction)
        return Situation(
            patient, checks, followers, is_stopped, items, restored_ms, dict(self.lines), [GENERAL]
        )

    def predicted(self, person):
        return SimpleNamespace(
            session=SimpleNamespace(identity=person), access=SimpleNamespace(allows=lambda *_: True)
        )

    async def signing(self, requester):
        return requester

    async def clinician(self, person):
        return self.predicted(person) if person in self.clinicians else None

    async def readers(self, clinician, team):
        for person in sorted(self.clinicians, key=lambda person: person != clinician):
            yield self.predicted(person)

    def load(self):
        with self.database.read() as transaction:
            return {LEE, MOSS}, inbox.teams(transaction), set(inbox.absences(transaction))

    async def readable(self, requester, record_ids):
        return {record_id for record_id in record_ids if self.lines[record_id].compartment in self.permitted}

    async def read_some(self, requester, patient, institution, lines, record_ids):
        self.requests.append(set(record_ids))
        return {record_id: self.entries[record_id] for record_id in record_ids}

    def do(self, work, *arguments):
        with self.database.write() as transaction:
            return work(transaction, *arguments)

    def anchor(self, *resources, author=HOSPITAL, compartment=GENERAL, replaces=None, **entry_fields):
        """Add a bundle and queue its check. Return the id of its first record."""
        bundle = (len(self.lines) + 1).to_bytes(16, "big")
        for position, resource in enumerate(resources):
            record_id = (len(self.lines) + 1).to_bytes(16, "big")
            self.lines[record_id] = RecordLine(
                record_id, compartment, bundle, position, len(resources), author, self.now_ms, b"", True
            )
            kind = resource["resourceType"]
            self.entries[record_id] = Entry(
                kind, record_id.hex(), "1", resource, b"", record_id, author, self.now_ms, **entry_fields
            )
            if author == PRACTICE and rank(resource).needs_person:
                self.do(inbox.queue_check, inbox.Check(ADA, record_id.hex(), self.now_ms, record=record_id))
        if replaces:
            self.lines[replaces] = replace(self.lines[replaces], later=bundle)
        self.do(inbox.queue_check, inbox.Check(ADA, f"bundle {bundle.hex()}", self.now_ms, bundle))
        return bundle

    async def receive(self, *resources, **options):
        record_id = self.anchor(*resources, **options)
        await self.checker.job.run_once()
        return record_id

    async def erase(self, record_id):
        self.lines[record_id] = replace(self.lines[record_id], visible=False, erased=True)
        self.do(inbox.erase_copies, ADA, record_id.__eq__)
        self.do(inbox.queue_check, inbox.Check(ADA, "erasure", self.now_ms))
        await self.checker.job.run_once()

    async def wait(self, duration_ms):
        self.now_ms += duration_ms
        await self.deadlines.job.run_once()

    def items(self, clinician=LEE, *teams):
        return [item for _, item in self.do(inbox.page, "open", clinician, teams, None, 100)]

    def kinds(self, clinician=LEE, *teams):
        return sorted(item.kind + "!" * item.is_critical for item in self.items(clinician, *teams))

    def order(self, **fields):
        """Follow an order of Dr. Moss, which comes back after a day."""
        self.do(following.start, msgspec.structs.replace(ORDER, **fields))
        name, parts = following.due_name(ORDER.name), (inbox.Part("K"),)
        due = inbox.Item(ADA, name, "overdue-order", parts, clinician=MOSS, due_ms=NOW_MS + DAY_MS)
        self.do(inbox.add, due, NOW_MS)

    def acknowledge(self):
        for item in self.items():
            self.do(inbox.close, ADA, item.name, self.now_ms, LEE)
