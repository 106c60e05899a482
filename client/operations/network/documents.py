"""What institutions publish for everybody: protocols of trials, price lists, forms, recalls.

Every node of the network has the bytes and serves them to whoever asks, without a token. So never publish anything of a
patient: a document can be withdrawn, but not taken back from who has it.
"""

from __future__ import annotations

from dataclasses import dataclass
from functools import partial

from consilium.client.certified_state import CertifiedState, Source
from consilium.client.operations.network.history import in_parts
from consilium.client.rpc import Committed, RpcClient
from consilium.client.session import Session, slices
from consilium.contracts import registry
from consilium.contracts.network import adoption, documents
from consilium.contracts.network.adoption import Adopt, Adopted, Counted
from consilium.contracts.network.documents import (
    DOCUMENT_BYTES_MAX,
    Document,
    MediaType,
    Publish,
    Supply,
    Withdraw,
)
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.ledger.execution import RESULT_BYTES_MAX


@dataclass(frozen=True, slots=True)
class Published:
    """What the ledger says of a document, and its digest (32 bytes), by which everybody names it."""

    digest: bytes
    about: Document


async def publish(
    session: Session, content: bytes, name: str, version: int, media_type: MediaType
) -> tuple[bytes, Committed]:
    """Publish a file as this institution. `version` is higher than that of the newest under this name. Returns the
    digest (32 bytes).

    What broke off is published by the same call again. Raises Refused `documents.*`, `codec.*` (name, version, type).
    """
    if not 0 < len(content) <= DOCUMENT_BYTES_MAX:
        raise Refused("documents.bad_size", f"{len(content)} bytes; the limit is {DOCUMENT_BYTES_MAX}")
    digest = documents.document_digest(session.identity, name, version, media_type, content)
    # What would be refused at the end is refused before anything is sent: a bad name, an old version.
    last = registry.operation("documents.publish", Publish(digest, name, version, media_type, len(content)))
    pieces = [
        registry.operation("documents.supply", Supply(digest, number, piece))
        for number, piece in enumerate(documents.cut(content))
    ]
    await CertifiedState(session.rpc).judge(
        partial(
            documents.require_next, publisher=session.identity, document=digest, name=name, version=version
        )
    )
    *before, end = slices([*pieces, last])
    for operations in before:
        await session.submit(operations)
    return digest, await session.submit(end)


async def withdraw(session: Session, digest: bytes) -> Committed:
    """Withdraw a document of this institution: nodes stop serving it. Raises Refused `documents.unknown`."""
    return await session.act("documents.withdraw", Withdraw(digest))


async def find(source: Source, publisher: bytes | None = None, name: str | None = None) -> list[Published]:
    """The newest version of each document, withdrawn ones too: of one institution, or of all; under one name, or under
    any. The version before is `about.replaces`. `source` is an `RpcClient`."""
    state = CertifiedState(source)
    publishers = [publisher] if publisher else await state.judge(documents.publishers)
    listed = await in_parts(publishers, lambda one: state.judge(partial(documents.newest_of, publisher=one)))
    digests = [one.document for some in listed for one in some if name in (None, one.name)]
    found = await in_parts(digests, lambda one: state.judge(partial(documents.about, document=one)))
    return [Published(*pair) for pair in zip(digests, found, strict=True)]


async def fetch(rpc: RpcClient, digest: bytes) -> tuple[Document, bytes]:
    """A document and its bytes, from any node: they are what the digest stands for, whatever the node says.

    Raises Refused `documents.unknown`, `documents.withdrawn`, `documents.other_bytes`.
    """
    state = CertifiedState(rpc)
    about = await state.judge(partial(documents.served, document=digest))
    places = documents.places(about.publisher, digest, about.size)
    content = b"".join(
        await in_parts(places, lambda place: state.judge(partial(documents.piece, place=place)))
    )
    named = documents.document_digest(about.publisher, about.name, about.version, about.media_type, content)
    if named != digest:
        raise Refused("documents.other_bytes", digest.hex())
    return about, content


# --- adopted by the network -----------------------------------------------------------------------------------------


async def adopt(session: Session, name: str, digest: bytes | None) -> Counted:
    """Say which document this institution wants the network to hold to under a name, or with None that it wants none.
    It runs a validator. In force is what a quorum of these institutions wants. Returns how many want the same.

    Raises Refused `documents.unknown`, `documents.withdrawn`, `documents.too_many`, `governance.no_validator`.
    """
    done = await session.act("documents.adopt", Adopt(name, digest), certified=True)
    return codec.decode(done.leaf.results[0], Counted, RESULT_BYTES_MAX)


async def adopted(source: Source) -> list[Adopted]:
    """What is in force, in the order of names."""
    return await CertifiedState(source).judge(adoption.in_force)


async def fetch_adopted(rpc: RpcClient, name: str) -> tuple[bytes, Document, bytes]:
    """The document that is in force under a name: its digest, what the ledger says of it, and its bytes, checked as by
    `fetch`.

    Raises Refused `documents.not_adopted`, and as `fetch`: a publisher may have withdrawn it.
    """
    digest = next((one.document for one in await adopted(rpc) if one.name == name), None)
    if digest is None:
        raise Refused("documents.not_adopted", name)
    return digest, *await fetch(rpc, digest)
