"""What a sponsor publishes of its trials: forms of consent, registrations, reports, whom it looks for. Each kind has
one name, and versions."""

from __future__ import annotations

from functools import partial
from typing import Final, Literal

from consilium.appkit import CONFLICT
from consilium.client import CertifiedState, Session, published_documents as acts
from consilium.contracts.api import MediaType, documents
from consilium.ledger.api import StateReader

Kind = Literal["call", "form", "registration", "report"]
PROTOCOL: Final = "trials.protocol"


async def publish(session: Session, kind: Kind, content: bytes, media_type: MediaType) -> bytes:
    """The digest of a published file (32 bytes). What was published last is not published again. Raises Refused
    `documents.*`."""
    attempt = partial(_publish, session, f"trials.{kind}", content, media_type)
    return await CONFLICT.call(attempt, "documents.not_newer")


async def _publish(session: Session, name: str, content: bytes, media_type: MediaType) -> bytes:
    publisher = session.identity
    digest, version = await CertifiedState(session.rpc).judge(
        partial(_newest, publisher=publisher, name=name)
    )
    if version and documents.document_digest(publisher, name, version, media_type, content) == digest:
        return digest
    made, done = await acts.publish(session, content, name, version + 1, media_type)
    await session.rpc.wait(done.id, certified=True)
    return made


def protocol_digest(sponsor: bytes, version: int, media_type: MediaType, content: bytes) -> bytes:
    """What stands for a protocol that nobody has published (32 bytes): the digest that it has once somebody does."""
    return documents.document_digest(sponsor, PROTOCOL, version, media_type, content)


def _newest(state: StateReader, publisher: bytes, name: str) -> tuple[bytes, int]:
    found = [one.document for one in documents.newest_of(state, publisher) if one.name == name]
    return (found[0], documents.about(state, found[0]).version) if found else (b"", 0)
