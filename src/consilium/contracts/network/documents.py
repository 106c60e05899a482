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
    """An institution's newest document versions, and the total bytes of content and unpublished pieces that it can
    still withdraw.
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
    return [content[at : at + PIECE_BYTES] for at in range(0, len(content), PIECE_BYTES)]


def publishers(state: StateReader) -> list[bytes]:
    """Return the institutions that have ever published a document."""
    known = PUBLISHERS.get(state)
    return [] if known is None else list(known.institutions)


def newest_of(state: StateReader, publisher: bytes) -> list[Newest]:
    """Return the newest version of each of an institution's documents, including withdrawn ones, oldest first."""
    shelf = SHELVES.get(state, publisher)
    return [] if shelf is None else shelf.newest


def about(state: StateReader, document: bytes) -> Document:
    """Return a document's metadata, even if it was withdrawn. Raises Refused `documents.unknown`."""
    known = DOCUMENTS.get(state, document)
    if known is None:
        raise Refused("documents.unknown", document.hex())
    return known


def served(state: StateReader, document: bytes) -> Document:
    """Return an available document's metadata. Raises Refused `documents.unknown` or `documents.withdrawn`."""
    known = about(state, document)
    if known.withdrawn_ms is not None:
        raise Refused("documents.withdrawn", document.hex())
    return known


def places(publisher: bytes, document: bytes, size: int) -> list[bytes]:
    """Return the state keys of a document's pieces, in order."""
    return [PIECES.key(publisher, document, bytes((number,))) for number in range(-(-size // PIECE_BYTES))]


def piece(state: StateReader, place: bytes) -> bytes:
    """Return the piece under a key from `places`, or empty bytes.

    Pieces are large, so they bypass the slot's cache.
    """
    raw = state.get(place)
    return b"" if raw is None else PIECES.decode(raw).content


def content_of(context: OperationContext, document: bytes) -> bytes:
    """Return an available document's content for use in a contract, and charge for reading it.

    Raises Refused as `served`.
    """
    known = served(context.state, document)
    context.charge(weights.DOCUMENT_PIECE * -(-known.size // PIECE_BYTES))
    return b"".join(piece(context.state, one) for one in places(known.publisher, document, known.size))


def keep(context: OperationContext, document: bytes) -> None:
    """Make a document permanent, so that even its publisher cannot withdraw it. Raises Refused as `served`."""
    state = context.state
    known = served(state, document)
    if KEPT.get(state, document) is None:
        KEPT.put(state, Kept(context.time_ms), document)
        shelf = SHELVES.get(state, known.publisher)
        if shelf is not None:  # every publisher has one
            SHELVES.put(state, msgspec.structs.replace(shelf, held=shelf.held - known.size), known.publisher)


def require_next(
    state: StateReader, publisher: bytes, document: bytes, name: str, version: int
) -> bytes | None:
    """Check that a document can be published, and return the digest of the version it replaces, or None.

    Raises Refused `documents.published_already`, `documents.not_newer` or `documents.too_many`.
    """
    _require_new(state, document)
    newest = newest_of(state, publisher)
    older = next((one.document for one in newest if one.name == name), None)
    if older is None:
        if len(newest) >= NAMES_MAX:
            raise Refused("documents.too_many", f"the limit is {NAMES_MAX} document names per publisher")
        return None
    latest = about(state, older).version
    if version <= latest:
        raise Refused("documents.not_newer", f"the newest version is {latest} ({older.hex()})")
    return older


# --- handlers -------------------------------------------------------------------------------------------------------


def _supply(body: Supply, context: OperationContext) -> None:
    state, publisher = context.state, context.sender
    if identity.require(state, publisher).kind != identity.INSTITUTION:
        raise Refused("identity.not_an_institution", publisher.hex())
    _require_new(state, body.document)
    shelf = SHELVES.get(state, publisher) or Shelf(0, [])
    place = publisher, body.document, bytes((body.number,))
    held = shelf.held - len(piece(state, PIECES.key(*place))) + len(body.content)
    if held > HELD_BYTES_MAX:
        raise Refused(
            "documents.too_many", f"the institution would store {held} bytes; the limit is {HELD_BYTES_MAX}"
        )
    PIECES.put(state, Piece(body.content), *place)
    SHELVES.put(state, msgspec.structs.replace(shelf, held=held), publisher)


def _publish(body: Publish, context: OperationContext) -> None:
    state, publisher = context.state, context.sender
    older = require_next(state, publisher, body.document, body.name, body.version)
    context.charge(weights.DOCUMENT_PIECE * -(-body.size // PIECE_BYTES))
    content = b"".join(piece(state, one) for one in places(publisher, body.document, body.size))
    digest = document_digest(publisher, body.name, body.version, body.media_type, content)
    shelf = SHELVES.get(state, publisher)
    if shelf is None or len(content) != body.size or digest != body.document:
        raise Refused(
            "documents.other_bytes",
            f"the {len(content)} supplied bytes do not match the document's digest or size ({body.size} bytes)",
        )
    if not shelf.newest:
        _list(publisher, context)
    published = Document(
        publisher, body.name, body.version, body.media_type, body.size, older, context.time_ms, None
    )
    DOCUMENTS.put(state, published, body.document)
    others = [one for one in shelf.newest if one.name != body.name]
    newest = [*others, Newest(body.document, body.name)]
    SHELVES.put(state, msgspec.structs.replace(shelf, newest=newest), publisher)
    PUBLISHED.emit(context, [publisher], body)


def _withdraw(body: Withdraw, context: OperationContext) -> None:
    state, publisher = context.state, context.sender
    context.charge(weights.DOCUMENT_PIECE * PIECES_MAX)
    # Scan all possible pieces, because unpublished ones may exceed the document's size.
    dropped = 0
    for place in places(publisher, body.document, DOCUMENT_BYTES_MAX):
        if found := piece(state, place):
            dropped += len(found)
            state.delete(place)
    shelf = SHELVES.get(state, publisher)
    if shelf is None or not dropped:
        raise Refused("documents.unknown", body.document.hex())
    known = DOCUMENTS.get(state, body.document)
    # One institution may have supplied pieces under a digest that another then published.
    if known is not None and known.publisher == publisher:
        if KEPT.get(state, body.document) is not None:
            raise Refused("documents.kept", body.document.hex())
        DOCUMENTS.put(state, msgspec.structs.replace(known, withdrawn_ms=context.time_ms), body.document)
        WITHDRAWN.emit(context, [publisher], body)
    SHELVES.put(state, msgspec.structs.replace(shelf, held=shelf.held - dropped), publisher)


# --- internal ---------------------------------------------------------------------------------------------------------


def _list(publisher: bytes, context: OperationContext) -> None:
    known = publishers(context.state)
    if len(known) >= PUBLISHERS_MAX:
        raise Refused(
            "documents.too_many", f"the limit of {PUBLISHERS_MAX} publishing institutions is reached"
        )
    PUBLISHERS.put(context.state, Publishers([*known, publisher]))


def _require_new(state: StateReader, document: bytes) -> None:
    """Reject a digest that is already published, because a published document's pieces are immutable."""
    if DOCUMENTS.get(state, document) is not None:
        raise Refused("documents.published_already", document.hex())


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
