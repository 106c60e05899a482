"""The JSON types of the RPC, which the node encodes and the client decodes.

Ids, keys, digests and signatures (`Hex`) are lower-case hexadecimal, so that people can compare them. Blobs (plain
`bytes`), such as transactions, envelopes and receipts, are base64. Later versions may add fields to results, and
clients ignore unknown fields.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any, ClassVar, Final, Self

import msgspec

from consilium.ledger.block import Header
from consilium.ledger.execution import Event
from consilium.ledger.state import STATE_KEY_BYTES_MAX

_HEX: Final = re.compile(r"[0-9a-f]*")
_CURSOR: Final = re.compile(r"(-1|0|[1-9][0-9]{0,17})\.(-1|0|[1-9][0-9]{0,9})")


class Hex(bytes):
    """Bytes that are lower-case hexadecimal in JSON. `SIZES` has the least and the greatest length in bytes."""

    __slots__ = ()
    SIZES: ClassVar[tuple[int, int]] = (0, 64)

    @classmethod
    def parse(cls, text: object) -> Self:
        """Parse a hexadecimal string. Raises ValueError with a user-readable message."""
        min_bytes, max_bytes = cls.SIZES
        if (
            isinstance(text, str)
            and 2 * min_bytes <= len(text) <= 2 * max_bytes
            and _HEX.fullmatch(text)
            and not len(text) % 2
        ):
            return cls.fromhex(text)
        digits_text = f"{2 * min_bytes}" if min_bytes == max_bytes else f"{2 * min_bytes} to {2 * max_bytes}"
        if not isinstance(text, str):
            raise ValueError(f"Expected a string of {digits_text} hexadecimal digits")
        raise ValueError(f"Expected {digits_text} lower-case hexadecimal digits, an even number of them")


class Hex16(Hex):
    """A 16-byte id, such as that of an identity, patient or record."""

    __slots__ = ()
    SIZES = (16, 16)


class Hex32(Hex):
    """A transaction id, hash, digest or public key: 32 bytes."""

    __slots__ = ()
    SIZES = (32, 32)


class Hex64(Hex):
    """A signature: 64 bytes."""

    __slots__ = ()
    SIZES = (64, 64)


class HexKey(Hex):
    """A state key."""

    __slots__ = ()
    SIZES = (1, STATE_KEY_BYTES_MAX)


@dataclass(frozen=True, slots=True, order=True)
class Cursor:
    """An event's position in the chain, ordered by height and index. Its text form is `height.index`.

    `Cursor(height, -1)` precedes every event of that height, and `Cursor(-1, -1)` precedes all events.
    """

    height: int
    index: int

    def __str__(self) -> str:
        return f"{self.height}.{self.index}"

    @classmethod
    def parse(cls, text: object) -> Cursor:
        """Parse a cursor from `height.index`. Raises ValueError."""
        match = _CURSOR.fullmatch(text) if isinstance(text, str) else None
        if match is None:
            raise ValueError('Expected a cursor, `"height.index"`, as returned with an earlier event')
        return cls(int(match[1]), int(match[2]))


BEFORE_ALL: Final = Cursor(-1, -1)
NOW: Final = "now"
"""The cursor value that selects only events committed from now on."""


class CursorText(str):
    """A cursor in its text form, or `"now"`, checked where it is decoded."""

    __slots__ = ()

    @classmethod
    def parse(cls, text: object) -> CursorText:
        """Validate a cursor's text or `now`. Raises ValueError for anything else."""
        return cls(NOW if text == NOW else str(Cursor.parse(text)))


class ErrorData(msgspec.Struct, frozen=True, omit_defaults=True):
    """An error from the error catalogue, as included in RPC responses."""

    code: str
    cause: str = ""
    remedy: str = ""
    detail: str = ""
    retry_after_ms: int | None = None


class SubmissionValue(msgspec.Struct, frozen=True, omit_defaults=True):
    """The admission result of one submitted transaction. `id` is null if the bytes were not a transaction.

    `is_pending` is true for a repeated restriction that the node has stored, because it is cut off from the network.
    """

    id: Hex32 | None
    accepted: bool
    error: ErrorData | None = None
    is_pending: bool = False


class SubmitResult(msgspec.Struct, frozen=True):
    """The admission results, in the order of the submitted transactions."""

    results: list[SubmissionValue]


class CommittedValue(msgspec.Struct, frozen=True, omit_defaults=True):
    """A committed transaction's position and outcome.

    `code` is `ok` or an error code, and `detail` is the error's message if the node still has it.
    """

    id: Hex32
    height: int
    index: int
    time_ms: int
    certified: bool
    code: str
    failed: int | None
    results: list[bytes]
    detail: str = ""


