"""Published documents: public, versioned files that every node stores, such as trial protocols, price lists and
recalls.

An institution publishes versions under a name. The content is stored in state, so every node has it even after
starting from a snapshot, and it counts against the publisher's quota. Operation bodies are small, so content is
uploaded in pieces (`documents.supply`) and becomes a document once complete (`documents.publish`).

A document's digest covers publisher, name, version, media type and content. A client with a trusted digest can
verify any node's copy, and no institution can publish as another. Versions are immutable, and each references its
predecessor. Withdrawing a document deletes its content from state, but its name and version stay reserved and
existing copies remain. A document that an application depends on permanently, such as a registry entry, is *kept*
and cannot be withdrawn.
"""

from __future__ import annotations

from typing import Annotated, Final, Literal

import msgspec

from consilium.contracts.kernel import fields, keys, weights
from consilium.contracts.kernel.operation import (
    ID_BYTES,
    KEY_BYTES,
    Contract,
    EventKind,
    OperationSpec,
    Slot,
)
from consilium.contracts.people import identity
from consilium.ledger import codec
from consilium.ledger.crypto import Digest, Tag
from consilium.ledger.errors import Refused
from consilium.ledger.execution import OperationContext
from consilium.ledger.state import StateReader

PIECE_BYTES: Final = 16_000
"""The size of every piece except the last, which is the most that fits in an operation body."""
PIECES_MAX: Final = 250
"""The maximum number of pieces per document. Publishing reads them all in one transaction."""
DOCUMENT_BYTES_MAX: Final = PIECES_MAX * PIECE_BYTES
NAMES_MAX: Final = 256
"""The lifetime limit of document names per institution. Versions have no separate limit."""
HELD_BYTES_MAX: Final = 256 * 1024 * 1024
"""The limit on one institution's stored pieces, published or not.

Kept documents do not count, because they cannot be removed, and a sponsor of many trials must still be able to
publish a recall. Quotas limit the growth rate.
"""
PUBLISHERS_MAX: Final = 1_024
NAME_CHARS_MAX: Final = 64
NAME_PATTERN: Final = r"^[a-z0-9][a-z0-9.-]*\Z"

_DIGEST: Final = Tag("consilium/document/1")

MediaType = Literal[
    "application/fhir+json", "application/json", "application/pdf", "text/csv", "text/markdown", "text/plain"
]
"""The allowed media types, none of which a browser would execute."""

Name = Annotated[
    str,
    msgspec.Meta(min_length=1, max_length=NAME_CHARS_MAX, pattern=NAME_PATTERN),
    fields.PUBLISHED,
]
Version = Annotated[int, msgspec.Meta(ge=1, le=codec.UINT_MAX), fields.PUBLISHED]
Named = Annotated[codec.Bytes32, fields.DOCUMENT]
Size = Annotated[int, msgspec.Meta(ge=1, le=DOCUMENT_BYTES_MAX), fields.PUBLISHED]


class Supply(codec.Wire, frozen=True):
    """`documents.supply`: an institution uploads one piece of a document that it is about to publish.

    Pieces are numbered from 0.
    """

    document: Named
    number: Annotated[int, msgspec.Meta(ge=0, lt=PIECES_MAX), fields.COUNT]
    content: Annotated[bytes, msgspec.Meta(min_length=1, max_length=PIECE_BYTES), fields.PUBLISHED]


class Publish(codec.Wire, frozen=True):
    """`documents.publish`: the institution that supplied the pieces publishes the document.

    Also the data of `documents.published`.
    """

    document: Named
    name: Name
    version: Version
    media_type: Annotated[MediaType, fields.PUBLISHED]
    size: Size


class Withdraw(codec.Wire, frozen=True):
    """`documents.withdraw`: the publisher withdraws a document or unpublished pieces.

    Also the data of `documents.withdrawn`.
    """

    document: Named


class Piece(codec.Wire, frozen=True):
    """One piece of a document's content, keyed by publisher, document and piece number."""

    content: Annotated[bytes, msgspec.Meta(max_length=PIECE_BYTES), fields.PUBLISHED]


class Document(codec.Wire, frozen=True):
    """A published document's metadata. `replaces` is the previous version's digest."""

    publisher: fields.Who
    name: Name
    version: Version
    media_type: Annotated[MediaType, fields.PUBLISHED]
    size: Size
    replaces: Named | None
    published_ms: fields.Time
    withdrawn_ms: fields.Time | None


class Kept(codec.Wire, frozen=True):
    """Marks a document as permanent, so that it cannot be withdrawn."""

    since_ms: fields.Time


class Newest(codec.Wire, frozen=True):
    """The newest version under a name, withdrawn or not."""

    document: Named
    name: Name


