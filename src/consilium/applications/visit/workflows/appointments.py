"""Keep a clinic's appointments, the ledger's visits and the patients' charts in agreement.

A booking is stored as pending before it goes to the ledger, so no crash can leave a slot booked for an unknown patient.
Every later change stores the appointment and files its FHIR resources in one transaction.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from typing import Final

from msgspec.structs import replace

from consilium.appkit import ItemId, JobContext, JobItems, care, deaths, filing, hooks
from consilium.applications.visit import client, contract, database as store
from consilium.applications.visit.client import BookingToken, Letter, ListedOffer, VisitDetails
from consilium.applications.visit.formats import fhir
from consilium.applications.visit.model import appointment as model, booking_note
from consilium.applications.visit.model.appointment import ACTIVE_STATUSES, EXPECTED_STATUSES, Appointment
from consilium.client import EventAt, EventCursor, Session, require_not_erased
from consilium.contracts.api import DAY_MS, ID_BYTES
from consilium.database import Database, DatabaseTransaction
from consilium.ledger.api import EVENT_BYTES_MAX, Refused, codec

PENDING_MS: Final = contract.HOUR_MS
"""How long an appointment waits for its visit to appear on the ledger, in block time."""
PAGE_APPOINTMENTS: Final = 500
"""How many appointments one run of `follow_deaths` checks."""


async def read[T](database: Database, query: Callable[[DatabaseTransaction], T]) -> T:
    """Run a query on the appointment store in a thread."""

    def run() -> T:
        database.prepare(store.SCHEMA)
        with database.read() as transaction:
            return query(transaction)

    return await database.query(run)


async def write[T](database: Database, change: Callable[[DatabaseTransaction], T]) -> T:
    """Change the appointment store in one transaction, in a thread."""

    def run() -> T:
        database.prepare(store.SCHEMA)
        with database.write() as transaction:
            return change(transaction)

    return await database.run(run)


def resource_id(database: Database, visit_id: bytes, patient: bytes) -> bytes:
    """Derive the id of an appointment's resources. It does not reveal the visit's id on the ledger."""
    return database.lookup("visit.resource", visit_id, patient)[:ID_BYTES]


def save(transaction: DatabaseTransaction, appointment: Appointment, now_ms: int) -> Appointment:
    """Store an appointment and its care relationship, file it in the chart if that was requested, and return it."""
    if appointment.status == "pending":
        store.put(transaction, appointment, appointment.created_ms + DAY_MS)
        return appointment
    care.note(transaction, appointment.patient, appointment.id.hex(), _care_of(appointment), now_ms)
    only_known = not appointment.choice.chart
    (reference,) = filing.add(
        transaction, "visit", fhir.appointment_resource(appointment), only_known=only_known
    )
    if appointment.arrived_ms is not None:
        encounter = fhir.encounter_resource(appointment, reference)
        (encounter_reference,) = filing.add(transaction, "visit", encounter, only_known=only_known)
        appointment = replace(appointment, encounter=encounter_reference)
    # An open Encounter is unfinished work, and a finished one that is not in the chart has no other copy.
    is_kept = appointment.status == "arrived" or (
        appointment.status == "finished" and not appointment.encounter
    )
    last_ms = max(appointment.end_ms, appointment.ended_ms or 0)
    store.put(transaction, appointment, None if is_kept else last_ms + contract.RETENTION_MS)
    return appointment


def _care_of(appointment: Appointment) -> care.Care | None:
    """Return the care that an appointment stands for, or None if it has been called off."""
    creator = appointment.arranged_by or appointment.booked_by
    creators = () if creator is None else (creator,)
    if appointment.status == "booked":
        return care.Care("booking", appointment.start_ms, appointment.end_ms, creators=creators)
    if appointment.status not in ("arrived", "finished"):
        return None
    is_finished = appointment.status == "finished"
    return care.Care("visit", appointment.arrived_ms, appointment.ended_ms, is_finished, creators)


async def listed_services(session: Session) -> list[hooks.ListedService]:
    """Return the services in the clinic's directory listing."""
    return [service for find in hooks.LISTED_SERVICES.providers() for service in await find(session)]


def in_slot(appointment: Appointment, details: VisitDetails) -> Appointment:
    """Return an appointment as booked in a visit's slot. A visit with a fee starts as self-paid."""
    return replace(
        appointment,
        status="booked",
        start_ms=details.visit.from_ms,
        end_ms=details.visit.until_ms,
        clinician=details.offer.practitioner if details.offer else b"",
        is_self_paid=appointment.choice.is_self_paid or details.fee > 0,
    )


