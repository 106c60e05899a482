"""Decrypt a record of any size piece by piece, once its data key is known."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, Awaitable, Callable, Sequence
from dataclasses import dataclass, field
from typing import Final

from consilium.client.crypto import stream
from consilium.client.crypto.envelope import Context, SignedHeader
from consilium.client.crypto.record_streams import ResumableDecryptor
from consilium.contracts.records import records
from consilium.ledger.errors import Refused
from consilium.runtime.retry import Retry
from consilium.runtime.transient_errors import is_node_error

RANGE_BYTES: Final = 2 * 1024 * 1024
"""The size of one request. It is a multiple of the vault's pieces, so the node reads none of them twice."""
FAILOVER: Final = Retry(first_s=0.25, max_s=4.0, attempts=4)
"""How often each source is tried without progress during an outage."""

RangeSource = Callable[[int, int], Awaitable[bytes]]
"""Returns an envelope's bytes from a start offset up to an exclusive end."""


@dataclass(frozen=True, slots=True)
class RecordKey:
    """A record's data key and signed header. `beginning` has at least the head of its envelope."""

    context: Context
    entry: records.Record
    header: SignedHeader
    data_key: bytes = field(repr=False)
    beginning: bytes = field(repr=False)

    @classmethod
    def of(cls, context: Context, entry: records.Record, data_key: bytes, beginning: bytes) -> RecordKey:
        """Decrypt the header. Raises Refused `sealing.*`."""
        header = ResumableDecryptor(beginning, context, entry.anchor, data_key).header
        return cls(context, entry, header, data_key, beginning)

    def decryptor(self) -> ResumableDecryptor:
        """Return a decryptor that starts at the first chunk."""
        return ResumableDecryptor(self.beginning, self.context, self.entry.anchor, self.data_key)

    def preview(self) -> bytes:
        """Return the plaintext of the chunks in `beginning`. It is authenticated, but not compared with the anchor."""
        decryptor = self.decryptor()
        return decryptor.feed(self.beginning[decryptor.resume_offset :])

    async def plaintext(self, sources: Sequence[RangeSource]) -> AsyncGenerator[bytes]:
        """Yield the payload, and continue at the next source if one fails. Raises Refused if all of them fail.

        The last piece is held back until the envelope matches its anchor, so a wrong record never looks complete.
        """
        decryptor = self.decryptor()
        size = (
            decryptor.resume_offset
            - stream.STREAM_HEADER_BYTES
            + stream.sealed_size(self.header.payload_bytes)
        )
        remaining_bytes, last_piece = self.header.payload_bytes, b""
        turn, failures, rounds = 0, 0, FAILOVER.schedule()
        while not decryptor.is_complete():
            pieces = _ranges(sources[turn % len(sources)], decryptor.resume_offset, size)
            try:
                async for ciphertext in pieces:
                    if piece := await asyncio.to_thread(decryptor.feed, ciphertext):
                        failures, rounds = 0, FAILOVER.schedule()
                        remaining_bytes -= len(piece)
                        if remaining_bytes:
                            yield piece
                        else:
                            last_piece = piece
                decryptor.feed(b"")  # This reports damage that followed the last valid chunk.
            except Refused as refusal:
                turn, failures = turn + 1, failures + 1
                has_tried_all = failures % len(sources) == 0
                if has_tried_all and not (is_node_error(refusal) and await rounds.pause()):
                    raise
                decryptor.discard_partial_chunk()
            finally:
                await pieces.aclose()
        decryptor.finish()
        if last_piece:
            yield last_piece


async def _ranges(source: RangeSource, start: int, size: int) -> AsyncGenerator[bytes]:
    """Yield an envelope from `start`, and fetch the next range while the caller decrypts one."""

    def fetch(offset: int) -> asyncio.Future[bytes]:
        return asyncio.ensure_future(source(offset, min(size, offset - offset % RANGE_BYTES + RANGE_BYTES)))

    next_range = fetch(start)
    try:
        while start < size:
            if not (ciphertext := await next_range):
                raise Refused("sealing.damaged", "the envelope is truncated")
            start += len(ciphertext)
            if start < size:
                next_range = fetch(start)
            yield ciphertext
    finally:
        next_range.cancel()
        await asyncio.gather(next_range, return_exceptions=True)
