"""Assemble the routes and the background jobs of referrals for the gateway."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from typing import Final

from consilium.client.rpc import RpcClient
from consilium.database import care_relationships, following, inbox, member_notices, referrals, staff_merges
from consilium.gateway.applications.context import Services
from consilium.gateway.charts.records import ChartReader
from consilium.gateway.consent import schema as consent_schema
from consilium.gateway.inbox.visibility import Visibility
from consilium.gateway.referrals.collector import Collector
from consilium.gateway.referrals.refresh import Refresher
from consilium.gateway.referrals.routes import ReferralRoutes
from consilium.gateway.shared.notice_delivery import deliver_notices
from consilium.ingest.matching.earlier_records import EarlierClasses
from consilium.ingest.matching.journal import IntakeJournal
from consilium.runtime.jobs import BackgroundJob, Periodic
from consilium.runtime.periodic import Pause

POLL_INTERVAL_S: Final = 1.0
"""The node stores other members' notices, so the gateway has to look for them."""
RESUME_INTERVAL_S: Final = 2.0


class Referrals:
    """The routes and the background jobs of referrals. The constructor blocks."""

    def __init__(self, services: Services, journal: IntakeJournal, custodians: Sequence[RpcClient]) -> None:
        session = services.session
        for store in (
            referrals,
            member_notices,
            inbox,
            following,
            care_relationships,
            staff_merges,
            consent_schema,
        ):
            services.database.prepare(store.SCHEMA)
        reader = ChartReader(custodians, lambda: session.clock_ms)
        self._services = services
        self._has_work = asyncio.Event()
        self._collector = Collector(session, journal, services.gate, self._has_work.set)
        self._refresher = Refresher(services, reader, EarlierClasses(journal, session.wallet))
        self.routes = ReferralRoutes(services, Visibility(session, services.gate, reader)).routes

    def jobs(self) -> list[BackgroundJob]:
        """Return the jobs that follow the referrals, and that deliver the notices to other members."""
        return [
            Periodic("referrals.events", RESUME_INTERVAL_S, self._collector.follow, wait_first=False),
            Periodic("referrals.refresh", RESUME_INTERVAL_S, self._work, wait_first=False),
            Periodic("notices.delivery", POLL_INTERVAL_S, self._deliver),
        ]

    async def _work(self) -> Pause:
        self._has_work.clear()
        await self._collector.take_notices()
        if not await self._refresher.run():
            with suppress(TimeoutError):
                async with asyncio.timeout(POLL_INTERVAL_S):
                    await self._has_work.wait()
        return Pause(0)

    async def _deliver(self) -> None:
        await deliver_notices(self._services.session, self._services.database)
