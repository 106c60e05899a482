"""The claims store on both engines: its queries, its encryption, erasure and the import of an earlier file."""

import pytest
import sqlalchemy as sa
from msgspec.structs import replace

from consilium.applications.claims.database import schema
from consilium.applications.claims.database.schema import SCHEMA
from consilium.applications.claims.database.store import (
    BOOK_FILE,
    ClaimsDatabase,
)
from consilium.applications.claims.database.tables import ClaimsTables
from consilium.applications.claims.tests.store_fixtures import (
    ADA,
    ANSWERED,
    BEA,
    BILL,
    CARD,
    CLAIM,
    CLINIC,
    COVER,
    DIGEST,
    ENTRY,
    HISTORY,
    PAYER,
    PAYMENT,
    UNREAD,
    write_earlier_file,
)
from consilium.database import backends
from consilium.ledger.api import Refused
from consilium.testkit.memory.network import code_of
from tests.support.databases import leaked, store_location

CANARIES = (
    *(
        ADA,
        CARD.secret,
        CARD.look,
        CLAIM.id,
        PAYMENT.id,
        UNREAD,
        DIGEST,
        b"Lovelace",
        b"policy-77",
        b"local-9",
    ),
    *(b"DIALYSIS", b"renal", b"number-4711", b"approved", b"wire transfer", b"transplant", b"signed appeal"),
)


@pytest.fixture
async def book(database):
    async with ClaimsDatabase(store_location(database, BOOK_FILE)) as opened:
        yield opened


async def fill(book):
    await book.require_owner(PAYER)
    await book.keep_cover(COVER, ("Coverage|local-9",))
    await book.keep_claim(ANSWERED)
    await book.keep_payment(PAYMENT)
    await book.save_history(HISTORY)
    await book.save_outbox_entry(CLAIM.id, ENTRY)
    await book._write(
        lambda tables: tables.keep_stage(CLAIM.id, "paid", is_pending=False, reply_digest=DIGEST)
    )
    await book.save_sync_result(
        {}, {PAYMENT.id: [CLAIM.id]}, "7.0", {UNREAD: Refused("rpc.timeout", "late")}, ()
    )


async def test_a_store_of_version_5_gets_its_indexes_and_serves_pages(database):
    async with ClaimsDatabase(store_location(database, BOOK_FILE)) as book:
        await fill(book)
        with database.write() as transaction:
            connection, owner = (
                transaction.connection,
                transaction.connection.schema_for_object(schema.CLAIMS),
            )
            indexes = {index.name: index for index in (*schema.CLAIMS.indexes, *schema.PAYMENTS.indexes)}
            indexes["ix_claims_payments_sequence"].drop(connection)
            earlier_claims = sa.Table(
                schema.CLAIMS.name, sa.MetaData(), *map(sa.Column, ("is_open", "payer", "provider"))
            )
            for side in ("payer", "provider"):
                indexes[f"ix_claims_claims_{side}"].drop(connection)
                sa.Index(f"ix_claims_claims_{side}", earlier_claims.c.is_open, earlier_claims.c[side]).create(
                    connection
                )
            SCHEMA.migrations[4](None, transaction)
            assert {
                tuple(index["column_names"])
                for table in (schema.CLAIMS, schema.PAYMENTS)
                for index in sa.inspect(connection).get_indexes(table.name, owner)
            } >= {("is_open", "payer", "sequence"), ("is_open", "provider", "sequence"), ("sequence",)}
        assert await book.ids("payer", PAYER, 2**70, newest_first=True) == [CLAIM.id]
        assert await book.payment_page(0, 1) == [PAYMENT]
        assert await book.payment_page(1, 1) == await book.payment_page(2**70, 1) == []


@pytest.mark.parametrize("is_imported", [False, True])
async def test_stored_claims_data_can_be_read_back_and_is_never_in_plaintext(database, is_imported):
    if is_imported:
        write_earlier_file(database.folder / BOOK_FILE)
        database.prepare(SCHEMA)
    async with ClaimsDatabase(store_location(database, BOOK_FILE)) as book:
        if not is_imported:
            await fill(book)
        assert await code_of(book.require_owner(CLINIC)) == "claims.anothers_book"
        assert await book.covers(("Coverage|policy-77",)) == [COVER]
        local = replace(BILL, insurance=(replace(BILL.insurance[0], coverage=("Coverage|local-9",)),))
        assert await book.related_records(local, CLINIC) == ([ANSWERED] * 2, [COVER], {CARD.look})
        assert (await book.related_records(local, PAYER)).before == []
        assert await book.on_cover(CARD.look) == await book.claims(("Reply|r-1",), "reply") == [ANSWERED]
        for number in ("number-4711", "b|number-4711", "r-1"):
            assert await book.numbered(number) == [ANSWERED]
        assert await book.claims_by_prefix(CLAIM.id.hex()[:5]) == [ANSWERED]
        assert await book.numbered("4711") == await book.claims_by_prefix(f"{CLAIM.id.hex()[:4]}f") == []
        assert (await book.ids("payer", PAYER), await book.open_ids("payer", PAYER)) == ([CLAIM.id], [])
        assert (await book.next_number(CARD.look, CLINIC), await book.reply_seen(CLAIM.id)) == (1, DIGEST)
        assert (await book.payments_called(("Payment|p-1",)), await book.paid(CLAIM.id)) == ([PAYMENT], 120)
        assert (await book.imported_histories(CARD.look), await book.waiting()) == (
            [HISTORY],
            [(CLAIM.id, ENTRY)],
        )
        assert (await book.cursor(), list(await book.unread())) == ("7.0", [UNREAD])
    assert leaked(database, SCHEMA, *CANARIES) == []


