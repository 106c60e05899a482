"""The events that give access back wake a patient's waiting referrals."""

from types import SimpleNamespace

import pytest

from consilium.client.rpc import Cursor, EventAt
from consilium.contracts.access import consent, death, delegation, lost_keys
from consilium.contracts.people import identity
from consilium.database import referrals, staff_merges
from consilium.database.referrals import Referral
from consilium.gateway.referrals.collector import Collector
from consilium.gateway.shared import bookmarked_events
from consilium.ingest.matching.journal import IntakeJournal

ADA, BEN, REQUEST, NORTH = (letter * 16 for letter in (b"a", b"b", b"r", b"n"))
TOMORROW_MS = 86_400_000


@pytest.mark.parametrize(
    "kind",
    [
        consent.GRANTED,
        consent.REVOKED,
        delegation.PASSED_ON,
        lost_keys.REVIEWED,
        death.VETOED,
        death.REVERSED,
        identity.STATUS_CHANGED,
    ],
    ids=lambda kind: kind.name,
)
async def test_a_waiting_referral_is_requested_again_at_once(database, monkeypatch, kind):
    async def resume(rpc, kinds, stored):
        return SimpleNamespace(at=str)

    async def collect(rpc, kinds, bookmark, find, save):
        assert kind.name in kinds
        entry = EventAt(Cursor(1, 0), SimpleNamespace(kind=kind.name, subjects=[ADA]))
        await save(entry, await find(entry))

    monkeypatch.setattr(bookmarked_events, "resume", resume)
    monkeypatch.setattr(bookmarked_events, "collect", collect)
    database.prepare(referrals.SCHEMA)
    database.prepare(staff_merges.SCHEMA)
    with database.write() as transaction:
        for patient in (ADA, BEN):
            referral = Referral(patient, REQUEST, "recipient", NORTH, withheld=(REQUEST,), is_waiting=True)
            referrals.save(transaction, referral, TOMORROW_MS)
    await Collector(SimpleNamespace(rpc=None), IntakeJournal(database), lambda: None).follow()
    with database.read() as transaction:
        due_referrals = referrals.due(transaction, 1, 10)
    assert [(referral.patient, referral.withheld) for referral in due_referrals] == [(ADA, ())]


async def test_a_lifted_block_wakes_the_referrals_of_a_merged_account(database):
    database.prepare(referrals.SCHEMA)
    database.prepare(staff_merges.SCHEMA)
    referral = Referral(ADA, REQUEST, "recipient", NORTH)
    with database.write() as transaction:
        referrals.save(transaction, referral, TOMORROW_MS)
        staff_merges.merge_accounts(transaction, ADA, BEN, staff_merges.Decision("Lee", 0, "One person."))
    collector = Collector(SimpleNamespace(rpc=None), IntakeJournal(database), lambda: None)
    entry = EventAt(Cursor(1, 0), SimpleNamespace(kind=consent.REVOKED.name, subjects=[BEN]))
    assert await collector._findings_in(entry) == [(referral, ())]
