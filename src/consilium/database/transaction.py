"""An open database transaction: statements, serial numbers, and encryption under patients' keys."""

from __future__ import annotations

import secrets
from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from functools import cache, lru_cache
from typing import TYPE_CHECKING, Any, Final, Protocol, Self

import msgspec
import sqlalchemy as sa

from consilium.client.crypto.boxes import CIPHER_KEY_BYTES
from consilium.database import direct, erased_patients
from consilium.database.keys import HASH_BYTES, KEY_ID_BYTES, Key, PatientRef, key_id_of, patient_of
from consilium.database.schema import COUNTERS, PATIENT, RETIRED_KEYS
from consilium.database.store_keys import store_of, with_store_keys
from consilium.database.transaction_port import DatabaseKeys, Values
from consilium.ledger import codec
from consilium.ledger.errors import Refused

if TYPE_CHECKING:
    from pathlib import Path

    from consilium.config.loader import Config
    from consilium.database.backends import Backend

CACHED_KEYS_MAX: Final = 4_096
CACHED_INSERTS_MAX: Final = 1_024
STREAM_PAGE_ROWS: Final = 500

_COUNTER: Final = sa.select(COUNTERS.c.value).where(COUNTERS.c.name == sa.bindparam("name"))


class DatabaseResources(DatabaseKeys, Protocol):
    """The part of `Database` that a transaction uses."""

    backend: Backend
    folder: Path
    config: Config | None
    add_written_rows: sa.Executable


