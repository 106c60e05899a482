"""Verify client signatures in separate processes, so that they do not slow down the node.

A thread would have to take the GIL from block execution before and after its work, and after each check without the
Rust extension. The node therefore sends *claims* (key, digest and signature, 128 bytes) to a dedicated
process, which returns one byte for each.

A process that exits or stalls is replaced, and its outstanding claims are verified in a thread by the same
function. Callers see only a delay.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import socket
import subprocess
import sys
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from typing import Final, NamedTuple, cast

import structlog

from consilium.ledger.batch import Batch, VerifiedBatch, batch_of
from consilium.ledger.crypto import CLAIM_BYTES, Digest, verify_claims
from consilium.ledger.errors import Refused
from consilium.ledger.transaction import (
    Opened,
    Transaction,
    Verified,
    open_transaction,
    verify_found,
    verify_transactions,
)
from consilium.node.mempool.signature_process import (
    CLAIMS_MAX,
    COUNT_BYTES,
)
from consilium.runtime.clock import monotonic_s
from consilium.runtime.hardening import SECRETS
from consilium.runtime.retry import RESTART
from consilium.runtime.threads import entered, in_verification_thread

PROGRAM: Final = (sys.executable, "-P", "-m", "consilium.node.mempool.signature_process")
INLINE_TRANSACTIONS_MAX: Final = 2
"""Up to this many transactions are verified on the event loop, which is faster than a round trip."""
ASKED_AHEAD: Final = 2 * CLAIMS_MAX
"""The number of claims in flight per process. The rest is queued here, so that urgent work can go first."""
BATCHES_SHARE: Final = 3
"""The number of batch claims verified per client claim under contention, so that a flood of batches cannot starve
clients.
"""
OPENED_PER_TURN_BYTES: Final = 128 * 1024
"""The bytes decoded (a millisecond or two of work) before yielding to the event loop.

