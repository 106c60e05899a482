"""The stored drafts. All functions block."""

from __future__ import annotations

from typing import Final

import sqlalchemy as sa
from msgspec.structs import replace

from consilium.applications.prescription.database.schema import DRAFTS
from consilium.applications.prescription.model import slip as slips
from consilium.applications.prescription.model.draft import Draft
from consilium.contracts.api import DAY_MS
from consilium.database import DatabaseTransaction

WAITING_MAX: Final = 200
"""The maximum number of drafts that can await one prescriber's signature."""
SWEPT_MAX: Final = 1_000
KEPT_AFTER_EXPIRY_MS: Final = 30 * DAY_MS


def get(transaction: DatabaseTransaction, task_id: str) -> Draft | None:
    """Return the draft with a Task's id, or None."""
    return next(iter(_select(transaction, 1, DRAFTS.c.key == _key(transaction, task_id))), None)


def put(transaction: DatabaseTransaction, draft: Draft) -> None:
    """Save a draft. It is encrypted under its patient's key if the patient's account is known."""
    patient_ref = None if draft.patient is None else transaction.database.patient_ref(draft.patient)
    row = {
        "key": _key(transaction, draft.id),
        "patient": patient_ref,
        "waits_for": _prescriber_hash(transaction, draft.text.doctor) if draft.state == "draft" else None,
        "until_ms": draft.until_ms,
        "draft": transaction.pack(patient_ref, draft),
    }
    transaction.upsert(DRAFTS, row)


def waiting_for(transaction: DatabaseTransaction, prescriber_id: bytes, now_ms: int) -> list[Draft]:
    """Return a prescriber's unsigned drafts, oldest first."""
    is_waiting = DRAFTS.c.waits_for == _prescriber_hash(transaction, prescriber_id)
    return _select(transaction, WAITING_MAX, is_waiting, DRAFTS.c.until_ms > now_ms)


def sweep(transaction: DatabaseTransaction, now_ms: int) -> None:
    """Delete expired drafts.

    If a draft was issued, keep only its slip's read-only view until the prescription has expired too.
    """
    for draft in _select(transaction, SWEPT_MAX, DRAFTS.c.until_ms <= now_ms):
        until_ms = draft.text.limits.until_ms + KEPT_AFTER_EXPIRY_MS
        if draft.state == "issued" and now_ms < until_ms:
            put(transaction, replace(draft, code=slips.read(draft.code).view.code, until_ms=until_ms))
        else:
            transaction.execute(DRAFTS.delete().where(DRAFTS.c.key == _key(transaction, draft.id)))


def _select(transaction: DatabaseTransaction, limit: int, *conditions: sa.ColumnElement[bool]) -> list[Draft]:
    query = sa.select(DRAFTS.c.draft).where(*conditions).order_by(DRAFTS.c.until_ms).limit(limit)
    return [
        transaction.unpack(packed_draft, Draft) for packed_draft in transaction.execute(query).scalars().all()
    ]


def _key(transaction: DatabaseTransaction, task_id: str) -> bytes:
    return transaction.database.lookup("prescription.draft", task_id)


def _prescriber_hash(transaction: DatabaseTransaction, prescriber_id: bytes) -> bytes:
    return transaction.database.lookup("prescription.prescriber", prescriber_id)
