"""Read and change the inventory in memory, and write all changes in one short database transaction.

Recording an event alternates between the inventory and the network. The institution has only one write transaction
at a time, so the changes wait here until the ledger transaction is signed.
"""

from __future__ import annotations

import threading
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator
from contextlib import ExitStack
from functools import cache
from typing import Any, Final, Literal, TypeAlias

import msgspec
import sqlalchemy as sa

from consilium.applications.supply.database import schema
from consilium.database import Database, DatabaseTransaction
from consilium.ledger.api import Refused

KEYS_PER_QUERY: Final = 1_000

_OWNER: Final = sa.select(schema.OWNER.c.who)
_PENDING: Final = sa.select(schema.PENDING.c.id)
_REVISION: Final = sa.select(schema.REVISION.c.number)

Key: TypeAlias = tuple[Any, ...]
Comparison: TypeAlias = Literal["equal", "between", "null"]
type Numbered[R] = tuple[int, R]
"""A record and the serial number that it received when it was first stored."""


class Records[R]:
    """A view of one collection that includes the unit of work's uncommitted changes. Queries return the oldest
    first.
    """

    def __init__(self, unit: Inventory, collection: schema.Collection[R]) -> None:
        self.collection = collection
        self._unit = unit
        self._stored: dict[Key, Numbered[R] | None] = {}
        self._results: dict[Key, list[Key]] = {}
        self._changed: dict[Key, Numbered[R] | None] = {}
        self._at_savepoint: dict[Key, Numbered[R] | None] = {}
        self._indexes: dict[str, dict[object, set[Key]]] = {}
        """In-memory indexes over the uncommitted changes. For each queried field, they map a value to the keys of the
        changed records that have or once had it.
        """
        self._hashes: dict[tuple[str, str], bytes] = {}

    def get(self, *key: object) -> R | None:
        """Return the record with a key, or None."""
        numbered_record = self._current(key)
        return None if numbered_record is None else numbered_record[1]

    def require(self, *key: object) -> R:
        """Return a record that another record refers to. Raises Refused `database.damaged` if it is missing."""
        if (record := self.get(*key)) is None:
            raise Refused("database.damaged", f"a record is missing from {self.collection.table.name}")
        return record

    def get_many(self, keys: Iterable[Key]) -> list[R]:
        """Return the records with these keys, skipping missing ones. The keys are read in batches."""
        requested_keys = list(keys)
        unread_keys = [key for key in requested_keys if key not in self._stored]
        if len(unread_keys) > 1:
            for start in range(0, len(unread_keys), KEYS_PER_QUERY):
                batch = unread_keys[start : start + KEYS_PER_QUERY]
                self._read(self.collection.select_many, {"keys": [self.key_hash(key) for key in batch]})
                for key in batch:
                    self._stored.setdefault(key, None)
        return [
            numbered_record[1]
            for numbered_record in map(self._current, requested_keys)
            if numbered_record is not None
        ]

    def where(self, **conditions: Any) -> list[R]:
        """Return the records whose fields have these values, or lie in these ranges. Name the most selective first."""
        query = tuple(conditions.items())
        if query not in self._results:
            self._results[query] = self._search(query)
        keys = {*self._results[query], *self._changed_candidates(query)}
        matches = [
            numbered_record
            for numbered_record in map(self._current, keys)
            if numbered_record is not None and _matches(numbered_record[1], query)
        ]
        return [record for _, record in sorted(matches, key=lambda numbered_record: numbered_record[0])]

    def put(self, record: R) -> None:
        """Insert a record, or replace the one with its key."""
        key = self.key_of(record)
        existing_record = self._current(key)
        self._change(
            key, (self._unit.next_number() if existing_record is None else existing_record[0], record)
        )

    def put_many(self, records: Iterable[R]) -> None:
        """Insert or replace several records, reading their stored versions in batches first."""
        record_list = list(records)
        self.get_many(map(self.key_of, record_list))
        for record in record_list:
            self.put(record)

    def delete(self, record: R) -> None:
        """Delete the record with this record's key, if there is one."""
        self._change(self.key_of(record), None)

    def key_of(self, record: R) -> Key:
        """Return the fields that identify a record."""
        return tuple(getattr(record, field) for field in self.collection.key)

    def key_hash(self, key: Key) -> bytes:
        """Return the primary key of a record's row."""
        return self._unit.database.lookup(f"supply.{self.collection.name}", *key)

    def savepoint(self) -> None:
        """Make the current state the one that `roll_back` restores."""
        self._at_savepoint.clear()

    def recent_changes(self) -> list[tuple[R | None, R | None]]:
        """Return the old and the new version of each record that was written since the savepoint."""
        return [(None if old is None else old[1], self.get(*key)) for key, old in self._at_savepoint.items()]

    def roll_back(self) -> None:
        """Undo the changes since the savepoint."""
        for key, numbered_record in self._at_savepoint.items():
            self._set(key, numbered_record)
        self._at_savepoint.clear()

    def changes(self) -> tuple[list[dict[str, Any]], list[dict[str, bytes]]]:
        """Return the encrypted rows to write, and the keys of the rows to delete."""
        rows_to_write, keys_to_delete = [], []
        for key, numbered_record in self._differences():
            if numbered_record is None:
                keys_to_delete.append({"old_key": self.key_hash(key)})
            else:
                rows_to_write.append(self.row_of(numbered_record))
        return rows_to_write, keys_to_delete

    def row_of(self, numbered_record: Numbered[R]) -> dict[str, Any]:
        """Return a record's encrypted row."""
        record = numbered_record[1]
        row = {field: getattr(record, field) for field in self.collection.plain}
        row |= {field: self._hash(field, getattr(record, field)) for field in self.collection.hashed}
        row["key"] = self.key_hash(self.key_of(record))
        row["record"] = self._unit.transaction().pack(None, numbered_record)
        return row

    def undo_record(self) -> tuple[list[Numbered[R]], list[Numbered[R]]]:
        """Return the records that the changes insert, and the earlier versions of those that they replace or delete."""
        pairs = [(self._stored[key], numbered_record) for key, numbered_record in self._differences()]
        inserted_records = [
            new_record for old_record, new_record in pairs if old_record is None and new_record is not None
        ]
        return inserted_records, [old_record for old_record, _ in pairs if old_record is not None]

    def undo(self, encoded_undo: bytes) -> None:
        """Reverse the changes that an encoded `undo_record` describes."""
        parts = msgspec.msgpack.decode(encoded_undo, type=list[list[msgspec.Raw]])
        inserted_records, earlier_records = (
            [self.collection.decoder.decode(encoded_record) for encoded_record in part] for part in parts
        )
        self.get_many(self.key_of(record) for _, record in inserted_records + earlier_records)
        for _, record in inserted_records:
            self.delete(record)
        for numbered_record in earlier_records:
            self._change(self.key_of(numbered_record[1]), numbered_record)

    def _differences(self) -> Iterator[tuple[Key, Numbered[R] | None]]:
        return (
            (key, numbered_record)
            for key, numbered_record in self._changed.items()
            if numbered_record != self._stored[key]
        )

    def _current(self, key: Key) -> Numbered[R] | None:
        if key in self._changed:
            return self._changed[key]
        if key not in self._stored:
            self._read(self.collection.select_one, {"key": self.key_hash(key)})
        return self._stored.setdefault(key, None)

    def _read(self, query: sa.Executable, values: dict[str, Any] | None = None) -> list[Key]:
        transaction, keys = self._unit.transaction(), []
        for ciphertext in transaction.execute(query, values).scalars():
            numbered_record = self.collection.decoder.decode(transaction.decrypt(ciphertext))
            keys.append(self.key_of(numbered_record[1]))
            self._stored[keys[-1]] = numbered_record
        return keys

    def _change(self, key: Key, numbered_record: Numbered[R] | None) -> None:
        self._at_savepoint.setdefault(key, self._current(key))
        self._set(key, numbered_record)

    def _set(self, key: Key, numbered_record: Numbered[R] | None) -> None:
        self._changed[key] = numbered_record
        if numbered_record is not None:
            for field, index in self._indexes.items():
                index[getattr(numbered_record[1], field)].add(key)

    def _changed_candidates(self, query: Key) -> Iterable[Key]:
        if not query or isinstance(query[0][1], range):
            return self._changed
        field, value = query[0]
        if field not in self._indexes:
            index = self._indexes.setdefault(field, defaultdict(set))
            for key, numbered_record in self._changed.items():
                if numbered_record is not None:
                    index[getattr(numbered_record[1], field)].add(key)
        return self._indexes[field].get(value, ())

    def _search(self, query: Key) -> list[Key]:
        comparisons: list[tuple[str, Comparison]] = []
        values: dict[str, Any] = {}
        for field, value in query:
            if isinstance(value, range):
                comparisons.append((field, "between"))
                values |= {f"{field}_min": value.start, f"{field}_max": value.stop - 1}
            elif field in self.collection.hashed or value is not None:
                comparisons.append((field, "equal"))
                values[field] = self._hash(field, value) if field in self.collection.hashed else value
            else:
                comparisons.append((field, "null"))
        return self._read(_search_statement(self.collection, tuple(comparisons)), values)

    def _hash(self, field: str, value: str) -> bytes:
        if (field, value) not in self._hashes:
            self._hashes[field, value] = self._unit.database.lookup(
                f"supply.{self.collection.name}.{field}", value
            )
        return self._hashes[field, value]


