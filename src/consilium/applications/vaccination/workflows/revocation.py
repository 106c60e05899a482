"""Keep the stored doses and the revocation lists consistent with the certificates on the ledger.

A certificate can be withdrawn or corrected by any program that has the institution's key. `catch_up` therefore
follows the ledger's events, and every reader of the store calls it first. A certificate that cannot be revoked
here becomes a failed item of the job `vaccination.revocations`, and affects only its own cards.
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from functools import partial
from typing import Final

import msgspec
import sqlalchemy as sa

from consilium.appkit import JobContext, JobItems, LazyStore
from consilium.applications.vaccination import contract
from consilium.applications.vaccination.database import cards, doses
from consilium.applications.vaccination.database.schema import BOOKMARK
from consilium.applications.vaccination.model.dose import CertificateReference
from consilium.client import Bookmark, EventCursor, Session
from consilium.contracts.api import about_key
from consilium.database import DatabaseTransaction

SCHEMA_MODULE: Final = "consilium.applications.vaccination.database.schema"
EVENTS_PER_BATCH: Final = 500
JOB: Final = "revocations"
INTERVAL_S: Final = 60.0


async def catch_up(context: JobContext) -> bool:
    """Revoke the cards and doses whose certificates have been withdrawn or corrected.

    Return False if that has failed for some certificate. Raises Refused during an outage.
    """
    session, store = context.session, LazyStore(context.database, SCHEMA_MODULE)
    work = JobItems(context, f"vaccination.{JOB}").in_batches(partial(_reconcile, session, store))
    await work.retry_due()
    saved_position = await store.run(
        lambda transaction: transaction.execute(sa.select(BOOKMARK.c.position)).scalar()
    )
    event_kinds = [contract.CHANGED.name]
    bookmark = await Bookmark.resume(session.rpc, saved_position)
    cursor = EventCursor(session.rpc, event_kinds, after=bookmark.position)
    subjects: set[bytes] = set()

    async def save() -> None:
        await work.add([(subject, None) for subject in sorted(subjects)])
        subjects.clear()
        if (position := str(bookmark.at(cursor.position))) != saved_position:
            row = {"one": 1, "position": position}
            await store.run(lambda transaction: transaction.upsert(BOOKMARK, row), write=True)

    async for ledger_event in cursor.read():
        if len(subjects) >= EVENTS_PER_BATCH:
            await save()
        subjects.update(ledger_event.event.subjects)
    await save()
    return not await work.has_failures()


async def recheck(session: Session, store: LazyStore, references: Collection[CertificateReference]) -> bool:
    """Check certificates against the ledger, revoke the invalid ones locally, and return whether all are valid.

    Call this after storing a row that refers to them, because another process may already have consumed their events.
    """
    return not await _reconcile(session, store, {about_key(reference.key) for reference in references}) & set(
        references
    )


async def _reconcile(
    session: Session, store: LazyStore, subjects: Collection[bytes]
) -> set[CertificateReference]:
    """Revoke the cards and doses that refer to an invalid version of these certificates. Return those versions."""
    if not subjects:
        return set()
    # The cards have a transaction of their own, so that a bad dose cannot keep a card off the public list.
    return await _revoke_invalid(
        session, store, partial(_card_references, subjects), _revoke_cards
    ) | await _revoke_invalid(
        session, store, partial(_dose_references, subjects), partial(_revoke_doses, session.clock_ms)
    )


async def _revoke_invalid(
    session: Session,
    store: LazyStore,
    find_references: Callable[[DatabaseTransaction], set[CertificateReference]],
    revoke: Callable[[Collection[CertificateReference], DatabaseTransaction], None],
) -> set[CertificateReference]:
    references = await store.run(find_references)
    invalid_references = set()
    for reference in references:
        ledger_certificate = await session.state(contract.CERTIFICATES, session.identity, reference.key)
        if (
            ledger_certificate is None
            or ledger_certificate.state != "standing"
            or ledger_certificate.root != reference.root
        ):
            invalid_references.add(reference)
    if invalid_references:
        await store.run(partial(revoke, invalid_references), write=True)
    return invalid_references


def _card_references(
    subjects: Collection[bytes], transaction: DatabaseTransaction
) -> set[CertificateReference]:
    return {
        reference
        for subject in subjects
        for _, reference in cards.attested(
            transaction, doses.certificate_lookup_key(transaction.database, subject)
        )
    }


def _dose_references(
    subjects: Collection[bytes], transaction: DatabaseTransaction
) -> set[CertificateReference]:
    return {
        dose.certificate
        for subject in subjects
        for dose in doses.of_certificate(
            transaction, doses.certificate_lookup_key(transaction.database, subject)
        )
        if dose.state == "certified" and dose.certificate
    }


def _revoke_cards(
    invalid_references: Collection[CertificateReference], transaction: DatabaseTransaction
) -> None:
    for reference in invalid_references:
        blind_index = doses.certificate_lookup_key(transaction.database, about_key(reference.key))
        for revocation_id, card_reference in cards.attested(transaction, blind_index):
            if card_reference == reference:
                cards.revoke(transaction, blind_index, revocation_id)


def _revoke_doses(
    now_ms: int, invalid_references: Collection[CertificateReference], transaction: DatabaseTransaction
) -> None:
    for reference in invalid_references:
        blind_index = doses.certificate_lookup_key(transaction.database, about_key(reference.key))
        for dose in doses.of_certificate(transaction, blind_index):
            if dose.certificate == reference and dose.state == "certified":
                revoked_dose = msgspec.structs.replace(
                    dose, state="revoked", changed_by="", changed_ms=now_ms
                )
                doses.put(transaction, revoked_dose)
