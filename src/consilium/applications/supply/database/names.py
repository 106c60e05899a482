"""The names of products and of suppliers outside the network, by GTIN or GLN."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from consilium.applications.supply.database.schema import NAMES
from consilium.applications.supply.database.unit_of_work import KEYS_PER_QUERY
from consilium.database import DatabaseTransaction


def save(transaction: DatabaseTransaction, names_by_code: Mapping[str, str], replace: bool) -> None:
    """Store names by GTIN or GLN. An existing name is overwritten only if `replace` is true."""
    rows = [
        {"code": transaction.database.lookup("supply.name", code), "name": transaction.pack(None, name)}
        for code, name in names_by_code.items()
    ]
    if replace:
        transaction.upsert(NAMES, rows)
    else:
        transaction.insert_new(NAMES, rows)


def find(transaction: DatabaseTransaction, codes: Iterable[str]) -> dict[str, str]:
    """Return the name of each code that has one."""
    codes_by_hash = {transaction.database.lookup("supply.name", code): code for code in codes}
    hashes = list(codes_by_hash)
    names_by_code: dict[str, str] = {}
    for start in range(0, len(hashes), KEYS_PER_QUERY):
        query = NAMES.select().where(NAMES.c.code.in_(hashes[start : start + KEYS_PER_QUERY]))
        names_by_code |= {
            codes_by_hash[row.code]: transaction.unpack(row.name, str) for row in transaction.execute(query)
        }
    return names_by_code
