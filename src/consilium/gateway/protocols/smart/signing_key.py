"""The RSA key with which all of an institution's gateways sign ID tokens."""

from __future__ import annotations

from typing import Any, Final

from joserfc.jwk import RSAKey

from consilium.database import Database, DatabaseTransaction
from consilium.gateway.protocols.smart.schema import SCHEMA, SIGNING_KEYS
from consilium.gateway.shared.state import rows

SIGNING_BITS: Final = 2_048
ID_TOKENS: Final = "id tokens"


def load_signing_key(database: Database) -> RSAKey:
    """Return the key, and generate it if no gateway has done so. This blocks."""
    database.prepare(SCHEMA)
    if (key := _load_stored_key(database)) is not None:
        return key
    new_key = RSAKey.generate_key(SIGNING_BITS, auto_kid=True)
    with database.write() as transaction:
        return _load_stored_key(database) or save_signing_key(transaction, new_key)


def replace_signing_key(database: Database) -> RSAKey:
    """Generate and store a new key, which each gateway uses after its next start. This blocks."""
    database.prepare(SCHEMA)
    new_key = RSAKey.generate_key(SIGNING_BITS, auto_kid=True)
    with database.write() as transaction:
        return save_signing_key(transaction, new_key)


def save_signing_key(transaction: DatabaseTransaction, key: RSAKey) -> RSAKey:
    """Store a key in place of the current one, and return it."""
    packed_key = transaction.pack(None, key.as_dict(private=True))
    transaction.upsert(SIGNING_KEYS, {"purpose": ID_TOKENS, "value": packed_key})
    return key


def _load_stored_key(database: Database) -> RSAKey | None:
    with database.read() as transaction:
        row = rows.first(transaction, SIGNING_KEYS, SIGNING_KEYS.c.purpose == ID_TOKENS)
        return None if row is None else RSAKey.import_key(transaction.unpack(row.value, dict[str, Any]))
