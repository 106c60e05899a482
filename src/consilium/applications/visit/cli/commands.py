"""The `consilium visit` commands that offer appointments and manage video visits."""

from __future__ import annotations

import sys
from collections.abc import Iterable
from typing import Annotated

import typer

from consilium.appkit import (
    Answer,
    Made,
    Node,
    Report,
    StoreLocation,
    anybody,
    argument,
    committed,
    digits,
    duration,
    duration_option,
    example,
    format_local_time as written,
    group,
    hooks,
    identifier,
    identity_id,
    option,
    options,
    plural,
    signed,
    variant,
    when,
)
from consilium.applications.visit import client, contract
from consilium.applications.visit.cli import output, parsers, patient
from consilium.applications.visit.model.booking_token import BookingToken
from consilium.client import Session, Wallet, events_of
from consilium.contracts.api import DAY_MS
from consilium.ledger.api import EVENT_BYTES_MAX, codec

app = group()
app.registered_commands += patient.app.registered_commands

VisitArgument = Annotated[
    bytes, argument("VISIT", "The visit's id, or its first digits.", parser=identifier("a visit's id"))
]
Practitioner = Annotated[Wallet, Made(parsers.practitioner)]


# --- availability -----------------------------------------------------------------------------------------------------


@app.command("permit", epilog=example("consilium visit permit 'Dr Lee' DE --until 1y --node demo/node-3"))
@signed(by=anybody)
async def permit(
    session: Session,
    who: Annotated[bytes, argument("WHO", "The practitioner to authorise.", parser=identity_id)],
    region: Annotated[
        str, argument("REGION", "The region where the patients are: DE, DE-BY, US-CA.", parser=parsers.region)
    ],
    until: options.Until,
) -> Answer:
    """Authorise a practitioner to see patients in a region. Requires the issuer role.

    A permit for a country covers all its subdivisions. Run it again to change the end date.
    """
    commit = await client.permit(session, who, region, until)
    json_output = {"practitioner": who.hex(), "region": region, "until_ms": until, **committed(commit)}
    return Answer(json_output, f"{who.hex()} may see patients in {region} until {when(until)}")


@app.command("form", epilog=example("consilium visit form 9f3e… --node demo/node-0"))
@signed(by=anybody)
async def form(
    session: Session,
    document: Annotated[
        bytes,
        argument(
            "DIGEST",
            "The digest printed by `consilium documents publish`.",
            parser=digits(32, "a document's digest"),
        ),
    ],
) -> Answer:
    """Set the published consent form that patients agree to when they join a visit.

    The document can no longer be withdrawn. Patients who have already booked read the new form before joining.
    """
    commit = await client.form(session, document)
    return Answer(
        {"form": document.hex(), **committed(commit)}, f"patients agree to {document.hex()} from now on"
    )


@app.command(
    "offer",
    epilog=example(
        "consilium visit offer 'tomorrow 9:00' --minutes 20 --places 9 --practitioner lee.wallet --node demo/node-0",
        "consilium visit offer '2026-12-28 14:00' --fee '40 EUR' --notice 24h --practitioner lee.wallet "
        "--node demo/node-0",
    ),
)
@signed(by=anybody)
async def offer(
    session: Session,
    report: Report,
    practitioner: Practitioner,
    begins: Annotated[
        int,
        argument(
            "WHEN",
            "The start of the first slot, in your time zone: 'tomorrow 9:00', '2026-12-28 14:00'.",
            parser=parsers.moment,
        ),
    ],
    minutes: Annotated[
        int,
        duration_option(
            "--minutes",
            "How long one visit lasts.",
            "minutes",
            min=contract.MINUTES_MIN,
            max=contract.MINUTES_MAX,
        ),
    ] = 20,
    places: Annotated[
        int, option("--places", "The number of consecutive slots.", min=1, max=contract.PLACES_MAX)
    ] = 1,
    fee: Annotated[
        str | None, option("--fee AMOUNT", "What a visit costs: '40 EUR'.", show_default="none")
    ] = None,
    notice: Annotated[
        str,
        option("--notice TIME", "The cancellation notice period. A patient who cancels later owes the fee."),
    ] = "24h",
) -> Answer:
    """Offer a clinician's appointment slots for patients to book from home. The clinician's wallet co-signs.

    The wallet needs a licence that is bound to its key (`consilium credentials prove`). A clinician cannot be
    offered twice for the same time, even by different institutions.
    """
    await parsers.warn_of_clocks(session, report)
    await parsers.require_future(session, begins)
    licence_id = await parsers.licence(session, practitioner)
    parsed_fee = None if fee is None else await parsers.fee(session, fee, duration(notice))
    offer_id, commit = await client.offer(
        session, practitioner, licence_id, begins, minutes=minutes, places=places, fee=parsed_fee
    )
    if await session.state(contract.FORMS, session.identity) is None:
        report.note("Patients cannot book until you set a consent form: consilium visit form")
    json_output = {
        "offer": offer_id.hex(),
        "from_ms": begins,
        "minutes": minutes,
        "places": places,
        **committed(commit),
    }
    visits_text = "one visit" if places == 1 else f"{places} visits"
    return Answer(
        json_output, f"{visits_text} of {minutes} minutes from {written(begins)} on: offer {offer_id.hex()}"
    )


