"""Find and register patients."""

from __future__ import annotations

from datetime import date
from typing import Annotated, Final

import msgspec

from consilium.appkit import Context, RegisteredPatient, Request, Response, Retry, RouteError, managed_session
from consilium.applications.recovery.errors import (
    LIKELY_MATCH,
    NO_NUMBER_SYSTEM,
    NO_PATIENT,
    NUMBER_TAKEN,
)
from consilium.applications.recovery.routes.details import Details, Text, with_details
from consilium.applications.recovery.routes.majority import latest_term_end_ms
from consilium.client import CertifiedState, Session, events_of
from consilium.contracts.api import compartments_of, has_strict_powers, managed, representation, settings
from consilium.formats import missing_data, person_matching
from consilium.ledger.api import Refused

RECORDING_POLL: Final = Retry(first_s=0.1, max_s=0.5, within_s=45)
RECORDED_EVENTS: Final = ("writing.recorded", "writing.unfounded")
OPENED_EVENT: Final = "records.compartments_opened"
ANCHORED_EVENT: Final = "records.anchored"
NEW_ACCOUNT_MS: Final = 24 * 60 * 60 * 1000
DISTINCT_PATIENTS_MAX: Final = 100
MEDICAL_RECORD: Final = {
    "coding": [{"system": "http://terminology.hl7.org/CodeSystem/v2-0203", "code": "MR"}]
}

Id = Annotated[str, msgspec.Meta(pattern=r"\A[0-9a-f]{32}\Z")]


