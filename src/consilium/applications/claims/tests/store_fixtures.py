"""Fixtures and sample data that `test_store.py` shares with other test modules."""

import sqlite3
from contextlib import closing

from consilium.applications.claims.client import Unfinished
from consilium.applications.claims.database.schema import SCHEMA as SCHEMA
from consilium.applications.claims.database.store import ImportedHistory, KnownClaim, KnownCover, KnownPayment
from consilium.applications.claims.model.cards import Card
from consilium.applications.claims.model.documents import Paid, Remittance, ResponseDocument
from consilium.applications.claims.model.private_data import BillText, CoverText, PaymentText, SignedReply
from consilium.applications.claims.tests.plan_fixtures import bill, cover, line
from consilium.client import Wallet
from consilium.ledger.api import codec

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
REPLY = ResponseDocument(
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
