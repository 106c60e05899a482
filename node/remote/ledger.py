"""Read and write the ledger through the validators' listeners, with the methods of `NodeApi` that a gateway needs."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Coroutine, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import Any, Final

from consilium.client.rpc import remote_members, values
from consilium.client.rpc.results import Committed, EventAt, Submission, committed_of, submission_of
from consilium.client.rpc.values import Cursor
from consilium.contracts.kernel import keys as prefixes
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.ledger.transaction import TRANSACTION_BYTES_MAX, Transaction
from consilium.node.portal.redaction import ALWAYS_REDACTED
from consilium.node.remote.validators import CALL_TIMEOUT_S, CATCH_UP, Listener, Tip, Validators, best_refusal
from consilium.node.rpc.api import SubmitOutcome
from consilium.node.services.staff_access.employer import OPERATION_CLASSES

PROOFS_AT_ONCE: Final = 16
STREAM_PAGE: Final = 128
BLOCKING_TIMEOUT_S: Final = 60.0


class RemoteLedger:
    """The ledger as a remote member may see it. Methods raise Refused `rpc.*`, `portal.unauthorised` or `remote.*`."""

    def __init__(self, validators: Validators, member: bytes) -> None:
        self.validators = validators
        self.member = member
        self._proof_slots = asyncio.Semaphore(PROOFS_AT_ONCE)
        self._loop = asyncio.get_running_loop()

    def blocking[T](self, work: Coroutine[Any, Any, T]) -> T:
        """Run work on the event loop, and wait for it. Only another thread may call this."""
        future = asyncio.run_coroutine_threadsafe(work, self._loop)
        try:
            return future.result(BLOCKING_TIMEOUT_S)
        except TimeoutError:
            future.cancel()
            raise Refused("rpc.timeout", "the validators did not answer in time") from None

    def get(self, key: bytes) -> bytes | None:
        """Implement `ledger.state.StateReader` for the services that run in threads."""
        return self.blocking(self.state(key))[0]

    async def ask_all[T](
        self, method: str, params: dict[str, Any], result_type: type[T], *, needs_two: bool = False
    ) -> T:
        """Call a method that needs the member's token, and return the answer on which the listeners agree."""
        validators = self.validators
        return await validators.agreed(
            lambda listener: validators.call(listener, method, validators.signed(params), result_type),
            needs_two=needs_two,
        )

    async def state(self, key: bytes) -> tuple[bytes | None, int]:
        """See `NodeApi.state`."""
        (value,), height = await self.states([key])
        return value, height

    async def states(self, keys: Sequence[bytes]) -> tuple[list[bytes | None], int]:
        """See `NodeApi.states`. No value is older than the returned height."""
        height = max(0, self.validators.tip.height - 1)
        redacted_keys = [key for key in keys if key.startswith(ALWAYS_REDACTED)]
        proved_keys = list(set(keys) - set(redacted_keys))
        values_by_key = await self.redacted(redacted_keys)
        values_by_key.update(
            zip(proved_keys, await asyncio.gather(*map(self._proved, proved_keys)), strict=True)
        )
        return [values_by_key[key] for key in keys], height

    async def redacted(self, keys: Sequence[bytes], *, needs_two: bool = False) -> dict[bytes, bytes | None]:
        """Return the entries of `redaction` by key."""
        entries: list[bytes | None] = []
        for start in range(0, len(keys), remote_members.ITEMS_PER_CALL_MAX):
            params = {"keys": keys[start : start + remote_members.ITEMS_PER_CALL_MAX]}
            page = await self.ask_all(
                remote_members.ENTRIES, params, remote_members.EntriesValue, needs_two=needs_two
            )
            entries += page.values
        if len(entries) != len(keys):
            raise Refused("rpc.remote_error", f"{len(entries)} entries arrived for {len(keys)} keys")
        return dict(zip(keys, entries, strict=True))

    async def events(
        self, after: Cursor, limit: int, kinds: frozenset[str] | None, subject: bytes | None
    ) -> list[EventAt]:
        """See `NodeApi.events`. Without a subject, the result has the events that name the member."""
        validators, height = self.validators, self.validators.tip.height
        if after.height > height:
            return []
        params = {
            "after": str(after),
            "limit": limit,
            "kinds": None if kinds is None else sorted(kinds),
            "subject": (subject or self.member).hex(),
        }

        async def ask(listener: Listener) -> list[EventAt]:
            page = await validators.call(
                listener, "events.list", validators.signed(params), values.EventsResult
            )
            events = (EventAt(Cursor.parse(row.cursor), values.event_of(row.event)) for row in page.events)
            return [event_at for event_at in events if event_at.cursor.height <= height]

        return await validators.agreed(ask)

    async def subscribe(
        self, after: Cursor, kinds: frozenset[str] | None, subject: bytes | None
    ) -> AsyncIterator[EventAt]:
        """See `NodeApi.subscribe`."""
        while True:
            next_block = self.validators.next_block
            page = await self.events(after, STREAM_PAGE, kinds, subject)
            for event_at in page:
                after = event_at.cursor
                yield event_at
            if len(page) < STREAM_PAGE:
                await next_block.wait()

    async def submit(self, transactions: Sequence[bytes]) -> list[Submission]:
        """See `NodeApi.submit`. Every listener gets the transactions, so that none of them can drop one."""
        for raw in transactions:
            _refuse_chart_operations(raw)

        async def ask(listener: Listener) -> list[Submission]:
            params = {"transactions": list(transactions)}
            response = await self.validators.call(listener, "transaction.submit", params, values.SubmitResult)
            if len(response.results) != len(transactions):
                raise Refused("rpc.remote_error", f"{listener.url} returned the wrong number of results")
            return [submission_of(result) for result in response.results]

        return [
            min(
                submissions,
                key=lambda answer: (answer.code is not None, answer.code != "transaction.duplicate"),
            )
            for submissions in zip(*await self.validators.each(ask), strict=True)
        ]

    async def wait(self, transaction: bytes, timeout_s: float, certified: bool) -> Committed:
        """See `NodeApi.wait`. It always waits for the next block, which proves the outcome."""
        attempts = [
            asyncio.create_task(self._proved_outcome(listener, transaction, timeout_s))
            for listener in self.validators.usable()
        ]
        refusals: list[Refused] = []
        try:
            for attempt in asyncio.as_completed(attempts):
                try:
                    return await attempt
                except Refused as refusal:
                    refusals.append(refusal)
        finally:
            for task in attempts:
                task.cancel()
            await asyncio.gather(*attempts, return_exceptions=True)
        # A listener that still waits contradicts one that says that the transaction has expired.
        raise best_refusal(sorted(refusals, key=lambda refusal: refusal.code != "rpc.timeout"))

    async def settle(self, transactions: Sequence[bytes], timeout_s: float) -> list[SubmitOutcome]:
        """See `NodeApi.settle`."""

        async def outcome(submission: Submission) -> SubmitOutcome:
            if submission.id is not None and submission.code in (None, "transaction.duplicate"):
                with suppress(Refused):
                    return SubmitOutcome(submission, await self.wait(submission.id, timeout_s, True))
            return SubmitOutcome(submission, None)

        return await asyncio.gather(*map(outcome, await self.submit(transactions)))

    async def transaction(self, transaction: bytes) -> Committed:
        """See `NodeApi.transaction`. Nothing proves that a transaction is unknown, so the listeners must agree."""

        async def is_committed(listener: Listener) -> bool:
            try:
                await self._reported_outcome(listener, transaction, 0, is_certified=False)
            except Refused as refusal:
                if refusal.code not in ("rpc.timeout", "transaction.expired", "transaction.unknown"):
                    raise
                return False
            return True

        if not await self.validators.agreed(is_committed):
            raise Refused("transaction.unknown", transaction.hex())
        return await self.wait(transaction, CALL_TIMEOUT_S, True)

    async def _proved(self, key: bytes) -> bytes | None:
        validators, tip = self.validators, self.validators.tip

        async def prove(listener: Listener) -> bytes | None:
            proved = await validators.prove(listener, validators.signed({"kind": "state", "key": key.hex()}))
            if Tip(proved.time_ms, proved.certified_height) < tip:
                raise Refused("rpc.behind", f"{listener.url} proved a value of block {proved.height}")
            return proved.value

        async def reported_value(listener: Listener) -> bytes | None:
            params = validators.signed({"key": key.hex()})
            return (await validators.call(listener, "state.get", params, values.StateValue)).value

        try:
            async with self._proof_slots:
                return await validators.first(
                    lambda listener: CATCH_UP.call(partial(prove, listener), "rpc.behind")
                )
        except Refused as refusal:
            if (
                refusal.code == "rpc.no_quorum"
            ):  # Too few validators sign, so two listeners must agree instead.
                return await validators.agreed(reported_value, needs_two=True)
            if refusal.code != "portal.unauthorised" or not key.startswith(prefixes.IDENTITY):
                raise
        return (await self.redacted([key]))[key]

    async def _reported_outcome(
        self, listener: Listener, transaction: bytes, timeout_s: float, *, is_certified: bool
    ) -> Committed:
        params = {"id": transaction.hex(), "timeout_ms": int(timeout_s * 1_000), "certified": is_certified}
        params = self.validators.signed(params)
        return committed_of(
            await self.validators.call(
                listener, "transaction.wait", params, values.CommittedValue, timeout_s + CALL_TIMEOUT_S
            )
        )

    async def _proved_outcome(self, listener: Listener, transaction: bytes, timeout_s: float) -> Committed:
        reported = await self._reported_outcome(listener, transaction, timeout_s, is_certified=True)
        params = self.validators.signed({"kind": "verdict", "transaction": transaction.hex()})
        proved = await self.validators.prove(listener, params)
        if (proved.leaf, proved.height) != (
            reported.leaf,
            reported.height,
        ) or reported.time_ms > proved.time_ms:
            raise Refused(
                "rpc.remote_error", f"{listener.url} reported an outcome that its receipt contradicts"
            )
        return replace(reported, certified=True)


def _refuse_chart_operations(raw: bytes) -> None:
    """Refuse to open or write a chart, because a remote gateway would not learn when its patient revokes a consent."""
    for operation in codec.decode(raw, Transaction, TRANSACTION_BYTES_MAX).operations:
        if operation.name in OPERATION_CLASSES:
            raise Refused("remote.unsupported", operation.name)
