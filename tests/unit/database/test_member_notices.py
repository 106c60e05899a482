"""Notices between members survive failed deliveries, merge when they repeat, and are limited for each sender."""

import pytest

from consilium.database import member_notices
from consilium.database.member_notices import KEPT_MS, RETRY_MS_MIN, Notice
from consilium.ledger.errors import Refused

NORTH, SOUTH, ADA = b"n" * 16, b"s" * 16, b"a" * 16


def notice(*records, member=NORTH, subject=b"r" * 16):
    return Notice(member, "referral", ADA, subject, records)


@pytest.fixture
def transaction(database):
    database.prepare(member_notices.SCHEMA)
    with database.write() as transaction:
        yield transaction


def test_a_failed_delivery_is_retried_later_until_the_notice_expires(transaction):
    member_notices.send(transaction, notice(b"1"), 0)
    member_notices.note_attempt(transaction, *member_notices.due(transaction, 0, 9), 0, is_delivered=False)
    assert member_notices.due(transaction, RETRY_MS_MIN - 1, 9) == []
    (retried,) = member_notices.due(transaction, RETRY_MS_MIN, 9)
    member_notices.note_attempt(transaction, retried, KEPT_MS + 1, is_delivered=False)
    assert not member_notices.is_undelivered(transaction, notice())


def test_a_record_that_is_added_during_a_delivery_is_not_lost(transaction):
    member_notices.send(transaction, notice(b"1"), 0)
    (in_flight,) = member_notices.due(transaction, 0, 9)
    member_notices.send(transaction, notice(b"2"), 0)
    member_notices.note_attempt(transaction, in_flight, 0, is_delivered=True)
    assert member_notices.due(transaction, 0, 9) == [notice(b"1", b"2")]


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
    member_notices.receive(transaction, notice(subject=b"q" * 16), KEPT_MS)