class Shelf(codec.Wire, frozen=True):
    """The newest version of each of an institution's documents, and its storage usage.

    The usage is the total size of the content and unpublished pieces that the institution can still withdraw.
    """

    held: Annotated[codec.Uint, fields.GROWTH]
    newest: Annotated[list[Newest], msgspec.Meta(max_length=NAMES_MAX), fields.PARTS]


class Publishers(codec.Wire, frozen=True):
    """The index of all institutions that have ever published a document, in chronological order."""

    institutions: Annotated[list[codec.Bytes16], msgspec.Meta(max_length=PUBLISHERS_MAX), fields.WHO]


DOCUMENTS: Final = Slot(keys.DOCUMENT, (KEY_BYTES,), Document, 256)
PIECES: Final = Slot(keys.DOCUMENT_PIECE, (ID_BYTES, KEY_BYTES, 1), Piece, PIECE_BYTES + 8)
SHELVES: Final = Slot(keys.SHELF, (ID_BYTES,), Shelf, 28 * 1024)
PUBLISHERS: Final = Slot(keys.PUBLISHERS, (), Publishers, 20 * 1024)
KEPT: Final = Slot(keys.KEPT, (KEY_BYTES,), Kept, 16)
PUBLISHED: Final = EventKind("documents.published", Publish)
WITHDRAWN: Final = EventKind("documents.withdrawn", Withdraw)


# --- queries ----------------------------------------------------------------------------------------------------------


def document_digest(publisher: bytes, name: str, version: int, media_type: str, content: bytes) -> Digest:
    """Return a document's 32-byte id: a tagged SHA-256 of its metadata and content."""
    return _DIGEST.digest(codec.encode((publisher, name, version, media_type)), content)


def cut(content: bytes) -> list[bytes]:
    """Split a document's content into pieces."""
    return [content[offset : offset + PIECE_BYTES] for offset in range(0, len(content), PIECE_BYTES)]


def publishers(state: StateReader) -> list[bytes]:
    """Return the institutions that have ever published a document."""
    publisher_index = PUBLISHERS.get(state)
    return [] if publisher_index is None else list(publisher_index.institutions)


def newest_of(state: StateReader, publisher: bytes) -> list[Newest]:
    """Return the newest version of each of an institution's documents, including withdrawn ones, oldest first."""
    inventory = SHELVES.get(state, publisher)
    return [] if inventory is None else inventory.newest


def about(state: StateReader, document: bytes) -> Document:
    """Return a document's metadata, even if it was withdrawn. Raises Refused `documents.unknown`."""
    metadata = DOCUMENTS.get(state, document)
    if metadata is None:
        raise Refused("documents.unknown", document.hex())
    return metadata


def served(state: StateReader, document: bytes) -> Document:
    """Return an available document's metadata. Raises Refused `documents.unknown` or `documents.withdrawn`."""
    metadata = about(state, document)
    if metadata.withdrawn_ms is not None:
        raise Refused("documents.withdrawn", document.hex())
    return metadata


