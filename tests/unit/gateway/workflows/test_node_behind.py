"""A gateway drops no work while its node lacks blocks or envelopes, for example after a restore."""

import json
from contextlib import contextmanager, nullcontext, suppress
from datetime import UTC, datetime
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock, PropertyMock, patch

import pytest

from consilium.applications.prescription.routes import decision_effects
from consilium.client.crypto.envelope import HeaderFields
from consilium.client.operations.charts.scope import Scope
from consilium.client.operations.records import records
from consilium.client.rpc.durability import ANCHORED, RecordDurability
from consilium.client.session import Session
from consilium.contracts.kernel.classes import GENERAL, PSYCHIATRY
from consilium.database import (
    addressed_letters,
    following,
    imaging,
    inbox,
    member_notices,
    recorded_deaths,
    referrals,
)
from consilium.database.addressed_letters import AddressedLetter
from consilium.database.member_notices import Notice
from consilium.database.referrals import Referral
from consilium.gateway.protocols.dicomweb.recording import StudyRecorder
from consilium.gateway.protocols.ihe.backfill import IndexBackfill
from consilium.gateway.shared.categories.jobs import category_jobs
from consilium.gateway.shared.charts.chart import Entry
from consilium.gateway.shared.gate.gate import Gate
from consilium.gateway.shared.gate.ledger_limits import LedgerLimits
from consilium.gateway.workflows.exchange import undo_steps
from consilium.gateway.workflows.inbox.checker import Checker
from consilium.gateway.workflows.inbox.reader import NoticeReader
from consilium.gateway.workflows.letters import arrivals, refresh
from consilium.gateway.workflows.letters.collector import Collector
from consilium.gateway.workflows.referrals import collector as referral_collector
from consilium.gateway.workflows.referrals.refresh import Refresher as ReferralRefresher
from consilium.ingest.matching import catching_up
from consilium.ingest.matching.journal import IntakeJournal
from consilium.ingest.matching.reconciliation import chart_fingerprints
from consilium.ingest.matching.tables import RECLASSIFICATIONS
from consilium.ledger.errors import Refused
from consilium.testkit.memory.network import DAY_MS, network
from consilium.testkit.memory.rpc import NodeView
from tests.support.jobs import failed_codes
from tests.unit.gateway.workflows.inbox.fixtures import result

pytestmark = pytest.mark.parametrize("database_url", ["sqlite"], indirect=True)

MISSING_PARTS = pytest.mark.parametrize("missing_part", ["block", "envelope"])
HOUR_MS = 3_600_000


class HeldView(NodeView):
    """Shows no block above `height_max`, if that is set."""

    height_max = None

    @property
    def tip(self):
        return self._node.height if self.height_max is None else self.height_max


class Hospitals:
    """North writes to South. The services of both use a node that `fall_behind` returns to the time before."""

    def __init__(self, care, database):
        self.care, self.database, self.patient = care, database, care.petra.identity
        self.view = care.lagging_rpc.view = HeldView(care.node)
        self.earlier_height = care.node.height
        self.north = self._services(care.session(care.harness.wallets[0], care.lagging_rpc))
        self.south = self._services(care.south)

    def _services(self, session):
        gate = Gate(LedgerLimits(session, self.database))
        return SimpleNamespace(session=session, database=self.database, gate=gate, read_person=None, state={})

    def fall_behind(self):
        self.view.height_max = self.earlier_height

    def catch_up(self):
        self.view.height_max = None

    def transact(self, work, *arguments):
        with self.database.write() as transaction:
            return work(transaction, *arguments)

    async def write(self, resource, category=GENERAL):
        care = self.care
        header = HeaderFields(resource["resourceType"], "one", "application/fhir+json")
        payload = records.Payload(json.dumps(resource).encode(), header, (category,))
        class_map = await records.class_map_from(care.patient, care.petra)
        imported = await records.import_records(care.north, self.patient, [payload], class_map=class_map)
        await care.tick()
        return imported

    @contextmanager
    def without_envelopes(self, *, is_lost=False):
        """Empty North's vault. The other nodes still have the envelopes, unless they are lost."""

        async def durability_of(rpc, record_ids):
            return [RecordDurability(record_id, ANCHORED, 0, 2, is_lost) for record_id in record_ids]

        with (
            patch.object(self.north.session.rpc, "get_envelope", side_effect=Refused("vault.unknown")),
            patch.object(catching_up, "durability_of", durability_of),
        ):
            yield

    @contextmanager
    def without(self, missing_part):
        if missing_part == "block":
            self.fall_behind()
        with self.without_envelopes() if missing_part == "envelope" else nullcontext():
            yield
        self.catch_up()

    async def write_letter(self, category=GENERAL):
        addressee = {"reference": f"Organization/{self.care.south.identity.hex()}"}
        resource = {
            "resourceType": "DocumentReference",
            "status": "current",
            "extension": [{"url": "urn:consilium:addressee", "valueReference": addressee}],
        }
        return (await self.write(resource, category)).records[0]

    async def send_letter(self, category):
        """Return a letter's row after North's first look at it."""
        south_id, sent_ms = self.care.south.identity, self.care.north.clock_ms
        letter = AddressedLetter(self.patient, await self.write_letter(category), south_id, south_id, sent_ms)
        self.transact(addressed_letters.wake, letter)
        await self.look_at_letters()
        return self.transact(addressed_letters.current, letter)

    async def look_at_letters(self):
        await refresh.Refresher(self.north).job.run_once()

    def outbox(self):
        with self.database.read() as transaction:
            rows = transaction.execute(member_notices.OUTBOX.select()).all()
            return [transaction.unpack(row.value, Notice) for row in rows]

    def receive(self, notice):
        self.transact(member_notices.receive, notice, self.care.south.clock_ms)

    def waiting(self, notice):
        return self.transact(member_notices.received, (notice.kind,), 9)


