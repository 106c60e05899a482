"""Encrypt an application's retainable rows under a key for each patient and store.

The claims application encrypts a claim with `pack(patient, …)`, which does not know the table. When the application
writes the row, the transaction moves that value to the patient's *store key* for `claims`. An erasure can then destroy
the patient's own key, although a retention rule keeps the claim.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any, Final, NamedTuple, cast
from weakref import WeakKeyDictionary

import sqlalchemy as sa
from sqlalchemy.sql import visitors

from consilium.database.keys import Key, PatientRef, is_ciphertext, key_id_of
from consilium.database.transaction_port import TransactionPort, Values
from consilium.ledger.errors import Refused


class _Parameters(NamedTuple):
    """The names of the parameters in a statement's WHERE clause, and the ciphertexts that its other parameters hold."""

    compared_names: frozenset[str]
    ciphertexts: list[bytes]


_parameters_by_statement: Final[WeakKeyDictionary[sa.UpdateBase, _Parameters]] = WeakKeyDictionary()


def store_of(table: sa.Table) -> str | None:
    """Return the store whose keys encrypt a table's rows, or None if the patients' own keys do."""
    store: str | None = table.info.get("store_key")
    return store


def with_store_keys(
    transaction: TransactionPort, store: str, statement: sa.UpdateBase, values: Values | None
) -> tuple[sa.UpdateBase, Values | None]:
    """Return an INSERT or UPDATE statement and its values, with each written ciphertext under the store's key."""
    if (parameters := _parameters_by_statement.get(statement)) is None:
        parameters = _parameters_by_statement[statement] = _parameters_of(statement)
    compared_names = parameters.compared_names
    rows = [values] if isinstance(values, Mapping) else values or ()
    written_values = [value for row in rows for name, value in row.items() if name not in compared_names]
    replacements = reencrypt(transaction, store, [*parameters.ciphertexts, *written_values])
    if not replacements:
        return statement, values
    new_rows = [
        {
            name: replacements.get(value, value)
            if type(value) is bytes and name not in compared_names
            else value
            for name, value in row.items()
        }
        for row in rows
    ]
    if parameters.ciphertexts:
        statement = _with_replaced_literals(statement, compared_names, replacements)
    return statement, new_rows[0] if isinstance(values, Mapping) else new_rows or values


def reencrypt(transaction: TransactionPort, store: str, values: Iterable[object]) -> dict[bytes, bytes]:
    """Return a ciphertext under the store's key for each value that another key of the same patient encrypts."""
    keys = transaction.database.keys
    moves: dict[bytes, tuple[Key, PatientRef]] = {}
    for value in filter(is_ciphertext, values):
        key = transaction.find_key(key_id_of(value))
        if key is not None and (owner := keys.owner_in(store, key.owner)) != key.owner:
            moves[value] = key, owner
    if len(owners := {owner for _, owner in moves.values()}) > 1:
        transaction.require_keys(list(owners))
    replacements = {}
    for value, (key, owner) in moves.items():
        try:
            replacements[value] = transaction.encrypt(owner, key.decrypt(value))
        except Refused as refusal:
            if refusal.code != "database.damaged":  # `database check` reports a damaged value.
                raise
    return replacements


def _parameters_of(statement: sa.UpdateBase) -> _Parameters:
    condition = statement.whereclause if isinstance(statement, sa.Update) else None
    compared_names = frozenset(parameter.key for parameter in _bound_parameters(condition))
    ciphertexts = [
        parameter.value
        for parameter in _bound_parameters(statement)
        if parameter.key not in compared_names and is_ciphertext(parameter.value)
    ]
    return _Parameters(compared_names, ciphertexts)


def _bound_parameters(clause: sa.ClauseElement | None) -> list[sa.BindParameter[Any]]:
    return [element for element in visitors.iterate(clause) if isinstance(element, sa.BindParameter)]


def _with_replaced_literals(
    statement: sa.UpdateBase, compared_names: frozenset[str], replacements: Mapping[bytes, bytes]
) -> sa.UpdateBase:
    """Return a copy of a statement such as `update().values(note=ciphertext)` with other ciphertexts."""

    def replace(element: Any, **_: Any) -> Any:
        if not isinstance(element, sa.BindParameter):
            return None
        if element.key in compared_names or not is_ciphertext(element.value):
            return element
        return sa.literal(replacements.get(element.value, element.value), sa.LargeBinary)

    return cast("sa.UpdateBase", visitors.replacement_traverse(statement, {}, replace))
