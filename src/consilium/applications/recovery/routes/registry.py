"""Show likely matches, correct a patient's details, and work through the possible duplicates."""

from __future__ import annotations

from typing import Annotated, Literal

import msgspec

from consilium.appkit import Context, RegisteredPatient, Request, Response, RouteError
from consilium.applications.recovery.errors import DETAILS_CHANGED, NO_PATIENT
from consilium.applications.recovery.routes.details import Details, Person, person_of, with_details
from consilium.applications.recovery.routes.patients import Id, likely_matches
from consilium.formats import person_matching


class Match(msgspec.Struct, frozen=True):
    """A patient who resembles the details of a registration."""

    person: Person
    likeness: person_matching.Likeness


class Account(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A patient's account."""

    patient: Id


class Correction(Details, frozen=True, forbid_unknown_fields=True, kw_only=True):
    """All of a patient's details, and the `version` that the receptionist has seen."""

    patient: Id
    version: Id


class DuplicatesQuery(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The grade of the pairs, and the previous page's `next_before`."""

    grade: Literal["probable", "possible"] = "probable"
    before: Annotated[int, msgspec.Meta(ge=0, lt=2**62)] | None = None


class Duplicate(msgspec.Struct, frozen=True):
    """Two patients who may be one person."""

    first: Person
    second: Person
    likeness: person_matching.Likeness


class Duplicates(msgspec.Struct, frozen=True):
    """A page of the worklist. `is_complete` is false while patients wait to be compared."""

    pairs: list[Duplicate]
    next_before: int | None
    is_complete: bool


class DifferentPeople(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The accounts of two patients who are not the same person."""

    first: Id
    second: Id


async def matches(context: Context, request: Request) -> Response:
    """Return the institution's patients who resemble a new patient's details."""
    found = await likely_matches(context, request.value)
    return Response(
        [Match(person_of(patient), patient_likeness) for patient, patient_likeness in found],
        patients=[patient.account for patient, _ in found],
    )


async def details(context: Context, request: Request) -> Response:
    """Return the details that reception can correct."""
    patient = await _require(context, request.value.patient)
    return Response(person_of(patient), patients=[patient.account])


async def correct(context: Context, request: Request) -> Response:
    """Record a new version of the Patient, unless it has these details already."""
    correction: Correction = request.value
    patient = await _require(context, correction.patient)
    if (resource := with_details(patient.resource, correction)) != patient.resource:
        if patient.record.hex() != correction.version:
            raise RouteError(DETAILS_CHANGED(), 409)
        await context.registry.correct(patient, resource)
        patient = await _require(context, correction.patient)
    return Response(person_of(patient), patients=[patient.account])


async def duplicates(context: Context, request: Request) -> Response:
    """Return a page of the patients who may be registered twice."""
    page = await context.registry.duplicates(request.parameters.grade, request.parameters.before)
    pairs = [
        Duplicate(
            person_of(first), person_of(second), person_matching.likeness(first.resource, second.resource)
        )
        for first, second in page.pairs
    ]
    accounts = {patient.account for pair in page.pairs for patient in pair}
    return Response(Duplicates(pairs, page.next_before, page.is_complete), patients=list(accounts))


async def dismiss(context: Context, request: Request) -> Response:
    """Take a pair off the worklist for good."""
    first, second = (
        await _require(context, request.value.first),
        await _require(context, request.value.second),
    )
    await context.registry.dismiss(first, second)
    return Response(patients=[first.account, second.account])


async def _require(context: Context, account_hex: str) -> RegisteredPatient:
    if (patient := await context.registry.find(bytes.fromhex(account_hex))) is None:
        raise NO_PATIENT()
    return patient
