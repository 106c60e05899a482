"""The names of products and of suppliers outside the network, by GTIN or GLN."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from consilium.applications.supply.database.schema import NAMES
from consilium.applications.supply.database.unit_of_work import KEYS_PER_QUERY
from consilium.database import DatabaseTransaction


def save(transaction: DatabaseTransaction, by_code: Mapping[str, str], replace: bool) -> None:
    """Store names. Unless `replace`, a code that has a name keeps it."""
    rows = [
        {"code": transaction.database.lookup("supply.name", code), "name": transaction.pack(None, name)}
        for code, name in by_code.items()
    ]
    if replace:
        transaction.upsert(NAMES, rows)
    else:
        transaction.insert_new(NAMES, rows)


def find(transaction: DatabaseTransaction, codes: Iterable[str]) -> dict[str, str]:
    """Return the name of each code that has one."""
    by_hash = {transaction.database.lookup("supply.name", code): code for code in codes}
    hashes = list(by_hash)
    found: dict[str, str] = {}
    for start in range(0, len(hashes), KEYS_PER_QUERY):
        query = NAMES.select().where(NAMES.c.code.in_(hashes[start : start + KEYS_PER_QUERY]))
        found |= {by_hash[row.code]: transaction.unpack(row.name, str) for row in transaction.execute(query)}
    return found
