"""A network that loses its quorum at a chosen operation."""

import asyncio

from consilium.client.session import Session
from consilium.ingest.queue import pipeline
from consilium.ledger.errors import Refused


class Outage:
    """Lets every transaction time out. After the outage, they all commit just ahead of the next one."""

    def __init__(self, monkeypatch, first_operation):
        self._waiting, self._is_over, self._attempted = [], False, asyncio.Event()
        real_send = Session.send

        async def send(session, signed, **options):
            starts = any(operation.name.startswith(first_operation) for operation in signed.value.operations)
            if not self._is_over and (self._waiting or starts):
                self._waiting.append(signed)
                self._attempted.set()
                raise Refused("rpc.timeout")
            while self._waiting:
                await real_send(session, self._waiting.pop(0))
            return await real_send(session, signed, **options)

        monkeypatch.setattr(Session, "send", send)
        monkeypatch.setattr(pipeline, "TRY_AGAIN_MS", 10)

    async def wait_for_attempts(self, count):
        async with asyncio.timeout(60):
            while len(self._waiting) < count:
                self._attempted.clear()
                await self._attempted.wait()

    def end(self, *, has_expired=False):
        if has_expired:
            self._waiting.clear()
        self._is_over = True
