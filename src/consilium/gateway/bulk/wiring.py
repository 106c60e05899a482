"""Assemble the whole-chart operations for the endpoint."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Final

from aiohttp import web

from consilium.client.operations.charts.accounting_export import NO_NAMES, Names
from consilium.database import Database
from consilium.gateway.bulk.export.jobs import Exports
from consilium.gateway.bulk.match.network_match import Members, nobody
from consilium.gateway.bulk.routes import (
    bulk_export,
    list_members,
    matching,
    patient_documents,
    patient_lists,
)
from consilium.gateway.bulk.routes.dependencies import RouteDependencies
from consilium.gateway.bulk.wards.list_store import PatientListStore
from consilium.gateway.bulk.wards.members import KnownPatients, NoKnownPatients
from consilium.gateway.charts.chart import Charts
from consilium.gateway.core.capability import DeclaredCapabilities
from consilium.gateway.rest.authentication import TokenResolver

SERVED: Final[Sequence[DeclaredCapabilities]] = (
    patient_documents.SERVED,
    list_members.SERVED,
    patient_lists.SERVED,
    matching.SERVED,
    bulk_export.SERVED,
)


@dataclass(frozen=True, slots=True)
class Hospital:
    """Local data about the institution. `RouteDependencies` and `Members` describe the fields."""

    database: Database
    names: Names = field(default_factory=lambda: NO_NAMES)
    known: KnownPatients = field(default_factory=NoKnownPatients)
    systems: Sequence[str] = ()
    members: Members = nobody


class BulkOperations:
    """The whole-chart routes and their export jobs.

    The constructor blocks. The caller must register `exports` with the chart cache.
    """

    def __init__(
        self, hospital: Hospital, charts: Charts, institution: bytes, clock_ms: Callable[[], int]
    ) -> None:
        self.exports = Exports(hospital.database, charts, clock_ms, institution, hospital.names)
        self.lists = PatientListStore(hospital.database, hospital.known, hospital.systems)
        self._hospital = hospital
        self._clock_ms = clock_ms

    def routes(
        self, askers: TokenResolver, charts: Charts, describe: matching.Describe = matching.only_id
    ) -> list[web.RouteDef]:
        """Return the routes. Register them before the generic read routes."""
        hospital, lists = self._hospital, self.lists
        parts = RouteDependencies(
            askers,
            charts,
            self._clock_ms,
            names=lambda: hospital.names,
            known=hospital.known,
            systems=hospital.systems,
        )
        return [
            *patient_documents.routes(parts),
            *list_members.routes(parts, lists),
            *patient_lists.routes(parts, lists),
            *matching.routes(parts, hospital.members, describe),
            *bulk_export.routes(parts, lists, self.exports),
        ]
