"""The event source of the topic `task`: the applications' task feeds, as FHIR Tasks."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from dataclasses import replace
from typing import Final

from aiohttp import web

from consilium.appkit.task_feed import StaffTask, TaskFeed
from consilium.database import Database
from consilium.gateway.protocols.rest.addresses import ROOT
from consilium.gateway.protocols.rest.authentication import TokenResolver, authenticate_request
from consilium.gateway.protocols.rest.enforcement import ADMITTED
from consilium.gateway.protocols.rest.responses import fhir_response
from consilium.gateway.protocols.subscriptions.sources import News
from consilium.gateway.shared.charts.chart import Entry, OpenChart
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.gateway.shared.gate.disclosures import Disclosure
from consilium.gateway.shared.gate.gate import Gate
from consilium.gateway.shared.gate.role_limits import token_scopes
from consilium.gateway.shared.gate.token_limits import require_scope
from consilium.ledger.errors import Refused

TYPE: Final = "Task"

Permissions = Callable[[FhirRequester, str], Awaitable[Collection[str]]]
"""Returns a requester's permissions in an application."""


class Tasks:
    """The tasks of all applications. `feeds` maps each application's name to its feed."""

    def __init__(
        self, database: Database, feeds: Mapping[str, TaskFeed], permissions: Permissions | None, gate: Gate
    ) -> None:
        self.feeds = feeds
        self._database = database
        self._permissions = permissions
        self._gate = gate

    async def require_any(self, requester: FhirRequester) -> None:
        """Raise Refused `gateway.no_permission` unless the requester is a service that may see some tasks."""
        if (
            requester.client and not requester.automated
        ):  # A delivery could not check a staff member's roles again.
            raise Refused("gateway.no_permission", "only a backend service can subscribe to tasks")
        if not await self._permitted_applications(requester):
            needed_permissions = " or ".join(f"{name}.{feed.permission}" for name, feed in self.feeds.items())
            raise Refused(
                "gateway.no_permission",
                f"this topic needs the permission {needed_permissions or 'of a task'}",
            )

    async def news(self, requester: FhirRequester, patient: bytes, ledger_id: bytes) -> Sequence[News]:
        """Return the task, if it still exists and the requester may see it."""
        for application in await self._permitted_applications(requester, patient):
            if (task := await self.feeds[application].find(self._database, ledger_id)) is not None:
                return [(_entry(application, task), ledger_id)]
        return []

    async def may_be(self, requester: FhirRequester, patient: bytes, ledger_id: bytes) -> bool:
        """Return whether the requester may see the task."""
        return bool(await self.news(requester, patient, ledger_id))

    stands = may_be

    async def chart(self, requester: FhirRequester, patient: bytes) -> OpenChart:
        """Return the patient's tasks that the requester may see, as a chart."""
        entries = [
            _entry(application, task)
            for application in await self._permitted_applications(requester, patient)
            for task in await self.feeds[application].of_patient(self._database, patient)
        ]
        return OpenChart(patient, entries, 0)

    def routes(self, token_resolver: TokenResolver) -> list[web.RouteDef]:
        """Return the routes that read one task. Register them before the generic read routes."""

        async def read(request: web.Request) -> web.StreamResponse:
            requester = await authenticate_request(request, token_resolver)
            # The application's permission decides about its tasks, which are not in the chart.
            requester = request[ADMITTED] = replace(requester, scopes=token_scopes(requester))
            require_scope(requester, "r", TYPE)
            application, _, task_id = request.match_info["id"].rpartition("-")
            task = await self.feeds[application].find(self._database, bytes.fromhex(task_id))
            if (
                task is None
                or application not in await self._permitted_applications(requester, task.patient)
                or await self._gate.withheld(requester, [Disclosure(TYPE, task.patient)])
            ):
                raise Refused("gateway.not_found", "no such task is visible to you")
            return await fhir_response(request, _entry(application, task).resource)

        return [web.get(f"{ROOT}/{TYPE}/{{id:{name}-[0-9a-f]{{32}}}}", read) for name in self.feeds]

    async def _permitted_applications(
        self, requester: FhirRequester, patient: bytes | None = None
    ) -> list[str]:
        """Return the applications whose tasks the requester may see.

        A task belongs to no compartment, so any denial by the patient withholds it.
        """
        if self._permissions is None or requester.is_patient_app:
            return []
        if patient is not None and await self._gate.limited_patients(requester, [patient]):
            return []
        return [
            name
            for name, feed in self.feeds.items()
            if feed.permission in await self._permissions(requester, name)
        ]


def _entry(application: str, task: StaffTask) -> Entry:
    resource_id = f"{application}-{task.id.hex()}"
    resource = {**task.resource, "id": resource_id, "for": {"reference": f"Patient/{task.patient.hex()}"}}
    return Entry(TYPE, resource_id, "1", resource, b"", b"", b"", 0, patient=task.patient)
