"""Assemble the whole-chart operations for the endpoint."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from aiohttp import web

from consilium.client.operations.charts.accounting_export import NO_NAMES, Names
from consilium.gateway.bulk.export.jobs import Exports
from consilium.gateway.bulk.match.others import Members, nobody
from consilium.gateway.bulk.routes import exporting, matching, of_one, of_people, of_wards
from consilium.gateway.bulk.routes.parts import Parts
from consilium.gateway.bulk.wards.kept import KeptLists
from consilium.gateway.bulk.wards.members import KnownPatients, Nobody
from consilium.gateway.charts.chart import Charts
from consilium.gateway.core.capability import Served
from consilium.gateway.rest.authentication import Askers

SERVED: Final[Sequence[Served]] = (
    of_one.SERVED,
    of_people.SERVED,
    of_wards.SERVED,
    matching.SERVED,
    exporting.SERVED,
)
LISTS_FOLDER, EXPORTS_FOLDER = "lists", "exports"


@dataclass(frozen=True, slots=True)
class Hospital:
    """Local data about the institution. `folder` is the endpoint's folder; see `Parts` and `Members` for the rest."""

    folder: Path
    names: Names = field(default_factory=lambda: NO_NAMES)
    known: KnownPatients = field(default_factory=Nobody)
    systems: Sequence[str] = ()
    members: Members = nobody


class Lists:
    """The whole-chart routes and their export jobs. The caller must register `exports` with the chart cache."""

    def __init__(
        self, hospital: Hospital, charts: Charts, institution: bytes, clock_ms: Callable[[], int]
    ) -> None:
        self.exports = Exports(hospital.folder / EXPORTS_FOLDER, charts, clock_ms, institution)
        self._hospital = hospital
        self._charts = charts
        self._clock_ms = clock_ms

    def routes(self, askers: Askers) -> list[web.RouteDef]:
        """Return the routes. Register them before the generic read routes."""
        hospital = self._hospital
        lists = KeptLists(hospital.folder / LISTS_FOLDER)
        parts = Parts(
            askers,
            self._charts,
            self._clock_ms,
            names=lambda: hospital.names,
            known=hospital.known,
            systems=hospital.systems,
        )
        return [
            *of_one.routes(parts),
            *of_people.routes(parts, lists),
            *of_wards.routes(parts, lists),
            *matching.routes(parts, hospital.members),
            *exporting.routes(parts, lists, self.exports),
        ]
