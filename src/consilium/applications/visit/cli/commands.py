"""The `consilium visit` commands that offer appointments and manage video visits."""

from __future__ import annotations

import sys
from typing import Annotated

import typer

from consilium.appkit import (
    Answer,
    Made,
    Report,
    anybody,
    argument,
    committed,
    digits,
    duration,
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
    done = await client.permit(session, who, region, until)
    value = {"practitioner": who.hex(), "region": region, "until_ms": until, **committed(done)}
    return Answer(value, f"{who.hex()} may see patients in {region} until {when(until)}")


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
    done = await client.form(session, document)
    return Answer(
        {"form": document.hex(), **committed(done)}, f"patients agree to {document.hex()} from now on"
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
        option("--minutes", "How long one visit lasts.", min=contract.MINUTES_MIN, max=contract.MINUTES_MAX),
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
    await parsers.require_ahead(session, begins)
    licence = await parsers.licence(session, practitioner)
    costs = None if fee is None else await parsers.fee(session, fee, duration(notice))
    made, done = await client.offer(
        session, practitioner, licence, begins, minutes=minutes, places=places, fee=costs
    )
    if await session.state(contract.FORMS, session.identity) is None:
        report.note("Patients cannot book until you set a consent form: consilium visit form")
    value = {"offer": made.hex(), "from_ms": begins, "minutes": minutes, "places": places, **committed(done)}
    several = "one visit" if places == 1 else f"{places} visits"
    return Answer(value, f"{several} of {minutes} minutes from {written(begins)} on: offer {made.hex()}")


@app.command("withdraw", epilog=example("consilium visit withdraw 9f3e… --node demo/node-0"))
@signed(by=anybody)
async def withdraw(
    session: Session,
    offer: Annotated[bytes, argument("OFFER", "The offer's id.", parser=identifier("an offer's id"))],
) -> Answer:
    """Close an offer to new bookings. Existing bookings remain until you cancel them."""
    done = await client.withdraw(session, offer)
    left = await session.state(contract.OFFERS, offer)
    taken = 0 if left is None else sum(one is not None for one in left.places)
    told = (
        "the clinician's time is free again"
        if not taken
        else f"{plural(taken, 'visit')} booked already: cancel them, then run this command again"
    )
    return Answer({"offer": offer.hex(), "taken": taken, **committed(done)}, told)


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
    days: Annotated[
        int, option("--days", "The number of days to show before and after today.", min=1, max=30)
    ] = 7,
    names: Annotated[
        bool, option("--names", "Include the names and phone numbers that patients gave you.")
    ] = False,
) -> Answer:
    """List your institution's visits, with who has joined and the next step."""
    time_ms = await session.tip_ms()
    found = await client.visits(session, session.identity, time_ms - days * DAY_MS, time_ms + days * DAY_MS)
    letters = await client.letters_of(session, found) if names else None
    return output.visits(found, time_ms, await client.obstacles(session, found), letters)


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
    found = await client.show(session, visit)
    owed = "the fee is owed" if found.fee else "there is no fee"
    told = f"missed: {owed}" if missed else "ended; for a day the patient can object"
    value = {"visit": visit.hex(), "missed": missed}
    is_again = found.visit.state == ("missed" if missed else "ended")
    if is_again and found.visit.clinic == session.identity:  # a retry after a lost response
        return Answer({**value, "is_again": True}, f"visit {visit.hex()}: {told}")
    desk = parsers.desk(found, practitioner, session.chain_id)
    done = await client.end(session, desk, visit, missed=missed)
    return Answer({**value, "is_again": False, **committed(done)}, f"visit {visit.hex()}: {told}")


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
        one, time_ms = await client.show(session, visit), await session.tip_ms()
        if one.visit.clinic == session.identity and one.follows(time_ms) in ("free", "owed"):
            await client.tidy_one(session, one, time_ms)  # its fee may still be in escrow
        else:
            await client.settle(session, visit)
        return Answer({"visits": [visit.hex()]}, f"visit {visit.hex()} is settled")
    found = await client.tidy(session)
    told = f"{plural(len(found), 'visit')} settled" if found else "there was nothing to settle"
    return Answer({"visits": [one.id.hex() for one in found]}, told)


@app.command("clear", epilog=example("consilium visit clear --node demo/node-0"))
@signed(by=anybody)
async def clear(session: Session) -> Answer:
    """Remove your institution's visits and offers from the ledger once they are thirty days past."""
    ids = dict[bytes, None]()
    async for item in events_of(session.rpc, (contract.HOURS.name, contract.CHANGED.name), session.identity):
        if item.event.kind == contract.HOURS.name:
            ids[codec.decode(item.event.data, contract.HoursChanged, EVENT_BYTES_MAX).offer] = None
        else:
            ids[codec.decode(item.event.data, contract.Changed, EVENT_BYTES_MAX).visit] = None
    over = await client.ended(session, list(ids))
    for start in range(0, len(over), contract.CLEARED_MAX):
        await client.clear(session, *over[start : start + contract.CLEARED_MAX])
    told = f"removed from the ledger: {len(over)}" if over else "nothing ended thirty days ago or earlier"
    return Answer({"cleared": len(over)}, told)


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
    visit: patient.Whose,
    yes: Annotated[
        bool, variant(options.Yes, "Do not ask for confirmation, even if the fee is owed.")
    ] = False,
) -> Answer:
    """Cancel a visit: as the clinic by its id, or as the patient with the booking code.

    If the clinic cancels, there is no charge. A patient who cancels within the notice period owes the fee.
    """
    identifier = visit.visit if isinstance(visit, BookingToken) else visit
    found = await client.show(session, identifier)
    time_ms, is_patient = await session.tip_ms(), isinstance(visit, BookingToken)
    was_late = is_patient and found.was_cancelled_late(time_ms)
    value = {"visit": identifier.hex(), "owed": was_late, "is_again": True}
    if found.visit.state != "cancelled" and not was_late:  # otherwise this is a retry
        is_asked = is_patient and found.is_late(time_ms) and not yes and sys.stdin.isatty()
        if is_asked and not await client.obstacles(session, [found]):
            told = (
                f"Free cancellation ended at {written(found.notice_ms)}, so you will still owe the fee. "
                "Cancel?"
            )
            typer.confirm(told, abort=True, err=True)
        done = await client.cancel(session, visit)
        owed = (await client.show(session, identifier)).visit.state == "missed"
        value |= {"owed": owed, "is_again": False, **committed(done)}
    told = (
        "cancelled, and the fee is owed: it was too late" if value["owed"] else "cancelled; nothing is owed"
    )
    return Answer(value, told)


@app.command(
    "show",
    epilog=example(
        "consilium visit show VISIT-K7QM-… --node demo/node-1",
        "consilium visit show 9f3e… --node demo/node-0",
    ),
)
@signed(by=patient.clinic_or_patient)
async def show(session: Session, report: Report, visit: patient.Whose) -> Answer:
    """Show a visit's time, attendance and next step. The patient and clinic also see the booking details."""
    own = visit if isinstance(visit, BookingToken) else None
    found = await client.show(session, visit.visit if isinstance(visit, BookingToken) else visit)
    is_reader = own is not None or found.visit.clinic == session.identity
    letter = (await client.letters_of(session, [found], own)).get(found.id) if is_reader else None
    if is_reader and letter is None:
        report.note(
            "The patient's booking details are missing. They can resend them with: consilium visit book … "
            "--slip"
        )
    prices = await hooks.PRICES.provider()(session)
    why = (await client.obstacles(session, [found])).get(found.id)
    return output.details(found, letter, prices, await session.tip_ms(), why)