async def book(
    session: Session,
    database: Database,
    appointment: Appointment,
    offer: ListedOffer,
    place: int,
    token: BookingToken,
    *,
    region: str,
    payer: bytes | None = None,
) -> None:
    """Book a slot as staff. A retry with the same token books nothing twice.

    The booking note on the ledger names no patient, because an erasure could not delete it.
    """
    await require_not_erased(session, appointment.patient)

    def save_pending(transaction: DatabaseTransaction) -> None:
        stored = store.get(transaction, token.visit) or appointment
        if stored.status == "pending":  # A retry starts the wait again.
            save(transaction, replace(stored, created_ms=appointment.created_ms), session.clock_ms)

    await write(database, save_pending)
    kind_of_visit = booking_note.Choice(is_in_person=appointment.choice.is_in_person)
    note = Letter("", reason=booking_note.with_choice("", kind_of_visit))
    await reserve_slot(session, offer, place, note, token, region=region, payer=payer)
    await refresh(session, database, [token.visit])


async def reserve_slot(
    session: Session,
    offer: ListedOffer,
    place: int,
    note: Letter,
    token: BookingToken,
    *,
    region: str,
    payer: bytes | None,
) -> None:
    """Book a slot on the ledger, unless an earlier attempt with this token has done so."""
    submit = partial(client.book, session, offer, place, note, region=region, payer=payer, own=token)
    try:
        await submit()
    except Refused:
        if await session.state(contract.VISITS, token.visit) is None:
            raise
        await submit()  # An earlier attempt has committed meanwhile. This only delivers the booking note.


async def refresh(session: Session, database: Database, visit_ids: Sequence[bytes]) -> list[Appointment]:
    """Update the appointments of these visits from the ledger, and return those that are not pending."""
    stored = await read(database, lambda transaction: store.of_visits(transaction, visit_ids))
    if outdated := await _outdated_by_death(session, database, stored):
        for appointment in outdated:
            await _note_death(session, database, appointment)
        stored = await read(database, lambda transaction: store.of_visits(transaction, visit_ids))
    has_changes = False
    for appointment, visit in await _with_visits(session, stored):
        has_changes |= await _update(session, database, appointment, visit)
    if has_changes:
        stored = await read(database, lambda transaction: store.of_visits(transaction, visit_ids))
    return [appointment for appointment in stored if appointment.status != "pending"]


async def follow_deaths(context: JobContext) -> None:
    """Suspend the next page's bookings whose patients have died, and restore those whose death was reversed."""
    session, database, last_visit = (
        context.session,
        context.database,
        context.state.get("last checked visit", b""),
    )
    page = await read(
        database, lambda transaction: store.page_after(transaction, last_visit, PAGE_APPOINTMENTS)
    )
    context.state["last checked visit"] = page[-1].visit if len(page) == PAGE_APPOINTMENTS else b""
    await JobItems(context, "visit.deaths").for_each(
        await _outdated_by_death(session, database, page),
        partial(_note_death, session, database),
        lambda appointment: ItemId(appointment.visit, appointment.patient),
        is_complete=not last_visit and len(page) < PAGE_APPOINTMENTS,
    )


async def _outdated_by_death(
    session: Session, database: Database, stored: Sequence[Appointment]
) -> list[Appointment]:
    """Return the appointments that do not yet reflect their patient's death or its reversal."""
    expected = [appointment for appointment in stored if appointment.status in EXPECTED_STATUSES]
    patients = {appointment.patient for appointment in expected}
    stages = await deaths.stages(session, database, patients) if patients else {}
    return [
        appointment
        for appointment in expected
        if appointment.is_patient_dead != (stages.get(appointment.patient) == "deceased")
    ]


async def _note_death(session: Session, database: Database, outdated: Appointment) -> None:
    """Suspend or restore an appointment from `_outdated_by_death`, unless it has changed meanwhile."""

    def update(transaction: DatabaseTransaction) -> None:
        if store.get(transaction, outdated.visit) == outdated:
            save(
                transaction, replace(outdated, is_patient_dead=not outdated.is_patient_dead), session.clock_ms
            )

    await write(database, update)


async def _with_visits(
    session: Session, appointments: Sequence[Appointment]
) -> list[tuple[Appointment, contract.Visit | None]]:
    """Return the appointments that the ledger can still change, each with its visit."""
    active = [entry for entry in appointments if entry.status in ACTIVE_STATUSES and not entry.is_walk_in]
    visits = await session.states(contract.VISITS, [entry.visit for entry in active]) if active else []
    return list(zip(active, visits, strict=True))


async def _update(
    session: Session, database: Database, appointment: Appointment, visit: contract.Visit | None
) -> bool:
    """Make an appointment agree with its visit, and return whether it has changed."""
    if appointment.status == "pending":
        return await _confirm(session, database, appointment, visit)
    if visit is None or model.following(appointment, visit) == appointment:
        return False
    await _follow(session, database, appointment.visit, visit)
    return True


