"""The calls with which patients and their representatives register and list appointments at a clinic's node."""

from __future__ import annotations

from typing import Final

import msgspec

from consilium.appkit import PatientCall, PatientRequest, deaths, sensitive_terms
from consilium.applications.visit import database as store
from consilium.applications.visit.errors import BAD_APPOINTMENT
from consilium.applications.visit.model.appointment import Appointment, Registration, Status
from consilium.applications.visit.model.booking_note import Choice
from consilium.applications.visit.workflows import appointments
from consilium.contracts.api import representation
from consilium.database import DatabaseTransaction

PENDING_PER_PATIENT_MAX: Final = 16


class OwnAppointment(msgspec.Struct, frozen=True):
    """An appointment as its patient sees it. `code` is the booking code if staff made or moved the booking.

    `identifier` is the value of the FHIR Appointment's identifier, by which the portal finds it in the chart.
    """

    visit: str
    status: Status
    start_ms: int
    choice: Choice
    code: str
    identifier: str
    is_suspended: bool = False


def register(transaction: DatabaseTransaction, request: PatientRequest) -> None:
    """Store a pending appointment for a visit that the caller is about to book."""
    if deaths.has_died_in_call(transaction, request):
        raise BAD_APPOINTMENT("this clinic cannot take the booking online; contact its reception")
    registration: Registration = request.value
    visit_id = bytes.fromhex(registration.visit)
    existing = store.get(transaction, visit_id)
    if existing is not None and (existing.status, existing.booked_by) != ("pending", request.signer):
        return
    pending = [entry for entry in store.of_patient(transaction, request.patient) if entry.status == "pending"]
    if existing is None and len(pending) >= PENDING_PER_PATIENT_MAX:
        store.delete(transaction, min(pending, key=lambda entry: entry.created_ms).visit)
    appointment = Appointment(
        id=appointments.resource_id(transaction.database, visit_id, request.patient),
        visit=visit_id,
        patient=request.patient,
        created_ms=request.time_ms,
        booked_by=request.signer,
        name=registration.name,
        born=registration.born,
        contact=registration.contact,
        reason=registration.reason,
        choice=registration.choice,
    )
    appointments.save(transaction, appointment, request.time_ms)


def own_appointments(transaction: DatabaseTransaction, request: PatientRequest) -> list[OwnAppointment]:
    """Return the patient's appointments that the caller may see."""
    return [
        OwnAppointment(
            appointment.visit.hex(),
            appointment.status,
            appointment.start_ms,
            Choice(
                is_in_person=appointment.choice.is_in_person,
                service_id=appointment.service.id,
                is_self_paid=appointment.choice.is_self_paid,
                chart=appointment.choice.chart,
                service=appointment.service.name,
                clinician=appointment.clinician_name,
                place=appointment.service.place,
                time_zone=appointment.choice.time_zone,
            ),
            appointment.token,
            appointment.id.hex(),
            appointment.is_suspended,
        )
        for appointment in store.of_patient(transaction, request.patient)
        if appointment.status not in ("pending", "entered-in-error") and _may_see(request, appointment)
    ]


def _may_see(request: PatientRequest, appointment: Appointment) -> bool:
    """Let a representative see their own bookings, and a guardian also the staff's general ones in the chart."""
    if request.signer in (request.patient, appointment.booked_by):
        return True
    if request.capacity != representation.GUARDIAN:  # A delegate may not read the chart.
        return False
    description = f"{appointment.service.name}. {appointment.service.place}"
    is_general = not sensitive_terms.categories_in(description)
    is_staff_booking = bool(appointment.token) and appointment.booked_by is None
    return is_staff_booking and appointment.choice.chart and is_general


CALLS: Final = {
    "register": PatientCall(register, Registration, is_write=True),
    "appointments": PatientCall(own_appointments),
}
