"""Report a patient's adherence, from the dispenses of all pharmacies."""

from __future__ import annotations

import asyncio
from datetime import date
from typing import Final

import msgspec

from consilium.appkit import Context, JobContext, PersonChart, Request, Response, RouteError
from consilium.applications.prescription.errors import NO_CHART
from consilium.formats import adherence, decision_support

SENSITIVE_NOTICE: Final = "Any dispenses in sensitive categories that you may not read were not counted."


class AdherenceQuery(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The patient's id, `system|value` identifier or record number."""

    patient: str


class MedicationAdherence(msgspec.Struct, frozen=True):
    """The proportion of days covered for a drug class or an ingredient, or the `reason` why there is none."""

    medication: str
    status: adherence.Status
    reason: str
    first_fill: date | None
    covered_days: int | None
    treatment_days: int | None
    dispenses: list[str]


class AdherenceReport(msgspec.Struct, frozen=True):
    """The adherence in the 365 days up to `last_day`. If `unknown_reason` is set, the list may also be incomplete."""

    last_day: date
    unknown_reason: str
    medications: list[MedicationAdherence]
    notice: str


async def read(context: Context, request: Request) -> Response:
    """Return the adherence to each medication that was dispensed in the last year."""
    patient = await context.account(request.parameters.patient)
    if patient is None or not await context.visible([patient]):
        raise RouteError(NO_CHART(), 404)
    person = await context.person_chart(patient, *adherence.RESOURCE_TYPES)
    medications = [
        MedicationAdherence(
            result.medication,
            result.status,
            result.reason,
            result.first_fill,
            result.covered_days,
            result.treatment_days,
            [record.reference for record in result.records],
        )
        for result in await _measure(person)
    ]
    notice = adherence.NOTICE if person.has_all_sensitive else f"{adherence.NOTICE} {SENSITIVE_NOTICE}"
    report = AdherenceReport(person.chart.today, person.general_unknown_reason, medications, notice)
    return Response(report, patients=[patient])


async def cards(_context: JobContext, person: PersonChart) -> list[decision_support.Card]:
    """Return the decision support cards for low adherence."""
    return adherence.cards(await _measure(person))


async def _measure(person: PersonChart) -> list[adherence.Adherence]:
    return await asyncio.to_thread(
        adherence.measure, person.chart, person.chart.today, unknown_reason_for=person.unknown_reason_for
    )
