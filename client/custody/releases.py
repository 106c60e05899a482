"""What one custodian releases on a decision: all pages of it, or why there are none.

A custodian may take long, and may be gone: who sends nothing for a while is asked whether it is there.
"""

from __future__ import annotations

import asyncio
from dataclasses import dataclass, field
from typing import Final

from consilium.client.crypto.boxes import BoxKey
from consilium.client.crypto.envelope import ENVELOPE_BYTES_MAX, envelope_digest
from consilium.client.crypto.release import Partial, open_release
from consilium.client.rpc import Released, RpcClient
from consilium.client.rpc.answers import Withheld
from consilium.client.rpc.proxy import PIECE_BYTES_MAX, ProxyClient, open_record
from consilium.ledger.errors import Refused

FETCH_BYTES_MAX: Final = 256 * 1024 * 1024
"""Of what one custodian answers that `fetch` takes into memory at a time."""
PAGES_MAX: Final = 4_096
"""Of one custodian's answer: an honest one is at its end long before."""
FETCH_TIMEOUT_S: Final = 900.0
"""For all pages of one custodian: who gives one at a time, each at the last moment, holds a reader no longer. What may
be fetched at a time comes within it at 3 Mbit/s."""
SILENCE_S: Final = 5.0
"""A custodian that has sent nothing for so long is asked whether it is there, and has as long to say so."""
WITHHELD_BYTES: Final = 256
"""What a record that is withheld counts, of the bytes of an answer."""


@dataclass
class Answer:
    """All pages of one custodian."""

    envelopes: dict[bytes, bytes] = field(default_factory=dict)
    partials: dict[bytes, Partial] = field(default_factory=dict)
    withheld: list[Withheld] = field(default_factory=list)


async def released(
    transaction: bytes,
    signature: bytes,
    ephemeral: BoxKey,
    custodian: RpcClient,
    envelope_bytes_max: int | None = None,
) -> Answer | Refused:
    """All that one custodian releases, or why it does not; one that repeats itself, or never ends, does not.

    `signature` is the reader's, over `access.release_digest`."""
    try:
        async with asyncio.timeout(FETCH_TIMEOUT_S):
            answer = await _pages(transaction, signature, ephemeral, custodian, envelope_bytes_max)
            if isinstance(answer, Refused) and answer.code == "rpc.invalid_params" and envelope_bytes_max:
                # A node of an earlier release gives whole what fits into a message.
                answer = await _pages(transaction, signature, ephemeral, custodian, None)
            if isinstance(answer, Answer) and isinstance(custodian, ProxyClient):
                limit = ENVELOPE_BYTES_MAX if envelope_bytes_max is None else envelope_bytes_max
                await _add_large(answer, transaction, signature, ephemeral, custodian, limit)
            return answer
    except Refused as refusal:
        return refusal
    except TimeoutError:
        return Refused("rpc.timeout", f"a custodian's answer within {FETCH_TIMEOUT_S:g} s")


async def _add_large(
    answer: Answer, transaction: bytes, signature: bytes, ephemeral: BoxKey, custodian: RpcClient, limit: int
) -> None:
    """Fetch in pieces the envelopes of up to `limit` bytes that were too large for a sealed answer."""
    if limit <= PIECE_BYTES_MAX:
        return
    total = sum(map(len, answer.envelopes.values()))
    for record in {one.record for one in answer.withheld if one.record and one.code == "vault.oversized"}:
        async with open_record(custodian, transaction, record, signature) as large:
            if large.size > limit:
                continue
            total += large.size
            if total > FETCH_BYTES_MAX:
                raise Refused("custodian.release_too_large", f"more than {FETCH_BYTES_MAX} bytes")
            partials = open_release(large.sealed_partials, ephemeral, transaction).partials
            if [one.record for one in partials] != [record]:
                raise Refused("sealing.wrong_request", "a custodian names another record")
            envelope = b"".join([piece async for piece in large.pieces])
        answer.partials[record] = partials[0].partial
        answer.envelopes[await asyncio.to_thread(envelope_digest, envelope)] = envelope
        answer.withheld = [one for one in answer.withheld if one.record != record]


async def _pages(
    transaction: bytes,
    signature: bytes,
    ephemeral: BoxKey,
    custodian: RpcClient,
    envelope_bytes_max: int | None,
) -> Answer | Refused:
    """Page after page."""
    options = {} if envelope_bytes_max is None else {"envelope_bytes_max": envelope_bytes_max}
    answer = Answer()
    start, size = 0, 0
    for _ in range(PAGES_MAX):
        try:
            page = await _page(custodian, transaction, signature, start, options)
            opened = open_release(page.sealed_partials, ephemeral, transaction)
        except Refused as refusal:
            return refusal
        for item in opened.partials:
            if item.record in answer.partials:
                return Refused("sealing.wrong_request", "a custodian names one record twice")
            answer.partials[item.record] = item.partial
        answer.envelopes.update((envelope_digest(envelope), envelope) for envelope in page.envelopes)
        answer.withheld += page.withheld
        size += len(page.sealed_partials) + sum(map(len, page.envelopes))
        size += WITHHELD_BYTES * len(page.withheld)
        if page.next is None:
            return answer
        if page.next <= start:
            return Refused("sealing.wrong_request", "a custodian goes round in circles")
        if size > FETCH_BYTES_MAX:
            return Refused("custodian.release_too_large", f"more than {FETCH_BYTES_MAX} bytes")
        start = page.next
    return Refused("custodian.release_too_large", f"more than {PAGES_MAX} pages")


async def _page(
    custodian: RpcClient, transaction: bytes, signature: bytes, start: int, options: dict[str, int]
) -> Released:
    """A page, however long it takes a custodian that is there. Raises Refused `rpc.timeout` where it is not."""
    page = asyncio.ensure_future(custodian.release(transaction, 0, signature, start, **options))
    try:
        done, _ = await asyncio.wait({page}, timeout=SILENCE_S)
        if not done:
            async with asyncio.timeout(SILENCE_S):
                await custodian.status()
        return await page
    except TimeoutError:
        raise Refused("rpc.timeout", f"{custodian.urls[0]} says nothing") from None
    finally:
        page.cancel()
        await asyncio.gather(page, return_exceptions=True)
