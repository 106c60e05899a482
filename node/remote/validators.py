"""Ask the validators' listeners, and trust none of them alone.

A receipt proves an answer with the signatures of a quorum, so one listener is enough for it. It must not be older than
the newest header that any listener has shown. An answer without a receipt must be the same at two listeners, unless
only one can be reached.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any, Final, NamedTuple

from consilium.client.rpc import transport, values
from consilium.client.rpc.client import UNUSED_KEY
from consilium.client.rpc.portal_client import token_digest
from consilium.client.wallet import Wallet
from consilium.config.sections.node import LISTENERS_MIN
from consilium.ledger.errors import Refused
from consilium.ledger.genesis import Genesis
from consilium.ledger.receipt import Proved, check_statement, decode_receipt, verify_receipt
from consilium.runtime.cache import BoundedCache
from consilium.runtime.jobs import Periodic
from consilium.runtime.retry import Retry

WATCH_EVERY_S: Final = 1.0
CALL_TIMEOUT_S: Final = 8.0
"""How long a listener may take. It then counts as lost until it answers the next check."""
CATCH_UP: Final = Retry(first_s=0.05, max_s=0.4, within_s=3.0)
"""How long a listener may take to reach a block that another has shown."""
HEADERS_REMEMBERED_MAX: Final = 256
LOST_CODES: Final = frozenset({"rpc.unreachable", "rpc.shutting_down", "rpc.remote_error", "rpc.behind"})


class Tip(NamedTuple):
    """A verified header. Its time comes first, because a recovery from a lost quorum can lower the height."""

    time_ms: int = 0
    height: int = 0


@dataclass(eq=False, slots=True)
class Listener:
    """One validator's listener. `problem` is empty while it can be used, and `status` is its own, unverified report."""

    url: str
    tip: Tip = field(default_factory=Tip)
    status: dict[str, Any] = field(default_factory=dict)
    problem: str = "it has not answered yet"