class SettledValue(msgspec.Struct, frozen=True, omit_defaults=True):
    """A transaction's admission result and outcome. `committed` is absent if it was rejected or the wait timed out."""

    id: Hex32 | None
    accepted: bool
    error: ErrorData | None = None
    committed: CommittedValue | None = None


class CommitResult(msgspec.Struct, frozen=True):
    """The outcomes, in the order of the submitted transactions."""

    results: list[SettledValue]


class HeaderValue(msgspec.Struct, frozen=True):
    """A block header for display. Programs should decode the block's canonical bytes, which are what is certified."""

    version: int
    chain_id: Hex32
    height: int
    parent: Hex32
    time_ms: int
    primary: Hex32
    lost: int
    batches_root: Hex32
    state_root: Hex32
    receipts_root: Hex32
    validators_hash: Hex32
    next_validators_hash: Hex32
    history_root: Hex32


class BlockValue(msgspec.Struct, frozen=True):
    """A block. `block` and `certificate` are canonical bytes; the genesis block has no certificate."""

    height: int
    hash: Hex32
    header: HeaderValue
    transactions: list[Hex32]
    block: bytes
    certificate: bytes | None


class GenesisValue(msgspec.Struct, frozen=True):
    """The genesis document. `genesis` holds its canonical bytes, whose digest is the chain id."""

    network: str
    chain_id: Hex32
    genesis: bytes


PACKED_KEYS_MAX: Final = 512
PACKED_BYTES_MAX: Final = 1024 * 1024


class PackedStates(msgspec.Struct, frozen=True):
    """The values of several state keys at one height, in the order of the keys, up to PACKED_BYTES_MAX."""

    values: list[bytes | None]
    height: int


class PackedEvents(msgspec.Struct, frozen=True):
    """A page of events, as a MessagePack list of `[height, index, event]`."""

    events: bytes


class StateValue(msgspec.Struct, frozen=True):
    """A state entry at `height`. `value` is null if the key is absent."""

    key: HexKey
    value: bytes | None
    height: int


class NewestResult(msgspec.Struct, frozen=True):
    """The validators' signed statements of their newest block (docs/internals/consensus.md, "Freshness")."""

    answers: list[bytes]


class ReceiptValue(msgspec.Struct, frozen=True):
    """An encoded receipt, for `consilium receipt verify`."""

    receipt: bytes


class EventValue(msgspec.Struct, frozen=True):
    """A ledger event. `subjects` are the ids that it concerns."""

    kind: str
    subjects: list[Hex16]
    transaction: Hex32
    operation: int
    time_ms: int
    data: bytes


class EventAtValue(msgspec.Struct, frozen=True):
    """An event and its position in the chain."""

    cursor: CursorText
    event: EventValue


class EventsResult(msgspec.Struct, frozen=True):
    """A page of events. `next` is the cursor for the next page, and `more` says whether one may already exist."""

    events: list[EventAtValue]
    next: CursorText
    more: bool


class SubscribeResult(msgspec.Struct, frozen=True):
    """A new subscription. `after` is the cursor after which it starts, with `"now"` resolved."""

    subscription: str
    after: CursorText


class ErasureBacklogResult(msgspec.Struct, frozen=True):
    """The erasures that were requested up to `position` and may still be pending, oldest first."""

    position: CursorText
    erasures: list[Hex16]


class EventNotice(msgspec.Struct, frozen=True):
    """Parameters of the notification `events.event`."""

    subscription: str
    cursor: CursorText
    event: EventValue


class DroppedNotice(msgspec.Struct, frozen=True):
    """Parameters of the notification `events.dropped`, which ends a subscription. `cursor` is the last one sent."""

    subscription: str
    cursor: CursorText
    code: str
    cause: str
    remedy: str
    detail: str


class DocumentValue(msgspec.Struct, frozen=True):
    """The ledger's metadata for a published document. `replaces` is the previous version's digest."""

    digest: Hex32
    publisher: Hex16
    name: str
    version: int
    media_type: str
    size: int
    replaces: Hex32 | None
    published_ms: int
    withdrawn_ms: int | None


class DocumentsResult(msgspec.Struct, frozen=True):
    """Published documents, oldest first."""

    documents: list[DocumentValue]


class DigestsResult(msgspec.Struct, frozen=True):
    """The digests of the stored envelopes, in request order."""

    digests: list[Hex32]


class EnvelopeValue(msgspec.Struct, frozen=True):
    """One envelope (an encrypted record)."""

    envelope: bytes