class BaseTransaction:
    """A `DatabaseTransaction` for the modules that `Database` itself imports. It knows only part of its database."""

    def __init__(self, database: DatabaseResources, connection: sa.Connection, *, is_write: bool) -> None:
        self.database = database
        self.connection = connection
        self.is_write = is_write
        self.counts_rows = True
        """Whether a restore reports this transaction's changes as lost if they are in no backup."""
        self.scrubs_log = False
        """Set this after deleting personal data that the institution's key encrypts, so that no copy remains."""
        self._refuses_erased = True
        self._retained_stores: dict[PatientRef, frozenset[str] | None] = {}
        """The owners that have been looked up. The value is None for one who is not erased."""
        self._keys: dict[tuple[str, bytes], Key] = {}
        self._announced_patients: Sequence[PatientRef] = ()
        self._written_rows: Counter[str] = Counter()

    def execute(self, statement: sa.Executable, values: Values | None = None) -> sa.CursorResult[Any]:
        """Execute a SQLAlchemy Core statement, once for each mapping of a list.

        Raises:
            Refused: `database.erased` if the statement would store a row of an erased patient. It then stores no row.
        """
        if statement.is_dml and not self.is_write:
            raise RuntimeError("a read transaction cannot change the database")
        if isinstance(statement, sa.Insert | sa.Update) and isinstance(statement.table, sa.Table):
            if PATIENT in statement.table.c:
                self.require_admitted(statement.table, erased_patients.owners_in(self, statement, values))
            if store := store_of(statement.table):
                statement, values = with_store_keys(self, store, statement, values)
        result = direct.execute(self.connection, statement, values)
        if isinstance(statement, sa.UpdateBase) and isinstance(table := statement.table, sa.Table):
            is_lost_on_restore = (
                self.counts_rows
                and table.info.get("backed_up")
                and not (table.info["journaled"] or table.info["cache"])
            )
            # A driver may not count the rows of a list.
            row_count = (
                result.rowcount
                if result.rowcount >= 0
                else len(values)
                if isinstance(values, Sequence)
                else 1
            )
            if is_lost_on_restore and row_count:
                self._written_rows[table.name] += row_count
        return result

    def admits(self, table: sa.Table, owner: PatientRef | None) -> bool:
        """Return whether a table accepts an owner's rows.

        It refuses those of an erased patient, unless a retention rule has kept the patient's rows in that table.
        """
        stores = None if owner is None else self._retained_for(owner)
        return stores is None or store_of(table) in stores

    def without_erased(self, table: sa.Table, patients: Iterable[bytes]) -> list[bytes]:
        """Return, in order, those of the patients' ledger ids whose rows a table accepts. Use it to filter a batch."""
        owners = [(patient, self.database.patient_ref(patient)) for patient in patients]
        self._look_up_erasures([owner for _, owner in owners])
        return [patient for patient, owner in owners if self.admits(table, owner)]

    def refused_among(self, table: sa.Table, owners: Collection[PatientRef]) -> set[PatientRef]:
        """Return those of the owners whose rows a table refuses."""
        self._look_up_erasures(owners)
        return {owner for owner in owners if not self.admits(table, owner)}

    def require_admitted(self, table: sa.Table, owners: Collection[PatientRef]) -> None:
        """Raise Refused `database.erased` unless a table accepts the rows of all these owners."""
        if self.refused_among(table, owners):
            raise Refused("database.erased", "the patient has been erased, so nothing was stored")

    def refuse_children(self, keys: Iterable[bytes]) -> None:
        """Treat the keys of rows that an erasure is about to delete as erased patients. Call it in an erasure hook.

        For example, a claim finds its patient through its coverage. If the coverage is gone, the store uses the
        coverage's key as the claim's patient, and the database refuses the claim.
        """
        erased_patients.add_parents(self, keys)
        self._retained_stores.clear()

    @contextmanager
    def admitting_erased(self) -> Iterator[None]:
        """Let the block write erased patients' rows. This is for migrations, replays and erasures, which move rows."""
        was_refusing, self._refuses_erased = self._refuses_erased, False
        try:
            yield
        finally:
            self._refuses_erased = was_refusing
            self._retained_stores.clear()

    def store_written_rows(self) -> None:
        """Add the number of rows that this transaction changed in each table to the totals in WRITTEN_ROWS.
        `Database.write` calls this before it commits.
        """
        if self._written_rows:
            rows = [{"source": source, "rows": count} for source, count in self._written_rows.items()]
            direct.execute(self.connection, self.database.add_written_rows, rows)

    def insert(self, table: sa.Table, values: Values) -> None:
        """Insert any number of rows. An existing primary key raises SQLAlchemy's IntegrityError."""
        if values:
            self.execute(_insert(type(self.database.backend), table, None), values)

    def insert_new(self, table: sa.Table, values: Values) -> int:
        """Insert the rows that conflict with no existing row, and return their number."""
        if not values:
            return 0
        return self.execute(_insert(type(self.database.backend), table, ()), values).rowcount

    def upsert(self, table: sa.Table, values: Values) -> None:
        """Insert rows, or update the given columns of those whose primary key exists."""
        if not values:
            return
        first_row = values if isinstance(values, Mapping) else values[0]
        updated_columns = tuple(name for name in first_row if not table.c[name].primary_key)
        self.execute(_insert(type(self.database.backend), table, updated_columns), values)

    def pages(self, table: sa.Table, *conditions: sa.ColumnElement[bool]) -> Iterator[Sequence[sa.Row[Any]]]:
        """Yield a table's matching rows in the order of its primary key, a bounded number at a time."""
        return pages_of(self.connection, table, *conditions)

    def rebuild_indexes(self, table: sa.Table, column: str) -> None:
        """Create a table's indexes that contain a column, in place of any with the same names. Migrations use this."""
        for index in table.indexes:
            if column in index.columns:
                index.drop(self.connection, checkfirst=True)
                index.create(self.connection)

    def rows_of(self, table: sa.Table, patient: bytes) -> Iterator[sa.Row[Any]]:
        """Yield the rows of the patient with this id on the ledger, in the order of the table's primary key."""
        patient_ref = self.database.patient_ref(patient)
        if (
            len(rows := self.execute(_first_page_query(table, STREAM_PAGE_ROWS), {"of": patient_ref}).all())
            < STREAM_PAGE_ROWS
        ):
            yield from rows
            return
        for page in self.pages(table, table.c[PATIENT] == patient_ref):
            yield from page

    def counter_value(self, counter: str) -> int:
        """Return the value of a named counter without changing it, or 0 if it has never been used."""
        return self.execute(_COUNTER, {"name": counter}).scalar() or 0

    def next_number(self, counter: str, count: int = 1) -> int:
        """Reserve `count` consecutive numbers of a named counter, and return the first. Counters start at 1."""
        addition = insert_or_add(type(self.database.backend), COUNTERS.c.value)
        self.execute(addition, {"name": counter, "value": count})
        last_number: int = self.execute(_COUNTER, {"name": counter}).scalar_one()
        return last_number - count + 1

    def load_keys(self, patients: Sequence[PatientRef]) -> None:
        """Read up to CACHED_KEYS_MAX / 4 patients' keys with one query, instead of one query at each first use.

        The first use of a store key reads that store's keys of the same patients, with one more query.
        """
        if len(self._keys) + 4 * len(patients) > CACHED_KEYS_MAX:
            self._keys.clear()
        self._announced_patients = patients
        if self.is_write:
            self._look_up_erasures(list(filter(None, patients)))
        self._load(patients)

    def require_keys(self, owners: Sequence[PatientRef]) -> None:
        """Read the owners' keys, and create the missing ones in one transaction of the key store.

        An erased patient gets no new key.
        """
        for start in range(0, len(owners), STREAM_PAGE_ROWS):
            batch = owners[start : start + STREAM_PAGE_ROWS]
            self._load(batch)
            self._look_up_erasures([patient_of(owner) for owner in batch])
            if new_owners := [
                owner for owner in batch if ("patient", owner) not in self._keys and self._may_have_key(owner)
            ]:
                self.database.keys.create(new_owners)
                self._load(new_owners)

    def find_key(self, key_id: bytes) -> Key | None:
        """Return the key with an id, or None if it has been destroyed."""
        key = self._keys.get(("id", key_id))
        if key is None and (key := self.database.keys.by_id(key_id)) is not None:
            self._cache(key)
        return key

    def retire_key(self, owner: PatientRef) -> None:
        """Schedule the destruction of a key that a store created for a patient without an account.

        An erasure destroys the key. The caller must also delete the values that the key encrypts.
        """
        self.insert_new(RETIRED_KEYS, {"owner": owner})

    def encrypt(self, patient: PatientRef | None, plaintext: bytes) -> bytes:
        """Encrypt bytes under a patient's key, which is created if necessary, or under the institution's for None.

        When an application writes the result to a retainable table, `execute` moves it to the patient's store key.
        An erased patient gets no new key, so nobody can decrypt the result.
        """
        keys = self.database.keys
        if patient is None:
            return keys.institution_key.encrypt(plaintext)
        if (key := self._keys.get(("patient", patient))) is None:
            if self._may_have_key(patient):
                key = self._cache(keys.require(patient))
            else:
                key = Key(secrets.token_bytes(KEY_ID_BYTES), secrets.token_bytes(CIPHER_KEY_BYTES))
        return key.encrypt(plaintext)

    def decrypt(self, ciphertext: bytes) -> bytes:
        """Decrypt the result of `encrypt`. Raises Refused `database.erased` or `database.damaged`."""
        if (key := self.find_key(key_id_of(ciphertext))) is None:
            raise Refused("database.erased")
        return key.decrypt(ciphertext)

    def pack(self, patient: PatientRef | None, value: object) -> bytes:
        """Encode a value as MessagePack, and encrypt it as `encrypt` does."""
        return self.encrypt(patient, msgspec.msgpack.encode(value))

    def unpack[T](self, ciphertext: bytes, kind: type[T]) -> T:
        """Decrypt and decode the result of `pack`. Raises Refused `database.erased` or `database.damaged`."""
        try:
            return codec.decode_trusted(self.decrypt(ciphertext), kind)
        except msgspec.DecodeError as error:
            raise Refused("database.damaged", f"a stored value has the wrong type: {error}") from None

    @contextmanager
    def savepoint(self) -> Iterator[Self]:
        """Undo only the block's own changes if it raises an exception."""
        direct.control(self.connection, "SAVEPOINT nested")
        saved_counts = dict(self._written_rows)
        try:
            yield self
        except BaseException:
            self._written_rows = Counter(saved_counts)
            with suppress(sa.exc.SQLAlchemyError):  # The engine may have ended the whole transaction.
                self.connection.exec_driver_sql("ROLLBACK TO SAVEPOINT nested")
                self.connection.exec_driver_sql("RELEASE SAVEPOINT nested")
            raise
        direct.control(self.connection, "RELEASE SAVEPOINT nested")

    def _may_have_key(self, owner: PatientRef) -> bool:
        """Return whether an owner is not erased, or still has a retained store."""
        return self._retained_for(patient_of(owner)) != frozenset()

    def _retained_for(self, owner: PatientRef) -> frozenset[str] | None:
        if not self._refuses_erased:
            return None
        if owner not in self._retained_stores:
            self._look_up_erasures([owner])
        return self._retained_stores[owner]

    def _look_up_erasures(self, owners: Collection[PatientRef]) -> None:
        if not self._refuses_erased or all(owner in self._retained_stores for owner in owners):
            return
        if len(self._retained_stores) > CACHED_KEYS_MAX:
            self._retained_stores.clear()
        new_owners = [owner for owner in owners if owner not in self._retained_stores]
        stores_by_owner = erased_patients.retained_stores(self, new_owners)
        self._retained_stores.update({owner: stores_by_owner.get(owner) for owner in new_owners})

    def _cache(self, key: Key) -> Key:
        if len(self._keys) >= CACHED_KEYS_MAX:
            self._keys.clear()
        self._keys["id", key.id] = key
        if key.owner:
            self._keys["patient", key.owner] = key
        if self._announced_patients and patient_of(key.owner) != key.owner:
            patients, self._announced_patients = self._announced_patients, ()
            self._load([PatientRef(patient + key.owner[HASH_BYTES:]) for patient in patients if patient])
        return key

    def _load(self, owners: Sequence[PatientRef]) -> None:
        if uncached_owners := [owner for owner in owners if ("patient", owner) not in self._keys]:
            for owner, key in self.database.keys.of_patients(uncached_owners).items():
                self._keys["patient", owner] = self._keys["id", key.id] = key