@pytest.fixture
async def hospitals(database, monkeypatch):
    for store in (addressed_letters, following, inbox, member_notices, recorded_deaths, referrals):
        database.prepare(store.SCHEMA)
    monkeypatch.setattr(refresh.notifications, "notify", AsyncMock())
    async with network() as care:
        await care.tick()
        hospitals = Hospitals(care, database)
        await care.pass_time(1_000)
        yield hospitals


@pytest.fixture
def readable(monkeypatch):
    monkeypatch.setattr(Scope, "permits", Mock(return_value=True))
    monkeypatch.setattr(refresh, "_state", Mock(return_value="readable"))


@pytest.mark.usefixtures("readable")
async def test_a_letter_reaches_the_inbox_although_its_notice_overtakes_its_block(hospitals):
    await hospitals.send_letter(GENERAL)
    (sent,) = hospitals.outbox()
    notice = Notice(
        hospitals.care.north.identity,
        sent.kind,
        sent.patient,
        sent.subject,
        sent.records,
        event_ms=sent.event_ms,
    )
    hospitals.receive(notice)
    hospitals.fall_behind()
    with suppress(Refused):
        await arrivals.Arrivals(hospitals.south)._take(notice)
    assert hospitals.waiting(notice) == [notice]
    hospitals.catch_up()
    await arrivals.Arrivals(hospitals.south)._take(notice)
    assert [item.kind for item in hospitals.transact(inbox.of_patient, hospitals.patient)] == ["letter"]


@pytest.mark.parametrize("kind", ["letter", "letter-withdrawn", "prescription.stop"])
async def test_a_notice_of_an_unknown_record_is_dropped_only_after_a_later_block(hospitals, kind):
    care, unknown_id = hospitals.care, b"u" * 16
    event_ms = await care.south.tip_ms() + 1_000
    notice = Notice(
        care.north.identity, kind, hospitals.patient, care.south.identity, (unknown_id,), event_ms=event_ms
    )
    hospitals.receive(notice)

    async def take():
        if kind == "prescription.stop":
            await decision_effects._take_notice(hospitals.south, notice)
        else:
            await arrivals.Arrivals(hospitals.south)._take(notice)

    with pytest.raises(Refused, match=r"chain\.unknown_height"):
        await take()
    assert hospitals.waiting(notice) == [notice]
    await care.pass_time(60_000)
    await take()
    assert hospitals.waiting(notice) == []


async def test_a_withheld_letter_stays_while_the_node_lacks_its_block(hospitals):
    letter = await hospitals.send_letter(PSYCHIATRY)
    await hospitals.care.pass_time(DAY_MS + 60_000)
    hospitals.fall_behind()
    await hospitals.look_at_letters()
    assert hospitals.transact(addressed_letters.current, letter).state == "withheld"


