"""No table stores a row of an erased patient, on either engine and from any process."""

import asyncio
import multiprocessing
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
import sqlalchemy as sa

from consilium.appkit import plugins
from consilium.database import StoreSchema, erased_patients, open_database, patient_column
from consilium.database.schema import PATIENT, STORES
from consilium.ledger.errors import Refused

ADA, BEA = b"a" * 16, b"b" * 16
SAMPLES = {int: int, float: float, bool: bool, str: str, bytes: lambda number: bytes([0, number])}
TIMEOUT_S = 60

SCHEMA = StoreSchema("notes")
NOTES, DRAFTS = (
    SCHEMA.table(
        name,
        sa.Column("number", sa.BigInteger, primary_key=True),
        patient_column(nullable=True),
        sa.Column("text", sa.LargeBinary),
        retainable=name == "notes",
    )
    for name in ("notes", "drafts")
)


def outcome(database, write):
    try:
        with database.write() as transaction:
            write(transaction)
    except Refused as refusal:
        return refusal.code
    return "ok"


def insert_note(transaction, patient, table=NOTES):
    owner = transaction.database.patient_ref(patient)
    row = {"number": transaction.next_number("notes"), "patient": owner}
    transaction.insert(table, row | {"text": transaction.pack(owner, "asthma")})


def add(database, patient, table=NOTES):
    return outcome(database, lambda transaction: insert_note(transaction, patient, table))


def count(database, patient, table=NOTES):
    with database.read() as transaction:
        return len(list(transaction.rows_of(table, patient)))


@pytest.fixture
def notes(database):
    database.prepare(SCHEMA)
    return database


@pytest.mark.parametrize("is_retained", [False, True])
def test_every_personal_table_refuses_an_erased_patient_unless_it_is_retained(database, is_retained):
    """The tables come from the registry, so a new store is included without a change to this test."""
    schemas = plugins.schemas()
    retained = [schema for schema in schemas if is_retained and not schema.is_built_in]
    database.erase(ADA, schemas, retained)

    def store(table, patient, number):
        row = {column.name: SAMPLES[column.type.python_type](number) for column in table.c}
        row[PATIENT] = database.patient_ref(patient)
        return outcome(database, lambda transaction: transaction.insert(table, row))

    actual, expected = {}, {}
    for schema in schemas:
        for table in (table for table in schema.tables if PATIENT in table.c):
            actual[table.name] = store(table, ADA, 1), count(database, ADA, table), store(table, BEA, 2)
            is_kept = schema in retained and table.info["retainable"]
            expected[table.name] = ("ok", 1, "ok") if is_kept else ("database.erased", 0, "ok")
    assert actual == expected
    assert {"claims_claims", "staff_reads_entries"} <= actual.keys()


def test_every_form_of_statement_is_checked(notes):
    notes.erase(ADA, [SCHEMA])
    ada, bea = notes.patient_ref(ADA), notes.patient_ref(BEA)
    rows = [{"number": 2, "patient": bea}, {"number": 3, "patient": ada}]
    assert outcome(notes, lambda transaction: transaction.insert(NOTES, {"number": 1})) == "ok"
    for statement, values in (
        (NOTES.insert(), rows),
        (NOTES.insert().values(rows), None),
        (NOTES.insert().values([(3, ada, None)]), None),
        (NOTES.insert().values(rows[1]), None),
        (NOTES.update(), {"patient": ada}),
        (NOTES.update().values(patient=ada), None),
        (NOTES.update().values({NOTES.c.patient: ada}), None),
        (NOTES.update().values(patient=sa.bindparam("owner")), {"owner": ada}),
    ):
        with pytest.raises(Refused, match=r"database\.erased"), notes.write() as transaction:
            transaction.execute(statement, values)
    with notes.write() as transaction:
        assert (
            transaction.execute(NOTES.update().where(NOTES.c.patient == ada).values(text=b"")).rowcount == 0
        )
        assert transaction.without_erased(NOTES, [ADA, BEA]) == [BEA]


def test_a_copy_of_retained_rows_into_another_table_is_checked(notes):
    assert [add(notes, ADA), add(notes, BEA)] == ["ok", "ok"]
    notes.erase(ADA, [SCHEMA], [SCHEMA])

    def copy(patient):
        source = sa.select(NOTES.c.number, NOTES.c.patient).where(NOTES.c.patient == sa.bindparam("owner"))
        statement = DRAFTS.insert().from_select(["number", "patient"], source)
        values = {"owner": notes.patient_ref(patient)}
        return outcome(notes, lambda transaction: transaction.execute(statement, values))

    assert [copy(ADA), copy(BEA)] == ["database.erased", "ok"]
    assert (count(notes, ADA, DRAFTS), count(notes, BEA, DRAFTS)) == (0, 1)


