"""Assemble the routes and the background jobs of referrals for the gateway."""

from __future__ import annotations

from collections.abc import Sequence

from consilium.client.rpc import RpcClient
from consilium.database import (
    addressed_letters,
    care_relationships,
    following,
    inbox,
    member_notices,
    referrals,
    staff_merges,
)
from consilium.gateway.protocols.applications.context import Services
from consilium.gateway.protocols.consent import schema as consent_schema
from consilium.gateway.shared.charts.records import ChartReader
from consilium.gateway.shared.state.notice_delivery import NoticeDelivery, expiry_job
from consilium.gateway.workflows.inbox import receipts
from consilium.gateway.workflows.inbox.visibility import Visibility
from consilium.gateway.workflows.referrals.collector import Collector
from consilium.gateway.workflows.referrals.refresh import Refresher
from consilium.gateway.workflows.referrals.routes import ReferralRoutes
from consilium.ingest.matching.journal import IntakeJournal
from consilium.ingest.review.store import ReviewQueue
from consilium.runtime.jobs import BackgroundJob


class Referrals:
    """The routes and the background jobs of referrals. The constructor blocks."""

    def __init__(self, services: Services, journal: IntakeJournal, custodians: Sequence[RpcClient]) -> None:
        session = services.session
        for store in (
            referrals,
            addressed_letters,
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
        self._refresher = Refresher(services, reader, journal)
        self._collector = Collector(session, journal, services.gate, self._refresher.job.wake)
        self.routes = ReferralRoutes(
            services, Visibility(session, services.gate, reader, ReviewQueue(services.database))
        ).routes

    def jobs(self) -> list[BackgroundJob]:
        """Return the jobs that follow the referrals, and that deliver the notices to other members."""
        session, database = self._services.session, self._services.database
        return [
            self._collector.events_job,
            self._collector.notices_job,
            self._refresher.job,
            NoticeDelivery(session, database).job,
            expiry_job(database, lambda: session.clock_ms, (receipts.STORED, receipts.ACKNOWLEDGED)),
        ]
