"""The notice that a referral has ended in an unreadable record is erased with its patient, and survives a restore."""

from contextlib import ExitStack
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from consilium.appkit import plugins
from consilium.client.wallet import Wallet
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.database import inbox, member_notices, open_database, referrals
from consilium.database.member_notices import OUTBOX, RECEIVED, Notice
from consilium.database.referrals import ENDING_KINDS, REFERRALS, Referral
from consilium.formats.fhir.referrals import Version
from consilium.gateway.workflows.referrals.collector import Collector
from consilium.gateway.workflows.referrals.refresh import Refresher, _ReferralSnapshot
from consilium.ingest.matching.journal import IntakeJournal
from tests.support.databases import institution_config
from tests.support.jobs import due_values

pytestmark = [pytest.mark.integration, pytest.mark.extended]

ADA, REQUEST, ENDING, NORTH, SOUTH = (letter * 16 for letter in (b"a", b"r", b"e", b"n", b"s"))
ORDER = Version(REQUEST, REQUEST, 0, DAY_MS, False, status="active", title="Electrolytes", is_addressed=True)
ENDINGS = {
    "sender": replace(ORDER, record=ENDING, number=1, status="revoked"),
    "recipient": Version(ENDING, ENDING, 0, DAY_MS, False, "task", "Task", "rejected"),
}


class Party:
    """A member that has an open referral, for which the patient has revoked the other member's consent."""

    def __init__(self, database, role):
        self.database, self.role = database, role
        own_id, peer = (SOUTH, NORTH) if role == "sender" else (NORTH, SOUTH)
        self.session = SimpleNamespace(rpc=None, identity=own_id, clock_ms=DAY_MS)
        self.referral = Referral(
            ADA, REQUEST, role, peer, DAY_MS, (REQUEST,), (ORDER,), shared=(REQUEST,), patient_name="Ada"
        )
        for schema in plugins.schemas():
            database.prepare(schema)
        self.transact(referrals.save, self.referral, 2 * DAY_MS)

    def transact(self, function, *arguments):
        with self.database.write() as transaction:
            return function(transaction, *arguments)

    def store(self, referral):
        services = SimpleNamespace(session=self.session, database=self.database)
        Refresher(services, None, None)._store(_ReferralSnapshot(referral))

    def end_referral(self):
        self.store(replace(self.referral, versions=(ORDER, ENDINGS[self.role])))

    def pass_a_day(self):
        self.session.clock_ms += DAY_MS
        for referral in self.transact(due_values, REFERRALS, Referral, self.session.clock_ms):
            self.store(referral)

    def deliver_to(self, addressee):
        notices = self.transact(due_values, OUTBOX, Notice, self.session.clock_ms)
        for notice in notices:
            addressee.transact(member_notices.receive, replace(notice, member=self.session.identity), DAY_MS)
            self.transact(member_notices.finish_delivery, notice)
        return notices

    async def take_notices(self):
        collector = Collector(self.session, IntakeJournal(self.database), None, lambda: None)
        for notice in self.transact(member_notices.received, tuple(ENDING_KINDS.values()), 9):
            await collector._take_notice(notice)

    def items(self):
        return self.transact(inbox.of_patient, ADA)

    def tables_with_rows(self):
        tables = (table for schema in plugins.schemas() for table in schema.tables if "patient" in table.c)
        with self.database.read() as transaction:
            return {table for table in tables if transaction.execute(table.select()).first()}


@pytest.fixture(params=["sender", "recipient"])
def parties(request, tmp_path):
    """Provide the party that has ended the referral, the other party, and the other as a backup restores it."""
    other_role = "recipient" if request.param == "sender" else "sender"
    with ExitStack() as stack:
        databases = [
            stack.enter_context(open_database(institution_config(tmp_path / name), Wallet.create("")))
            for name in ("author", "addressee", "restored")
        ]
        author, addressee, restored = map(
            Party, databases, (request.param, other_role, other_role), strict=True
        )
        author.end_referral()
        yield author, addressee, restored


async def test_a_patients_erasure_removes_the_notices_and_the_item(parties):
    author, addressee, _ = parties
    (notice,) = author.deliver_to(addressee)
    await addressee.take_notices()

    def repeat_notice():
        author.transact(member_notices.send, notice, DAY_MS)
        addressee.transact(member_notices.receive, replace(notice, member=author.session.identity), DAY_MS)

    repeat_notice()
    assert OUTBOX in author.tables_with_rows()
    assert {RECEIVED, inbox.ITEMS} <= addressee.tables_with_rows()
    for party in (author, addressee):
        party.database.erase(ADA, plugins.schemas())
    assert author.tables_with_rows() == addressee.tables_with_rows() == set()
    repeat_notice()
    await addressee.take_notices()
    assert author.tables_with_rows() == addressee.tables_with_rows() == set()


async def test_the_erasure_of_the_request_removes_the_item_and_a_late_notice_does_not_return_it(parties):
    author, addressee, _ = parties
    (notice,) = author.deliver_to(addressee)
    await addressee.take_notices()
    assert len(addressee.items()) == 1
    for erase_copies in (inbox.erase_copies, referrals.erase_copies):
        addressee.transact(erase_copies, ADA, {REQUEST, ENDING}.__contains__)
    assert addressee.items() == []
    addressee.transact(member_notices.receive, replace(notice, member=author.session.identity), DAY_MS)
    await addressee.take_notices()
    assert addressee.items() == []
    assert RECEIVED not in addressee.tables_with_rows()


async def test_a_party_whose_restore_has_lost_the_notice_gets_it_again(parties):
    author, addressee, restored = parties
    assert author.deliver_to(addressee)
    author.pass_a_day()
    author.deliver_to(restored)
    await restored.take_notices()
    assert [item.state for item in restored.items()] == ["open"]


async def test_the_repetitions_end_after_a_week_and_do_not_reopen_an_acknowledged_item(parties):
    author, addressee, _ = parties
    author.deliver_to(addressee)
    await addressee.take_notices()
    (item,) = addressee.items()
    addressee.transact(inbox.close, ADA, item.name, DAY_MS, b"p" * 16)
    notice_counts = []
    for _ in range(9):
        author.pass_a_day()
        notice_counts.append(len(author.deliver_to(addressee)))
        await addressee.take_notices()
    assert notice_counts == [1] * 6 + [0] * 3
    assert [item.state for item in addressee.items()] == ["done"]