@app.command("withdraw", epilog=example("consilium visit withdraw 9f3e… --node demo/node-0"))
@signed(by=anybody)
async def withdraw(
    session: Session,
    offer: Annotated[bytes, argument("OFFER", "The offer's id.", parser=identifier("an offer's id"))],
) -> Answer:
    """Close an offer to new bookings. Existing bookings remain until you cancel them."""
    commit = await client.withdraw(session, offer)
    remaining_offer = await session.state(contract.OFFERS, offer)
    booked_count = (
        0 if remaining_offer is None else sum(visit_id is not None for visit_id in remaining_offer.places)
    )
    message = (
        "the clinician's time is free again"
        if not booked_count
        else f"{plural(booked_count, 'visit')} booked already: cancel them, then run this command again"
    )
    return Answer({"offer": offer.hex(), "taken": booked_count, **committed(commit)}, message)


# --- a clinic's day -------------------------------------------------------------------------------------------------


@app.command(
    "list",
    epilog=example(
        "consilium visit list --node demo/node-0", "consilium visit list --days 1 --names --node demo/node-0"
    ),
)
@signed(by=anybody)
async def list_(
    session: Session,
    chosen: Node,
    days: Annotated[
        int, duration_option("--days", "The period to show before and after today.", "days", min=1, max=30)
    ] = 7,
    names: Annotated[
        bool, option("--names", "Include the names and phone numbers that patients gave you.")
    ] = False,
) -> Answer:
    """List your institution's visits, with who has joined and the next step."""
    time_ms = await session.tip_ms()
    clinic_visits = await client.visits(
        session, session.identity, time_ms - days * DAY_MS, time_ms + days * DAY_MS
    )
    booking_notes = await client.letters_of(session, clinic_visits) if names else None
    await _log_read(session, chosen, (booking_notes or {}).values())
    return output.visits(
        clinic_visits, time_ms, await client.obstacles(session, clinic_visits), booking_notes
    )


@app.command(
    "end",
    epilog=example(
        "consilium visit end 9f3e… --practitioner lee.wallet --node demo/node-0",
        "consilium visit end 9f3e… --missed --practitioner lee.wallet --node demo/node-0",
    ),
)
@signed(by=anybody)
async def end(
    session: Session,
    practitioner: Practitioner,
    visit: VisitArgument,
    missed: Annotated[
        bool, option("--missed", "The patient did not come, and the clinician waited ten minutes.")
    ] = False,
) -> Answer:
    """Record a visit as completed or missed, signed by the clinician.

    The fee is due once the patient confirms or has not objected for a day (`settle`). For a missed visit it is due
    immediately.
    """
    details = await client.show(session, visit)
    fee_text = "the fee is owed" if details.fee else "there is no fee"
    message = f"missed: {fee_text}" if missed else "ended; the patient has one day to object"
    json_output = {"visit": visit.hex(), "missed": missed}
    is_retry = details.visit.state == ("missed" if missed else "ended")
    if is_retry and details.visit.clinic == session.identity:  # a retry after a lost response
        return Answer({**json_output, "is_again": True}, f"visit {visit.hex()}: {message}")
    session_key = parsers.session_key_for(details, practitioner, session.chain_id)
    commit = await client.end(session, session_key, visit, missed=missed)
    return Answer({**json_output, "is_again": False, **committed(commit)}, f"visit {visit.hex()}: {message}")


@app.command(
    "settle",
    epilog=example(
        "consilium visit settle --node demo/node-0", "consilium visit settle 9f3e… --node demo/node-0"
    ),
)
@signed(by=anybody)
async def settle(
    session: Session,
    visit: Annotated[
        bytes | None,
        argument(
            "[VISIT]",
            "Settle only this visit.",
            parser=identifier("a visit's id"),
            show_default="all that are ready",
        ),
    ] = None,
) -> Answer:
    """Settle your institution's visits: collect the fees that are due and refund the rest.

    Run it once a day. Uncollected fees return to the patients two weeks after the visit.
    """
    if visit is not None:
        details, time_ms = await client.show(session, visit), await session.tip_ms()
        if details.visit.clinic == session.identity and details.follows(time_ms) in ("free", "owed"):
            await client.tidy_one(session, details, time_ms)  # its fee may still be in escrow
        else:
            await client.settle(session, visit)
        return Answer({"visits": [visit.hex()]}, f"visit {visit.hex()} is settled")
    settled_visits = await client.tidy(session)
    message = (
        f"{plural(len(settled_visits), 'visit')} settled" if settled_visits else "there was nothing to settle"
    )
    return Answer({"visits": [details.id.hex() for details in settled_visits]}, message)


