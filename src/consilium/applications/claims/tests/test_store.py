"""The claims store on both engines: its queries, its encryption, erasure and the import of an earlier file."""

import sqlite3
from contextlib import closing

import pytest
import sqlalchemy as sa
from msgspec.structs import replace

from consilium.applications.claims.client import Unfinished
from consilium.applications.claims.database.schema import SCHEMA
from consilium.applications.claims.database.store import (
    BOOK_FILE,
    ClaimsDatabase,
    ImportedHistory,
    KnownClaim,
    KnownCover,
    KnownPayment,
)
from consilium.applications.claims.model.cards import Card
from consilium.applications.claims.model.documents import Paid, Remittance, Reply
from consilium.applications.claims.model.private_data import BillText, CoverText, PaymentText, SignedReply
from consilium.applications.claims.tests.test_plan import bill, cover, line
from consilium.client import Wallet
from consilium.database import backends
from consilium.ledger.api import Refused, codec
from consilium.testkit.memory.network import code_of
from tests.databases import leaked, store_location

ADA, BEA, CLINIC, PAYER = b"Ada's ledger id.", b"Bea's ledger id.", b"the clinic's id.", b"the payer's id.."
CARD = Card(PAYER, b"\x80 a card secret.")
COVER = KnownCover(
    CARD,
    CARD.at(Wallet.create("").point),
    0,
    CoverText(ADA, cover(document=b"Ada Lovelace", names=("Coverage|policy-77",)), None, CARD.point),
)
BILL = bill(
    line("DIALYSIS"), document=b"renal failure", names=("Claim|c-1",), numbers=("urn:a|b|number-4711",)
)
REPLY = Reply(
    document=b"approved", names=("Reply|r-1",), claim=(), outcome="granted", currency="USD", lines=()
)
CLAIM = KnownClaim(b"the claim's id..", CARD.look, CLINIC, PAYER, 0, BillText(BILL, ()), None)
ANSWERED = CLAIM._replace(reply=SignedReply(CLAIM.id, REPLY, bytes(32), bytes(64)))
REMITTANCE = Remittance(
    document=b"wire transfer",
    names=("Payment|p-1",),
    payer=(),
    currency="USD",
    total=120,
    parts=(Paid(claim=BILL.names, amount=120),),
)
PAYMENT = KnownPayment(b"the payment's id", PAYER, CLINIC, PaymentText(REMITTANCE), (CLAIM.id,))
HISTORY = ImportedHistory(CARD.look, b"a previous payer", 5, b"earlier transplant")
ENTRY = Unfinished(b"signed appeal", ())
UNREAD, DIGEST = b"an unread claim.", b"the digest of the last response."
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
EARLIER_TABLES = """
CREATE TABLE owner (who BLOB PRIMARY KEY);
CREATE TABLE names (kind TEXT, name TEXT, id BLOB, PRIMARY KEY (kind, name, id)) WITHOUT ROWID;
CREATE TABLE covers (look BLOB PRIMARY KEY, payer BLOB, secret BLOB, own BLOB, point BLOB, version INTEGER, text BLOB);
CREATE TABLE claims (id BLOB PRIMARY KEY, look BLOB, provider BLOB, payer BLOB, number INTEGER, text BLOB,
    reply BLOB, taken INTEGER);
CREATE TABLE stages (id BLOB PRIMARY KEY, state TEXT, appealed INTEGER, owed INTEGER, reply BLOB);
CREATE TABLE unread (id BLOB PRIMARY KEY, code TEXT, why TEXT);
CREATE TABLE payments (id BLOB PRIMARY KEY, payer BLOB, provider BLOB, text BLOB, taken INTEGER);
CREATE TABLE parts (claim BLOB, payment BLOB, place INTEGER, amount INTEGER, PRIMARY KEY (claim, payment, place));
CREATE TABLE waiting (thing BLOB PRIMARY KEY, act BLOB);
CREATE TABLE moved (look BLOB, payer BLOB, made INTEGER, bundle BLOB, PRIMARY KEY (look, payer));
CREATE TABLE seen (what TEXT PRIMARY KEY, cursor TEXT);
PRAGMA user_version = 1;
"""


@pytest.fixture
async def book(database):
    async with ClaimsDatabase(store_location(database, BOOK_FILE)) as opened:
        yield opened


async def fill(book):
    await book.require_owner(PAYER)
    await book.keep_cover(COVER, ("Coverage|local-9",))
    await book.keep_claim(ANSWERED)
    await book.keep_payment(PAYMENT)
    await book.keep_moved(HISTORY)
    await book.keep_waiting(CLAIM.id, ENTRY)
    await book._write(lambda tables: tables.keep_stage(CLAIM.id, "paid", is_pending=False, reply=DIGEST))
    await book.keep_seen({}, {PAYMENT.id: [CLAIM.id]}, "7.0", {UNREAD: Refused("rpc.timeout", "late")}, ())


