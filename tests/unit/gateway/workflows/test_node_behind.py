"""A gateway drops no letter, referral or notice while its node is catching up, for example after a restore."""

import json
from contextlib import suppress
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest

from consilium.applications.prescription.routes import decision_effects
from consilium.client.crypto.envelope import HeaderFields
from consilium.client.operations.charts.scope import Scope
from consilium.client.operations.records import records
from consilium.contracts.kernel.classes import GENERAL, PSYCHIATRY
from consilium.database import addressed_letters, inbox, member_notices, recorded_deaths, referrals
from consilium.database.addressed_letters import AddressedLetter
from consilium.database.member_notices import Notice
from consilium.database.referrals import Referral
from consilium.gateway.shared.gate.gate import Gate
from consilium.gateway.shared.gate.ledger_limits import LedgerLimits
from consilium.gateway.workflows.letters import arrivals, refresh
from consilium.gateway.workflows.referrals.refresh import Refresher as ReferralRefresher
from consilium.ledger.errors import Refused
from consilium.testkit.memory.network import DAY_MS, network
from consilium.testkit.memory.rpc import NodeView

pytestmark = pytest.mark.parametrize("database_url", ["sqlite"], indirect=True)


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

    async def write_letter(self, category=GENERAL):
        care = self.care
        addressee = {"reference": f"Organization/{care.south.identity.hex()}"}
        resource = {
            "resourceType": "DocumentReference",
            "status": "current",
            "extension": [{"url": "urn:consilium:addressee", "valueReference": addressee}],
        }
        header = HeaderFields("DocumentReference", "letter", "application/fhir+json")
        payload = records.Payload(json.dumps(resource).encode(), header, (category,))
        class_map = await records.class_map_from(care.patient, care.petra)
        imported = await records.import_records(care.north, self.patient, [payload], class_map=class_map)
        await care.tick()
        return imported.records[0]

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
    for store in (addressed_letters, inbox, member_notices, recorded_deaths, referrals):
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
@pytest.mark.parametrize("missing_part", ["block", "envelope"])
async def test_a_letter_that_the_node_lacks_is_not_withdrawn(hospitals, monkeypatch, missing_part):
    letter = await hospitals.send_letter(GENERAL)
    await hospitals.care.pass_time(3_600_000)
    if missing_part == "block":
        hospitals.fall_behind()
    else:
        lost = AsyncMock(side_effect=Refused("vault.unknown"))
        monkeypatch.setattr(hospitals.north.session.rpc, "get_envelope", lost)
    hospitals.transact(addressed_letters.wake, letter)
    await hospitals.look_at_letters()
    assert [notice.kind for notice in hospitals.outbox()] == ["letter"]
    assert hospitals.transact(addressed_letters.current, letter).state == "readable"


async def test_a_referral_stays_while_the_node_lacks_its_request(hospitals):
    care, request_id = hospitals.care, await hospitals.write_letter()
    referral = Referral(
        hospitals.patient, request_id, "sender", care.south.identity, changed_ms=care.north.clock_ms
    )
    hospitals.transact(referrals.wake, referral, (request_id,))
    await care.pass_time(2 * 3_600_000)
    hospitals.fall_behind()
    await ReferralRefresher(hospitals.north, None, None).job.run_once()
    assert hospitals.transact(referrals.current, referral) is not None
