"""No notice between members expires unseen, and a member that is down delays only its own notices."""

import asyncio
from types import SimpleNamespace
from unittest import mock

import pytest

from consilium.database import member_notices
from consilium.database.jobs import failed_items
from consilium.database.member_notices import KEPT_MS, Notice
from consilium.gateway.app.running_jobs import running_jobs
from consilium.gateway.shared.state import notice_delivery
from consilium.ledger.errors import Refused
from consilium.runtime.jobs import JobRunner
from tests.support.jobs import failed_codes

NORTH, SOUTH, ADA = b"n" * 16, b"s" * 16, b"a" * 16
NOTICE = Notice(NORTH, "referral", ADA, b"r" * 16)


@pytest.fixture
def gateway(database):
    def transact(function, *arguments):
        with database.write() as transaction:
            return function(transaction, *arguments)

    database.prepare(member_notices.SCHEMA)
    gateway = SimpleNamespace(clock_ms=1_000, transact=transact)
    gateway.delivery = notice_delivery.NoticeDelivery(gateway, database).job
    gateway.expiry = notice_delivery.expiry_job(database, lambda: gateway.clock_ms, ["receipt"])
    with mock.patch.object(notice_delivery.patient_requests, "send") as gateway.send:
        yield gateway


async def test_a_notice_that_is_undelivered_for_30_days_fails_visibly_and_is_still_sent(gateway, database):
    gateway.transact(member_notices.send, NOTICE, 0)
    gateway.send.side_effect = Refused("institutions.unreached")
    for gateway.clock_ms, code in ((1_000, "institutions.unreached"), (KEPT_MS + 1, "notices.undelivered")):
        await gateway.delivery.run_once()
        assert failed_codes(database) == [code]
    gateway.send.side_effect, gateway.clock_ms = None, 2 * KEPT_MS
    await gateway.delivery.run_once()
    assert (failed_codes(database), gateway.transact(member_notices.is_undelivered, NOTICE)) == ([], False)


async def test_a_received_notice_stays_until_an_operator_discards_it(gateway, database):
    for notice in (NOTICE, Notice(NORTH, "receipt", ADA, b"r" * 16)):
        gateway.transact(member_notices.receive, notice, 0)
    gateway.clock_ms = KEPT_MS
    await gateway.expiry.run_once()
    gateway.transact(member_notices.receive, Notice(SOUTH, "other", ADA, b"r" * 16), 2 * KEPT_MS)
    assert failed_codes(database) == ["notices.unhandled"]
    assert gateway.transact(member_notices.received, ("referral", "receipt"), 9) == [NOTICE]
    (item,) = gateway.transact(failed_items.oldest, "", 0, 9)
    gateway.transact(failed_items.request_discard, item.id)
    await gateway.expiry.run_once()
    assert (failed_codes(database), gateway.transact(member_notices.received, ("referral",), 9)) == ([], [])


async def test_a_member_that_never_answers_does_not_hold_up_another(gateway, monkeypatch):
    monkeypatch.setattr(notice_delivery, "TURN_TIMEOUT_S", 0.01)
    monkeypatch.setattr(notice_delivery, "DELIVERY_TIMEOUT_S", 3_600)
    gateway.delivery.timeout_s, is_delivered = 3_600, asyncio.Event()

    async def send(session, member, *arguments):
        if member == NORTH:
            await asyncio.Event().wait()
        is_delivered.set()

    gateway.send.side_effect = send
    for number in range(2 * notice_delivery.NOTICES_AT_ONCE):
        gateway.transact(member_notices.send, Notice(NORTH, "referral", ADA, bytes([number]) * 16), 1)
    gateway.transact(member_notices.send, Notice(SOUTH, "referral", ADA, ADA), 2)
    async with running_jobs(JobRunner([gateway.delivery])):
        await is_delivered.wait()
    members = [call.args[1] for call in gateway.send.await_args_list]
    assert members == [NORTH] * notice_delivery.CALLS_PER_MEMBER_MAX + [SOUTH]
