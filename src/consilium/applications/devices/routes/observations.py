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
from consilium.applications.devices.routes.monitoring import started
from consilium.applications.devices.workflows.zones import Received, read_in_device_zones
from consilium.formats import strict
from consilium.ledger.api import Refused

if TYPE_CHECKING:
    from consilium.database import DatabaseTransaction

BODY_BYTES_MAX: Final = 4 * 1024 * 1024
READINGS_MAX: Final = 20_000
SUBJECTS_MAX: Final = 1_000
PROBLEMS_MAX: Final = 100
"""The maximum number of rejected readings that a response names."""


async def submit(context: Context, request: Request) -> Response:
    """Store the readings of an Observation or a Bundle. The status is 422 if any of them does not count."""
    book, owner, gateway = await started(context)
    zone = strict.institution_zone() or owner.time_zone
    with strict.collect(institution_zone=zone) as notes:
        (found,) = await read_in_device_zones(gateway, [partial(_read, request.body)], zone)
    if isinstance(found, Refused):
        raise RouteError(found, 422, issue="invalid")
    readings = [one for one in found if isinstance(one, Reading)]
    holders = await book.ask(partial(_holders, readings=readings, now_ms=gateway.now_ms))
    await _require_subjects(context, readings, holders)
    outcomes = await gateway.take(found)
    results = [(one, outcome) for one, outcome in zip(found, outcomes, strict=True) if outcome is not None]
    problems = [issue for one, outcome in results if (issue := _problem(one, outcome)) is not None]
    counts = Counter(outcome.verdict for _, outcome in results)
    summary = (
        f"Readings: {counts[Verdict.KEPT]} new, {counts[Verdict.REPEATED]} already stored, "
        f"{counts[Verdict.CONTRADICTING]} conflicting, {counts[Verdict.REFUSED]} rejected."
    )
    issues = [
        *problems[:PROBLEMS_MAX],
        _issue("information", "informational", summary),
        *(_issue("warning", "incomplete", line) for line in notes.lines),
    ]
    return Response({"resourceType": "OperationOutcome", "issue": issues}, 422 if problems else 200)


def _read(raw: bytes, zone: tzinfo) -> Received:
    contents = read_fhir(raw, zone)
    report_unstored(contents)
    found: Received = [*contents.clocks, *contents.readings]
    if not found:
        raise BAD_MEMBER("Observation.value: no Observation has a numeric value")
    if len(found) > READINGS_MAX:
        raise BAD_MEMBER(f"Bundle.entry: send at most {READINGS_MAX} readings in one request")
    for one in found:
        if not one.device:
            raise BAD_MEMBER("Observation.device: missing; the device's assignment determines the patient")
        require_readable(one)
    return found


def _holders(transaction: DatabaseTransaction, readings: Sequence[Reading], now_ms: int) -> list[set[bytes]]:
    """Return for each reading the patients who had its device when it was taken, or have it now."""
    devices = device_names.senders_of(transaction, {one.device for one in readings})
    bindings = assignments.bindings_by_device(transaction, set(devices.values()))
    return [
        {
            binding.person
            for binding in bindings.get(devices.get(one.device, 0), ())
            if binding.holds(now_ms if one.taken_ms is None else min(one.taken_ms, now_ms))
        }
        for one in readings
    ]


async def _require_subjects(
    context: Context, readings: Sequence[Reading], holders: Sequence[set[bytes]]
) -> None:
    """Refuse the request if a reading names one of the institution's patients, but another has its device."""
    subjects = {one.person for one in readings if one.person}
    if len(subjects) > SUBJECTS_MAX:
        raise RouteError(
            BAD_MEMBER(f"Bundle.entry: send at most {SUBJECTS_MAX} patients in one request"), 422
        )
    accounts = {names: await _account(context, names) for names in subjects}
    for one, holder in zip(readings, holders, strict=True):
        if holder and (account := accounts.get(one.person)) is not None and account not in holder:
            raise RouteError(OTHER_PATIENT(printed(one.device[0])), 422, field="Observation.subject")


async def _account(context: Context, names: Names) -> bytes | None:
    for name in names:
        reference = f"Patient/{name.removeprefix('Patient|')}" if name.startswith("Patient|") else name
        if (account := await context.account(reference)) is not None:
            return account
    return None


def _problem(reading: Reading | ClockNote, outcome: Outcome) -> dict[str, Any] | None:
    names = reading.names if isinstance(reading, Reading) else ()
    which = f"{names[0]} from" if names else "A reading from"
    where = f"{which} the device {printed(reading.device[0])}"
    if outcome.refusal is not None:
        text = (
            f"{where} was rejected ({outcome.refusal.code}). {outcome.refusal.cause} {outcome.refusal.remedy}"
        )
        return _issue("error", "business-rule", text)
    if outcome.verdict is Verdict.CONTRADICTING:
        text = f"{where} was received before with another value. Both are stored, and the first counts."
        return _issue("error", "conflict", text)
    return None


def _issue(severity: str, code: str, text: str) -> dict[str, Any]:
    return {"severity": severity, "code": code, "diagnostics": text}