@pytest.mark.usefixtures("readable")
@MISSING_PARTS
async def test_a_letter_that_the_node_lacks_is_not_withdrawn(hospitals, missing_part):
    letter = await hospitals.send_letter(GENERAL)
    await hospitals.care.pass_time(HOUR_MS)
    hospitals.transact(addressed_letters.wake, letter)
    with hospitals.without(missing_part):
        await hospitals.look_at_letters()
    assert [notice.kind for notice in hospitals.outbox()] == ["letter"]
    assert hospitals.transact(addressed_letters.current, letter).state == "readable"


async def test_a_referral_stays_while_the_node_lacks_its_request(hospitals):
    care, request_id = hospitals.care, await hospitals.write_letter()
    referral = Referral(
        hospitals.patient, request_id, "sender", care.south.identity, changed_ms=care.north.clock_ms
    )
    hospitals.transact(referrals.wake, referral, (request_id,))
    await care.pass_time(2 * HOUR_MS)
    hospitals.fall_behind()
    await ReferralRefresher(hospitals.north, None, None).job.run_once()
    assert hospitals.transact(referrals.current, referral) is not None


async def test_a_letter_that_no_node_has_any_more_ends(hospitals):
    letter = await hospitals.send_letter(PSYCHIATRY)
    hospitals.transact(addressed_letters.wake, letter)
    with hospitals.without_envelopes(is_lost=True):
        await hospitals.look_at_letters()
    assert hospitals.transact(addressed_letters.current, letter) is None


async def test_a_new_letter_is_found_once_its_envelope_is_back(hospitals):
    north = hospitals.north
    job = Collector(north.session, IntakeJournal(hospitals.database), north.gate, lambda: None).job
    await job.run_once()
    await hospitals.write_letter(PSYCHIATRY)
    with hospitals.without("envelope"):
        await job.run_once()
    await hospitals.care.pass_time(HOUR_MS)
    await job.run_once()
    assert len(hospitals.transact(addressed_letters.of_patient, hospitals.patient)) == 1


@MISSING_PARTS
async def test_a_critical_result_reaches_the_inbox_once_the_node_has_it(hospitals, missing_part):
    north, care, database = hospitals.north.session, hospitals.care, hospitals.database
    resource = result(datetime.fromtimestamp(north.clock_ms / 1_000, UTC), 7.1, "HH")
    imported = await hospitals.write(resource)
    (record_id,) = imported.records
    hospitals.transact(
        inbox.queue_check,
        inbox.Check(
            hospitals.patient, "result", await north.tip_ms(), imported.bundle, height=care.node.height - 1
        )
        if missing_part == "block"
        else inbox.Check(hospitals.patient, "result", north.clock_ms, record=record_id),
    )
    charts = Mock(read_some=AsyncMock(return_value={}))
    reader = NoticeReader(north, database, hospitals.north.gate, None, None, charts, None, HOUR_MS)
    job = Checker(database, reader, lambda: north.clock_ms).job
    with hospitals.without(missing_part):
        await job.run_once()
    assert hospitals.transact(inbox.has_checks, hospitals.patient)
    await care.pass_time(8 * DAY_MS)  # The check of a failed import would have expired by now.
    with hospitals.without(missing_part):
        await job.run_once()
    assert hospitals.transact(inbox.has_checks, hospitals.patient)
    entry = Entry(
        "Observation", record_id.hex(), "1", resource, b"", record_id, north.identity, north.clock_ms
    )
    charts.read_some.return_value = {record_id: entry}
    await care.pass_time(60_000)
    await job.run_once()
    assert not hospitals.transact(inbox.has_checks, hospitals.patient)
    if (
        missing_part == "envelope"
    ):  # Nobody follows the patient, so only the writer's own check makes an item.
        assert [item.is_critical for item in hospitals.transact(inbox.of_patient, hospitals.patient)] == [
            True
        ]


async def test_a_study_keeps_its_images_while_the_node_lacks_its_record(hospitals):
    (record_id,) = (await hospitals.write({"resourceType": "ImagingStudy"})).records
    store = imaging.ImagingStore(hospitals.database)
    part = imaging.Part(b"p" * 16, hospitals.patient, "1.2.3", frozenset(), False, b"{}", record_id)
    store.save(part, {})
    recorder = StudyRecorder(hospitals.north.session, Mock(find=AsyncMock(return_value=None)), store, None)
    await hospitals.care.pass_time(HOUR_MS)
    with hospitals.without("block"), pytest.raises(Refused, match=r"rpc\.behind"):
        await recorder.record_waiting(part)
    assert len(store.parts_of(hospitals.patient, "1.2.3")) == 1


