"""The store of staff merges: chains, cycles, undoing, erasure and restore."""

import pytest

from consilium.database import staff_merges
from consilium.database.staff_merges import MERGES, SCHEMA, Decision
from consilium.ledger.errors import Refused
from tests.support.databases import database as database, database_url as database_url

pytestmark = pytest.mark.integration

A, B, C, D = (bytes([number]) * 16 for number in range(1, 5))
DECISION = Decision("Ann", 1_000, "Same passport")


def merge(database, survivor, retired, decision=DECISION):
    database.prepare(SCHEMA)
    with database.write() as transaction:
        return staff_merges.merge_accounts(transaction, survivor, retired, decision)


def accounts_of(database, account):
    with database.read() as transaction:
        return staff_merges.patient_of(transaction, account).accounts


def test_a_chain_is_one_patient_until_a_merge_is_undone(database):
    first_merge, second_merge = merge(database, B, A), merge(database, C, B)
    assert merge(database, B, A) == first_merge
    assert {accounts_of(database, account) for account in (A, B, C)} == {(C, A, B)}
    with database.write() as transaction:
        assert staff_merges.are_merged(transaction, A, C)
        assert not staff_merges.are_merged(transaction, A, D)
        assert [other.account for other in staff_merges.other_accounts(transaction, A)] == [C.hex(), B.hex()]
        staff_merges.undo(transaction, second_merge, DECISION)
        assert [one.number for one in staff_merges.newest(transaction, None, 10)] == [2, 1]
        assert staff_merges.newest(transaction, 2, 10) == [first_merge]
    assert (accounts_of(database, A), accounts_of(database, C)) == ((B, A), (C,))


@pytest.mark.parametrize(("survivor", "retired"), [(A, B), (A, C), (D, A), (A, D), (D, D)])
def test_a_later_merge_creates_no_cycle_and_no_second_survivor(database, survivor, retired):
    merge(database, B, A)
    merge(database, C, B)
    with pytest.raises(Refused, match=r"merge\.conflict"):
        merge(database, survivor, retired)


def test_a_merge_needs_a_reason(database):
    with pytest.raises(Refused, match=r"merge\.no_reason"):
        merge(database, A, B, Decision("Ann", 1_000, " "))


@pytest.mark.parametrize(("erased", "remaining"), [(A, (C, B, D)), (B, (C, A, D)), (C, (B, A, D))])
def test_an_erasure_removes_one_account_and_keeps_the_others_merged(database, erased, remaining):
    for survivor, retired in ((B, A), (C, B), (C, D)):
        merge(database, survivor, retired)
    database.erase(erased, [SCHEMA])
    assert (accounts_of(database, D), accounts_of(database, erased)) == (remaining, (erased,))
    with pytest.raises(Refused, match=r"database\.erased"):
        merge(database, remaining[0], erased)


def test_a_backup_of_the_remaining_account_does_not_reveal_the_erased_one(database):
    merge(database, B, A)
    with database.read() as transaction:
        (saved_row,) = transaction.rows_of(MERGES, B)
    database.erase(A, [SCHEMA])
    with database.write() as transaction:
        transaction.insert(MERGES, saved_row._asdict())
    assert accounts_of(database, B) == (B,)


def test_a_restore_without_the_journal_warns_that_undone_merges_are_back(database):
    merge(database, B, A)
    (hook,) = SCHEMA.restore_hooks
    with database.write() as transaction:
        assert hook(transaction, True) == []
        assert "consilium merges list" in hook(transaction, False)[0]
