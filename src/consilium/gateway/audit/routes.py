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

from consilium.database import Database
from consilium.gateway.audit.log import AuditLog, Position
from consilium.gateway.audit.search import TYPE, entry_of, parse_log_query, search_log
from consilium.gateway.core import request_facts
from consilium.gateway.core.requester import FhirRequester
from consilium.gateway.gate.token_limits import require_unrestricted
from consilium.gateway.rest.addresses import ROOT, base_of
from consilium.gateway.rest.authentication import TokenResolver, authenticate_request
from consilium.gateway.rest.bundles import raw
from consilium.gateway.rest.responses import fhir_response
from consilium.gateway.search.bundles import CURSOR, bundle_of
from consilium.gateway.search.cursors import Cursors, Place
from consilium.gateway.search.pages import Page
from consilium.gateway.search.query import IGNORED
from consilium.ledger.errors import Refused
from consilium.runtime.clock import wall_ms

DAY_MS: Final = 24 * 60 * 60 * 1_000
PAGE: Final = "_page"
"""The parameter of a paging link. It differs from CURSOR, so that the link cannot lead to an accounting."""
_SEARCH: Final = f"{ROOT}/{{type:{TYPE}}}"


class AuditLogRoutes:
    """Serves the audit log to `officers`, which are ledger ids in hexadecimal. The constructor blocks."""

    def __init__(
        self,
        database: Database,
        askers: TokenResolver,
        cursors: Cursors,
        officers: Collection[str],
        kept_days: int,
    ) -> None:
        self._log = AuditLog(database)
        self._askers = askers
        self._cursors = cursors
        self._officers = frozenset(one.lower() for one in officers)
        self._kept_ms = kept_days * DAY_MS

    def routes(self, accounting: Iterable[web.RouteDef]) -> list[web.RouteDef]:
        """Return the accounting's routes and the log's, which share the URL of the search."""
        return [
            *(
                web.get(one.path, self._or_else(one.handler))
                if (one.method, one.path) == (hdrs.METH_GET, _SEARCH)
                else one
                for one in accounting
            ),
            web.get(f"{ROOT}/{TYPE}/{{id:[0-9a-f]{{32}}}}", self._read),
        ]

    async def sweep(self) -> None:
        """Delete the events whose retention period has ended."""
        while await self._log.database.run(self._log.delete_before, wall_ms() - self._kept_ms):
            pass

    def _is_officer(self, asker: FhirRequester) -> bool:
        """Return whether an officer has logged in. A backend service for which an officer is responsible is not one."""
        return (
            not asker.automated and asker.patient is None and asker.session.identity.hex() in self._officers
        )

    def _or_else(self, accounting: Handler) -> Handler:
        async def search(request: web.Request) -> web.StreamResponse:
            if self._officers and request.query.keys().isdisjoint(("patient", CURSOR)):
                asker = await authenticate_request(request, self._askers)
                if self._is_officer(asker):
                    return await self._search(request, asker)
            return await accounting(request)

        return search

    async def _search(self, request: web.Request, asker: FhirRequester) -> web.StreamResponse:
        request_facts.report(transaction="ITI-81")
        require_unrestricted(asker, "s", TYPE)
        given, after, mark = list(request.query.items()), None, b"audit log\0" + asker.session.identity
        if PAGE in request.query:
            if request.query.keys() - {PAGE, *IGNORED}:
                raise Refused("search.bad_cursor", f"use {PAGE} without other parameters")
            place = self._cursors.read(request.query[PAGE], mark)
            given, after = place.given, Position(place.passed, place.last)
        base = base_of(request)
        query = parse_log_query(given, base, wall_ms())
        found = await self._log.database.query(search_log, self._log, query, after)
        query.total = query.total and after is None and found.further is None
        bundle = bundle_of(Page(query, found.matches, (), found.total), base, f"{base}/{TYPE}", None)
        if found.further is not None:
            cursor = self._cursors.write(
                Place(TYPE, query.given, found.further.id, found.further.time_ms), mark
            )
            bundle["link"].append({"relation": "next", "url": f"{base}/{TYPE}?{PAGE}={cursor}"})
        return await fhir_response(request, bundle)

    async def _read(self, request: web.Request) -> web.StreamResponse:
        asker = await authenticate_request(request, self._askers)
        require_unrestricted(asker, "r", TYPE)
        event = None
        if self._is_officer(asker):
            event = await self._log.database.query(self._log.find, request.match_info["id"])
        if event is None:
            raise Refused("gateway.not_found", "there is no such AuditEvent that you may read")
        return await fhir_response(request, raw(entry_of(event)))