Batches and client submissions have separate budgets.
"""
OPENED_EACH_BYTES: Final = 128
"""The fixed cost added per transaction, because rejecting an empty one takes time too."""
ANSWER_TIMEOUT_S: Final = 20.0
"""A process that does not respond for this long is replaced. The limit is generous because its core may be busy."""
POLL_S: Final = 1.0
STABLE_S: Final = 60.0
"""A process that ends sooner than this, for example because an import fails, is restarted with a growing delay."""
ANSWERS: Final = b"\x00\x01"

_log = structlog.get_logger("consilium.checking")


class _Lost(Exception):
    """The verifier process exited before responding."""


class _VerifyRequest(NamedTuple):
    """A group of claims and the future for their results, one byte each as in `crypto.verify_claims`."""

    claims: bytes
    answer: asyncio.Future[bytes]

    @property
    def size(self) -> int:
        """The number of claims."""
        return len(self.claims) // CLAIM_BYTES


class _Process(asyncio.Protocol):
    """The connection to one verifier process, with its outstanding requests. `idle` is called after each response."""

    def __init__(self, idle: Callable[[], None]) -> None:
        self._loop = asyncio.get_running_loop()
        self._idle = idle
        self._transport: asyncio.WriteTransport | None = None
        self._asked: deque[_VerifyRequest] = deque()
        self.claims = 0
        """The number of outstanding claims."""
        self._found = b""
        self._heard_s = 0.0
        self.lost = asyncio.Event()

    def ask(self, piece: _VerifyRequest) -> None:
        """Send a request. Its future gets the result or a `_Lost` error."""
        if self._transport is None or self.lost.is_set():
            _lose(piece)
            return
        if not self._asked:
            self._heard_s = self._loop.time()
        self._asked.append(piece)
        self.claims += piece.size
        self._transport.write(piece.size.to_bytes(COUNT_BYTES, "big") + piece.claims)

    @property
    def has_room(self) -> bool:
        """Whether the process can take another request."""
        return self.claims < ASKED_AHEAD and not self.lost.is_set()

    @property
    def silent_s(self) -> float:
        """The seconds since the process last responded while it had outstanding requests."""
        return self._loop.time() - self._heard_s if self._asked else 0.0

    def abort(self) -> None:
        """Close the connection."""
        if self._transport is not None:
            self._transport.abort()

    # asyncio.Protocol

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.WriteTransport, transport)

    def data_received(self, data: bytes) -> None:
        """Resolve outstanding requests in order."""
        self._heard_s = self._loop.time()
        if data.translate(None, ANSWERS):  # An invalid byte makes the response boundaries unknown.
            self.abort()
            return
        found = self._found + data
        while self._asked and len(found) >= (count := self._asked[0].size):
            answer = self._asked.popleft().answer
            self.claims -= count
            if not answer.done():
                answer.set_result(found[:count])
            found = found[count:]
        self._found = found
        if found and not self._asked:  # The process sent more results than were requested.
            self.abort()
        self._idle()

    def connection_lost(self, error: Exception | None) -> None:
        """Notify pending callers that the verifier process has disconnected."""
        self.lost.set()
        while self._asked:
            _lose(self._asked.popleft())


class _DecodeBudget:
    """Limits the bytes decoded per event loop iteration across all callers, first come, first served."""

    def __init__(self) -> None:
        self._spent_bytes = 0

    async def opened(self, raws: Sequence[bytes], chain_id: bytes) -> list[Opened | Refused]:
        """Decode raw transactions within the budget, and return each one or its error."""
        found: list[Opened | Refused] = []
        for raw in raws:
            while self._spent_bytes >= OPENED_PER_TURN_BYTES:  # noqa: ASYNC110 - it waits for a turn of the loop
                await asyncio.sleep(0)
            if not self._spent_bytes:
                asyncio.get_running_loop().call_soon(self._end)
            self._spent_bytes += len(raw) + OPENED_EACH_BYTES
            try:
                found.append(open_transaction(raw, chain_id))
            except Refused as refusal:
                found.append(refusal)
        return found

    def _end(self) -> None:
        self._spent_bytes = 0


class Checker:
    """Verifies transaction signatures in worker processes, or in threads while none is running.

    Callers bound the queues: the mempool's free space for clients, and one batch per peer.
    """

    def __init__(self, processes: int = 0) -> None:
        self._processes = processes
        self._alive: list[_Process] = []
        self._batches: deque[_VerifyRequest] = deque()
        self._others: deque[_VerifyRequest] = deque()
        self._batch_turns, self._other_turns = _DecodeBudget(), _DecodeBudget()
        self._ahead = 0
        """The number of batch claims served ahead of waiting client claims, net of the clients' share."""

    @property
    def process_count(self) -> int:
        """The number of running verifier processes."""
        return len(self._alive)

    async def run(self) -> None:
        """Keep the processes running, until cancelled."""
        async with asyncio.TaskGroup() as group:
            for _ in range(self._processes):
                group.create_task(self._keep_one())
            await asyncio.Event().wait()

    async def transactions(
        self, raws: Sequence[bytes], chain_id: bytes
    ) -> list[Verified[Transaction] | Refused]:
        """Verify raw transactions, and return each one or its error."""
        return await self._verified(raws, chain_id, self._others, self._other_turns)

    async def batch(self, batch: Batch, digest: Digest, raw: bytes) -> VerifiedBatch:
        """Verify the result of `open_batch`, like `ledger.batch.verify_opened`. Raises Refused.

        Batches have priority, because the next block may need them.
        """
        verified: list[Verified[Transaction]] = []
        answers = await self._verified(batch.transactions, batch.chain_id, self._batches, self._batch_turns)
        for one in answers:
            if isinstance(one, Refused):
                raise one
            verified.append(one)
        return batch_of(batch, digest, raw, verified)

    async def _verified(
        self, raws: Sequence[bytes], chain_id: bytes, queue: deque[_VerifyRequest], turns: _DecodeBudget
    ) -> list[Verified[Transaction] | Refused]:
        if len(raws) <= INLINE_TRANSACTIONS_MAX:
            return verify_transactions(raws, chain_id)
        if not self._alive:
            return await in_verification_thread(verify_transactions, raws, chain_id)
        opened = await turns.opened(raws, chain_id)
        decoded = [one for one in opened if isinstance(one, Opened)]
        claims = [one.claim for one in decoded]
        pieces = [b"".join(claims[at : at + CLAIMS_MAX]) for at in range(0, len(claims), CLAIMS_MAX)]
        results = await self._check(pieces, queue)
        if results.count(1) == len(opened):
            return [verify_found(one, True) for one in decoded]
        good = iter(results)
        return [one if isinstance(one, Refused) else _found(one, bool(next(good))) for one in opened]

    async def _check(self, claims: Sequence[bytes], queue: deque[_VerifyRequest]) -> bytes:
        """Verify groups of claims, and return one result byte per claim."""
        if not self._alive:
            return await in_verification_thread(verify_claims, b"".join(claims))
        pieces = [_VerifyRequest(one, asyncio.get_running_loop().create_future()) for one in claims]
        queue.extend(pieces)
        self._hand_out()
        try:
            answers = await asyncio.gather(*(piece.answer for piece in pieces), return_exceptions=True)
        except asyncio.CancelledError:
            for piece in pieces:
                with contextlib.suppress(ValueError):  # The request was already sent.
                    queue.remove(piece)
            raise
        return b"".join(
            [
                answer
                if isinstance(answer, bytes)
                else await in_verification_thread(verify_claims, piece.claims)
                for piece, answer in zip(pieces, answers, strict=True)
            ]
        )

    def _hand_out(self) -> None:
        """Send queued requests to the least loaded process while any has capacity."""
        while self._batches or self._others:
            process = min((one for one in self._alive if one.has_room), key=_owed, default=None)
            if process is None:
                return
            piece = self._next()
            if not piece.answer.done():  # The caller may have been cancelled.
                process.ask(piece)

    def _next(self) -> _VerifyRequest:
        """Return the next queued request, preferring batches unless clients are due their share."""
        if self._others and (not self._batches or self._ahead >= BATCHES_SHARE * CLAIMS_MAX):
            piece = self._others.popleft()
            self._ahead = max(0, self._ahead - BATCHES_SHARE * piece.size)
            return piece
        piece = self._batches.popleft()
        self._ahead = self._ahead + piece.size if self._others else 0
        return piece

    async def _keep_one(self) -> None:
        failures = 1
        while True:
            began_s = monotonic_s()
            try:
                await self._attend()
            except (
                OSError,
                RuntimeError,
                subprocess.SubprocessError,
            ) as error:  # The system is out of files, memory or threads.
                _log.warning("checking.not_started", error=str(error))
            failures = 1 if monotonic_s() - began_s >= STABLE_S else failures + 1
            await asyncio.sleep(RESTART.delay_s(failures))

    async def _attend(self) -> None:
        """Start a verifier process, and monitor it until it exits or stalls.

        Raises OSError, RuntimeError or SubprocessError if it cannot start.
        """
        own, other = socket.socketpair()
        with own, other:
            async with entered(partial(_running, other.fileno())):
                other.close()
                own.setblocking(False)
                process = _Process(self._hand_out)
                try:
                    await asyncio.get_running_loop().create_connection(lambda: process, sock=own)
                    self._alive.append(process)
                    self._hand_out()
                    while not process.lost.is_set() and process.silent_s < ANSWER_TIMEOUT_S:
                        await _until(process.lost, POLL_S)
                    _log.warning("checking.process_lost", silent_s=round(process.silent_s, 1))
                finally:
                    if process in self._alive:
                        self._alive.remove(process)
                    process.abort()
                    while not self._alive and (queue := self._batches or self._others):
                        _lose(queue.popleft())


def _owed(process: _Process) -> int:
    return process.claims


def _lose(piece: _VerifyRequest) -> None:
    if not piece.answer.done():
        piece.answer.set_exception(_Lost())


@contextlib.contextmanager
def _running(stream: int) -> Iterator[None]:
    environment = {name: value for name, value in os.environ.items() if name not in SECRETS}
    # Use a separate process group, so that terminal signals go only to the node and the kernel ends the process if
    # it is stopped and orphaned.
    with subprocess.Popen(
        PROGRAM, stdin=stream, stdout=subprocess.DEVNULL, env=environment, process_group=0
    ) as process:
        try:
            yield
        finally:
            process.kill()


def _found(opened: Opened, good: bool) -> Verified[Transaction] | Refused:
    try:
        return verify_found(opened, good)
    except Refused as refusal:
        return refusal


async def _until(event: asyncio.Event, timeout_s: float) -> None:
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(timeout_s):
            await event.wait()
