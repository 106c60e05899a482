"""The dependencies that the whole-chart routes share."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from functools import cached_property

from aiohttp import web

from consilium.client.operations.charts.accounting_export import NO_NAMES, Names
from consilium.database.terminology import TableCache
from consilium.formats.results.ranking import NO_RULES, ResultRules
from consilium.gateway.protocols.bulk.match.lookup_limit import LookupLimit
from consilium.gateway.protocols.bulk.wards.members import KnownPatients, NoKnownPatients
from consilium.gateway.protocols.rest.authentication import TokenResolver, authenticate_request
from consilium.gateway.shared.charts.chart import Charts
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.gateway.shared.gate.token_limits import (
    require_scope,
)


@dataclass(frozen=True)
class RouteDependencies:
    """Shared route dependencies.

    `clock_ms` is wall time, `names` returns institution names, `known_patients` looks up imported patients, and
    `systems` are the medical record number systems from `[intake]`. `tables` has the drug tables.
    """

    tokens: TokenResolver
    charts: Charts
    clock_ms: Callable[[], int]
    names: Callable[[], Names] = lambda: NO_NAMES
    known_patients: KnownPatients = field(default_factory=NoKnownPatients)
    systems: Sequence[str] = ()
    tables: TableCache | None = None
    result_rules: ResultRules = NO_RULES

    @cached_property
    def lookups(self) -> LookupLimit:
        """The limit on patient lookups."""
        return LookupLimit(self.clock_ms)

    async def authenticate(self, request: web.Request, interaction: str, resource_type: str) -> FhirRequester:
        """Authenticate a request and check its scope.

        Raises Refused `gateway.unauthorised`, `gateway.out_of_scope`.
        """
        requester = await authenticate_request(request, self.tokens)
        require_scope(requester, interaction, resource_type)
        return requester
