"""The tables behind the applications' routes: staff roles, and requests that had an idempotency key."""

from __future__ import annotations

import hashlib
import secrets
from collections.abc import Collection, Iterable
from typing import TYPE_CHECKING, Final

import sqlalchemy as sa

from consilium.client.crypto import boxes
from consilium.database import DatabaseTransaction, PatientRef, StoreSchema, Unowned, patient_column
from consilium.ledger.errors import Refused

if TYPE_CHECKING:
    from alembic.operations import Operations

SHARE_BYTES: Final = 32
_ERASURE_COUNTER: Final = "routes.erasures"

SCHEMA: Final = StoreSchema("routes")
ROLES: Final = SCHEMA.table(
    "roles",
    sa.Column("practitioner", sa.LargeBinary, primary_key=True),
    sa.Column("value", sa.LargeBinary, nullable=False),
    unowned=Unowned("A row describes a member of staff.", until="the operator removes the roles"),
)
REQUESTS: Final = SCHEMA.table(
    "requests",
    sa.Column("id", sa.LargeBinary, primary_key=True),
    sa.Column("fingerprint", sa.LargeBinary, nullable=False),
    sa.Column("holder", sa.Text, nullable=False),
    sa.Column("held_until_ms", sa.BigInteger, nullable=False),
    sa.Column("seed", sa.LargeBinary),
    sa.Column("response", sa.LargeBinary),
    sa.Column("names_patients", sa.Boolean, nullable=False),
    sa.Column("is_erased", sa.Boolean, nullable=False),
    sa.Column("until_ms", sa.BigInteger, nullable=False, index=True),
    sa.Index("ix_routes_requests_erasable", "names_patients", "is_erased"),
    unowned=Unowned(
        "The key must outlast an erasure. The response needs the keys of its patients.",
        until="the idempotency key expires, after 24 hours",
    ),
)
"""The requests that had an idempotency key. A request is finished once its `seed` is null. `is_erased` means that a
patient's erasure forbids storing its response.
"""
STEPS: Final = SCHEMA.table(
    "steps",
    sa.Column("request", sa.LargeBinary, primary_key=True),
    sa.Column("step", sa.LargeBinary, primary_key=True),
    sa.Column("value", sa.LargeBinary, nullable=False),
    sa.Column("until_ms", sa.BigInteger, nullable=False, index=True),
    unowned=Unowned(
        "A row holds a transaction that the ledger publishes.",
        until="the request ends or the idempotency key expires, after 24 hours",
    ),
)
"""The outbox: the signed ledger transactions of unfinished requests."""
MENTIONS: Final = SCHEMA.table(
    "mentions",
    sa.Column("request", sa.LargeBinary, primary_key=True),
    patient_column(primary_key=True),
    sa.Column("until_ms", sa.BigInteger, nullable=False, index=True),
    sa.Column("share", sa.LargeBinary),
    retainable=False,
)
"""The patients whom each stored response names, each with a share of the response's key under their own key."""


def encrypt_response(
    transaction: DatabaseTransaction,
    request_id: bytes,
    response: bytes,
    patients: Collection[PatientRef],
    until_ms: int,
) -> bytes:
    """Encrypt a response so that the erasure of any of its patients makes every copy of it unreadable.

    A response that names no patient may still concern one, so it gets a key that every erasure destroys.
    """
    shares = {owner: secrets.token_bytes(SHARE_BYTES) for owner in patients or [_unnamed_owner(transaction)]}
    if len(shares) > 1:
        transaction.database.keys.create(shares)
    mentions = [
        {
            "request": request_id,
            "patient": owner,
            "until_ms": until_ms,
            "share": transaction.encrypt(owner, share),
        }
        for owner, share in shares.items()
    ]
    transaction.upsert(MENTIONS, mentions)
    return transaction.encrypt(None, boxes.lock(_key_from(shares.values()), response))


def decrypt_response(transaction: DatabaseTransaction, request_id: bytes, ciphertext: bytes) -> bytes | None:
    """Decrypt the result of `encrypt_response`, or return None if one of its patients has been erased."""
    query = sa.select(MENTIONS.c.share).where(MENTIONS.c.request == request_id)
    shares = [transaction.decrypt(share) for share in transaction.execute(query).scalars().all()]
    locked_response = transaction.decrypt(ciphertext)
    try:
        return boxes.unlock(_key_from(shares), locked_response)
    except Refused:  # A restore leaves out the shares of erased patients.
        return None


def _key_from(shares: Iterable[bytes]) -> bytes:
    return hashlib.sha256(b"".join(sorted(shares))).digest()


def _unnamed_owner(transaction: DatabaseTransaction) -> PatientRef:
    """Return the owner of the responses that name no patient. Each erasure replaces this owner."""
    erasure_count = transaction.next_number(_ERASURE_COUNTER, 0)
    return PatientRef(transaction.database.lookup("routes.unnamed", erasure_count))


@SCHEMA.migration
def _encrypt_responses_for_patients(operations: Operations, transaction: DatabaseTransaction) -> None:
    operations.add_column(MENTIONS.name, sa.Column("share", sa.LargeBinary))
    answered_query = sa.select(REQUESTS.c.id).where(REQUESTS.c.response.is_not(None))
    transaction.execute(MENTIONS.delete().where(MENTIONS.c.request.not_in(answered_query)))
    for request_id in transaction.execute(answered_query).scalars().all():
        is_request = REQUESTS.c.id == request_id
        row = transaction.execute(REQUESTS.select().where(is_request)).one()
        patient_query = sa.select(MENTIONS.c.patient).where(MENTIONS.c.request == request_id)
        patients = transaction.execute(patient_query).scalars().all()
        response = encrypt_response(
            transaction, request_id, transaction.decrypt(row.response), patients, row.until_ms
        )
        transaction.execute(REQUESTS.update().where(is_request).values(response=response))


@SCHEMA.before_erasure
def _delete_responses(transaction: DatabaseTransaction, patient: bytes) -> None:
    """Delete every response that may be about the patient. The keys remain, so that a retry has no second effect."""
    patient_ref = transaction.database.patient_ref(patient)
    mentioning_requests = sa.select(MENTIONS.c.request).where(MENTIONS.c.patient == patient_ref)
    erase_statement = REQUESTS.update().values(response=None, is_erased=True)
    transaction.execute(erase_statement.where(REQUESTS.c.id.in_(mentioning_requests)))
    transaction.execute(
        erase_statement.where(REQUESTS.c.names_patients == sa.false(), REQUESTS.c.is_erased == sa.false())
    )
    unnamed_owner = _unnamed_owner(transaction)
    transaction.execute(MENTIONS.delete().where(MENTIONS.c.patient == unnamed_owner))
    if transaction.database.keys.of_patient(unnamed_owner) is not None:
        transaction.retire_key(unnamed_owner)
        transaction.next_number(_ERASURE_COUNTER)
