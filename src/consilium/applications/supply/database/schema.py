"""The tables of the supply application in the institution's database.

They name no patient, so the institution's key encrypts each record. A lookup column holds either a keyed hash or a
value that identifies no product: a lot's or shipment's id, a pack's number in its lot, a state or a time.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

import msgspec
import sqlalchemy as sa

from consilium.applications.supply.database import records
from consilium.applications.supply.model.temperatures import StorageConditions
from consilium.database import DatabaseTransaction, StoreSchema, Unowned

if TYPE_CHECKING:
    from alembic.operations import Operations

SCHEMA: Final = StoreSchema("supply", legacy="consilium.applications.supply.database.legacy")

CAPTURE_JOB_DAYS: Final = 90

_GOODS: Final = Unowned(
    "The inventory describes goods, and names no patient.", until="the database is deleted"
)


class Collection[R]:
    """A table of encrypted records of one type.

    Args:
        name: The table's name within the store.
        record_type: The type of its records.
        key: The fields that identify a record.
        indexes: The fields of each index.
        hashed: The fields that queries use through keyed hashes.
        plain_columns: The column type of each other field that queries use.
    """

    def __init__(
        self,
        name: str,
        record_type: type[R],
        key: tuple[str, ...],
        *indexes: tuple[str, ...],
        hashed: tuple[str, ...] = (),
        **plain_columns: Any,
    ) -> None:
        self.name = name
        self.key = key
        self.hashed = hashed
        self.plain = tuple(plain_columns)
        self.decoder: msgspec.msgpack.Decoder[tuple[int, R]] = msgspec.msgpack.Decoder(
            tuple[int, record_type]  # type: ignore[valid-type]
        )
        """Decodes a record with the serial number that orders it."""
        self.table = SCHEMA.table(
            name,
            sa.Column("key", sa.LargeBinary, primary_key=True),
            *(sa.Column(field, sa.LargeBinary, nullable=False) for field in hashed),
            *(sa.Column(field, column_type, nullable=False) for field, column_type in plain_columns.items()),
            sa.Column("record", sa.LargeBinary, nullable=False),
            *(sa.Index(f"ix_supply_{name}_{fields[0]}", *fields) for fields in indexes),
            unowned=_GOODS,
        )
        self.select = sa.select(self.table.c.record)
        self.select_one = self.select.where(self.table.c.key == sa.bindparam("key"))
        self.select_many = self.select.where(self.table.c.key.in_(sa.bindparam("keys", expanding=True)))


LOTS: Final = Collection(
    "lots", records.Lot, ("id",), ("gtin",), ("until_ms",), hashed=("gtin",), until_ms=sa.BigInteger
)
PACKS: Final = Collection(
    "packs",
    records.Pack,
    ("gtin", "serial"),
    ("inside", "state"),
    ("lot", "place"),
    ("shipment", "state"),
    ("state", "lot", "inside"),
    hashed=("inside",),
    lot=sa.LargeBinary,
    place=sa.BigInteger,
    state=sa.Text,
    shipment=sa.LargeBinary,
)
CASES: Final = Collection(
    "cases",
    records.Case,
    ("name",),
    ("inside",),
    ("shipment",),
    hashed=("inside",),
    shipment=sa.LargeBinary,
    state=sa.Text,
)
AMOUNTS: Final = Collection(
    "amounts",
    records.PackQuantity,
    ("lot", "state", "inside", "shipment"),
    ("lot", "state"),
    ("inside", "state"),
    ("shipment", "state"),
    ("state",),
    hashed=("inside",),
    lot=sa.LargeBinary,
    state=sa.Text,
    shipment=sa.LargeBinary,
)
SHIPMENTS: Final = Collection(
    "shipments", records.Shipment, ("id",), ("is_mine", "is_read"), is_mine=sa.Boolean, is_read=sa.Boolean
)
TRANSFERS: Final = Collection(
    "transfers",
    records.Transfer,
    ("shipment", "lot", "first"),
    ("shipment",),
    ("lot",),
    shipment=sa.LargeBinary,
    lot=sa.LargeBinary,
)
EVENTS: Final = Collection("events", records.RecordedEvent, ("id",), ("hash",), hashed=("hash",))
EVENT_LOG: Final = Collection(
    "event_log",
    records.LoggedEvent,
    ("id", "hash", "is_declaration"),
    ("hash",),
    ("sequence",),
    ("event_ms", "sequence"),
    ("recorded_ms", "sequence"),
    hashed=("hash",),
    is_declaration=sa.Boolean,
    is_own=sa.Boolean,
    sequence=sa.BigInteger,
    event_ms=sa.BigInteger,
    recorded_ms=sa.BigInteger,
)
PAGES: Final = Collection(
    "pages",
    records.ListedRange,
    ("gtin", "number", "lot", "first"),
    ("gtin", "number"),
    ("lot",),
    hashed=("gtin",),
    number=sa.BigInteger,
    lot=sa.LargeBinary,
)
NOTES: Final = Collection("notes", records.Note, ("name",))
LETTERS: Final = Collection("letters", records.PendingPrivateData, ("place", "kind"))
STORAGE: Final = Collection("storage", StorageConditions, ("gtin",))
EXCURSIONS: Final = Collection("excursions", records.Excursion, ("id",), ("is_active",), is_active=sa.Boolean)
FORMER_CONTENTS: Final = Collection(
    "former_contents",
    records.FormerContents,
    ("container", "sequence"),
    ("container",),
    hashed=("container",),
)
MONITORING: Final = Collection("monitoring", records.Monitoring, ("gtin", "serial"))

OWNER: Final = SCHEMA.table(
    "owner",
    sa.Column("id", sa.Integer, primary_key=True),
    sa.Column("who", sa.LargeBinary, nullable=False),
    unowned=Unowned("A row describes an institution.", until="the database is deleted"),
)
REVISION: Final = SCHEMA.table(
    "revision",
    sa.Column("id", sa.Integer, primary_key=True),
    sa.Column("number", sa.BigInteger, nullable=False),
    unowned=_GOODS,
)
"""A revision counter that grows with every change to the inventory's tables. It also supplies the sequence numbers of
their records.
"""
PARTNERS: Final = SCHEMA.table(
    "partners",
    sa.Column("gln", sa.LargeBinary, primary_key=True),
    sa.Column("who", sa.LargeBinary, nullable=False, index=True),
    sa.Column("record", sa.LargeBinary, nullable=False),
    unowned=Unowned("A row describes an institution.", until="the database is deleted"),
)
PENDING: Final = SCHEMA.table(
    "pending",
    sa.Column("id", sa.LargeBinary, primary_key=True),
    sa.Column("signed", sa.LargeBinary, nullable=False),
    unowned=Unowned("A pending transaction is about goods.", until="the transaction commits or fails"),
)
"""The signed transaction whose outcome is unknown."""
UNDO: Final = SCHEMA.table(
    "undo",
    sa.Column("revision", sa.BigInteger, primary_key=True),
    sa.Column("collection", sa.Text, primary_key=True),
    sa.Column("records", sa.LargeBinary, nullable=False),
    unowned=Unowned("A pending transaction is about goods.", until="the transaction commits or fails"),
)
"""The records that were written and replaced since the pending transaction was signed."""
EVENT_TERMS: Final = SCHEMA.table(
    "event_terms",
    sa.Column("term", sa.LargeBinary, primary_key=True),
    sa.Column("sequence", sa.BigInteger, primary_key=True),
    sa.Index("ix_supply_event_terms_sequence", "sequence"),
    unowned=_GOODS,
)
"""The search index of the event log. A term is the keyed hash of a field and its value."""
EVENT_VALUES: Final = SCHEMA.table(
    "event_values",
    sa.Column("field", sa.Text, primary_key=True),
    sa.Column("term", sa.LargeBinary, primary_key=True),
    sa.Column("value", sa.LargeBinary, nullable=False),
    unowned=_GOODS,
)
"""The encrypted value behind each keyed hash in the event log's search index. It is used to list the known EPCs,
business steps and locations.
"""
CAPTURE_JOBS: Final = SCHEMA.table(
    "capture_jobs",
    sa.Column("id", sa.Text, primary_key=True),
    sa.Column("sequence", sa.BigInteger, nullable=False, index=True),
    sa.Column("created_ms", sa.BigInteger, nullable=False, index=True),
    sa.Column("record", sa.LargeBinary, nullable=False),
    unowned=Unowned("A capture job is about goods.", days=CAPTURE_JOB_DAYS, column="created_ms"),
)
NAMED_QUERIES: Final = SCHEMA.table(
    "named_queries",
    sa.Column("name", sa.LargeBinary, primary_key=True),
    sa.Column("record", sa.LargeBinary, nullable=False),
    unowned=Unowned("A query is about goods.", until="a user deletes the query"),
)
NAMES: Final = SCHEMA.table(
    "names",
    sa.Column("code", sa.LargeBinary, primary_key=True),
    sa.Column("name", sa.LargeBinary, nullable=False),
    unowned=_GOODS,
)
"""The encrypted name of each product and outside supplier, by the keyed hash of its GTIN or GLN."""


@SCHEMA.migration
def _add_event_log(operations: Operations, transaction: DatabaseTransaction) -> None:
    for table in (EVENT_LOG.table, EVENT_TERMS, EVENT_VALUES, CAPTURE_JOBS, NAMED_QUERIES, NAMES):
        table.create(transaction.connection)


@SCHEMA.migration
def _add_cold_chain(operations: Operations, transaction: DatabaseTransaction) -> None:
    for collection in (STORAGE, EXCURSIONS, FORMER_CONTENTS, MONITORING):
        collection.table.create(transaction.connection, checkfirst=True)


@SCHEMA.after_restore
def _cold_chain_warnings(transaction: DatabaseTransaction, was_replayed: bool) -> list[str]:
    """Warn also if the backup has no storage conditions, because they may have been set after it."""
    collections = (STORAGE,) if was_replayed else (STORAGE, LOTS)
    if all(transaction.execute(collection.select.limit(1)).first() is None for collection in collections):
        return []
    return [
        "A recent quarantine may be lost. Before you dispense, set any new storage conditions again, and then capture "
        "the latest temperature readings again."
    ]


@SCHEMA.after_restore
def _restore_warnings(transaction: DatabaseTransaction, was_replayed: bool) -> list[str]:
    if was_replayed or transaction.execute(LOTS.select.limit(1)).first() is None:
        return []
    return [
        "The supply inventory lacks the events since the backup. Compare `consilium supply stock` with your goods."
    ]
