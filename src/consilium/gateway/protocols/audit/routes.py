"""The routes by which the institution's privacy officers read the audit log.

    GET AuditEvent?date=…      search the log (IHE ITI-81)
    GET AuditEvent/[id]        one of its events

A search with `patient=`, and any search by another user, goes to that one patient's accounting on the ledger.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from typing import Final

from aiohttp import hdrs, web
from aiohttp.typedefs import Handler

from consilium.appkit.policy.roles import PRIVACY_OFFICER
from consilium.database import Database
from consilium.gateway.protocols.audit.log import AuditLog, Position
from consilium.gateway.protocols.audit.search import TYPE, entry_of, parse_log_query, search_log
from consilium.gateway.protocols.rest.addresses import ROOT, base_of
from consilium.gateway.protocols.rest.authentication import TokenResolver, authenticate_request
from consilium.gateway.protocols.rest.bundles import raw
from consilium.gateway.protocols.rest.responses import fhir_response
from consilium.gateway.protocols.search.bundles import CURSOR, bundle_of
from consilium.gateway.protocols.search.cursors import Cursors, Place
from consilium.gateway.protocols.search.pages import Page
from consilium.gateway.protocols.search.query import IGNORED
from consilium.gateway.shared.core import request_facts
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.gateway.shared.gate.token_limits import require_unrestricted
from consilium.ledger.errors import Refused
from consilium.runtime.clock import wall_ms

DAY_MS: Final = 24 * 60 * 60 * 1_000
PAGE: Final = "_page"
"""The query parameter of the log's paging links. It differs from CURSOR, so that a link is never mistaken for a page of
a patient's accounting of disclosures.
"""
_SEARCH: Final = f"{ROOT}/{{type:{TYPE}}}"


class AuditLogRoutes:
    """Serves the audit log to `officers`, which are ledger ids in hexadecimal. The constructor blocks.

    With `admits_role`, it also serves everyone who has the role of a privacy officer.
    """

    def __init__(
        self,
        database: Database,
        tokens: TokenResolver,
        cursors: Cursors,
        officers: Collection[str],
        retention_days: int,
        admits_role: bool = False,
    ) -> None:
        self._admits_role = admits_role
        self._log = AuditLog(database)
        self._tokens = tokens
        self._cursors = cursors
        self._officers = frozenset(officer_id.lower() for officer_id in officers)
        self._retention_ms = retention_days * DAY_MS

    def routes(self, accounting_routes: Iterable[web.RouteDef]) -> list[web.RouteDef]:
        """Return the accounting's routes and the log's, which share the URL of the search."""
        return [
            *(
                web.get(route.path, self._search_with_fallback(route.handler))
                if (route.method, route.path) == (hdrs.METH_GET, _SEARCH)
                else route
                for route in accounting_routes
            ),
            web.get(f"{ROOT}/{TYPE}/{{id:[0-9a-f]{{32}}}}", self._read),
        ]

    async def sweep(self) -> None:
        """Delete the events whose retention period has ended."""
        while await self._log.database.run(self._log.delete_before, wall_ms() - self._retention_ms):
            pass

    def _is_officer(self, requester: FhirRequester) -> bool:
        """Return whether the requester is a logged-in privacy officer. A backend service does not count, even if an
        officer is responsible for it.
        """
        has_role = self._admits_role and any(role == PRIVACY_OFFICER for role, _ in requester.access.roles)
        return (
            not requester.automated
            and requester.patient is None
            and (has_role or requester.session.identity.hex() in self._officers)
        )

    def _search_with_fallback(self, accounting_handler: Handler) -> Handler:
        async def search(request: web.Request) -> web.StreamResponse:
            if (self._officers or self._admits_role) and request.query.keys().isdisjoint(("patient", CURSOR)):
                requester = await authenticate_request(request, self._tokens)
                if self._is_officer(requester):
                    return await self._search(request, requester)
            return await accounting_handler(request)

        return search

    async def _search(self, request: web.Request, requester: FhirRequester) -> web.StreamResponse:
        request_facts.report(transaction="ITI-81")
        require_unrestricted(requester, "s", TYPE)
        parameters, after, cursor_binding = (
            list(request.query.items()),
            None,
            b"audit log\0" + requester.session.identity,
        )
        if PAGE in request.query:
            if request.query.keys() - {PAGE, *IGNORED}:
                raise Refused("search.bad_cursor", f"use {PAGE} without other parameters")
            page_cursor = self._cursors.read(request.query[PAGE], cursor_binding)
            parameters, after = page_cursor.given, Position(page_cursor.passed, page_cursor.last)
        base = base_of(request)
        query = parse_log_query(parameters, base, wall_ms())
        log_page = await self._log.database.query(search_log, self._log, query, after)
        query.total = query.total and after is None and log_page.next_position is None
        bundle = bundle_of(Page(query, log_page.matches, (), log_page.total), base, f"{base}/{TYPE}", None)
        if log_page.next_position is not None:
            cursor = self._cursors.write(
                Place(TYPE, query.parameters, log_page.next_position.id, log_page.next_position.time_ms),
                cursor_binding,
            )
            bundle["link"].append({"relation": "next", "url": f"{base}/{TYPE}?{PAGE}={cursor}"})
        return await fhir_response(request, bundle)

    async def _read(self, request: web.Request) -> web.StreamResponse:
        requester = await authenticate_request(request, self._tokens)
        require_unrestricted(requester, "r", TYPE)
        event = None
        if self._is_officer(requester):
            event = await self._log.database.query(self._log.find, request.match_info["id"])
        if event is None:
            raise Refused("gateway.not_found", "there is no such AuditEvent that you may read")
        return await fhir_response(request, raw(entry_of(event)))
