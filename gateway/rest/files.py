"""A file as an answer, however long it takes to send.

What is in memory is written within one time for all; a file gets as long as a slow line needs for it. A client that
reads nothing holds its own connection until then, and nothing else.
"""

from __future__ import annotations

from pathlib import Path
from typing import Final

from aiohttp import hdrs, web
from aiohttp.abc import AbstractStreamWriter

from consilium.gateway.rest.responses import PRIVATE

SLOWEST_BYTES_S: Final = 256 * 1024
"""A client that takes less than this is cut off."""


class FileAnswer(web.FileResponse):
    """See the module. `bytes` is the file's length. Ranges of it can be asked for."""

    def __init__(self, path: Path, media_type: str) -> None:
        """Raises OSError where there is no such file. It asks the disk for the length alone."""
        super().__init__(path, headers={hdrs.CONTENT_TYPE: media_type, **PRIVATE})
        self.bytes = path.stat().st_size

    def written_s(self, at_least_s: float) -> float:
        """How long writing may take."""
        return at_least_s + self.bytes / SLOWEST_BYTES_S

    async def prepare(self, request: web.BaseRequest) -> AbstractStreamWriter | None:
        """Sends all of it, once."""
        return None if self.prepared else await super().prepare(request)
