"""A deposit is encrypted, replaceable and limited, and ends with its expiry or its patient's erasure."""

import pytest
from msgspec.structs import replace

from consilium.client.rpc.deposit_calls import Deposit
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.ledger.errors import Refused
from consilium.node.services.patient_data import deposits
from tests.support.databases import leaked

ADA = Deposit(b"a" * 16, "trials", b"r" * 16, b"t" * 16, "Ada, 020 7946 0000", 3 * DAY_MS)
BEA = Deposit(b"b" * 16, "trials", b"r" * 16, b"u" * 16, "Bea, 020 7946 0001", 9 * DAY_MS)


def put(database, *given):
    database.prepare(deposits.SCHEMA)
    with database.write() as transaction:
        for one in given:
            deposits.put(transaction, one, 0)


def texts(database, now_ms=0):
    with database.read() as transaction:
        return [deposits.text_of(transaction, one.ticket, now_ms) for one in (ADA, BEA)]


def test_a_sensitivity_category_backup_is_retained_longer_than_other_deposits(database):
    forever = 1 << 53
    put(database, replace(ADA, application="recovery", until_ms=forever), replace(BEA, until_ms=forever))
    assert texts(database, 40 * 366 * DAY_MS) == [ADA.text, None]


def test_an_erasure_deletes_only_that_patients_deposits(database):
    put(database, ADA, BEA)
    assert leaked(database, deposits.SCHEMA, b"7946", ADA.ticket, ADA.patient, ADA.reference) == []
    database.erase(ADA.patient, [deposits.SCHEMA])
    assert texts(database) == [None, BEA.text]


def test_a_new_text_replaces_the_earlier_one_and_an_empty_one_deletes_it(database):
    put(database, ADA, BEA, replace(ADA, text="Ada, after six"), replace(BEA, text=""))
    assert texts(database) == ["Ada, after six", None]


def test_an_expired_deposit_is_not_served_and_is_deleted(database):
    put(database, ADA, BEA)
    assert texts(database, 4 * DAY_MS) == [None, BEA.text]
    with database.write() as transaction:
        deposits.expire(transaction, 4 * DAY_MS)
    assert texts(database) == [None, BEA.text]


def test_a_patient_has_a_limited_number_of_deposits(database, monkeypatch):
    monkeypatch.setattr(deposits, "DEPOSITS_PER_PATIENT_MAX", 1)
    put(database, ADA, ADA, BEA)
    with pytest.raises(Refused, match=r"letters\.full"):
        put(database, replace(ADA, reference=bytes(16)))