class Validators:
    """The listeners that a remote member asks. Use it from one event loop."""

    def __init__(
        self,
        urls: Sequence[str],
        connections: transport.Connections,
        genesis: Genesis,
        wallet: Wallet,
        clock_ms: Callable[[], int],
    ) -> None:
        self.listeners = [Listener(url) for url in dict.fromkeys(map(transport.rpc_url, urls))]
        self.tip = Tip()
        self.next_block = asyncio.Event()
        self._connections, self._genesis, self._wallet, self._clock_ms = (
            connections,
            genesis,
            wallet,
            clock_ms,
        )
        self._verified_headers: BoundedCache[bytes, None] = BoundedCache(HEADERS_REMEMBERED_MAX)

    def jobs(self) -> list[Periodic]:
        """Declare a job for each listener, which follows its newest header and notices when it returns."""

        def job(listener: Listener) -> Periodic:
            return Periodic(f"listener {listener.url}", WATCH_EVERY_S, lambda: self.check(listener))

        return [job(listener) for listener in self.listeners]

    async def check(self, listener: Listener) -> None:
        """Find out whether a listener can be used."""
        try:
            listener.status = await self.call(listener, "node.status", {}, dict[str, Any])
            await self._fetch_tip(listener)
            await self.catch_up(listener)
        except Refused as refusal:
            listener.problem = str(refusal)
        else:
            listener.problem = ""

    def signed(self, params: dict[str, Any]) -> dict[str, Any]:
        """Add the member's token to a call's parameters."""
        key, time_ms = self._wallet.signing, self._clock_ms()
        signature = key.sign(token_digest(self._genesis.chain_id, key.public, time_ms))
        return {**params, "token": f"{key.public.hex()}.{time_ms}.{signature.hex()}"}

    async def call[T](
        self,
        listener: Listener,
        method: str,
        params: dict[str, Any],
        result_type: type[T],
        timeout_s: float = CALL_TIMEOUT_S,
    ) -> T:
        """Call one listener once. Raises its error, or Refused `rpc.unreachable`."""
        request_id, body = transport.request(method, params)
        try:
            async with asyncio.timeout(timeout_s):
                raw = await transport.post(self._connections, listener.url, body, None)
        except (transport.ConnectionLost, TimeoutError) as error:
            reason = error.reason if isinstance(error, transport.ConnectionLost) else "no answer in time"
            listener.problem = reason
            raise Refused("rpc.unreachable", f"{listener.url}: {reason}") from None
        response = transport.decode_answer(raw, listener.url)
        return transport.result_of(response, request_id, result_type, listener.url)

    async def prove(self, listener: Listener, params: dict[str, Any]) -> Proved:
        """Fetch a receipt and verify it. Raises as `call`, and Refused `rpc.remote_error` for a false receipt."""
        raw = (await self.call(listener, "receipt.get", params, values.ReceiptValue)).receipt
        try:
            receipt = decode_receipt(raw)
            if receipt.header.hash in self._verified_headers:
                proved = check_statement(receipt)
            else:
                proved = await asyncio.to_thread(verify_receipt, raw, self._genesis)
                self._verified_headers[receipt.header.hash] = None
            subject = proved.key if params["kind"] == "state" else proved.transaction_id
            expected_subject = params.get("key") or params.get("transaction")
            if proved.kind != params["kind"] or subject is None or subject.hex() != expected_subject:
                raise Refused("receipt.invalid", "it proves something else")
        except Refused as refusal:
            listener.problem = f"it sent a false receipt ({refusal})"
            raise Refused("rpc.remote_error", f"{listener.url}: {listener.problem}") from None
        listener.tip = max(listener.tip, Tip(proved.time_ms, proved.certified_height))
        if listener.tip > self.tip:
            self.tip, next_block, self.next_block = listener.tip, self.next_block, asyncio.Event()
            next_block.set()
        return proved

    async def catch_up(self, listener: Listener) -> None:
        """Wait until a listener has the newest known block. Raises as `prove`, and Refused `rpc.behind`."""
        tip = self.tip
        if listener.tip < tip and not await CATCH_UP.poll(lambda: self._has_reached(listener, tip)):
            listener.problem = f"it has block {listener.tip.height} of {tip.height}"
            raise Refused("rpc.behind", f"{listener.url}: {listener.problem}")

    def usable(self) -> list[Listener]:
        """Return the working listeners, the most advanced first. Without any, each deserves another attempt."""
        working_listeners = [listener for listener in self.listeners if not listener.problem]
        return sorted(working_listeners or self.listeners, key=lambda listener: listener.tip, reverse=True)

    async def first[T](self, ask: Callable[[Listener], Awaitable[T]]) -> T:
        """Ask the listeners in turn until one succeeds, because a refusal has no proof. Raises the best refusal."""
        refusals: list[Refused] = []
        for listener in self.usable():
            try:
                return await ask(listener)
            except Refused as refusal:
                refusals.append(refusal)
        raise best_refusal(refusals)

    async def each[T](self, ask: Callable[[Listener], Awaitable[T]]) -> list[T]:
        """Ask every working listener, and return the results. Raises the best refusal if there are none."""
        results: list[T] = []
        refusals: list[Refused] = []

        async def ask_when_current(listener: Listener) -> None:
            try:
                await self.catch_up(listener)
                results.append(await ask(listener))
            except Refused as refusal:
                refusals.append(refusal)

        await asyncio.gather(*map(ask_when_current, self.usable()))
        if not results:
            raise best_refusal(refusals)
        return results

    async def agreed[T](self, ask: Callable[[Listener], Awaitable[T]], *, needs_two: bool = False) -> T:
        """Return the answer of most listeners. With `needs_two`, the answer of a single listener never counts.

        Raises Refused `remote.disagreement`, and as `each`.
        """
        async for _ in CATCH_UP.schedule():  # A new block may have reached only some of them.
            answers = await self.each(ask)
            answer = max(answers, key=answers.count)
            count = answers.count(answer)
            if 2 * count > len(answers) and (count >= LISTENERS_MIN or not needs_two):
                return answer
        raise Refused("remote.disagreement", f"{count} of {len(self.listeners)} listeners agree")

    async def _fetch_tip(self, listener: Listener) -> None:
        await self.prove(listener, {"kind": "state", "key": UNUSED_KEY.hex()})

    async def _has_reached(self, listener: Listener, tip: Tip) -> bool:
        if listener.tip < tip:
            await self._fetch_tip(listener)
        return listener.tip >= tip


def best_refusal(refusals: Sequence[Refused]) -> Refused:
    """Return a listener's own refusal if there is one. A false or missing answer becomes an outage."""
    with suppress(StopIteration):
        return next(refusal for refusal in refusals if refusal.code not in LOST_CODES)
    return Refused("rpc.unreachable", "; ".join(refusal.detail for refusal in refusals))
