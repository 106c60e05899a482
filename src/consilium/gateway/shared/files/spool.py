"""Hold an upload on disk until its size and its patient are known."""

from __future__ import annotations

import asyncio
import os
import tempfile
from collections.abc import AsyncIterable, Iterator
from pathlib import Path
from typing import Final, Self

from cryptography.hazmat.primitives.ciphers.aead import ChaCha20Poly1305

from consilium.client.custody.partial_files import require_disk_space
from consilium.client.operations.charts.files import FILE_BYTES_MAX
from consilium.ledger.errors import Refused

BLOCK_BYTES: Final = 1024 * 1024
_SEALED_BLOCK_BYTES: Final = BLOCK_BYTES + 16
_NONCE_BYTES: Final = 12


def require_size(size: int) -> None:
    """Raise Refused `gateway.too_large` if content exceeds the limit for one file."""
    if size > FILE_BYTES_MAX:
        raise Refused("gateway.too_large", f"a file has at most 60 GiB ({FILE_BYTES_MAX} bytes)")


def require_room(folder: Path, size: int) -> None:
    """Raise Refused `vault.no_room` unless a folder's disk can take `size` more bytes. This blocks."""
    try:
        require_disk_space(folder, size)
    except Refused:
        raise Refused("vault.no_room", "the gateway's disk has no space for this upload") from None


class Spool:
    """An encrypted temporary file. It has no name and its key stays in memory, so even a crash leaves nothing."""

    def __init__(self, folder: Path) -> None:
        self.size = 0
        self._folder = folder
        self._cipher = ChaCha20Poly1305(ChaCha20Poly1305.generate_key())
        self._file = tempfile.TemporaryFile(dir=folder)  # noqa: SIM115 - `__aexit__` closes it
        self._block_count = 0
        self._tail = bytearray()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *exception: object) -> None:
        await asyncio.to_thread(self._file.close)

    async def write(self, piece: bytes) -> None:
        """Append bytes. Raises Refused `gateway.too_large` or `vault.no_room`."""
        require_size(self.size + len(piece))
        self.size += len(piece)
        self._tail += piece
        if len(self._tail) >= BLOCK_BYTES:
            await asyncio.to_thread(self._write_blocks)

    async def extend(self, pieces: AsyncIterable[bytes]) -> range:
        """Append a stream, and return the offsets that it occupies."""
        start = self.size
        async for piece in pieces:
            await self.write(piece)
        return range(start, self.size)

    def read(self, *spans: range) -> Iterator[bytes]:
        """Yield the bytes at these offsets. This blocks, and must not run during a write."""
        cached_number, block = -1, b""
        for span in spans:
            for number in range(span.start // BLOCK_BYTES, -(-span.stop // BLOCK_BYTES)):
                if number != cached_number:
                    cached_number, block = number, self._block(number)
                offset = number * BLOCK_BYTES
                yield block[max(0, span.start - offset) : span.stop - offset]

    def _block(self, number: int) -> bytes:
        if number == self._block_count:
            return bytes(self._tail)
        ciphertext = os.pread(self._file.fileno(), _SEALED_BLOCK_BYTES, number * _SEALED_BLOCK_BYTES)
        return self._cipher.decrypt(number.to_bytes(_NONCE_BYTES), ciphertext, None)

    def _write_blocks(self) -> None:
        require_room(self._folder, len(self._tail))
        while len(self._tail) >= BLOCK_BYTES:
            nonce = self._block_count.to_bytes(_NONCE_BYTES)
            self._file.write(self._cipher.encrypt(nonce, self._tail[:BLOCK_BYTES], None))
            del self._tail[:BLOCK_BYTES]
            self._block_count += 1
        self._file.flush()
