"""Resources on their way from the file to the chart: in memory up to a limit, and in a file without a name beyond it.

A million records are more than a machine wants to hold, and a patient's are found only when the last was read. So each
is written down once, and who needs it later keeps its place alone: eight bytes.
"""

from __future__ import annotations

import tempfile
from typing import IO, Final, NamedTuple

import msgspec

from consilium.ingest.validation.conditions import Condition
from consilium.ledger.errors import Refused

SPOOL_BYTES: Final = 128 * 1024**2


class Kept(NamedTuple):
    """A checked resource, as `Resource` has it, with its type and id."""

    raw: bytes
    place: str
    full_url: str | None
    kind: str
    id: str | None
    condition: Condition | None = None


_out: Final = msgspec.msgpack.Encoder()
_in: Final = msgspec.msgpack.Decoder(Kept)
"""Made here, once: msgspec must not meet a type in two threads at a time."""
_LENGTH_BYTES: Final = 4


class Spool:
    """See the module. One thread at a time."""

    def __init__(self, bytes_max: int = SPOOL_BYTES) -> None:
        self._file: IO[bytes] = tempfile.SpooledTemporaryFile(max_size=bytes_max)  # noqa: SIM115 - `close` does
        self._end = 0

    def add(self, kept: Kept) -> int:
        """Write one down. Returns its place. Raises Refused `bundle.oversized` where the disk is full."""
        encoded = _out.encode(kept)
        place = self._end
        try:
            self._file.seek(place)
            self._file.write(len(encoded).to_bytes(_LENGTH_BYTES, "big") + encoded)
        except OSError as error:
            told = f"no room for what was read in {tempfile.gettempdir()}: {error.strerror}. TMPDIR names another"
            raise Refused("bundle.oversized", told) from None
        self._end += _LENGTH_BYTES + len(encoded)
        return place

    def get(self, place: int) -> Kept:
        """What stands at a place."""
        self._file.seek(place)
        length = int.from_bytes(self._file.read(_LENGTH_BYTES), "big")
        return _in.decode(self._file.read(length))

    @property
    def end(self) -> int:
        """The place of what is added next."""
        return self._end

    def size(self, place: int) -> int:
        """How many bytes stand at a place."""
        self._file.seek(place)
        return int.from_bytes(self._file.read(_LENGTH_BYTES), "big")

    def close(self) -> None:
        """Forget all."""
        self._file.close()