def test_a_refused_write_creates_no_key(notes):
    notes.erase(ADA, [SCHEMA])
    assert add(notes, ADA) == "database.erased"
    with notes.write() as transaction:
        transaction.require_keys([notes.patient_ref(ADA)])
    assert notes.keys.of_patient(notes.patient_ref(ADA)) is None


def test_a_retained_table_admits_rows_until_its_rule_ends(notes):
    notes.erase(ADA, [SCHEMA], [SCHEMA])
    assert [add(notes, ADA), add(notes, ADA, DRAFTS)] == ["ok", "database.erased"]
    notes.erase(ADA, [SCHEMA])
    assert (add(notes, ADA), count(notes, ADA)) == ("database.erased", 0)


def test_the_erasures_of_an_earlier_release_count_after_a_restart(notes):
    notes.erase(ADA, [SCHEMA])
    notes.erase(BEA, [SCHEMA], [SCHEMA])
    with notes.write() as transaction:
        erased_patients.OWNERS.drop(transaction.connection)
        transaction.execute(STORES.delete().where(STORES.c.name == erased_patients.SCHEMA.name))
    with open_database(notes.config, notes.wallet) as upgraded:
        assert [add(upgraded, ADA), add(upgraded, BEA, DRAFTS)] == ["database.erased"] * 2
        assert add(upgraded, BEA) == "ok"


async def test_a_refusal_spares_the_other_writes_of_its_batch(notes):
    notes.erase(ADA, [SCHEMA])

    def write(patient):
        with notes.write() as transaction:
            insert_note(transaction, patient)

    writes = (notes.write_grouped(write, patient) for patient in (BEA, ADA, BEA))
    results = await asyncio.gather(*writes, return_exceptions=True)
    assert [getattr(result, "code", "ok") for result in results] == ["ok", "database.erased", "ok"]
    assert (count(notes, ADA), count(notes, BEA)) == (0, 2)


def test_a_write_that_waits_for_an_erasure_is_refused(notes):
    is_erasing, is_writing = threading.Event(), threading.Event()
    pausing_schema = StoreSchema("pause")
    pausing_schema.before_erasure(lambda *_: (is_erasing.set(), is_writing.wait(TIMEOUT_S)))
    with open_database(notes.config, notes.wallet) as other, ThreadPoolExecutor(1) as pool:
        assert add(other, ADA) == "ok"
        erasure = pool.submit(notes.erase, ADA, [SCHEMA, pausing_schema])
        assert is_erasing.wait(TIMEOUT_S)
        is_writing.set()
        assert add(other, ADA) == "database.erased"
        assert erasure.result(TIMEOUT_S) == 1
    assert count(notes, ADA) == 0


def test_an_erasure_that_waits_for_a_write_deletes_its_row(notes):
    with open_database(notes.config, notes.wallet) as other, ThreadPoolExecutor(1) as pool:
        with other.write() as transaction:
            insert_note(transaction, ADA)
            erasure = pool.submit(notes.erase, ADA, [SCHEMA])
            insert_note(transaction, ADA)
        assert erasure.result(TIMEOUT_S) == 2
    assert count(notes, ADA) == 0


def write_until_refused(config, wallet, connection):
    """Run in another process. Report the first stored row, and then the number of rows and the refusal."""
    with open_database(config, wallet) as database:
        connection.send(code := add(database, ADA))
        stored_count = 0
        while code == "ok":
            stored_count, code = stored_count + 1, add(database, ADA)
        connection.send((stored_count, code))


@pytest.mark.integration
def test_each_write_of_another_process_is_erased_or_refused(notes):
    context = multiprocessing.get_context("spawn")
    receiver, sender = context.Pipe(duplex=False)
    writer = context.Process(target=write_until_refused, args=(notes.config, notes.wallet, sender))
    writer.start()
    try:
        assert receiver.poll(TIMEOUT_S)
        assert receiver.recv() == "ok"
        erased_count = notes.erase(ADA, [SCHEMA])
        assert receiver.poll(TIMEOUT_S)
        assert receiver.recv() == (erased_count, "database.erased")
    finally:
        writer.kill()
        writer.join()
    assert count(notes, ADA) == 0
