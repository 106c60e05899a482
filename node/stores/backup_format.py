"""The backup file format: a stream of frames, signed by the node.

    magic (7 bytes), version (u8), then frames: length (u32, big-endian), a canonical Wire value

A header frame comes first, then each store's rows in key order, then a digest of everything with the node's signature.
There are no file names and no compression, which rules out path traversal and decompression bombs. The reader checks
order, bounds, digest and signature, so rows are untrusted until the last frame.
See docs/guides/operators/backup.md.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from typing import Annotated, BinaryIO, Final, TypeAlias

import msgspec

from consilium.ledger import codec
from consilium.ledger.codec import Bytes32, Bytes64, Uint
from consilium.ledger.crypto import Digest, SigningKey, Tag, verify
from consilium.ledger.errors import Refused

MAGIC: Final = b"cnslbak"
BACKUP_VERSION: Final = 1
STORES: Final = ("chain", "vault", "shares")
"""The stores in frame order. The vote log is excluded, because a restored copy could cause double voting."""
KEY_BYTES_MAX: Final = 1024
VALUE_BYTES_MAX: Final = 65 * 1024 * 1024
ROWS_BYTES: Final = 1024 * 1024
"""A frame of rows is closed once it exceeds this size. One large value may take it to FRAME_BYTES_MAX."""
ROWS_MAX: Final = 65_536
FRAME_BYTES_MAX: Final = ROWS_BYTES + VALUE_BYTES_MAX + KEY_BYTES_MAX + 1024
_LENGTH_BYTES: Final = 4
_TAG: Final = Tag("consilium/backup/1")


class Head(codec.Wire, frozen=True, tag=1):
    """A backup's header. `formats` holds the stores' format versions, in the order of STORES."""

    chain_id: Bytes32
    node: Bytes32
    height: Uint
    tip_hash: Bytes32
    time_ms: Uint
    formats: Annotated[list[Uint], msgspec.Meta(min_length=len(STORES), max_length=len(STORES))]


class Rows(codec.Wire, frozen=True, tag=2):
    """A frame of rows from the store with this index in STORES."""

    store: Annotated[int, msgspec.Meta(ge=0, lt=len(STORES))]
    rows: Annotated[
        list[
            tuple[
                Annotated[bytes, msgspec.Meta(min_length=1, max_length=KEY_BYTES_MAX)],
                Annotated[bytes, msgspec.Meta(max_length=VALUE_BYTES_MAX)],
            ]
        ],
        msgspec.Meta(min_length=1, max_length=ROWS_MAX),
    ]


class End(codec.Wire, frozen=True, tag=3):
    """How many rows each store has, the SHA-256 of every byte before this frame, and the node's signature over both."""

    rows: Annotated[list[Uint], msgspec.Meta(min_length=len(STORES), max_length=len(STORES))]
    digest: Bytes32
    signature: Bytes64


Content: TypeAlias = Head | Rows | End


class _Frame(codec.Wire, frozen=True):
    content: Content


@dataclass(frozen=True, slots=True)
class Summary:
    """The header and row counts of a complete, verified backup."""

    head: Head
    rows: dict[str, int]
    missing: Sequence[bytes] = ()
    """After a restore, the digests of the envelopes that are no longer in the bucket."""


def write_backup(
    header: Head, stores: Iterable[tuple[int, Iterable[tuple[bytes, bytes]]]], key: SigningKey
) -> Iterator[bytes]:
    """Yield a backup's bytes. `stores` gives (index in STORES, sorted rows) once per store, in ascending order."""
    digest = hashlib.sha256()
    row_counts = [0] * len(STORES)

    def encode_frame(content: Content) -> bytes:
        raw = codec.encode(_Frame(content))
        frame = len(raw).to_bytes(_LENGTH_BYTES, "big") + raw
        digest.update(frame)
        return frame

    preamble = MAGIC + bytes((BACKUP_VERSION,))
    digest.update(preamble)
    yield preamble + encode_frame(header)
    for store_index, rows in stores:
        for frame_rows in _split_rows(rows):
            row_counts[store_index] += len(frame_rows)
            yield encode_frame(Rows(store_index, frame_rows))
    content_digest = digest.digest()
    yield encode_frame(
        End(row_counts, content_digest, key.sign(_signing_digest(header, row_counts, content_digest)))
    )


