"""Read the body of an HTTP response in bounded memory."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    import aiohttp


async def read_at_most(response: aiohttp.ClientResponse, bytes_max: int) -> bytes | None:
    """Return the body, or None as soon as it is known to exceed `bytes_max`."""
    if (response.content_length or 0) > bytes_max:
        return None
    body = bytearray()
    async for chunk in response.content.iter_any():
        body += chunk
        if len(body) > bytes_max:
            return None
    return bytes(body)
