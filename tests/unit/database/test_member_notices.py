"""Notices between members merge when they repeat, and are limited for each sender."""

import pytest

from consilium.database import member_notices
from consilium.database.member_notices import OUTBOX, Notice
from consilium.ledger.errors import Refused
from tests.support.jobs import due_values

NORTH, SOUTH, ADA = b"n" * 16, b"s" * 16, b"a" * 16


def notice(*records, member=NORTH, subject=b"r" * 16):
    return Notice(member, "referral", ADA, subject, records)


@pytest.fixture
def transaction(database):
    database.prepare(member_notices.SCHEMA)
    with database.write() as transaction:
        yield transaction


def test_a_record_that_is_added_during_a_delivery_is_not_lost(transaction):
    member_notices.send(transaction, notice(b"1"), 0)
    (in_flight,) = due_values(transaction, OUTBOX, Notice, 0)
    member_notices.send(transaction, notice(b"2"), 0)
    member_notices.finish_delivery(transaction, in_flight)
    assert due_values(transaction, OUTBOX, Notice, 0) == [notice(b"1", b"2")]


def test_a_repeated_or_late_notice_neither_doubles_nor_replaces_a_newer_one(transaction):
    for records in ((b"1", b"2"), (b"1",), (b"1", b"2")):
        member_notices.receive(transaction, notice(*records), 0)
    assert member_notices.received(transaction, ("referral",), 9) == [notice(b"1", b"2")]
    assert member_notices.received(transaction, ("other",), 9) == []


def test_one_member_cannot_fill_the_store_for_the_others(transaction, monkeypatch):
    monkeypatch.setattr(member_notices, "WAITING_PER_MEMBER_MAX", 1)
    member_notices.receive(transaction, notice(), 0)
    member_notices.receive(transaction, notice(b"1"), 0)
    with pytest.raises(Refused, match=r"notices\.too_many"):
        member_notices.receive(transaction, notice(subject=b"q" * 16), 0)
    member_notices.receive(transaction, notice(member=SOUTH), 0)
    member_notices.finish(transaction, notice())
    member_notices.receive(transaction, notice(subject=b"q" * 16), 0)
