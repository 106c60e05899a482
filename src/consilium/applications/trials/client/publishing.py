"""Publish a sponsor's consent forms, registrations, reports and eligibility criteria. Each type is published as
versions of one named document, such as `trials.form`.
"""

from __future__ import annotations

from functools import partial
from typing import Final, Literal

from consilium.appkit import CONFLICT
from consilium.client import CertifiedState, Session, published_documents as acts
from consilium.contracts.api import MediaType, documents
from consilium.ledger.api import StateReader

Kind = Literal["call", "form", "registration", "report"]
PROTOCOL: Final = "trials.protocol"


async def publish(session: Session, document_kind: Kind, content: bytes, media_type: MediaType) -> bytes:
    """Publish a file, unless it equals the latest version, and return its digest. Raises `documents.*` errors."""
    attempt = partial(_publish, session, f"trials.{document_kind}", content, media_type)
    return await CONFLICT.call(attempt, "documents.not_newer")


async def _publish(session: Session, document_name: str, content: bytes, media_type: MediaType) -> bytes:
    publisher = session.identity
    digest, version = await CertifiedState(session.rpc).judge(
        partial(_newest, publisher=publisher, document_name=document_name)
    )
    if (
        version
        and documents.document_digest(publisher, document_name, version, media_type, content) == digest
    ):
        return digest
    new_digest, transaction = await acts.publish(session, content, document_name, version + 1, media_type)
    await session.rpc.wait(transaction.id, certified=True)
    return new_digest


def protocol_digest(sponsor_id: bytes, version: int, media_type: MediaType, content: bytes) -> bytes:
    """Return the 32-byte digest that an unpublished protocol will have if it is published."""
    return documents.document_digest(sponsor_id, PROTOCOL, version, media_type, content)


def _newest(state: StateReader, publisher: bytes, document_name: str) -> tuple[bytes, int]:
    digests = [
        latest.document for latest in documents.newest_of(state, publisher) if latest.name == document_name
    ]
    return (digests[0], documents.about(state, digests[0]).version) if digests else (b"", 0)