@cache
def _search_statement(
    collection: schema.Collection[Any], comparisons: tuple[tuple[str, Comparison], ...]
) -> sa.Executable:
    """Return a search's statement. It is cached, because building it costs more than SQLite needs to execute it."""
    statement = collection.select
    for field, comparison in comparisons:
        column = collection.table.c[field]
        if comparison == "between":
            statement = statement.where(
                column.between(sa.bindparam(f"{field}_min"), sa.bindparam(f"{field}_max"))
            )
        else:
            statement = statement.where(
                column == sa.bindparam(field) if comparison == "equal" else column.is_(None)
            )
    return statement


def _matches(record: object, query: Key) -> bool:
    for field, expected_value in query:
        value = getattr(record, field)
        if not (value in expected_value if isinstance(expected_value, range) else value == expected_value):
            return False
    return True


class Inventory:
    """The inventory with changes that are not stored yet. All access goes through `run`, which blocks.

    It caches what it reads, so a writer holds the lock of `InventoryDatabase.changing` for as long as it uses one.
    """

    def __init__(self, database: Database) -> None:
        self.database = database
        self.lots = Records(self, schema.LOTS)
        self.packs = Records(self, schema.PACKS)
        self.cases = Records(self, schema.CASES)
        self.amounts = Records(self, schema.AMOUNTS)
        self.shipments = Records(self, schema.SHIPMENTS)
        self.transfers = Records(self, schema.TRANSFERS)
        self.events = Records(self, schema.EVENTS)
        self.event_log = Records(self, schema.EVENT_LOG)
        self.pages = Records(self, schema.PAGES)
        self.notes = Records(self, schema.NOTES)
        self.letters = Records(self, schema.LETTERS)
        self.storage = Records(self, schema.STORAGE)
        self.excursions = Records(self, schema.EXCURSIONS)
        self.former_contents = Records(self, schema.FORMER_CONTENTS)
        self.monitoring = Records(self, schema.MONITORING)
        self.collections: dict[str, Records[Any]] = {
            records.collection.name: records
            for records in vars(self).values()
            if isinstance(records, Records)
        }
        self._lock = threading.Lock()
        self._exit_stack = ExitStack()
        self._transaction: DatabaseTransaction | None = None
        self._revision: int | None = None
        self._numbers_used = 0

    def run[T](self, work: Callable[[Inventory], T]) -> T:
        """Call a function with this inventory. Its queries share one read transaction, which ends with the call."""
        with self._lock, self._exit_stack:
            try:
                return work(self)
            finally:
                self._transaction = None

    def transaction(self) -> DatabaseTransaction:
        """Return the read transaction of the current call."""
        if self._transaction is None:
            self._transaction = self._exit_stack.enter_context(self.database.read())
            if self._revision is None:
                self._revision = _revision(self._transaction)
        return self._transaction

    def owner(self) -> bytes | None:
        """Return the institution that owns the store, or None if the store is new."""
        return self.transaction().execute(_OWNER).scalar()

    def next_number(self) -> int:
        """Return the serial number for a new record."""
        if self._revision is None:
            self.transaction()
        self._numbers_used += 1
        return (self._revision or 0) + self._numbers_used

    def savepoint(self) -> None:
        """Make the current state the one that `roll_back` restores."""
        for records in self.collections.values():
            records.savepoint()

    def roll_back(self) -> None:
        """Undo the changes since the savepoint."""
        for records in self.collections.values():
            records.roll_back()

    def commit(self, extra_writes: Callable[[DatabaseTransaction], object] | None = None) -> None:
        """Store the changes in one database transaction, after running `extra_writes` in it. Do not call within `run`.

        While a ledger transaction is pending, the replaced records are saved for `undo`.

        Raises:
            Refused: `database.locked` if another process has changed the inventory, because this one lost the lock.
        """
        changes = self.run(
            lambda _: [(collection, *collection.changes()) for collection in self.collections.values()]
        )
        changes = [change for change in changes if change[1] or change[2]]
        if not changes and extra_writes is None:
            return
        with self.database.write() as transaction:
            stored_revision = _revision(transaction)
            if self._revision not in (None, stored_revision):
                raise Refused("database.locked", "another process has changed the inventory")
            if extra_writes is not None:
                extra_writes(transaction)
            revision = stored_revision + self._numbers_used + 1
            transaction.upsert(schema.REVISION, {"id": 1, "number": revision})
            is_pending = transaction.execute(_PENDING).first() is not None
            for records, rows_to_write, keys_to_delete in changes:
                table = records.collection.table
                transaction.upsert(table, rows_to_write)
                if keys_to_delete:
                    transaction.execute(
                        table.delete().where(table.c.key == sa.bindparam("old_key")), keys_to_delete
                    )
                if is_pending:
                    save_undo(transaction, revision, records.collection.name, records.undo_record())

    def undo(self) -> None:
        """Reverse the stored changes since the pending transaction was signed."""
        transaction = self.transaction()
        for row in transaction.execute(schema.UNDO.select().order_by(schema.UNDO.c.revision.desc())).all():
            self.collections[row.collection].undo(transaction.decrypt(row.records))


def save_undo(transaction: DatabaseTransaction, revision: int, collection: str, undo_record: object) -> None:
    """Store a collection's `undo_record` for one revision."""
    row = {"revision": revision, "collection": collection, "records": transaction.pack(None, undo_record)}
    transaction.insert(schema.UNDO, row)


def _revision(transaction: DatabaseTransaction) -> int:
    return transaction.execute(_REVISION).scalar() or 0