async def follow_ledger(context: JobContext) -> None:
    """Confirm pending appointments, apply the ledger's new events, and delete expired appointments once a day.

    The position in the events is only in memory. A gateway that has none compares every active appointment instead.
    """
    session, database = context.session, context.database
    cursor: EventCursor | None = context.state.pop("cursor", None)
    entries: list[tuple[Appointment, contract.Visit | None]] = []
    if await read(database, lambda transaction: store.has_status(transaction, ACTIVE_STATUSES)):
        statuses = ACTIVE_STATUSES if cursor is None else ("pending",)
        cursor = cursor or await EventCursor.from_now(session.rpc, [contract.CHANGED.name], session.identity)
        visit_ids = {_visit_of(event) async for event in cursor.read()} | context.state.get(
            "unfinished", set()
        )
        appointments = await read(database, lambda transaction: store.with_status(transaction, statuses))
        visit_ids.update(entry.visit for entry in appointments)
        stored = await read(database, lambda transaction: store.of_visits(transaction, sorted(visit_ids)))
        entries = await _with_visits(session, stored)
        context.state["cursor"] = cursor
    unfinished_ids = context.state["unfinished"] = {appointment.visit for appointment, _ in entries}

    async def update(entry: tuple[Appointment, contract.Visit | None]) -> None:
        await _update(session, database, *entry)
        unfinished_ids.discard(entry[0].visit)

    await JobItems(context, "visit.appointments").for_each(
        entries, update, lambda entry: ItemId(entry[0].visit, entry[0].patient)
    )
    if context.state.get("day") != (today := session.clock_ms // DAY_MS):
        # A failed update must not expire, and only block time ends the wait of a pending appointment.
        kept_statuses = ACTIVE_STATUSES if unfinished_ids else ("pending",)
        await write(database, partial(store.expire, now_ms=session.clock_ms, kept_statuses=kept_statuses))
        context.state["day"] = today


def _visit_of(event: EventAt) -> bytes:
    return codec.decode(event.event.data, contract.Changed, EVENT_BYTES_MAX).visit


async def _follow(session: Session, database: Database, visit_id: bytes, visit: contract.Visit) -> None:
    services = await listed_services(session)
    # The ledger lets anyone with the booking code join, which must not open a dead patient's Encounter.
    stored = await read(database, lambda transaction: store.of_visits(transaction, [visit_id]))
    for outdated in await _outdated_by_death(session, database, stored):
        await _note_death(session, database, outdated)

    def update(transaction: DatabaseTransaction) -> None:
        current = store.get(transaction, visit_id)
        if current is not None and (updated := model.following(current, visit)) != current:
            save(transaction, model.with_service(updated, services), session.clock_ms)

    await write(database, update)


async def _confirm(
    session: Session, database: Database, pending: Appointment, visit: contract.Visit | None
) -> bool:
    """Book a pending appointment whose visit is on the ledger, or delete one that has failed. Return False to wait."""
    deadline_ms = pending.created_ms + PENDING_MS
    is_overdue = session.clock_ms > deadline_ms and await session.tip_ms() > deadline_ms
    if is_overdue and visit is None:  # The node may have caught up since `visit` was read.
        visit = await session.state(contract.VISITS, pending.visit)
    details = None
    if visit is not None and visit.clinic == session.identity:
        details = VisitDetails(pending.visit, visit, await session.state(contract.OFFERS, visit.offer))
    if details is not None and pending.booked_by is not None:
        # Visit ids are public, so only the booking note shows that the caller did not claim a stranger's visit.
        note = (await client.letters_of(session, [details])).get(details.id)
        if note is None or note.patient != pending.patient:
            details, is_overdue = None, is_overdue or note is not None
    if details is None and not is_overdue:
        return False
    services = [] if details is None else await listed_services(session)

    def update(transaction: DatabaseTransaction) -> None:
        if store.get(transaction, pending.visit) != pending:
            return
        if details is None:
            store.delete(transaction, pending.visit)
            return
        booked = model.with_service(in_slot(pending, details), services)
        earlier = None if pending.replaces is None else store.get(transaction, pending.replaces)
        if earlier is not None:
            booked = replace(booked, booked_by=earlier.booked_by)
            if earlier.status == "booked":  # A no-show stays in the chart beside the new appointment.
                store.delete(transaction, earlier.visit)
                booked = replace(booked, id=earlier.id)
        save(transaction, model.following(booked, details.visit), session.clock_ms)

    await write(database, update)
    return True


async def release_slot(session: Session, visit_id: bytes) -> None:
    """Cancel a visit on the ledger as its clinic, unless it is closed already."""
    try:
        await client.cancel(session, visit_id)
    except Refused as refusal:
        if refusal.code != contract.CLOSED.code:
            raise
