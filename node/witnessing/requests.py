"""Send checkpoints to witnesses and to a time-stamp authority.

Both are untrusted. Each request has a time limit and a size limit, and follows no redirect. Errors never quote a
response, because the node's status is public.

Sources: c2sp.org/tlog-witness, RFC 3161 section 3.4.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from typing import Final

import aiohttp

from consilium.client.witnessing import time_authority
from consilium.client.witnessing.checkpoints import (
    Checkpoint,
    Signature,
    VerifierKey,
    cosignature_time_s,
    decode_text,
    parse_number,
    parse_signatures,
    to_base64,
)
from consilium.client.witnessing.policy import Witness
from consilium.ledger.errors import Refused
from consilium.runtime.clock import wall_ms
from consilium.runtime.net.http_body import read_at_most

COSIGNATURES_BYTES_MAX: Final = 16 * 1024
CLOCK_DIFFERENCE_MAX_MS: Final = 15 * 60_000

Prover = Callable[[int, int], Sequence[bytes]]
"""Returns the consistency proof from an old size to a new size. It may block."""


class Requests:
    """The client of the outside services. It remembers the size that each witness last cosigned."""

    def __init__(self, http: aiohttp.ClientSession, prove: Prover, timeout_s: float) -> None:
        self._http = http
        self._prove = prove
        self._timeout_s = timeout_s
        self._sizes: dict[VerifierKey, int] = {}

    async def cosignature(self, witness: Witness, checkpoint: Checkpoint) -> Signature:
        """Return a witness's verified cosignature of a signed checkpoint. Raises Refused `witness.*`."""
        old_size = min(self._sizes.get(witness.key, 0), checkpoint.size)
        status, body = await self._add_checkpoint(witness, old_size, checkpoint)
        if status == 409:  # The response has the witness's size, which this node forgets when it restarts.
            old_size = _size_in(body, checkpoint)
            status, body = await self._add_checkpoint(witness, old_size, checkpoint)
        if status == 422 or (status == 409 and _size_in(body, checkpoint) == old_size):
            raise Refused(
                "witness.inconsistent", f"the witness has cosigned another history of size {old_size}"
            )
        _require_ok(status)
        cosigned_checkpoint = checkpoint.with_signatures(*parse_signatures(decode_text(body)))
        signature = cosigned_checkpoint.signature_of(witness.key)
        if signature is None:
            raise Refused("witness.bad_signature", "the response has no signature by the key in the policy")
        _require_recent(1000 * cosignature_time_s(signature))
        self._sizes[witness.key] = checkpoint.size
        return signature

    async def _add_checkpoint(
        self, witness: Witness, old_size: int, checkpoint: Checkpoint
    ) -> tuple[int, bytes]:
        proof = await asyncio.to_thread(self._prove, old_size, checkpoint.size)
        request = "\n".join((f"old {old_size}", *map(to_base64, proof), "", str(checkpoint)))
        url = f"{witness.url.rstrip('/')}/add-checkpoint"
        return await self._post(url, request.encode(), "text/plain; charset=utf-8", COSIGNATURES_BYTES_MAX)

    async def timestamp(self, url: str, roots_pem: bytes, checkpoint: Checkpoint) -> bytes:
        """Return the authority's verified response for a checkpoint's body. Raises Refused `witness.*`."""
        request = await asyncio.to_thread(time_authority.timestamp_request, checkpoint.body)
        status, body = await self._post(
            url, request.encoded, "application/timestamp-query", time_authority.RESPONSE_BYTES_MAX
        )
        _require_ok(status)
        _require_recent(
            await asyncio.to_thread(
                time_authority.verify_timestamp, body, checkpoint.body, roots_pem, request.nonce
            )
        )
        return body

    async def _post(self, url: str, body: bytes, content_type: str, bytes_max: int) -> tuple[int, bytes]:
        headers = {"Content-Type": content_type, "Accept-Encoding": "identity"}
        try:
            async with (
                asyncio.timeout(self._timeout_s),
                self._http.post(
                    url, data=body, headers=headers, allow_redirects=False, auto_decompress=False
                ) as response,
            ):
                raw = await read_at_most(response, bytes_max)
        except TimeoutError:
            raise Refused("witness.timeout", f"the response took more than {self._timeout_s:g} s") from None
        except aiohttp.ClientHttpProxyError as error:
            raise Refused(
                "witness.unreachable", f"the proxy answered with HTTP status {error.status}"
            ) from None
        except aiohttp.ClientResponseError, aiohttp.ClientPayloadError:
            raise Refused("witness.malformed", "the response is not valid HTTP") from None
        except (aiohttp.ClientError, ValueError) as error:
            raise Refused("witness.unreachable", f"the connection failed ({type(error).__name__})") from None
        if raw is None:
            raise Refused("witness.oversized", f"the response has more than {bytes_max} bytes")
        return response.status, raw


def _size_in(conflict_body: bytes, checkpoint: Checkpoint) -> int:
    """Return the log size that a witness reports in a 409 response. Raises Refused `witness.ahead` if it exceeds this
    node's.
    """
    size = parse_number(decode_text(conflict_body).removesuffix("\n"))
    if size > checkpoint.size:
        raise Refused("witness.ahead", f"the witness is at size {size}, and this node at {checkpoint.size}")
    return size


def _require_ok(status: int) -> None:
    if status != 200:
        raise Refused("witness.rejected", f"the response has HTTP status {status}")


def _require_recent(time_ms: int) -> None:
    difference_ms = abs(time_ms - wall_ms())
    if difference_ms > CLOCK_DIFFERENCE_MAX_MS:
        raise Refused(
            "witness.stale", f"the signed time differs from this machine's by {difference_ms // 1000} s"
        )