def write_earlier_file(path):
    view = COVER.view
    rows = {
        "owner": (PAYER,),
        "names": ("own", "Coverage|local-9", CARD.look),
        "covers": (view.look, PAYER, CARD.secret, view.own, view.point, 0, codec.encode(COVER.text)),
        "claims": (*CLAIM[:5], codec.encode(CLAIM.text), codec.encode(ANSWERED.reply), 1),
        "stages": (CLAIM.id, "paid", 0, 0, DIGEST),
        "unread": (UNREAD, "rpc.timeout", "late"),
        "payments": (*PAYMENT[:3], codec.encode(PAYMENT.text), 1),
        "parts": (CLAIM.id, PAYMENT.id, 0, 120),
        "waiting": (CLAIM.id, codec.encode(ENTRY)),
        "moved": HISTORY,
        "seen": ("claims", "7.0"),
    }
    with closing(sqlite3.connect(path)) as file, file:
        file.executescript(EARLIER_TABLES)
        for table, row in rows.items():
            file.execute(f"INSERT INTO {table} VALUES ({', '.join('?' * len(row))})", row)


@pytest.mark.parametrize("is_imported", [False, True])
async def test_everything_is_found_again_and_nothing_is_in_plaintext(database, is_imported):
    if is_imported:
        write_earlier_file(database.folder / BOOK_FILE)
        database.prepare(SCHEMA)
    async with ClaimsDatabase(store_location(database, BOOK_FILE)) as book:
        if not is_imported:
            await fill(book)
        assert await code_of(book.require_owner(CLINIC)) == "claims.anothers_book"
        assert await book.covers(("Coverage|policy-77",)) == [COVER]
        local = replace(BILL, insurance=(replace(BILL.insurance[0], coverage=("Coverage|local-9",)),))
        assert await book.about(local, CLINIC) == ([ANSWERED] * 2, [COVER], {CARD.look})
        assert (await book.about(local, PAYER)).before == []
        assert await book.on_cover(CARD.look) == await book.claims(("Reply|r-1",), "reply") == [ANSWERED]
        for number in ("number-4711", "b|number-4711", "r-1"):
            assert await book.numbered(number) == [ANSWERED]
        assert await book.beginning(CLAIM.id.hex()[:5]) == [ANSWERED]
        assert await book.numbered("4711") == await book.beginning(f"{CLAIM.id.hex()[:4]}f") == []
        assert (await book.ids("payer", PAYER), await book.open_ids("payer", PAYER)) == ([CLAIM.id], [])
        assert (await book.next_number(CARD.look, CLINIC), await book.reply_seen(CLAIM.id)) == (1, DIGEST)
        assert (await book.payments_called(("Payment|p-1",)), await book.paid(CLAIM.id)) == ([PAYMENT], 120)
        assert (await book.moved(CARD.look), await book.waiting()) == ([HISTORY], [(CLAIM.id, ENTRY)])
        assert (await book.cursor(), list(await book.unread())) == ("7.0", [UNREAD])
    assert leaked(database, SCHEMA, *CANARIES) == []


async def test_an_erasure_removes_the_claims_of_the_patient_whom_the_coverage_names(database, book):
    await fill(book)
    await book.keep_cover(COVER._replace(text=replace(COVER.text, person=BEA)))
    assert database.erase(ADA, [SCHEMA]) == 0
    assert (await book.claim(CLAIM.id), await book.reply_seen(CLAIM.id)) == (ANSWERED, DIGEST)
    assert (await book.moved(CARD.look), await book.waiting()) == ([HISTORY], [(CLAIM.id, ENTRY)])
    database.erase(BEA, [SCHEMA])
    assert (
        await book.cover(CARD.look) is await book.claim(CLAIM.id) is await book.reply_seen(CLAIM.id) is None
    )
    assert await book.ids("payer", PAYER) == await book.moved(CARD.look) == await book.waiting() == []
    (payment,) = await book.payments_like("p-1", "not an id")
    assert [(one.claim, one.answer, one.amount) for one in payment.text.remittance.parts] == [((), (), 120)]


async def test_a_claim_is_hidden_until_it_commits_and_is_deleted_if_it_is_rejected(book):
    await book.keep_claim(CLAIM, ENTRY)
    assert await book.claim(CLAIM.id) is None
    await book.refused(CLAIM.id)
    assert (await book.waiting(), await book.next_number(CARD.look, CLINIC)) == ([], 0)
    await book.keep_claim(CLAIM, ENTRY)
    book.taken(CLAIM.id)
    await book.refused(CLAIM.id)
    assert (await book.open_ids("provider", CLINIC), await book.waiting()) == ([CLAIM.id], [])


async def test_a_deferred_write_survives_a_locked_database(database, monkeypatch):
    monkeypatch.setattr(backends, "LOCK_TIMEOUT_S", 0.01)
    async with ClaimsDatabase(store_location(database, BOOK_FILE)) as book:
        await book.keep_claim(CLAIM, ENTRY)
        with database.write():
            book.taken(CLAIM.id)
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
        await book.about(BILL, CLINIC)
        await book.beginning("abcd")
        await book.paid(CLAIM.id)
        await book.payments_called(("Payment|p-1",))
        await book.open_ids("provider", CLINIC)
    assert [one for one in plans if "is_open" in one or one.startswith("SCAN")] == [plans[-2]]
