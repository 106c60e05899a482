"""Assemble the parts of the inbox for the gateway."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from consilium.client.rpc import RpcClient
from consilium.client.rpc.quorum import Quorum
from consilium.database import following, inbox, member_notices
from consilium.gateway.protocols.applications.context import Services
from consilium.gateway.protocols.audit.trail import AuditTrail
from consilium.gateway.protocols.smart.wiring import Smart
from consilium.gateway.shared.charts.prediction import LedgerAccessPredictor
from consilium.gateway.shared.charts.records import ChartReader
from consilium.gateway.workflows.inbox.access_warnings import AccessWarnings
from consilium.gateway.workflows.inbox.checker import Checker
from consilium.gateway.workflows.inbox.collector import Collector
from consilium.gateway.workflows.inbox.deadlines import Deadlines
from consilium.gateway.workflows.inbox.reader import NoticeReader
from consilium.gateway.workflows.inbox.roster import Roster
from consilium.gateway.workflows.inbox.routes import Feeds, InboxRoutes
from consilium.gateway.workflows.inbox.team_routes import TeamRoutes
from consilium.gateway.workflows.inbox.undelivered import UndeliveredResults
from consilium.gateway.workflows.inbox.visibility import Visibility
from consilium.ingest.review.store import ReviewQueue
from consilium.runtime.jobs import BackgroundJob, Periodic

ROSTER_INTERVAL_S: Final = 30.0


class Inbox:
    """The routes and the background jobs of the inbox. The constructor blocks."""

    def __init__(
        self,
        services: Services,
        smart: Smart,
        custodians: Sequence[RpcClient],
        feeds: Feeds,
        trail: AuditTrail | None,
        escalation_minutes: int,
        quorum: Quorum | None = None,
    ) -> None:
        session, database, staff = services.session, services.database, smart.staff.everybody
        for store in (following, inbox, member_notices):
            database.prepare(store.SCHEMA)
        escalation_ms = escalation_minutes * 60_000
        reader = ChartReader(custodians, lambda: session.clock_ms)
        roster = Roster(session, database, services.gate, staff, smart.session_keys.session)
        self._deadlines = Deadlines(database, roster, lambda: session.clock_ms, escalation_ms)
        notice_reader = NoticeReader(
            session,
            database,
            services.gate,
            roster,
            LedgerAccessPredictor(session.rpc),
            reader,
            trail,
            escalation_ms,
            services.senders.writes.queued,
        )
        self._checker = Checker(database, notice_reader, lambda: session.clock_ms, quorum)
        self.wake = self._checker.job.wake
        self._collector = Collector(session, database, services.gate, self._checker.job.wake)
        self._warnings = AccessWarnings(session, database)
        review = ReviewQueue(database)
        visibility = Visibility(session, services.gate, reader, review)
        self._undelivered = UndeliveredResults(review, roster, visibility, lambda: session.clock_ms)
        self.routes = [
            *InboxRoutes(services, smart.at_portal, visibility, staff, feeds).routes(),
            *TeamRoutes(services, smart.at_portal, staff, self._deadlines.pass_on, self._warnings).routes(),
        ]

    def jobs(self) -> list[BackgroundJob]:
        """Return the jobs that turn new records into items, and that watch their deadlines."""
        return [
            self._collector.job,
            self._checker.job,
            self._warnings.job,
            self._deadlines.job,
            self._undelivered.job,
            Periodic("inbox.absences", ROSTER_INTERVAL_S, self._deadlines.pass_on),
        ]
