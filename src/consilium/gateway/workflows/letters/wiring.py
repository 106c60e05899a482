"""Assemble the routes and the background jobs of addressed letters for the gateway."""

from __future__ import annotations

from collections.abc import Sequence

from aiohttp import web

from consilium.client.rpc import RpcClient
from consilium.database import addressed_letters, inbox, member_notices, referrals
from consilium.gateway.protocols.applications.context import Services
from consilium.gateway.shared.charts.records import ChartReader
from consilium.gateway.workflows.exchange.staff_access import StaffAccess
from consilium.gateway.workflows.inbox.visibility import Visibility
from consilium.gateway.workflows.letters.arrivals import Arrivals
from consilium.gateway.workflows.letters.collector import Collector
from consilium.gateway.workflows.letters.refresh import Refresher
from consilium.gateway.workflows.letters.routes import LetterRoutes
from consilium.ingest.matching.journal import IntakeJournal
from consilium.ingest.review.store import ReviewQueue
from consilium.runtime.jobs import BackgroundJob


class Letters:
    """The routes and the background jobs. Without `access`, the gateway has no staff portal. The constructor blocks."""

    def __init__(
        self,
        services: Services,
        journal: IntakeJournal,
        custodians: Sequence[RpcClient],
        access: StaffAccess | None,
    ) -> None:
        session, database = services.session, services.database
        for store in (addressed_letters, inbox, member_notices, referrals):
            database.prepare(store.SCHEMA)
        self._refresher = Refresher(services)
        self._collector = Collector(session, journal, services.gate, self._refresher.job.wake)
        self._arrivals = Arrivals(services)
        reader = ChartReader(custodians, lambda: session.clock_ms)
        visibility = Visibility(session, services.gate, reader, ReviewQueue(database))
        self.routes: list[web.RouteDef] = (
            LetterRoutes(services, access, visibility).routes() if access else []
        )

    def jobs(self) -> list[BackgroundJob]:
        """Return the jobs that follow the institution's letters, and that take other members' notices."""
        return [self._collector.job, self._refresher.job, self._arrivals.job]
