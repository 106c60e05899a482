"""The load generator: WebSocket clients that submit prepared calls and time the responses.

`transaction.commit` responds when all of a call's transactions are durable at that node. In a closed loop, each
client has one call outstanding. In an open loop, calls are sent on schedule, and latency counts from the scheduled
time. Signing and encoding happen beforehand, and the remaining cost of the generator is measured.
"""

from __future__ import annotations

import asyncio
import json
import time
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from typing import Final

import aiohttp

from scripts.tooling.benchmark.workload import Request

ANSWER_BYTES_MAX: Final = 64 * 1024 * 1024
CALL_TIMEOUT_MS: Final = 60_000
RECONNECT_S: Final = 0.05
REFUSAL_PAUSE_S: Final = 0.25
_ACCEPTED: Final = b'"committed":{'
_OK: Final = b'"code":"ok"'


@dataclass(slots=True)
class CompletedCall:
    """A completed call: its scheduled time and response time (monotonic seconds), and its transaction counts."""

    due_s: float
    done_s: float
    committed: int
    refused: int


@dataclass(slots=True)
class Tally:
    """The responses and failures that all clients observed in one round."""

    answers: list[CompletedCall] = field(default_factory=list)
    codes: dict[str, int] = field(default_factory=dict)
    lost: int = 0
    """The number of calls whose connection broke. Their transactions may still have been committed."""
    failed: int = 0
    """Transactions that the ledger rejected. They would make the measurement meaningless."""

    def record(self, due_s: float, raw: bytes, transaction_count: int) -> int:
        """Record the response to a call with `transaction_count` transactions.

        Return how many of them were not accepted.
        """
        committed_count = raw.count(_ACCEPTED)
        if raw.count(_OK) != committed_count:
            self.failed += committed_count - raw.count(_OK)
        if committed_count != transaction_count:
            self._count_error_codes(raw, transaction_count)
        self.answers.append(
            CompletedCall(due_s, time.perf_counter(), committed_count, transaction_count - committed_count)
        )
        return transaction_count - committed_count

    def _count_error_codes(self, raw: bytes, transaction_count: int) -> None:
        response = json.loads(raw)
        if "error" in response:
            code = response["error"]["data"]["code"]
            self.codes[code] = self.codes.get(code, 0) + transaction_count
            return
        for submission in response["result"]["results"]:
            if "committed" not in submission:
                code = submission.get("error", {}).get("code", "undecided")
                self.codes[code] = self.codes.get(code, 0) + 1


class Client:
    """One client on one WebSocket, with its own prepared calls."""

    def __init__(
        self, session: aiohttp.ClientSession, url: str, requests: Iterable[Request], tally: Tally
    ) -> None:
        self._session = session
        self._url = url
        self._requests = iter(requests)
        self._next = next(self._requests, None)
        self._tally = tally
        self._last_call_id = 0
        self._pending_calls: dict[int, tuple[float, int]] = {}

    @property
    def exhausted(self) -> bool:
        """Whether all prepared calls were used."""
        return self._next is None

    async def closed(self, stop: asyncio.Event) -> None:
        """Send calls one at a time until `stop`, reconnecting if necessary."""
        while not stop.is_set() and not self.exhausted:
            is_awaiting_reply = False
            try:
                async with self._connect() as socket:
                    while not stop.is_set() and not self.exhausted:
                        request = self._take_request()
                        due_s, is_awaiting_reply = time.perf_counter(), True
                        await socket.send_str(self._frame(request))
                        message = await socket.receive()
                        if message.type is not aiohttp.WSMsgType.TEXT:
                            raise ConnectionError("closed")
                        is_awaiting_reply = False
                        if self._tally.record(due_s, message.data, request.count):
                            await asyncio.sleep(REFUSAL_PAUSE_S)
            except aiohttp.ClientError, OSError:
                self._tally.lost += is_awaiting_reply  # a failed reconnection is not a lost call
                await asyncio.sleep(RECONNECT_S)

    async def open(self, stop: asyncio.Event, every_s: float, first_s: float) -> None:
        """Send a call every `every_s` from `first_s` (monotonic) until `stop`, then wait for the outstanding
        responses.

        A broken connection raises an error; the remaining load does not move to another node.
        """
        await self.paced(stop, lambda: every_s, first_s)

    async def paced(self, stop: asyncio.Event, every_s: Callable[[], float], first_s: float) -> None:
        """Send calls on a schedule like `open`, but get the length of each interval from the function `every_s`."""
        try:
            await self._open(stop, every_s, first_s)
        finally:
            self._tally.lost += len(self._pending_calls)
            self._pending_calls.clear()

    async def _open(self, stop: asyncio.Event, every_s: Callable[[], float], due_s: float) -> None:
        async with self._connect() as socket:
            reader = asyncio.create_task(self._read(socket))
            while not stop.is_set() and not self.exhausted:
                wait_s = due_s - time.perf_counter()
                if wait_s > 0:
                    await asyncio.sleep(wait_s)
                request = self._take_request()
                frame = self._frame(request)
                self._pending_calls[self._last_call_id] = (due_s, request.count)
                await socket.send_str(frame)
                due_s += every_s()
            while self._pending_calls and not reader.done():
                await asyncio.wait([reader], timeout=RECONNECT_S)
            reader.cancel()
            await asyncio.gather(reader, return_exceptions=True)

    def _take_request(self) -> Request:
        request, self._next = self._next, next(self._requests, None)
        if request is None:
            raise IndexError("all prepared calls were used")
        return request

    def _connect(self) -> aiohttp.client._WSRequestContextManager:
        return self._session.ws_connect(
            self._url, compress=0, max_msg_size=ANSWER_BYTES_MAX, decode_text=False, autoping=True
        )

    def _frame(self, request: Request) -> str:
        self._last_call_id += 1
        return f'{request.frame},"timeout_ms":{CALL_TIMEOUT_MS}}},"id":{self._last_call_id}}}'

    async def _read(self, socket: aiohttp.ClientWebSocketResponse[bool]) -> None:
        async for message in socket:
            if message.type is not aiohttp.WSMsgType.TEXT:
                break
            raw = message.data
            call_id = int(raw[raw.rindex(b'"id":') + 5 :].split(b",")[0].rstrip(b"}"))
            due_s, count = self._pending_calls.pop(call_id)
            self._tally.record(due_s, raw, count)