@lru_cache(CACHED_INSERTS_MAX)
def _insert(
    backend: type[Backend], table: sa.Table, updated_columns: tuple[str, ...] | None
) -> sa.Executable:
    """Return an INSERT statement that updates `updated_columns` on a conflict, or fails on one if that argument is
    None.
    """
    if updated_columns is None:
        return table.insert()
    insert = backend.insert(table)
    if not updated_columns:
        return insert.on_conflict_do_nothing().execution_options(preserve_rowcount=True)
    return insert.on_conflict_do_update(
        index_elements=list(table.primary_key), set_={name: insert.excluded[name] for name in updated_columns}
    )


@cache
def insert_or_add(backend: type[Backend], column: sa.Column[int]) -> sa.Executable:
    """Return an INSERT statement that adds its value to the column of an existing row."""
    insert = backend.insert(column.table)
    return insert.on_conflict_do_update(
        index_elements=list(column.table.primary_key),
        set_={column.name: column + insert.excluded[column.name]},
    )


@cache
def _first_page_query(table: sa.Table, row_count: int) -> sa.Executable:
    """Return the query for a patient's first rows. Building it costs more than running it."""
    is_patients = table.c[PATIENT] == sa.bindparam("of", type_=sa.LargeBinary)
    return table.select().where(is_patients).order_by(*table.primary_key).limit(row_count)


def pages_of(
    connection: sa.Connection, table: sa.Table, *conditions: sa.ColumnElement[bool]
) -> Iterator[Sequence[sa.Row[Any]]]:
    """Yield a table's matching rows in the order of its primary key, a bounded number at a time."""
    key_columns = list(table.primary_key)
    query = table.select().where(*conditions).order_by(*key_columns).limit(STREAM_PAGE_ROWS)
    rows = connection.execute(query).all()
    while rows:
        yield rows
        if len(rows) < STREAM_PAGE_ROWS:
            return
        last_key = [sa.literal(rows[-1]._mapping[column], column.type) for column in key_columns]
        rows = connection.execute(query.where(sa.tuple_(*key_columns) > sa.tuple_(*last_key))).all()