def places(publisher: bytes, document: bytes, size: int) -> list[bytes]:
    """Return the state keys of a document's pieces, in order."""
    return [PIECES.key(publisher, document, bytes((number,))) for number in range(-(-size // PIECE_BYTES))]


def piece(state: StateReader, state_key: bytes) -> bytes:
    """Return the piece under a key from `places`, or empty bytes.

    Pieces are large, so they bypass the slot's cache.
    """
    raw = state.get(state_key)
    return b"" if raw is None else PIECES.decode(raw).content


def content_of(context: OperationContext, document: bytes) -> bytes:
    """Return an available document's content for use in a contract, and charge for reading it.

    Raises Refused as `served`.
    """
    metadata = served(context.state, document)
    context.charge(weights.DOCUMENT_PIECE * -(-metadata.size // PIECE_BYTES))
    return b"".join(
        piece(context.state, state_key) for state_key in places(metadata.publisher, document, metadata.size)
    )


def keep(context: OperationContext, document: bytes) -> None:
    """Make a document permanent, so that even its publisher cannot withdraw it. Raises Refused as `served`."""
    state = context.state
    metadata = served(state, document)
    if KEPT.get(state, document) is None:
        KEPT.put(state, Kept(context.time_ms), document)
        inventory = SHELVES.get(state, metadata.publisher)
        if inventory is not None:  # every publisher has one
            SHELVES.put(
                state,
                msgspec.structs.replace(inventory, held=inventory.held - metadata.size),
                metadata.publisher,
            )


def require_next(
    state: StateReader, publisher: bytes, content_digest: bytes, name: str, version: int
) -> bytes | None:
    """Check that a document can be published, and return the digest of the version it replaces, or None.

    Raises Refused `documents.published_already`, `documents.not_newer` or `documents.too_many`.
    """
    _require_new(state, content_digest)
    newest_versions = newest_of(state, publisher)
    previous_digest = next(
        (newest_version.document for newest_version in newest_versions if newest_version.name == name), None
    )
    if previous_digest is None:
        if len(newest_versions) >= NAMES_MAX:
            raise Refused("documents.too_many", f"the limit is {NAMES_MAX} document names per publisher")
        return None
    latest_version = about(state, previous_digest).version
    if version <= latest_version:
        raise Refused(
            "documents.not_newer", f"the newest version is {latest_version} ({previous_digest.hex()})"
        )
    return previous_digest


# --- handlers -------------------------------------------------------------------------------------------------------


def _supply(body: Supply, context: OperationContext) -> None:
    state, publisher = context.state, context.sender
    if identity.require(state, publisher).kind != identity.INSTITUTION:
        raise Refused("identity.not_an_institution", publisher.hex())
    _require_new(state, body.document)
    inventory = SHELVES.get(state, publisher) or Shelf(0, [])
    key_parts = publisher, body.document, bytes((body.number,))
    stored_bytes = inventory.held - len(piece(state, PIECES.key(*key_parts))) + len(body.content)
    if stored_bytes > HELD_BYTES_MAX:
        raise Refused(
            "documents.too_many",
            f"the institution would store {stored_bytes} bytes; the limit is {HELD_BYTES_MAX}",
        )
    PIECES.put(state, Piece(body.content), *key_parts)
    SHELVES.put(state, msgspec.structs.replace(inventory, held=stored_bytes), publisher)


def _publish(body: Publish, context: OperationContext) -> None:
    state, publisher = context.state, context.sender
    previous_digest = require_next(state, publisher, body.document, body.name, body.version)
    context.charge(weights.DOCUMENT_PIECE * -(-body.size // PIECE_BYTES))
    content = b"".join(piece(state, state_key) for state_key in places(publisher, body.document, body.size))
    digest = document_digest(publisher, body.name, body.version, body.media_type, content)
    inventory = SHELVES.get(state, publisher)
    if inventory is None or len(content) != body.size or digest != body.document:
        raise Refused(
            "documents.other_bytes",
            f"the {len(content)} supplied bytes do not match the document's digest or size ({body.size} bytes)",
        )
    if not inventory.newest:
        _add_publisher(publisher, context)
    metadata = Document(
        publisher, body.name, body.version, body.media_type, body.size, previous_digest, context.time_ms, None
    )
    DOCUMENTS.put(state, metadata, body.document)
    other_versions = [
        newest_version for newest_version in inventory.newest if newest_version.name != body.name
    ]
    newest_versions = [*other_versions, Newest(body.document, body.name)]
    SHELVES.put(state, msgspec.structs.replace(inventory, newest=newest_versions), publisher)
    PUBLISHED.emit(context, [publisher], body)


def _withdraw(body: Withdraw, context: OperationContext) -> None:
    state, publisher = context.state, context.sender
    context.charge(weights.DOCUMENT_PIECE * PIECES_MAX)
    # Scan all possible pieces, because unpublished ones may exceed the document's size.
    deleted_bytes = 0
    for state_key in places(publisher, body.document, DOCUMENT_BYTES_MAX):
        if content := piece(state, state_key):
            deleted_bytes += len(content)
            state.delete(state_key)
    inventory = SHELVES.get(state, publisher)
    if inventory is None or not deleted_bytes:
        raise Refused("documents.unknown", body.document.hex())
    metadata = DOCUMENTS.get(state, body.document)
    # One institution may have supplied pieces under a digest that another then published.
    if metadata is not None and metadata.publisher == publisher:
        if KEPT.get(state, body.document) is not None:
            raise Refused("documents.kept", body.document.hex())
        DOCUMENTS.put(state, msgspec.structs.replace(metadata, withdrawn_ms=context.time_ms), body.document)
        WITHDRAWN.emit(context, [publisher], body)
    SHELVES.put(state, msgspec.structs.replace(inventory, held=inventory.held - deleted_bytes), publisher)


# --- internal ---------------------------------------------------------------------------------------------------------


def _add_publisher(publisher: bytes, context: OperationContext) -> None:
    publisher_ids = publishers(context.state)
    if len(publisher_ids) >= PUBLISHERS_MAX:
        raise Refused(
            "documents.too_many", f"the limit of {PUBLISHERS_MAX} publishing institutions is reached"
        )
    PUBLISHERS.put(context.state, Publishers([*publisher_ids, publisher]))


def _require_new(state: StateReader, digest: bytes) -> None:
    """Reject a digest that is already published, because a published document's pieces are immutable."""
    if DOCUMENTS.get(state, digest) is not None:
        raise Refused("documents.published_already", digest.hex())


CONTRACT: Final = Contract(
    name="documents",
    operations=(
        OperationSpec("documents.supply", Supply, _supply),
        OperationSpec("documents.publish", Publish, _publish),
        OperationSpec("documents.withdraw", Withdraw, _withdraw),
    ),
    slots=(DOCUMENTS, PIECES, SHELVES, PUBLISHERS, KEPT),
    events=(PUBLISHED, WITHDRAWN),
)
