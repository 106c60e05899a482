"""The events that give access back wake a patient's waiting referrals."""

from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from consilium.client.linking import document
from consilium.client.rpc import Cursor, EventAt
from consilium.contracts.access import consent, death, delegation, lost_keys
from consilium.contracts.people import identity
from consilium.database import member_notices, referrals, staff_merges
from consilium.database.referrals import Referral
from consilium.gateway.shared.gate.gate import Gate
from consilium.gateway.shared.gate.ledger_limits import LedgerLimits
from consilium.gateway.workflows.referrals.collector import Collector
from consilium.gateway.workflows.review import merge_service
from consilium.gateway.workflows.review.actions import Reviewer
from consilium.ingest.matching.journal import IntakeJournal
from consilium.ingest.review.store import ReviewQueue
from tests.support.jobs import due_values

ADA, BEN, CLEO, REQUEST, NORTH = (letter * 16 for letter in (b"a", b"b", b"c", b"r", b"n"))
OWN, SOUTH = b"o" * 16, b"s" * 16
TOMORROW_MS = 86_400_000


async def handle(database, kind, subject, identity_kind=identity.INSTITUTION, status="active"):
    database.prepare(member_notices.SCHEMA)
    state = AsyncMock(return_value=SimpleNamespace(kind=identity_kind, status=status))
    session = SimpleNamespace(rpc=None, identity=OWN, state=state)
    follower = Collector(session, IntakeJournal(database), Gate(None), lambda: None).events_job
    assert kind.name in follower.kinds
    if findings := await follower.find(
        EventAt(Cursor(1, 0), SimpleNamespace(kind=kind.name, subjects=[subject]))
    ):
        with database.write() as transaction:
            follower.apply(transaction, findings)


@pytest.mark.parametrize(
    ("member", "status", "woken_patients"),
    [(NORTH, "active", {ADA}), (OWN, "active", {ADA, BEN}), (NORTH, "suspended", set())],
)
async def test_a_reinstated_hospitals_referrals_and_notices_continue_at_once(
    database, monkeypatch, member, status, woken_patients
):
    monkeypatch.setattr("consilium.gateway.workflows.referrals.collector.REFERRALS_PER_QUERY", 1)
    for store in (referrals, member_notices):
        database.prepare(store.SCHEMA)
    with database.write() as transaction:
        for patient, peer in ((ADA, NORTH), (BEN, SOUTH)):
            referral = Referral(patient, REQUEST, "sender", peer, withheld=(REQUEST,))
            referrals.save(transaction, referral, TOMORROW_MS)
            member_notices.send(transaction, referral.notice, TOMORROW_MS)
    await handle(database, identity.STATUS_CHANGED, member, status=status)
    with database.read() as transaction:
        due_referrals = due_values(transaction, referrals.REFERRALS, Referral, 1)
        due_notices = due_values(transaction, member_notices.OUTBOX, member_notices.Notice, 1)
    assert {referral.patient for referral in due_referrals if not referral.withheld} == woken_patients
    assert {notice.patient for notice in due_notices} == woken_patients


@pytest.mark.parametrize(
    "kind",
    [
        consent.GRANTED,
        consent.REVOKED,
        delegation.PASSED_ON,
        lost_keys.REVIEWED,
        death.VETOED,
        death.REVERSED,
    ],
    ids=lambda kind: kind.name,
)
async def test_a_waiting_referral_is_requested_again_at_once(database, kind):
    database.prepare(referrals.SCHEMA)
    with database.write() as transaction:
        for patient in (ADA, BEN):
            referral = Referral(patient, REQUEST, "recipient", NORTH, withheld=(REQUEST,), is_waiting=True)
            referrals.save(transaction, referral, TOMORROW_MS)
    await handle(database, kind, ADA)
    with database.read() as transaction:
        due_referrals = due_values(transaction, referrals.REFERRALS, Referral, 1)
    assert [(referral.patient, referral.withheld) for referral in due_referrals] == [(ADA, ())]


@pytest.mark.parametrize("relation", ["merged", "linked"])
async def test_a_lifted_block_wakes_the_referrals_of_the_patients_other_account(
    database, monkeypatch, relation
):
    database.prepare(referrals.SCHEMA)
    limits = LedgerLimits(SimpleNamespace(rpc=SimpleNamespace(states=AsyncMock(return_value=[]))), database)
    referral = Referral(ADA, REQUEST, "recipient", NORTH)
    with database.write() as transaction:
        referrals.save(transaction, referral, TOMORROW_MS)
        if relation == "merged":
            staff_merges.merge_accounts(transaction, ADA, BEN, staff_merges.Decision("Lee", 0, "One person."))
    if relation == "linked":
        monkeypatch.setattr(document, "is_active", lambda state, link: True)
        monkeypatch.setattr(document.Link, "record_in", lambda link, account: bytes(account))
        await limits.people.add_link(document.create_link(bytes(32), (ADA, BEN), 0, ""))
    collector = Collector(SimpleNamespace(rpc=None), IntakeJournal(database), Gate(limits), lambda: None)
    entry = EventAt(Cursor(1, 0), SimpleNamespace(kind=consent.REVOKED.name, subjects=[BEN]))
    with database.read() as transaction:
        referral = referrals.current(transaction, referral)
    assert await collector._findings_in(entry.event) == ([(referral, ())], [])


async def test_an_undone_merge_wakes_the_referrals_of_both_accounts(database, monkeypatch):
    monkeypatch.setattr(merge_service, "records_of", AsyncMock(return_value=[]))
    institution = SimpleNamespace(rpc=None, clock_ms=1)
    service = merge_service.MergeService(ReviewQueue(database), institution, Reviewer("Lee"), None)
    with database.write() as transaction:
        merge = staff_merges.merge_accounts(transaction, ADA, BEN, staff_merges.Decision("Lee", 0, "Same."))
        for patient in (ADA, BEN, CLEO):
            referral = Referral(patient, REQUEST, "recipient", NORTH, withheld=(REQUEST,), is_waiting=True)
            referrals.save(transaction, referral, TOMORROW_MS)
    await service.undo(merge.number, "They are two people.")
    with database.read() as transaction:
        due_referrals = due_values(transaction, referrals.REFERRALS, Referral, 1)
    assert {referral.patient: referral.withheld for referral in due_referrals} == {ADA: (), BEN: ()}
