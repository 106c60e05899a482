"""File responses whose write timeout grows with the file's size.

A client that stops reading holds only its own connection until the timeout.
"""

from __future__ import annotations

from pathlib import Path
from typing import Final

from aiohttp import hdrs, web
from aiohttp.abc import AbstractStreamWriter

from consilium.gateway.rest.responses import PRIVATE

SLOWEST_BYTES_S: Final = 256 * 1024
"""The minimum transfer rate. Slower clients are disconnected."""


class FileDownload(web.FileResponse):
    """A file download that supports range requests. `bytes` is the file's size."""

    def __init__(self, path: Path, media_type: str) -> None:
        """Read the file's size. Raises OSError if the file does not exist."""
        super().__init__(path, headers={hdrs.CONTENT_TYPE: media_type, **PRIVATE})
        self.bytes = path.stat().st_size

    def written_s(self, at_least_s: float) -> float:
        """Return the write timeout in seconds."""
        return at_least_s + self.bytes / SLOWEST_BYTES_S

    async def prepare(self, request: web.BaseRequest) -> AbstractStreamWriter | None:
        """Send the file, unless it has already been sent."""
        return None if self.prepared else await super().prepare(request)
