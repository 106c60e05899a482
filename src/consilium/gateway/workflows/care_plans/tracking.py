"""Notice the care plans that staff write through the FHIR endpoint, so that the worklist and reminders include them."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import date

from consilium.database import care_plans
from consilium.formats.care_plans.progress import is_tracked, schedule_problem
from consilium.gateway.protocols.applications.context import Services
from consilium.gateway.protocols.writes.requests import WriteRequest, WriteResult
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.ledger.errors import Refused


class PlanWriter:
    """Implements `Writer` by passing each write on, and starts to follow the patient of a tracked plan."""

    def __init__(self, services: Services) -> None:
        self._services = services

    async def write(
        self, requester: FhirRequester, requests: Sequence[WriteRequest], base: str
    ) -> list[WriteResult]:
        """Carry out all requests or none. A tracked plan whose schedule cannot be followed is refused."""
        for request in requests:
            if is_tracked(request.value) and (problem := schedule_problem(request.value)):
                raise Refused("gateway.bad_request", problem)
        database = self._services.database
        results = await self._services.writer.write(requester, requests, base)
        for request, result in zip(requests, results, strict=True):
            entry = result.entry
            if entry is not None and entry.patient and is_tracked(entry.resource or request.value):
                # A new plan may have something due already. An update must not repeat earlier reminders.
                restart = {"reminded_through": date.min} if result.status == 201 else {}
                await database.run(
                    care_plans.change,
                    database,
                    entry.patient,
                    self._services.session.clock_ms,
                    has_plan=True,
                    awaited_record=entry.record,
                    **restart,
                )
        return results
