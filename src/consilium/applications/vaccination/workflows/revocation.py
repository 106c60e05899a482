"""Keep the stored doses and the revocation lists consistent with the certificates on the ledger.

A certificate can be withdrawn or corrected by any program that has the institution's key. `catch_up` therefore
follows the ledger's events, and every reader of the store calls it first.
"""

from __future__ import annotations

from collections.abc import Collection
from functools import partial
from typing import Final

import msgspec
import sqlalchemy as sa

from consilium.appkit import LazyStore
from consilium.applications.vaccination import contract
from consilium.applications.vaccination.database import cards, doses
from consilium.applications.vaccination.database.schema import BOOKMARK
from consilium.applications.vaccination.model.dose import CertificateReference
from consilium.client import Bookmark, EventCursor, Session
from consilium.contracts.api import about_key
from consilium.database import DatabaseTransaction

SCHEMA_MODULE: Final = "consilium.applications.vaccination.database.schema"
EVENTS_PER_BATCH: Final = 500


async def catch_up(session: Session, store: LazyStore) -> None:
    """Revoke the cards and doses whose certificates have been withdrawn or corrected. Raises Refused `rpc.*`."""
    stored = await store.run(lambda transaction: transaction.execute(sa.select(BOOKMARK.c.position)).scalar())
    kinds = [contract.CHANGED.name]
    bookmark = await Bookmark.resume(session.rpc, stored)
    cursor = EventCursor(session.rpc, kinds, after=bookmark.position)
    subjects: set[bytes] = set()

    async def save() -> None:
        await _reconcile(session, store, subjects)
        subjects.clear()
        if (position := str(bookmark.at(cursor.position))) != stored:
            row = {"one": 1, "position": position}
            await store.run(lambda transaction: transaction.upsert(BOOKMARK, row), write=True)

    async for item in cursor.read():
        if len(subjects) >= EVENTS_PER_BATCH:
            await save()
        subjects.update(item.event.subjects)
    await save()


async def recheck(session: Session, store: LazyStore, references: Collection[CertificateReference]) -> bool:
    """Compare certificates with the ledger, and return whether all are valid.

    Call it after storing a row that names them, because another process may already have passed their events.
    """
    return not await _reconcile(session, store, {about_key(one.key) for one in references}) & set(references)


async def _reconcile(
    session: Session, store: LazyStore, subjects: Collection[bytes]
) -> set[CertificateReference]:
    """Revoke whatever rests on an invalid version of these certificates, and return those versions."""
    known = await store.run(partial(_references, subjects)) if subjects else set()
    invalid = set()
    for reference in known:
        state = await session.state(contract.CERTIFICATES, session.identity, reference.key)
        if state is None or state.state != "standing" or state.root != reference.root:
            invalid.add(reference)
    if invalid:
        await store.run(partial(_revoke, invalid, session.clock_ms), write=True)
    return invalid


def _references(subjects: Collection[bytes], transaction: DatabaseTransaction) -> set[CertificateReference]:
    found: set[CertificateReference] = set()
    for mark in (doses.certificate_mark(transaction.database, one) for one in subjects):
        found.update(reference for _, reference in cards.attested(transaction, mark))
        certified = (one for one in doses.of_certificate(transaction, mark) if one.state == "certified")
        found.update(one.certificate for one in certified if one.certificate)
    return found


def _revoke(invalid: Collection[CertificateReference], now_ms: int, transaction: DatabaseTransaction) -> None:
    for reference in invalid:
        mark = doses.certificate_mark(transaction.database, about_key(reference.key))
        for rid, attested in cards.attested(transaction, mark):
            if attested == reference:
                cards.revoke(transaction, mark, rid)
        for dose in doses.of_certificate(transaction, mark):
            if dose.certificate == reference and dose.state == "certified":
                revoked = msgspec.structs.replace(dose, state="revoked", changed_by="", changed_ms=now_ms)
                doses.put(transaction, revoked)
