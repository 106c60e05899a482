"""A retention rule keeps only its application's rows, also in backups that an earlier release has taken."""

from contextlib import contextmanager

import pytest
import sqlalchemy as sa

from consilium.appkit import plugins
from consilium.database import StoreSchema, patient_column, retained_rows
from consilium.database.keys import DESTROYED_KEYS, key_id_of
from consilium.database.registry import built_in_schemas
from consilium.ledger.errors import Refused
from consilium.node.backup import create, key_store
from consilium.node.backup.verify import backup_state

pytestmark = [pytest.mark.integration, pytest.mark.extended]

ADA, BEA = b"a" * 16, b"b" * 16

BILLING = StoreSchema("billing")
BILLS = BILLING.table(
    "bills",
    sa.Column("number", sa.BigInteger, primary_key=True),
    patient_column(),
    sa.Column("bill", sa.LargeBinary),
)
NAMES = BILLING.table("names", patient_column(primary_key=True), cache="The bills have the names.")
TOTALS = BILLING.table(
    "totals", sa.Column("number", sa.BigInteger, primary_key=True), sa.Column("total", sa.LargeBinary)
)
REMINDERS = BILLING.table("reminders", patient_column(primary_key=True), retainable=False)
SET_BILL = BILLS.update().where(BILLS.c.bill == sa.bindparam("old")).values(bill=sa.bindparam("new"))


def add_bill(database, number, patient, text):
    database.prepare(BILLING)
    patient_ref = database.patient_ref(patient)
    with database.write() as transaction:
        row = {"number": number, "patient": patient_ref, "bill": transaction.pack(patient_ref, text)}
        transaction.insert(BILLS, row)
        transaction.insert(TOTALS, {"number": number, "total": transaction.pack(patient_ref, text)})
        for table in (NAMES, REMINDERS):
            transaction.insert_new(table, {"patient": patient_ref})


def rows_in(database, table):
    with database.read() as transaction:
        return [row for page in transaction.pages(table) for row in page]


def texts_in(database, table):
    with database.read() as transaction:
        return [transaction.unpack(row[-1], str) for row in rows_in(database, table)]


def has_key(database, patient, store=None):
    return database.keys.of_patient(database.keys.owner_in(store, database.patient_ref(patient))) is not None


def waiting_erasures(institution):
    return backup_state(institution.config, institution.database)["erasures_waiting"]


@contextmanager
def earlier_release(institution):
    """Write and back up without store keys, as the releases did."""
    with pytest.MonkeyPatch.context() as patch:
        for table in (*BILLING.tables, *institution.ward.tables):
            patch.setitem(table.info, "store_key", None)
        yield
    with institution.database.keys.backend.transaction(write=True) as connection:
        connection.execute(DESTROYED_KEYS.delete())


def bill_and_back_up(institution):
    institution.schemas.append(BILLING)
    for number, (patient, name) in enumerate(((ADA, "Ada"), (BEA, "Bea"))):
        institution.admit(patient, name)
        add_bill(institution.database, number, patient, name)
    return institution.back_up()["backup"]


def assert_only_adas_bills_remain(institution):
    database = institution.database
    assert texts_in(database, BILLS) == texts_in(database, TOTALS) == ["Ada", "Bea"]
    assert (len(rows_in(database, NAMES)), len(rows_in(database, REMINDERS))) == (2, 1)
    assert institution.texts("notes") == institution.texts("wallets") == ["Bea"]
    assert not has_key(database, ADA)


def test_only_the_applications_stores_have_store_keys():
    built_in = built_in_schemas()
    assert [schema.is_built_in for schema in plugins.schemas()] == [
        schema in built_in for schema in plugins.schemas()
    ]


def test_every_form_of_write_uses_the_store_key(database):
    add_bill(database, 1, ADA, "inserted")
    patient_ref = database.patient_ref(ADA)
    store_key = database.keys.of_patient(database.keys.owner_in("billing", patient_ref))
    row = {"number": 1, "patient": patient_ref}
    insert = database.backend.insert(BILLS).values(row)
    writes = {
        "upsert": lambda value: transaction.upsert(BILLS, [{**row, "bill": value}]),
        "values": lambda value: transaction.execute(BILLS.update(), {"bill": value}),
        "literal": lambda value: transaction.execute(BILLS.update().filter_by(number=1).values(bill=value)),
        "parameter": lambda value: transaction.execute(SET_BILL, {"old": stored_value, "new": value}),
        "conflict": lambda value: transaction.execute(
            insert.on_conflict_do_update(index_elements=["number"], set_={"bill": value})
        ),
    }
    for name, write in writes.items():
        stored_value = rows_in(database, BILLS)[0].bill
        with database.write() as transaction:
            write(transaction.pack(patient_ref, name))
        assert texts_in(database, BILLS) == [name]
        assert key_id_of(rows_in(database, BILLS)[0].bill) == store_key.id, name


