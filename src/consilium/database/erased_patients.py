"""The list of erased patients, against which a write transaction checks the owner of each row that it stores.

An erasure adds its patient in the transaction that deletes their rows, and the database has one writer at a time. A
late write therefore either commits first and is deleted, or finds the patient in the list.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Final, NamedTuple
from weakref import WeakKeyDictionary

import sqlalchemy as sa
from sqlalchemy.sql import visitors

from consilium.database.keys import HASH_BYTES, PatientRef
from consilium.database.schema import ERASURES, PATIENT, StoreSchema, Unowned
from consilium.database.transaction_port import DatabaseKeys, TransactionPort, Values
from consilium.ledger.errors import Refused

ACCOUNT_BYTES: Final = 16
OWNERS_PER_QUERY: Final = 500

SCHEMA: Final = StoreSchema("erased")
OWNERS: Final = SCHEMA.table(
    "owners",
    sa.Column("erasure", sa.LargeBinary, primary_key=True),
    sa.Column("owner", sa.LargeBinary, nullable=False, index=True),
    sa.Column("retained", sa.LargeBinary),
    cache="A restore repeats the later erasures.",
    unowned=Unowned(
        "A keyed hash refuses later writes for an erased patient.", until="the database is deleted"
    ),
)
"""A row for each row of ERASURES, and for each erased row through which other rows find their patient.

`owner` is a keyed hash of the patient column's value. `retained` holds the encrypted names of the retained stores.
"""

_BY_OWNERS: Final = sa.select(OWNERS.c.owner, OWNERS.c.retained).where(
    OWNERS.c.owner.in_(sa.bindparam("owners", expanding=True, type_=sa.LargeBinary))
)
_UNLISTED: Final = ERASURES.select().where(~sa.exists().where(OWNERS.c.erasure == ERASURES.c.mark))


class _Parameters(NamedTuple):
    """The names of a statement's parameters that may hold a row's owner, and the owners that it may contain itself."""

    names: frozenset[str]
    literals: frozenset[PatientRef]


_parameters_by_statement: Final[WeakKeyDictionary[sa.UpdateBase, _Parameters]] = WeakKeyDictionary()


def add(transaction: TransactionPort, erasure: bytes, patient: bytes, retained: Sequence[str]) -> None:
    """List a patient. `erasure` is the key of their row in ERASURES, and `retained` names the retained stores."""
    database = transaction.database
    row = {
        "erasure": erasure,
        "owner": _hash(database, database.patient_ref(patient)),
        "retained": transaction.pack(None, retained) if retained else None,
    }
    transaction.insert_new(OWNERS, row)


def add_parents(transaction: TransactionPort, keys: Iterable[bytes]) -> None:
    """List the keys of erased rows, so that no table admits a row that has such a key as its patient."""
    hashes = [_hash(transaction.database, key) for key in keys]
    transaction.insert_new(OWNERS, [{"erasure": owner, "owner": owner, "retained": None} for owner in hashes])


def retained_stores(
    transaction: TransactionPort, owners: Sequence[PatientRef]
) -> dict[PatientRef, frozenset[str]]:
    """Return the erased ones of these owners, each with the stores that all of their erasures have retained."""
    stores_by_owner: dict[PatientRef, frozenset[str]] = {}
    for start in range(0, len(owners), OWNERS_PER_QUERY):
        owners_by_hash = {
            _hash(transaction.database, owner): owner for owner in owners[start : start + OWNERS_PER_QUERY]
        }
        for row in transaction.execute(_BY_OWNERS, {"owners": list(owners_by_hash)}).all():
            owner = owners_by_hash[row.owner]
            stores = frozenset(() if row.retained is None else transaction.unpack(row.retained, list[str]))
            stores_by_owner[owner] = stores & stores_by_owner.get(owner, stores)
    return stores_by_owner


def is_complete(transaction: TransactionPort) -> bool:
    """Return whether the list has every erased patient. An earlier release did not keep the list."""
    return transaction.execute(_UNLISTED.limit(1)).first() is None


@SCHEMA.after_restore
def _add_restored(transaction: TransactionPort, has_journal: bool) -> list[str]:
    add_unlisted(transaction)
    return []


def add_unlisted(transaction: TransactionPort) -> None:
    """List the patients who have only a row in ERASURES."""
    for row in transaction.execute(_UNLISTED).all():
        try:
            entry = transaction.decrypt(row.account)
        except Refused as refusal:
            # `database check` reports a damaged value, and a process with the current wallet adds the other kind.
            if refusal.code not in ("database.damaged", "database.erased", "database.wallet_outdated"):
                raise
        else:
            add(transaction, row.mark, entry[:ACCOUNT_BYTES], entry[ACCOUNT_BYTES:].decode().split())


def owners_in(
    transaction: TransactionPort, statement: sa.UpdateBase, values: Values | None
) -> Collection[PatientRef]:
    """Return the values that an INSERT or UPDATE statement may write to the patient column."""
    if isinstance(statement, sa.Insert) and statement.select is not None:
        return _selected_owners(transaction, statement, statement.select, values)
    if (parameters := _parameters_by_statement.get(statement)) is None:
        parameters = _parameters_by_statement[statement] = _parameters_of(statement)
    rows = [values] if isinstance(values, Mapping) else values or ()
    return parameters.literals.union(
        PatientRef(owner)
        for name in parameters.names
        for row in rows
        if isinstance(owner := row.get(name), bytes)
    )


def _selected_owners(
    transaction: TransactionPort, statement: sa.Insert, source: sa.SelectBase, values: Values | None
) -> set[PatientRef]:
    """Return the owners that an INSERT would copy from its SELECT."""
    # SQLAlchemy has no public accessor for the names that `from_select` receives.
    names = list(statement._select_names or ())
    if PATIENT not in names:
        return set()
    column = source.subquery().c[names.index(PATIENT)]
    query = sa.select(column).where(column.is_not(None)).distinct()
    rows = [values] if values is None or isinstance(values, Mapping) else values
    return {PatientRef(bytes(owner)) for row in rows for owner in transaction.execute(query, row).scalars()}


def _parameters_of(statement: sa.UpdateBase) -> _Parameters:
    # SQLAlchemy has no public accessor for the arguments of `values`.
    rows = [getattr(statement, "_values", None) or {}]
    for listed_rows in getattr(statement, "_multi_values", ()):
        rows += [
            row if isinstance(row, Mapping) else dict(zip(statement.table.c, row, strict=False))
            for row in listed_rows
        ]
    names, literals = {PATIENT}, set()
    for value in (value for row in rows for key, value in row.items() if getattr(key, "key", key) == PATIENT):
        for element in visitors.iterate(value) if isinstance(value, sa.ClauseElement) else [value]:
            if isinstance(element, sa.BindParameter):
                names.add(element.key)
            literal = element.value if isinstance(element, sa.BindParameter) else element
            if isinstance(literal, bytes) and len(literal) == HASH_BYTES:
                literals.add(PatientRef(literal))
    return _Parameters(frozenset(names), frozenset(literals))


def _hash(database: DatabaseKeys, owner: bytes) -> bytes:
    return database.lookup("erased owner", owner)
