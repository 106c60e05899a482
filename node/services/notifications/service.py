"""The node's notification service. It opens the database and loads its libraries only if it is used."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable
from contextlib import AsyncExitStack
from typing import TYPE_CHECKING, Final

from consilium.client.rpc.patient_requests import NotificationChange, NotificationSettings
from consilium.config.loader import Config
from consilium.config.outbound import outbound_of
from consilium.database.lazy import LazyDatabase
from consilium.node.services.notifications.outcomes import DELIVERY_JOB, EVENTS_JOB
from consilium.runtime.jobs import Periodic
from consilium.runtime.periodic import Pause
from consilium.storage.chain import ChainStore

if TYPE_CHECKING:
    import aiohttp

    from consilium.node.services.notifications.notifier import Notifier

IDLE_S: Final = 1.0
PAUSE_S: Final = 0.05
"""The pause between pages of events, which leaves the processor to consensus."""


class NotificationService:
    """Runs a `Notifier`. The methods that call it block."""

    def __init__(
        self, config: Config, database: LazyDatabase, chain: ChainStore, clock_ms: Callable[[], int]
    ) -> None:
        self._config, self._database, self._chain, self._clock_ms = config, database, chain, clock_ms
        self._is_enabled = bool(config.notifications.push_hosts or config.notifications.smtp_host)
        self._lock = threading.Lock()
        self._notifier: Notifier | None = None

    def configure(self, person: bytes, change: NotificationChange) -> NotificationSettings:
        """See `Notifier.configure`. People can remove their addresses even if the operator has turned sending off."""
        return self._get_notifier().configure(person, change)

    def notify(self, person: bytes) -> None:
        """See `Notifier.notify`."""
        if self._is_enabled:
            self._get_notifier().notify(person)

    def tell_of_lost_request(self, person: bytes) -> None:
        """See `Notifier.tell_of_lost_request`."""
        if self._is_enabled:
            self._get_notifier().tell_of_lost_request(person)

    def jobs(self) -> list[Periodic]:
        """Declare the background jobs, unless the operator has turned sending off."""
        stack = AsyncExitStack()
        http: aiohttp.ClientSession

        async def follow() -> Pause | None:
            is_behind = await asyncio.to_thread(lambda: self._get_notifier().follow())
            return Pause(PAUSE_S) if is_behind else None

        async def connect() -> None:
            nonlocal http
            notifier = await asyncio.to_thread(self._get_notifier)
            http = await stack.enter_async_context(notifier.outbound.session())

        async def deliver() -> Pause | None:
            # `connect` has created the notifier, so this does not block.
            return Pause(0) if await self._get_notifier().send_due(http) else None

        jobs = [
            Periodic(EVENTS_JOB, IDLE_S, follow, wait_first=False),
            Periodic(DELIVERY_JOB, IDLE_S, deliver, wait_first=False, prepare=connect, clean_up=stack.aclose),
        ]
        return jobs if self._is_enabled else []

    def _get_notifier(self) -> Notifier:
        from consilium.node.services.notifications.notifier import Notifier

        with self._lock:
            if self._notifier is None:
                config = self._config
                self._notifier = Notifier(
                    config.notifications,
                    config.folder,
                    self._database(),
                    self._chain,
                    self._clock_ms,
                    outbound_of(config),
                )
            return self._notifier
