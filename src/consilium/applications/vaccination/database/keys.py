"""The institution's ES256 keys for health cards. One key signs, and retired keys remain for verification."""

from __future__ import annotations

from collections.abc import Collection
from typing import Any, NamedTuple

import sqlalchemy as sa
from joserfc.jwk import ECKey

from consilium.applications.vaccination.database.schema import KEYS, RIDS
from consilium.applications.vaccination.errors import UNKNOWN_KEY
from consilium.applications.vaccination.formats.health_cards.trust import PublicKey, RevocationList
from consilium.database import DatabaseTransaction


class PublishedKey(NamedTuple):
    """A key of the institution's key set."""

    public: PublicKey
    created_ms: int
    is_current: bool


def published(transaction: DatabaseTransaction) -> list[PublishedKey]:
    """Return the key set, the newest key first."""
    rows = transaction.execute(KEYS.select().order_by(KEYS.c.number.desc())).all()
    return [
        PublishedKey(
            PublicKey(row.kid, row.x, row.y, row.crl_version), row.created_ms, row.private is not None
        )
        for row in rows
    ]


def signing_key(transaction: DatabaseTransaction, now_ms: int) -> ECKey:
    """Return the private key, and create it on first use. The caller must pass a write transaction."""
    stored_key = transaction.execute(sa.select(KEYS.c.private).where(KEYS.c.private.is_not(None))).scalar()
    if stored_key is None:
        return rotate(transaction, now_ms)
    return ECKey.import_key(transaction.unpack(stored_key, dict[str, Any]))


def rotate(transaction: DatabaseTransaction, now_ms: int) -> ECKey:
    """Create a signing key, and delete the private part of the previous one."""
    key = ECKey.generate_key("P-256")
    jwk = key.as_dict(private=True)
    transaction.execute(KEYS.update().where(KEYS.c.private.is_not(None)).values(private=None))
    row = {
        "kid": key.thumbprint(),
        "number": transaction.next_number("vaccination.keys"),
        "created_ms": now_ms,
        "x": jwk["x"],
        "y": jwk["y"],
        "private": transaction.pack(None, jwk),
        "crl_version": 1,
    }
    transaction.insert(KEYS, row)
    return key


def remove(transaction: DatabaseTransaction, key_id: str) -> None:
    """Remove a key from the key set, which invalidates all of its cards. Raises `vaccination.unknown_key`."""
    if not transaction.execute(KEYS.delete().where(KEYS.c.kid == key_id)).rowcount:
        raise UNKNOWN_KEY(key_id[:60])


def revocation_list(transaction: DatabaseTransaction, key_id: str) -> RevocationList:
    """Return a key's revocation list. Raises `vaccination.unknown_key`."""
    version = next(
        (key.public.crl_version for key in published(transaction) if key.public.kid == key_id), None
    )
    if version is None:
        raise UNKNOWN_KEY(key_id[:60])
    revoked_query = sa.select(RIDS.c.rid).where(RIDS.c.kid == key_id, RIDS.c.is_revoked)
    return RevocationList(key_id, "rid", version, sorted(transaction.execute(revoked_query).scalars()))


def revoked_among(transaction: DatabaseTransaction, revocation_ids: Collection[str]) -> dict[str, list[str]]:
    """Return those of the revocation ids that are revoked, grouped by the id of their key."""
    revoked_ids_by_key: dict[str, list[str]] = {}
    for revocation_id in revocation_ids:
        row = transaction.execute(RIDS.select().where(RIDS.c.rid == revocation_id)).first()
        if row is not None and row.is_revoked:
            revoked_ids_by_key.setdefault(row.kid, []).append(row.rid)
    return revoked_ids_by_key