class WithheldValue(msgspec.Struct, frozen=True):
    """An allowed record (or a whole verdict, if `record` is null) that a custodian did not release, with the error."""

    verdict: int
    record: Hex16 | None
    code: str
    detail: str


class ReleaseValue(msgspec.Struct, frozen=True):
    """One page of a custodian's release under an access decision. `next` is the `start` of the next page."""

    sealed_partials: bytes
    envelopes: list[bytes]
    withheld: list[WithheldValue] = []
    next: int | None = None


class PieceValue(msgspec.Struct, frozen=True):
    """A byte range of a record's envelope, with the envelope's total `size` and the encrypted partial decryption."""

    sealed_partials: bytes
    size: int
    data: bytes


class AccountingRowValue(msgspec.Struct, frozen=True):
    """An entry of a patient's accounting (`contracts.access.accounting.Line`).

    `line` is null if only its digest is shown.
    """

    number: int
    height: int
    digest: Hex32
    line: bytes | None


class AccountingResult(msgspec.Struct, frozen=True):
    """A page of accounting entries and the next cursor. `more` can be true even if no entries follow."""

    rows: list[AccountingRowValue]
    next: CursorText
    more: bool


def header_value(header: Header) -> HeaderValue:
    """Convert a block header to its JSON type."""
    fields: dict[str, Any] = {
        name: Hex32(value) if isinstance(value, bytes) else value
        for name, value in msgspec.structs.asdict(header).items()
    }
    return HeaderValue(**fields)


def event_value(event: Event) -> EventValue:
    """Convert a committed event to its JSON type."""
    return EventValue(
        event.kind,
        [Hex16(subject) for subject in event.subjects],
        Hex32(event.transaction),
        event.operation,
        event.time_ms,
        event.data,
    )


def event_of(event_json: EventValue) -> Event:
    """Convert an event from its JSON type."""
    return Event(
        event_json.kind,
        [bytes(subject) for subject in event_json.subjects],
        bytes(event_json.transaction),
        event_json.operation,
        event_json.time_ms,
        event_json.data,
    )


def _decode_hook(target_type: type[Any], json_value: Any) -> Any:
    parse: Callable[[object], Any] | None = getattr(target_type, "parse", None)
    if parse is None:
        raise NotImplementedError(f"no JSON form for {target_type.__name__}")
    return parse(json_value)


def _encode_hook(value: Any) -> Any:
    if isinstance(value, Hex):
        return value.hex()
    if isinstance(value, str):
        return str(value)
    raise NotImplementedError(f"no JSON form for {type(value).__name__}")


def _schema_hook(target_type: type[Any]) -> dict[str, Any]:
    if issubclass(target_type, Hex):
        min_bytes, max_bytes = target_type.SIZES
        quantifier = (
            f"{{{2 * min_bytes}}}" if min_bytes == max_bytes else f"{{{2 * min_bytes},{2 * max_bytes}}}"
        )
        return {"type": "string", "pattern": f"^[0-9a-f]{quantifier}$"}
    if issubclass(target_type, CursorText):
        return {"type": "string", "description": "a cursor, height.index, or now"}
    raise NotImplementedError(f"no JSON form for {target_type.__name__}")


def encode_json(value: Any) -> bytes:
    """Encode a value as JSON, with support for this module's hexadecimal and cursor types."""
    return msgspec.json.encode(value, enc_hook=_encode_hook)


def decode_json[T](raw: bytes | msgspec.Raw, kind: type[T]) -> T:
    """Decode JSON. Raises msgspec.DecodeError, UnicodeDecodeError or RecursionError on hostile or foreign bytes."""
    return msgspec.json.decode(raw, type=kind, dec_hook=_decode_hook)


def from_json_value[T](json_value: object, target_type: type[T]) -> T:
    """Convert decoded JSON to a Struct. Raises msgspec.ValidationError with the location and the expected type."""
    return msgspec.convert(json_value, target_type, dec_hook=_decode_hook)


def json_schema(struct_type: type[Any]) -> dict[str, Any]:
    """Return the JSON Schema (2020-12) of a Struct."""
    return msgspec.json.schema(struct_type, schema_hook=_schema_hook)


def json_schemas(
    types: Sequence[Any], reference_template: str
) -> tuple[Sequence[dict[str, Any]], dict[str, Any]]:
    """Return the JSON Schemas (2020-12) of several types, and by name the definitions to which they refer."""
    return msgspec.json.schema_components(types, schema_hook=_schema_hook, ref_template=reference_template)