@app.command("clear", epilog=example("consilium visit clear --node demo/node-0"))
@signed(by=anybody)
async def clear(session: Session) -> Answer:
    """Remove your institution's visits and offers from the ledger if they ended at least thirty days ago."""
    object_ids = dict[bytes, None]()
    async for ledger_event in events_of(
        session.rpc, (contract.HOURS.name, contract.CHANGED.name), session.identity
    ):
        if ledger_event.event.kind == contract.HOURS.name:
            object_ids[
                codec.decode(ledger_event.event.data, contract.HoursChanged, EVENT_BYTES_MAX).offer
            ] = None
        else:
            object_ids[codec.decode(ledger_event.event.data, contract.Changed, EVENT_BYTES_MAX).visit] = None
    expired_ids = await client.ended(session, list(object_ids))
    for start in range(0, len(expired_ids), contract.CLEARED_MAX):
        await client.clear(session, *expired_ids[start : start + contract.CLEARED_MAX])
    message = (
        f"removed from the ledger: {len(expired_ids)}"
        if expired_ids
        else "nothing ended thirty days ago or earlier"
    )
    return Answer({"cleared": len(expired_ids)}, message)


@app.command(
    "cancel",
    epilog=example(
        "consilium visit cancel 9f3e… --node demo/node-0",
        "consilium visit cancel VISIT-K7QM-… --node demo/node-1",
    ),
)
@signed(by=patient.clinic_or_patient)
async def cancel(
    session: Session,
    visit: patient.CodeOrVisitArgument,
    yes: Annotated[
        bool, variant(options.Yes, "Do not ask for confirmation, even if the fee is owed.")
    ] = False,
) -> Answer:
    """Cancel a visit: as the clinic by its id, or as the patient with the booking code.

    If the clinic cancels, there is no charge. A patient who cancels within the notice period owes the fee.
    """
    visit_id = visit.visit if isinstance(visit, BookingToken) else visit
    details = await client.show(session, visit_id)
    time_ms, is_patient = await session.tip_ms(), isinstance(visit, BookingToken)
    was_late = is_patient and details.was_cancelled_late(time_ms)
    json_output = {"visit": visit_id.hex(), "owed": was_late, "is_again": True}
    if details.visit.state != "cancelled" and not was_late:  # otherwise this is a retry
        should_confirm = is_patient and details.is_late(time_ms) and not yes and sys.stdin.isatty()
        if should_confirm and not await client.obstacles(session, [details]):
            message = (
                f"Free cancellation ended at {written(details.notice_ms)}, so you will still owe the fee. "
                "Cancel?"
            )
            typer.confirm(message, abort=True, err=True)
        commit = await client.cancel(session, visit)
        is_owed = (await client.show(session, visit_id)).visit.state == "missed"
        json_output |= {"owed": is_owed, "is_again": False, **committed(commit)}
    message = (
        "cancelled, and the fee is owed: it was too late"
        if json_output["owed"]
        else "cancelled; nothing is owed"
    )
    return Answer(json_output, message)


@app.command(
    "show",
    epilog=example(
        "consilium visit show VISIT-K7QM-… --node demo/node-1",
        "consilium visit show 9f3e… --node demo/node-0",
    ),
)
@signed(by=patient.clinic_or_patient)
async def show(session: Session, chosen: Node, report: Report, visit: patient.CodeOrVisitArgument) -> Answer:
    """Show a visit's time, attendance and next step. The patient and clinic also see the booking details."""
    token = visit if isinstance(visit, BookingToken) else None
    details = await client.show(session, visit.visit if isinstance(visit, BookingToken) else visit)
    can_read_note = token is not None or details.visit.clinic == session.identity
    booking_note = (
        (await client.letters_of(session, [details], token)).get(details.id) if can_read_note else None
    )
    await _log_read(session, chosen, [booking_note] if token is None else [])
    if can_read_note and booking_note is None:
        report.note(
            "The patient's booking details are missing. They can resend them with: consilium visit book … "
            "--slip"
        )
    prices = await hooks.PRICES.provider()(session)
    obstacle = (await client.obstacles(session, [details])).get(details.id)
    return output.details(details, booking_note, prices, await session.tip_ms(), obstacle)


async def _log_read(session: Session, node: Node, notes: Iterable[client.Letter | None]) -> None:
    """Log that a command shows booking details, for the patients who gave their accounts."""
    patients = [note.patient for note in notes if note is not None]
    await StoreLocation.of(session, node, "visit").log_read(session, "visit", "TREAT", patients)
