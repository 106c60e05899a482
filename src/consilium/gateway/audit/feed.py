"""Queue an AuditEvent for each request before its response is sent, and deliver the queue at least once."""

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
from consilium.gateway.audit import syslog
from consilium.gateway.audit.requests import AuditedRequest, audit_events
from consilium.gateway.audit.trail import AuditTrail
from consilium.gateway.core import request_facts
from consilium.gateway.rest.addresses import base_of, route_of
from consilium.ledger.errors import Refused
from consilium.runtime.clock import wall_ms
from consilium.runtime.periodic import Failure, Pause, Tolerance, periodically
from consilium.runtime.retry import Retry

MESSAGES_PER_CONNECTION: Final = 2_000
IDLE_S: Final = 1.0
BACKOFF: Final = Retry(first_s=2.0, max_s=30.0)
NOT_AUDITED: Final = ("/metrics", "/livez", "/health", "/healthz", "/fhir/metadata")

_LEDGER_ID: Final = re.compile(r"[0-9a-f]{32}")
_log = structlog.get_logger("gateway")


def _target(request: web.Request) -> str:
    """Return a request's path and query string, or an empty string if they contain a credential."""
    return "" if "access_token" in request.query else request.raw_path


class AuditFeed:
    """The audit feed of one gateway. Creating it blocks on the database.

    Without a `server`, the events go only to the privacy officers' log, if there is one (`has_log`).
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
        self._pending_gauge = Gauge(
            "consilium_gateway_audit_waiting", "Audit events that await delivery.", registry=self.metrics
        )

    @web.middleware
    async def middleware(
        self, request: web.Request, handler: Callable[[web.Request], Awaitable[web.StreamResponse]]
    ) -> web.StreamResponse:
        """Audit a request. The request is still served if the queue is full or the database fails."""
        route = route_of(request)
        if not route or route in NOT_AUDITED or request.method == hdrs.METH_OPTIONS:
            return await handler(request)
        status = 500
        with request_facts.collecting() as facts:
            requested_id = request.match_info.get("id", "")
            if _LEDGER_ID.fullmatch(requested_id) and not route.startswith("/fhir/AuditEvent/"):
                (facts.patients if route.startswith("/fhir/Patient/") else facts.records).add(
                    bytes.fromhex(requested_id)
                )
            if _LEDGER_ID.fullmatch(
                requested_id := request.query.get("patient", "").removeprefix("Patient/")
            ):
                facts.patients.add(bytes.fromhex(requested_id))
            try:
                response = await handler(request)
                status = response.status
                return response
            except web.HTTPException as error:
                status = error.status
                raise
            finally:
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
                await self.trail.store(
                    audit_events(audited_request, self.trail.institution),
                    is_anonymous=facts.requester is None,
                )

    async def run(self) -> None:
        """Deliver the queue until cancelled. Only one of the institution's gateways delivers at a time."""

        async def deliver() -> Pause | None:
            return Pause(0) if await self.deliver() else None

        def report(failure: Failure) -> None:
            _log.warning(
                "gateway.audit_not_delivered", reason=str(failure.error) or type(failure.error).__name__
            )

        await periodically(IDLE_S, deliver, tolerance=Tolerance((Refused, OSError), report, BACKOFF))

    async def flush(self) -> None:
        """Try once to deliver the whole queue before the process exits. What remains stays queued."""
        with suppress(Refused, OSError):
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
