"""What every request about whole charts needs."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field

from aiohttp import web

from consilium.client.operations.charts.accounting_export import NO_NAMES, Names
from consilium.gateway.bulk.wards.members import KnownPatients, Nobody
from consilium.gateway.charts.chart import Charts
from consilium.gateway.core.requester import Asker
from consilium.gateway.rest.authentication import Askers, require_scope, who_asks


@dataclass(frozen=True, slots=True)
class Parts:
    """`clock_ms` is the wall time. `names` are what institutions are called, `known` whom this one imported, and
    `systems` those of its record numbers (`[intake]` in the node's configuration)."""

    askers: Askers
    charts: Charts
    clock_ms: Callable[[], int]
    names: Callable[[], Names] = lambda: NO_NAMES
    known: KnownPatients = field(default_factory=Nobody)
    systems: Sequence[str] = ()

    async def asker(self, request: web.Request, interaction: str, resource_type: str) -> Asker:
        """Who asks, if the application may do this. Raises Refused `gateway.unauthorised`, `gateway.out_of_scope`."""
        asker = await who_asks(request, self.askers)
        require_scope(asker, interaction, resource_type)
        return asker