@MISSING_PARTS
async def test_a_chart_stays_queued_for_reclassification_until_the_node_has_it(hospitals, missing_part):
    north, journal = hospitals.north.session, IntakeJournal(hospitals.database)
    await hospitals.write_letter(PSYCHIATRY)
    journal.note_recorded(hospitals.patient, b"", await chart_fingerprints(north, hospitals.patient), {})
    journal.queue_reclassification(hospitals.patient)
    job = category_jobs(north, journal, Mock(class_map_of=AsyncMock(return_value=None)))[0]

    def queued_count(transaction):
        return len(transaction.execute(RECLASSIFICATIONS.select()).all())

    await hospitals.care.pass_time(HOUR_MS)
    with hospitals.without(missing_part):
        await job.run_once()
    assert hospitals.transact(queued_count) == 1
    await hospitals.care.pass_time(HOUR_MS)
    await job.run_once()
    assert hospitals.transact(queued_count) == 0


@MISSING_PARTS
async def test_a_restored_database_learns_of_a_death_once_the_node_has_its_record(hospitals, missing_part):
    await hospitals.write({"resourceType": "Patient", "deceasedBoolean": True})
    await hospitals.care.pass_time(HOUR_MS)
    backfill = IndexBackfill(IntakeJournal(hospitals.database), hospitals.north.session)
    with hospitals.without(missing_part), pytest.raises(Refused, match=r"rpc\.behind|vault\.repairing"):
        await backfill._compare_restored(hospitals.patient)
    await backfill._compare_restored(hospitals.patient)
    assert len(hospitals.transact(recorded_deaths.records_of, hospitals.patient)) == 1


async def test_the_undoing_of_a_wrong_link_waits_while_the_node_lacks_the_link(hospitals, monkeypatch):
    (record_id,) = (await hospitals.write({"resourceType": "Basic"})).records
    link = Mock(half=Mock(return_value=Mock(record=record_id)))
    monkeypatch.setattr(undo_steps.document, "read_link", Mock(return_value=link))
    turn = Mock(session=hospitals.north.session, errors=[], change=AsyncMock())
    await hospitals.care.pass_time(HOUR_MS)
    with hospitals.without("block"), pytest.raises(Refused, match=r"rpc\.behind"):
        await undo_steps._finish(turn, Mock(is_told=True, is_applied=False), None)
    turn.change.assert_not_awaited()


async def test_a_fast_clock_does_not_make_a_current_node_seem_behind(hospitals):
    north = hospitals.north.session
    status = await north.rpc.status() | {"clock": {"time_ms": north.clock_ms}}
    with (
        patch.object(Session, "clock_ms", PropertyMock(return_value=north.clock_ms + 300_000)),
        patch.object(north.rpc, "status", AsyncMock(return_value=status)),
    ):
        assert await catching_up.has_recent_block(north)


async def test_a_missing_record_does_not_hold_back_a_later_critical_result(hospitals):
    north, journal = hospitals.north, IntakeJournal(hospitals.database)
    job = referral_collector.Collector(north.session, journal, north.gate, lambda: None).events_job
    await job.run_once()
    await hospitals.write({"resourceType": "ServiceRequest"})
    with hospitals.without("envelope"):
        await job.run_once()
        assert failed_codes(hospitals.database) == ["vault.repairing"]
    await hospitals.write(result(datetime.fromtimestamp(north.session.clock_ms / 1_000, UTC), 7.1, "HH"))
    await job.run_once()
    assert failed_codes(hospitals.database) == ["vault.repairing"]
    assert hospitals.transact(inbox.has_checks, hospitals.patient)


async def test_a_wrong_link_returns_a_decision_that_does_not_open(hospitals):
    (record_id,) = (await hospitals.write({"resourceType": "MedicationStatement"})).records
    journal = Mock(recorded=Mock(return_value=[Mock(record=record_id, kind="MedicationStatement")]))
    turn = Mock(session=hospitals.north.session, database=hospitals.database, judge=AsyncMock())
    with hospitals.without("envelope"):
        (item,) = await undo_steps._own_decisions(turn, hospitals.patient, 0, journal)
    assert item.parts[0].title == undo_steps.UNREAD_DECISION
