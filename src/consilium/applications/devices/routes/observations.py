"""`Observation/$submit`: receive readings as FHIR, from a device, its hub or its vendor's service."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from datetime import tzinfo
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from consilium.appkit import Context, Request, Response, RouteError
from consilium.applications.devices.database import assignments, device_names
from consilium.applications.devices.errors import BAD_MEMBER, OTHER_PATIENT
from consilium.applications.devices.formats.fhir import read_fhir
from consilium.applications.devices.formats.readers import report_unstored
from consilium.applications.devices.model.acceptance import Outcome, Verdict
from consilium.applications.devices.model.entries import require_readable
from consilium.applications.devices.model.readings import ClockNote, Names, Reading
from consilium.applications.devices.model.serial_numbers import printed
from consilium.applications.devices.routes.monitoring import start_monitoring
from consilium.applications.devices.workflows.zones import Received, read_in_device_zones
from consilium.formats import strict
from consilium.ledger.api import Refused

if TYPE_CHECKING:
    from consilium.database import DatabaseTransaction

BODY_BYTES_MAX: Final = 4 * 1024 * 1024
READINGS_MAX: Final = 20_000
SUBJECTS_MAX: Final = 1_000
PROBLEMS_MAX: Final = 100
"""The maximum number of rejected readings that a response lists individually."""


async def submit(context: Context, request: Request) -> Response:
    """Store the readings of an Observation or a Bundle.

    The status is 422 if a reading is rejected or conflicts with a stored one.
    """
    database, owner, gateway = await start_monitoring(context)
    zone = strict.institution_zone() or owner.time_zone
    with strict.collect(institution_zone=zone) as parser_notes:
        (messages,) = await read_in_device_zones(gateway, [partial(_parse_body, request.body)], zone)
    if isinstance(messages, Refused):
        raise RouteError(messages, 422, issue="invalid")
    readings = [message for message in messages if isinstance(message, Reading)]
    assigned_patients = await database.ask(
        partial(_assigned_patients, readings=readings, now_ms=gateway.now_ms)
    )
    await _require_subjects(context, readings, assigned_patients)
    outcomes = await gateway.ingest(messages)
    message_outcomes = [
        (message, outcome) for message, outcome in zip(messages, outcomes, strict=True) if outcome is not None
    ]
    problems = [
        issue
        for message, outcome in message_outcomes
        if (issue := _issue_for_outcome(message, outcome)) is not None
    ]
    counts = Counter(outcome.verdict for _, outcome in message_outcomes)
    summary = (
        f"Readings: {counts[Verdict.KEPT]} new, {counts[Verdict.REPEATED]} already stored, "
        f"{counts[Verdict.CONTRADICTING]} conflicting, {counts[Verdict.REFUSED]} rejected."
    )
    issues = [
        *problems[:PROBLEMS_MAX],
        _issue("information", "informational", summary),
        *(_issue("warning", "incomplete", line) for line in parser_notes.lines),
    ]
    return Response({"resourceType": "OperationOutcome", "issue": issues}, 422 if problems else 200)


def _parse_body(raw: bytes, zone: tzinfo) -> Received:
    contents = read_fhir(raw, zone)
    report_unstored(contents)
    messages: Received = [*contents.clocks, *contents.readings]
    if not messages:
        raise BAD_MEMBER("Observation.value: no Observation has a numeric value")
    if len(messages) > READINGS_MAX:
        raise BAD_MEMBER(f"Bundle.entry: send at most {READINGS_MAX} readings in one request")
    for message in messages:
        if not message.device:
            raise BAD_MEMBER("Observation.device: missing; the device's assignment determines the patient")
        require_readable(message)
    return messages


def _assigned_patients(
    transaction: DatabaseTransaction, readings: Sequence[Reading], now_ms: int
) -> list[set[bytes]]:
    """Return, for each reading, the patients to whom its device was assigned when it was taken.

    The current time is used for a reading that has no time or lies in the future.
    """
    devices_by_names = device_names.senders_of(transaction, {reading.device for reading in readings})
    bindings_by_device = assignments.bindings_by_device(transaction, set(devices_by_names.values()))
    return [
        {
            binding.person
            for binding in bindings_by_device.get(devices_by_names.get(reading.device, 0), ())
            if binding.holds(now_ms if reading.taken_ms is None else min(reading.taken_ms, now_ms))
        }
        for reading in readings
    ]


async def _require_subjects(
    context: Context, readings: Sequence[Reading], assigned_patients: Sequence[set[bytes]]
) -> None:
    """Reject the request if a reading's subject is a known patient but its device is assigned to another patient."""
    subjects = {reading.person for reading in readings if reading.person}
    if len(subjects) > SUBJECTS_MAX:
        raise RouteError(
            BAD_MEMBER(f"Bundle.entry: send at most {SUBJECTS_MAX} patients in one request"), 422
        )
    accounts_by_subject = {identifiers: await _find_account(context, identifiers) for identifiers in subjects}
    for reading, device_patients in zip(readings, assigned_patients, strict=True):
        if (
            device_patients
            and (account := accounts_by_subject.get(reading.person)) is not None
            and account not in device_patients
            and device_patients.isdisjoint((await context.person(account)).merged)
        ):
            raise RouteError(OTHER_PATIENT(printed(reading.device[0])), 422, field="Observation.subject")


async def _find_account(context: Context, identifiers: Names) -> bytes | None:
    for identifier in identifiers:
        reference = (
            f"Patient/{identifier.removeprefix('Patient|')}"
            if identifier.startswith("Patient|")
            else identifier
        )
        if (account := await context.account(reference)) is not None:
            return account
    return None


def _issue_for_outcome(reading: Reading | ClockNote, outcome: Outcome) -> dict[str, Any] | None:
    identifiers = reading.names if isinstance(reading, Reading) else ()
    prefix = f"{identifiers[0]} from" if identifiers else "A reading from"
    reading_label = f"{prefix} the device {printed(reading.device[0])}"
    if outcome.refusal is not None:
        diagnostics = (
            f"{reading_label} was rejected ({outcome.refusal.code}). "
            f"{outcome.refusal.cause} {outcome.refusal.remedy}"
        )
        return _issue("error", "business-rule", diagnostics)
    if outcome.verdict is Verdict.CONTRADICTING:
        diagnostics = (
            f"{reading_label} was received before with another value. Both are stored, and the first counts."
        )
        return _issue("error", "conflict", diagnostics)
    return None


def _issue(severity: str, code: str, diagnostics: str) -> dict[str, Any]:
    return {"severity": severity, "code": code, "diagnostics": diagnostics}
