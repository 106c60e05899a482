"""Assemble the whole-chart operations for the endpoint."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Final

from aiohttp import web

from consilium.client.operations.charts.accounting_export import NO_NAMES, Names
from consilium.config.result_rules import result_rules_of
from consilium.database import Database
from consilium.database.terminology import TableCache
from consilium.gateway.protocols.bulk.export.jobs import Exports
from consilium.gateway.protocols.bulk.match.network_match import Members, no_institutions
from consilium.gateway.protocols.bulk.routes import (
    bulk_export,
    list_members,
    matching,
    patient_documents,
    patient_lists,
)
from consilium.gateway.protocols.bulk.routes.dependencies import RouteDependencies
from consilium.gateway.protocols.bulk.wards.list_store import PatientListStore
from consilium.gateway.protocols.bulk.wards.members import KnownPatients, NoKnownPatients
from consilium.gateway.protocols.rest.authentication import TokenResolver
from consilium.gateway.shared.charts.chart import Charts
from consilium.gateway.shared.core.capability import DeclaredCapabilities

SERVED: Final[Sequence[DeclaredCapabilities]] = (
    patient_documents.SERVED,
    list_members.SERVED,
    patient_lists.SERVED,
    matching.SERVED,
    bulk_export.SERVED,
)


@dataclass(frozen=True, slots=True)
class Hospital:
    """The institution's database and lookups that the whole-chart operations use. `RouteDependencies` and `Members`
    describe the fields.
    """

    database: Database
    names: Names = field(default_factory=lambda: NO_NAMES)
    known_patients: KnownPatients = field(default_factory=NoKnownPatients)
    systems: Sequence[str] = ()
    members: Members = no_institutions


class BulkOperations:
    """The whole-chart routes and their export jobs.

    The constructor blocks. The caller must register `exports` with the chart cache.
    """

    def __init__(
        self, hospital: Hospital, charts: Charts, institution: bytes, clock_ms: Callable[[], int]
    ) -> None:
        self.exports = Exports(hospital.database, charts, clock_ms, institution, hospital.names)
        self.lists = PatientListStore(hospital.database, hospital.known_patients, hospital.systems)
        self.tables = TableCache(hospital.database)
        self._hospital = hospital
        self._clock_ms = clock_ms

    def routes(
        self, tokens: TokenResolver, charts: Charts, describe: matching.Describe = matching.only_id
    ) -> list[web.RouteDef]:
        """Return the routes. Register them before the generic read routes."""
        hospital, lists = self._hospital, self.lists
        dependencies = RouteDependencies(
            tokens,
            charts,
            self._clock_ms,
            names=lambda: hospital.names,
            known_patients=hospital.known_patients,
            systems=hospital.systems,
            tables=self.tables,
            result_rules=result_rules_of(hospital.database.config),
        )
        return [
            *patient_documents.routes(dependencies),
            *list_members.routes(dependencies, lists),
            *patient_lists.routes(dependencies, lists),
            *matching.routes(dependencies, hospital.members, describe),
            *bulk_export.routes(dependencies, lists, self.exports),
        ]