class Search(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A record number, and the date of birth that guards against a typing error."""

    number: Text
    born: date


class Registration(Details, frozen=True, forbid_unknown_fields=True, kw_only=True):
    """A new patient's details.

    `distinct_from` lists the likely matches that the receptionist has confirmed to be other people, and must have them
    all. If a client omits it, only a probable match prevents the registration.
    """

    number: Text
    distinct_from: Annotated[list[Id], msgspec.Meta(max_length=DISTINCT_PATIENTS_MAX)] | None = None


class Guardian(msgspec.Struct, frozen=True):
    """A current guardian. The name is empty if they are not this institution's patient."""

    account: str
    name: str
    until_ms: int


class Patient(msgspec.Struct, frozen=True):
    """A patient's account details, as reception staff and the patient's new device need them.

    `is_new` says whether reception can enrol the patient without a second party. `has_strict_powers` says whether the
    network runs protocol version 7. `latest_term_end_ms` limits a guardian's term, and is null for an adult.
    """

    account: str
    name: str
    is_managed: bool
    is_new: bool
    generation: int
    compartments: list[str]
    guardians: list[Guardian]
    recovery_wait_ms: int
    has_strict_powers: bool
    latest_term_end_ms: int | None


async def account_of(session: Session, patient: bytes) -> representation.Account:
    """Return a patient's managing organisation and representatives."""
    return await CertifiedState(session.rpc).judge(lambda state: representation.account_of(state, patient))


async def is_strict(session: Session) -> bool:
    """Return whether the network has activated the rules of protocol version 7 for representatives."""
    now_ms = await session.tip_ms()
    return await CertifiedState(session.rpc).judge(lambda state: has_strict_powers(state, now_ms))


async def term_limit_ms(context: Context, patient: bytes) -> int | None:
    """Return the latest end of a guardian's term, or None unless this institution knows the patient as a minor."""
    if not await is_strict(context.session):
        return None
    birth_date = await context.birth_date(patient) or ""
    return latest_term_end_ms(birth_date, context.settings.age_of_majority, context.session.clock_ms)


async def require_own_patient(context: Context, account_hex: str) -> bytes:
    """Return an account's id. Raises Refused `recovery.no_patient` unless the caller may find the patient here."""
    patient = bytes.fromhex(account_hex)
    if await context.birth_date(patient) is None:
        raise NO_PATIENT()
    return patient


async def _describe(context: Context, patient: bytes) -> Response:
    session = context.session
    account = await account_of(session, patient)
    guardians = representation.current(account, representation.GUARDIAN, await session.tip_ms())
    names = await context.names([patient, *(guardian.identity for guardian in guardians)])
    compartments, wait_ms = await CertifiedState(session.rpc).judge(
        lambda state: (compartments_of(state, patient), settings.veto_period_ms(state))
    )
    description = Patient(
        account=patient.hex(),
        name=names.get(patient, ""),
        is_managed=await managed_session(context, patient) is not None,
        is_new=not guardians and await is_new(session, patient),
        generation=account.generation,
        compartments=[compartment.hex() for compartment in compartments],
        guardians=[
            Guardian(guardian.identity.hex(), names.get(guardian.identity, ""), guardian.not_after)
            for guardian in guardians
        ],
        recovery_wait_ms=wait_ms,
        has_strict_powers=await is_strict(session),
        latest_term_end_ms=await term_limit_ms(context, patient),
    )
    return Response(description, patients=list({patient, *names}))


async def _find_by_number(context: Context, record_number: str) -> bytes | None:
    system = context.settings.record_number_system
    patient_id = await context.account(f"{system}|{record_number}") if system else None
    return patient_id or await context.account(record_number)


async def find(context: Context, request: Request) -> Response:
    """Find one of the institution's patients. A wrong date of birth gets the same answer as an unknown number."""
    search: Search = request.value
    patient = await _find_by_number(context, search.number.strip())
    birth_date = None if patient is None else await context.birth_date(patient)
    if patient is None or birth_date is None or not search.born.isoformat().startswith(birth_date):
        raise RouteError(NO_PATIENT(), 404, field="number")
    return await _describe(context, patient)


async def register(context: Context, request: Request) -> Response:
    """Import a new Patient, and wait until it has an account. Repeating a registration returns the same patient."""
    registration: Registration = request.value
    system, record_number = context.settings.record_number_system, registration.number.strip()
    if not system:
        raise NO_NUMBER_SYSTEM()
    if (patient := await _find_by_number(context, record_number)) is None:
        await _require_distinct(context, registration)
        resource = {
            "resourceType": "Patient",
            "id": f"new-{context.idempotency_key}",
            "identifier": [{"type": MEDICAL_RECORD, "system": system, "value": record_number}],
            "gender": "unknown",  # US Core requires the element, and reception may not know it.
            "_gender": missing_data.unknown(),
        }
        (reference,) = await context.file(with_details(resource, registration))
        patient = bytes.fromhex(reference.removeprefix("Patient/"))
    if not await RECORDING_POLL.poll(lambda: _is_recorded(context, patient)):
        raise RouteError(Refused("rpc.timeout", "the new patient is not on the ledger yet"), 503)
    stored_details = (await context.names([patient])).get(patient), await context.birth_date(patient)
    name = f"{registration.given.strip()} {registration.family.strip()}"
    if stored_details != (name, registration.born.isoformat()):
        raise RouteError(NUMBER_TAKEN(), 409, field="number")
    return await _describe(context, patient)


async def likely_matches(
    context: Context, details: Details
) -> list[tuple[RegisteredPatient, person_matching.Likeness]]:
    """Return the institution's patients who resemble these details, the most similar first."""
    resource = with_details({}, details)
    patients = await context.registry.likely_matches(resource)
    matches = [(patient, person_matching.likeness(resource, patient.resource)) for patient in patients]
    return [(patient, match) for patient, match in matches if match.grade != "none"]


async def _require_distinct(context: Context, registration: Registration) -> None:
    for patient, match in await likely_matches(context, registration):
        if registration.distinct_from is None and match.grade != "probable":
            continue
        if patient.account.hex() not in (registration.distinct_from or ()):
            raise RouteError(LIKELY_MATCH(), 409)


async def _is_recorded(context: Context, patient: bytes) -> bool:
    """Return whether the importer has finished with the patient's wallet, so that handing the account to the patient
    cannot interrupt the import.
    """
    rpc = context.session.rpc
    if not [event async for event in events_of(rpc, RECORDED_EVENTS, patient)]:
        return False
    return bool(await CertifiedState(rpc).judge(lambda state: compartments_of(state, patient)))


async def is_new(session: Session, patient: bytes) -> bool:
    """Return whether an account was opened within NEW_ACCOUNT_MS, and has no record except the patient's details.

    A protected account is not new once it has any record, because the ledger then requires a second institution.
    """
    if await CertifiedState(session.rpc).judge(lambda state: managed.claim_needs_approval(state, patient)):
        return False
    is_recent, record_count = False, 0
    async for logged_event in events_of(session.rpc, (OPENED_EVENT, ANCHORED_EVENT), patient):
        if logged_event.event.kind == OPENED_EVENT:
            is_recent = await session.tip_ms() < logged_event.event.time_ms + NEW_ACCOUNT_MS
        else:
            record_count += 1
        if record_count > 1 or not is_recent:
            return False
    return is_recent