class BackupReader:
    """Reads one backup. `head` is available immediately, and `summary` after `rows` has been consumed."""

    def __init__(self, source: BinaryIO) -> None:
        """Read the backup's header. Raises Refused `backup.malformed`, `backup.newer_version`."""
        self._source = source
        self._digest = hashlib.sha256()
        preamble = source.read(len(MAGIC) + 1)
        if len(preamble) != len(MAGIC) + 1 or preamble[:-1] != MAGIC:
            raise Refused("backup.malformed", "the file is not a backup of a node")
        if preamble[-1] > BACKUP_VERSION:
            raise Refused(
                "backup.newer_version",
                f"the backup has version {preamble[-1]}; this program knows {BACKUP_VERSION}",
            )
        if preamble[-1] != BACKUP_VERSION:
            raise Refused("backup.malformed", f"the file has the unknown format version {preamble[-1]}")
        self._digest.update(preamble)
        head = self._read_frame()
        if not isinstance(head, Head):
            raise Refused("backup.malformed", "the backup does not begin with a header")
        self.head = head
        self.summary: Summary | None = None

    def rows(self) -> Iterator[tuple[int, list[tuple[bytes, bytes]]]]:
        """Yield (index in STORES, rows) in order. Raises Refused `backup.malformed`, `backup.damaged`."""
        row_counts = [0] * len(STORES)
        last_position = (0, b"")
        while True:
            content_digest = self._digest.digest()
            frame = self._read_frame()
            if isinstance(frame, End):
                break
            if not isinstance(frame, Rows):
                raise Refused("backup.malformed", "the backup has a second header")
            for key, _ in frame.rows:
                if (frame.store, key) <= last_position:
                    raise Refused("backup.malformed", "the backup's rows are not in order")
                last_position = (frame.store, key)
            row_counts[frame.store] += len(frame.rows)
            yield frame.store, frame.rows
        if self._source.read(1):
            raise Refused("backup.malformed", "data follows the backup's last frame")
        if frame.digest != content_digest or frame.rows != row_counts:
            raise Refused("backup.damaged", "the backup's digest does not match its contents")
        if not verify(
            self.head.node, _signing_digest(self.head, row_counts, content_digest), frame.signature
        ):
            raise Refused("backup.damaged", "the backup is not signed by the node in its header")
        self.summary = Summary(self.head, dict(zip(STORES, row_counts, strict=True)))

    def _read_frame(self) -> Content:
        prefix = self._source.read(_LENGTH_BYTES)
        length = int.from_bytes(prefix, "big")
        if len(prefix) != _LENGTH_BYTES:
            raise Refused("backup.malformed", "the backup is truncated")
        if length > FRAME_BYTES_MAX:
            raise Refused("backup.malformed", f"the backup has an oversized frame of {length} bytes")
        raw = self._source.read(length)
        if len(raw) != length:
            raise Refused("backup.malformed", "the backup is truncated")
        self._digest.update(prefix)
        self._digest.update(raw)
        try:
            return codec.decode(raw, _Frame, FRAME_BYTES_MAX).content
        except Refused as refusal:
            raise Refused("backup.malformed", str(refusal)) from None


def _split_rows(rows: Iterable[tuple[bytes, bytes]]) -> Iterator[list[tuple[bytes, bytes]]]:
    frame_rows: list[tuple[bytes, bytes]] = []
    size_bytes = 0
    for key, value in rows:
        frame_rows.append((key, value))
        size_bytes += len(key) + len(value)
        if size_bytes >= ROWS_BYTES or len(frame_rows) == ROWS_MAX:
            yield frame_rows
            frame_rows, size_bytes = [], 0
    if frame_rows:
        yield frame_rows


def _signing_digest(header: Head, row_counts: list[int], digest: bytes) -> Digest:
    encoded_counts = b"".join(count.to_bytes(8, "big") for count in row_counts)
    return _TAG.digest(header.chain_id, header.node, encoded_counts, digest)