async def test_an_erasure_removes_the_claims_of_the_patient_whom_the_coverage_names(database, book):
    await fill(book)
    await book.keep_cover(COVER._replace(text=replace(COVER.text, person=BEA)))
    assert database.erase(ADA, [SCHEMA]) == 0
    assert (await book.claim(CLAIM.id), await book.reply_seen(CLAIM.id)) == (ANSWERED, DIGEST)
    assert (await book.imported_histories(CARD.look), await book.waiting()) == (
        [HISTORY],
        [(CLAIM.id, ENTRY)],
    )
    database.erase(BEA, [SCHEMA])
    assert (
        await book.cover(CARD.look) is await book.claim(CLAIM.id) is await book.reply_seen(CLAIM.id) is None
    )
    assert (
        await book.ids("payer", PAYER)
        == await book.imported_histories(CARD.look)
        == await book.waiting()
        == []
    )
    (payment,) = await book.payments_like("p-1", "not an id")
    assert [(one.claim, one.answer, one.amount) for one in payment.text.remittance.parts] == [((), (), 120)]


async def test_a_claim_is_hidden_until_it_commits_and_is_deleted_if_it_is_rejected(book):
    await book.keep_claim(CLAIM, ENTRY)
    assert await book.claim(CLAIM.id) is None
    await book.refused(CLAIM.id)
    assert (await book.waiting(), await book.next_number(CARD.look, CLINIC)) == ([], 0)
    await book.keep_claim(CLAIM, ENTRY)
    book.mark_committed(CLAIM.id)
    await book.refused(CLAIM.id)
    assert (await book.open_ids("provider", CLINIC), await book.waiting()) == ([CLAIM.id], [])


async def test_a_deferred_write_survives_a_locked_database(database, monkeypatch):
    monkeypatch.setattr(backends, "LOCK_TIMEOUT_S", 0.01)
    async with ClaimsDatabase(store_location(database, BOOK_FILE)) as book:
        await book.keep_claim(CLAIM, ENTRY)
        with database.write():
            book.mark_committed(CLAIM.id)
            assert await code_of(book.claim(CLAIM.id)) == "database.locked"
        assert await book.claim(CLAIM.id) == CLAIM


async def test_a_stale_copy_of_a_claim_does_not_remove_its_response(book):
    for one in (CLAIM, ANSWERED, CLAIM):
        await book.keep_claim(one)
    assert await book.claim(CLAIM.id) == ANSWERED


async def test_a_path_that_is_no_claims_file_is_rejected_and_unchanged(tmp_path):
    (tmp_path / "letter").write_text("Dear colleague")
    assert await code_of(ClaimsDatabase(tmp_path / "letter").__aenter__()) == "database.not_migrated"
    assert (tmp_path / "letter").read_text() == "Dear colleague"
    assert await code_of(ClaimsDatabase(tmp_path / "no" / "folder").__aenter__()) == "claims.book_unusable"


async def test_routine_queries_use_selective_indexes(tmp_path):
    async with ClaimsDatabase(tmp_path / "book") as book:
        plans = []

        @sa.event.listens_for(book._database.backend.engine, "before_cursor_execute")
        def explain(connection, cursor, statement, values, context, is_many):
            if "claims_" in statement and not is_many:
                plans.extend(row[-1] for row in cursor.execute(f"EXPLAIN QUERY PLAN {statement}", values))

        await fill(book)
        await book.related_records(BILL, CLINIC)
        await book.claims_by_prefix("abcd")
        await book.paid(CLAIM.id)
        await book.payments_called(("Payment|p-1",))
        await book.open_ids("provider", CLINIC)
    assert [one for one in plans if "is_open" in one or one.startswith("SCAN")] == [plans[-1]]


@pytest.mark.parametrize("is_upgraded", [False, True])
async def test_rows_that_were_written_before_their_claim_belong_to_its_patient(
    book, database, monkeypatch, is_upgraded
):
    await book.keep_cover(COVER, ())
    await book.keep_payment(PAYMENT)
    await book._write(
        lambda tables: tables.keep_stage(CLAIM.id, "paid", is_pending=False, reply_digest=DIGEST)
    )
    await book._write(lambda tables: tables.save_read_error(CLAIM.id, "rpc.timeout", "late"))
    with monkeypatch.context() as patch:
        if is_upgraded:
            patch.setattr(ClaimsTables, "_adopt", lambda *_: None)
        await book.keep_claim(ANSWERED)
    with database.write() as transaction:
        if is_upgraded:
            SCHEMA.migrations[1](None, transaction)
        assert ClaimsTables(transaction).reply_seen(CLAIM.id) == DIGEST
        for table in (schema.PART_NAMES, schema.STAGES, schema.UNREAD):
            assert transaction.execute(sa.select(table.c.patient)).scalars().all() == [
                database.patient_ref(ADA)
            ]
