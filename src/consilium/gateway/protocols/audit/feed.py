"""Log each request before its response is sent, drain the spool, and deliver the SIEM's queue at least once.

Health checks, requests for metrics or `metadata`, and unknown URLs are not reported. Behind a load balancer, an event
has the load balancer's address instead of the caller's.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Final

import structlog
from aiohttp import hdrs, web
from prometheus_client import Gauge

from consilium.database import Database
from consilium.gateway.protocols.audit import syslog
from consilium.gateway.protocols.audit.reads import request_reads
from consilium.gateway.protocols.audit.requests import AuditedRequest, audit_events
from consilium.gateway.protocols.audit.trail import AuditTrail
from consilium.gateway.protocols.rest.addresses import base_of, route_of
from consilium.gateway.protocols.rest.enforcement import is_read
from consilium.gateway.protocols.rest.outcomes import RETRY_AFTER_S, outcome
from consilium.gateway.shared.core import request_facts
from consilium.gateway.shared.core.request_facts import RequestFacts
from consilium.ledger.errors import Refused
from consilium.runtime.clock import monotonic_s, wall_ms
from consilium.runtime.periodic import Failure, Pause, Tolerance, periodically
from consilium.runtime.retry import Retry

MESSAGES_PER_CONNECTION: Final = 2_000
IDLE_S: Final = 1.0
BACKOFF: Final = Retry(first_s=2.0, max_s=30.0)
NOT_AUDITED: Final = ("/metrics", "/livez", "/health", "/healthz", "/fhir/metadata")
CHART_OPENING: Final = "/staff/charts/{patient}"
SPOOL_CHECK_S: Final = 30.0
"""The interval between checks for files that other processes have left in the spool."""

_LEDGER_ID: Final = re.compile(r"[0-9a-f]{32}")
_log = structlog.get_logger("gateway")


def _target(request: web.Request) -> str:
    """Return a request's path and query string, or an empty string if they contain a credential."""
    return "" if "access_token" in request.query else request.raw_path


def _is_read(request: web.Request, facts: RequestFacts) -> bool:
    """Return whether a request only reads. An application's route declares that itself."""
    if facts.is_read is not None:
        return facts.is_read
    return is_read(request) or route_of(request) == CHART_OPENING


def _report_ids(request: web.Request, route: str, facts: RequestFacts) -> None:
    """Add the ids in a request's URL to its facts, so that the log names them even if the request is refused."""
    requested_id = request.match_info.get("id", "")
    if _LEDGER_ID.fullmatch(requested_id) and not route.startswith("/fhir/AuditEvent/"):
        is_patient = route.startswith("/fhir/Patient/") or "/patients/{id}" in route
        (facts.patients if is_patient else facts.records).add(bytes.fromhex(requested_id))
    if _LEDGER_ID.fullmatch(requested_id := request.query.get("patient", "").removeprefix("Patient/")):
        facts.patients.add(bytes.fromhex(requested_id))
    if request.method == hdrs.METH_POST and route == CHART_OPENING:
        facts.patients.add(bytes.fromhex(request.match_info["patient"]))


class AuditFeed:
    """The audit feed of one gateway. Creating it blocks on the database.

    Without a `server`, AuditEvents go only to the privacy officers' log, if there is one (`has_log`).
    """

    def __init__(
        self,
        database: Database,
        server: syslog.SyslogServer | None,
        institution: bytes,
        *,
        has_log: bool = False,
    ) -> None:
        self._database, self._server = database, server
        self.trail = AuditTrail(database, institution, has_feed=server is not None, has_log=has_log)
        self.metrics = self.trail.metrics
        self._outbox = self.trail.outbox
        self._next_drain_s = 0.0
        self._pending_gauge = Gauge(
            "consilium_gateway_audit_waiting", "Audit events that await delivery.", registry=self.metrics
        )

    @web.middleware
    async def middleware(
        self, request: web.Request, handler: Callable[[web.Request], Awaitable[web.StreamResponse]]
    ) -> web.StreamResponse:
        """Log a request durably before its response is sent. A read that cannot be logged is refused."""
        route = route_of(request)
        if not route or route in NOT_AUDITED or request.method == hdrs.METH_OPTIONS:
            return await handler(request)
        status = 500
        with request_facts.collecting() as facts:
            _report_ids(request, route, facts)
            try:
                response = await handler(request)
                status = response.status
            except web.HTTPException as error:
                status = error.status
                raise
            finally:
                is_logged = await self._store(request, route, status, facts)
        discloses_data = status < 400 and facts.requester is not None and _is_read(request, facts)
        if is_logged or response.prepared or not discloses_data:
            return response
        return web.json_response(
            outcome(Refused("gateway.not_logged")),
            status=503,
            content_type="application/fhir+json",
            headers={hdrs.RETRY_AFTER: str(RETRY_AFTER_S)},
        )

    async def _store(self, request: web.Request, route: str, status: int, facts: RequestFacts) -> bool:
        audited_request = AuditedRequest(
            request.method,
            route,
            status,
            request.remote or "",
            base_of(request),
            wall_ms(),
            facts,
            _target(request),
        )
        return await self.trail.store(
            audit_events(audited_request, self.trail.institution),
            reads=request_reads(audited_request, is_read=_is_read(request, facts)),
            is_anonymous=facts.requester is None,
        )

    async def run(self) -> None:
        """Drain the spool and deliver the queue until cancelled. Only one gateway delivers at a time."""

        async def deliver() -> Pause | None:
            if self.trail.spool.count or monotonic_s() >= self._next_drain_s:
                await self.trail.drain()
                self._next_drain_s = monotonic_s() + SPOOL_CHECK_S
            return Pause(0) if await self.deliver() else None

        def report(failure: Failure) -> None:
            _log.warning(
                "gateway.audit_not_delivered", reason=str(failure.error) or type(failure.error).__name__
            )

        await periodically(IDLE_S, deliver, tolerance=Tolerance((Refused, OSError), report, BACKOFF))

    async def flush(self) -> None:
        """Try once to deliver the whole queue before the process exits. What remains stays queued."""
        with suppress(Refused, OSError):
            await self.trail.drain()
            while await self.deliver():
                pass

    async def deliver(self) -> bool:
        """Send the oldest messages, and return whether there may be more. Raises Refused `database.*` or OSError."""
        if self._server is None:
            return False
        pending_count = await self._database.query(self._outbox.count_pending)
        self._pending_gauge.set(pending_count)
        if not pending_count:
            return False
        async with self._database.exclusive("audit feed", syslog.SEND_TIMEOUT_S):
            if messages := await self._database.query(self._outbox.oldest, MESSAGES_PER_CONNECTION):
                await asyncio.to_thread(self._server.send, messages.values())
                await self._database.run(self._outbox.remove, max(messages))
        return len(messages) == MESSAGES_PER_CONNECTION
