"""Temporary storage for resources during an import: in memory up to a limit, and then in an anonymous file.

Patients can be grouped only after the last resource is read, so callers keep just an 8-byte position for each.
"""

from __future__ import annotations

import tempfile
from typing import IO, Final, NamedTuple

import msgspec

from consilium.ingest.validation.conditions import Condition
from consilium.ingest.validation.source_versions import SourceVersion
from consilium.ledger.errors import Refused

SPOOL_BYTES: Final = 128 * 1024**2


class SpooledResource(NamedTuple):
    """A validated resource in the spool, with its type and id."""

    raw: bytes
    place: str
    full_url: str | None
    kind: str
    id: str | None
    condition: Condition | None = None
    version: SourceVersion | None = None
    classes: tuple[int, ...] = ()


_encoder: Final = msgspec.msgpack.Encoder()
_decoder: Final = msgspec.msgpack.Decoder(SpooledResource)
"""Created at import, because msgspec must not process a new type in two threads concurrently."""
_LENGTH_BYTES: Final = 4


class Spool:
    """An append-only store of resources, addressed by byte offset. It is not thread-safe."""

    def __init__(self, bytes_max: int = SPOOL_BYTES) -> None:
        self._file: IO[bytes] = tempfile.SpooledTemporaryFile(max_size=bytes_max)  # noqa: SIM115 - `close` does
        self._end = 0

    def add(self, resource: SpooledResource) -> int:
        """Append a resource and return its byte offset. Raises Refused `bundle.oversized` if the disk is full."""
        encoded_resource = _encoder.encode(resource)
        return self.extend(len(encoded_resource).to_bytes(_LENGTH_BYTES, "big") + encoded_resource)

    def extend(self, contents: bytes) -> int:
        """Append another spool's `contents`, and return the amount by which its offsets shift. Raises as `add`."""
        offset = self._end
        try:
            self._file.seek(offset)
            self._file.write(contents)
        except OSError as error:
            message = (
                f"cannot write temporary data in {tempfile.gettempdir()}: {error.strerror}. Set TMPDIR to "
                "another folder"
            )
            raise Refused("bundle.oversized", message) from None
        self._end += len(contents)
        return offset

    def contents(self) -> bytes:
        """Return all stored resources in their encoded form."""
        self._file.seek(0)
        return self._file.read()

    def get(self, offset: int) -> SpooledResource:
        """Return the resource at a byte offset in the spool."""
        self._file.seek(offset)
        length = int.from_bytes(self._file.read(_LENGTH_BYTES), "big")
        return _decoder.decode(self._file.read(length))

    @property
    def end(self) -> int:
        """The byte offset of the next resource to be added."""
        return self._end

    def size(self, offset: int) -> int:
        """Return the encoded size of the resource at a byte offset in the spool."""
        self._file.seek(offset)
        return int.from_bytes(self._file.read(_LENGTH_BYTES), "big")

    def close(self) -> None:
        """Discard the stored resources."""
        self._file.close()