@pytest.mark.parametrize("database_url", ["sqlite"], indirect=True)
def test_a_restore_repeats_the_erasure_hooks_of_the_stores_that_are_not_retained(institution):
    bill_and_back_up(institution)
    institution.database.erase(ADA, institution.schemas, [BILLING])
    institution.ship()
    erased = []
    institution.ward.before_erasure(lambda _, patient: erased.append(patient))
    institution.lose_and_restore()
    assert erased == [ADA]
    assert texts_in(institution.database, BILLS) == ["Ada", "Bea"]


def test_an_earlier_backup_restores_only_retained_rows_until_the_period_ends(institution):
    first = bill_and_back_up(institution)
    institution.database.erase(ADA, institution.schemas, [BILLING])
    assert_only_adas_bills_remain(institution)
    assert waiting_erasures(institution) == 1
    institution.back_up()
    assert waiting_erasures(institution) == 0
    institution.lose_and_restore(first, skips_journal=True)
    assert_only_adas_bills_remain(institution)

    institution.database.erase(ADA, institution.schemas)
    assert waiting_erasures(institution) == 1
    institution.back_up()
    institution.lose_and_restore(first, skips_journal=True)
    assert texts_in(institution.database, BILLS) == ["Bea"]
    with pytest.raises(Refused, match=r"database\.erased"):
        texts_in(institution.database, TOTALS)


@pytest.mark.parametrize("database_url", ["sqlite"], indirect=True)
def test_each_of_several_rules_keeps_its_own_key(database):
    trial = StoreSchema("trial")
    entries = trial.table("entries", patient_column(primary_key=True), sa.Column("entry", sa.LargeBinary))
    database.prepare(trial)
    add_bill(database, 1, ADA, "bill")
    patient_ref = database.patient_ref(ADA)
    with database.write() as transaction:
        transaction.insert(entries, {"patient": patient_ref, "entry": transaction.pack(patient_ref, "entry")})
    for retained, remaining_keys in (([BILLING, trial], ["billing", "trial"]), ([trial], ["trial"])):
        database.erase(ADA, [BILLING, trial], retained)
        assert [
            store for store in (None, "billing", "trial") if has_key(database, ADA, store)
        ] == remaining_keys
        assert texts_in(database, entries) == ["entry"]


@pytest.mark.parametrize("database_url", ["sqlite"], indirect=True)
@pytest.mark.parametrize(
    "crash",
    [
        None,
        (create, "_take_backup"),
        (create, "read_genesis"),  # The key store is copied, and the manifest is not written yet.
        (retained_rows, "destroy_postponed"),
        (key_store, "destroy_other_copies"),
    ],
    ids=lambda crash: crash[1] if crash else "no crash",
)
def test_a_releases_rows_are_backed_up_under_store_keys_before_the_old_key_is_destroyed(
    institution, monkeypatch, crash
):
    monkeypatch.setattr(retained_rows, "STREAM_PAGE_ROWS", 1)
    with earlier_release(institution):
        first = bill_and_back_up(institution)
    for _ in range(2):
        institution.database.erase(ADA, institution.schemas, [BILLING])
        assert (has_key(institution.database, ADA), waiting_erasures(institution)) == (True, 1)
    if crash:
        with monkeypatch.context() as patch:
            patch.setattr(*crash, lambda *_: 1 / 0)
            with pytest.raises(ZeroDivisionError):
                institution.back_up()
        assert waiting_erasures(institution) == 1
        institution.lose_and_restore()
        institution.database.erase(
            ADA, institution.schemas, [BILLING]
        )  # The node repeats it after a restore.
    institution.back_up()
    assert waiting_erasures(institution) == 0
    assert_only_adas_bills_remain(institution)
    keys = institution.database.keys
    beas_key = keys.by_id(key_id_of(rows_in(institution.database, BILLS)[1].bill))
    assert beas_key.owner == keys.owner_in("billing", institution.database.patient_ref(BEA))
    institution.lose_and_restore()
    assert_only_adas_bills_remain(institution)
    institution.lose_and_restore(first, skips_journal=True)
    assert institution.texts("wallets") == ["Bea"]
