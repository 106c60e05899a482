"""`consilium emergency`: breaking the glass with two persons, and reviewing who did."""

from __future__ import annotations

from enum import StrEnum
from typing import Annotated

from consilium.appkit.cli import options
from consilium.appkit.cli.commands import group
from consilium.appkit.cli.inputs import identifier, when
from consilium.appkit.cli.output import Answer, ExitStatus, example, table
from consilium.appkit.cli.parameters import argument, option
from consilium.appkit.cli.signing import Second, anybody, committed, institution, person, signed, unsigned
from consilium.cli.emergency import notices
from consilium.client.operations.consent import emergency
from consilium.client.operations.network import credentials
from consilium.client.rpc.emergency import alarms
from consilium.client.session import Session

app = group()

GlassArgument = Annotated[
    bytes, argument("EMERGENCY", "The emergency's id.", parser=identifier("an emergency's id"))
]


class Reason(StrEnum):
    """Why the glass is broken."""

    cannot_be_asked = "cannot-be-asked"
    danger_to_life = "danger-to-life"
    danger_to_others = "danger-to-others"


class Outcome(StrEnum):
    """What a review says."""

    justified = "justified"
    unclear = "unclear"
    unjustified = "unjustified"


@app.command(
    "declare",
    epilog=example(
        "consilium emergency declare --node demo/node-0 --wallet lee.wallet --patient 5b0c… --reason danger-to-life "
        "--second-wallet kim.wallet --until 2h"
    ),
)
@signed(by=person)
async def declare(
    session: Session,
    second: Second,
    patient: options.Patient,
    reason: Annotated[Reason, option("--reason", "Why.")],
    until: options.Until,
    licence: Annotated[
        bytes | None,
        option(
            "--licence ID",
            "The clinician's, bound to the wallet's key.",
            parser=identifier("a credential's id"),
            show_default="the one that is",
        ),
    ] = None,
    second_licence: Annotated[
        bytes | None,
        option(
            "--second-licence ID",
            "The second person's, bound likewise.",
            parser=identifier("a credential's id"),
            show_default="the one that is, with --second-wallet",
        ),
    ] = None,
) -> Answer:
    """Break the glass for one patient: two licensed persons sign, each with the key that the own licence is bound to.

    Then ask as always, for the purpose BTG. The patient is told, and another institution reviews.
    """
    if licence is None:
        licence = await credentials.licence_of(session, session.identity, session.wallet.signing.public)
    if second_licence is None and second.signer is not None:
        beside = second.signer
        who = beside.speaks_for or beside.wallet.identity
        second_licence = await credentials.licence_of(session, who, beside.wallet.signing.public)
    body = emergency.declaration(patient, reason.value, licence, until, second_licence)
    return await second.submit(
        session,
        "emergency.declare",
        body,
        {"emergency": body.glass.hex(), "not_after_ms": body.not_after},
        f"emergency {body.glass.hex()} until {when(body.not_after)}: read for purpose BTG",
    )


@app.command(
    "close", epilog=example("consilium emergency close 3a9c… --node demo/node-0 --wallet lee.wallet")
)
@signed(by=anybody)
async def close(session: Session, glass: GlassArgument) -> Answer:
    """End an emergency before its time, as the clinician or the employer."""
    done = await emergency.close(session, glass)
    return Answer({"emergency": glass.hex(), **committed(done)}, f"emergency {glass.hex()} has ended")


@app.command(
    "review", epilog=example("consilium emergency review 3a9c… --node demo/node-2 --outcome justified")
)
@signed(by=institution)
async def review(
    session: Session,
    glass: GlassArgument,
    outcome: Annotated[Outcome, option("--outcome", "What was found.")],
) -> Answer:
    """Review an emergency, as the node's institution: neither the clinician's nor the second person's."""
    done = await emergency.review(session, glass, outcome.value)
    return Answer(
        {"emergency": glass.hex(), "outcome": outcome.value, **committed(done)},
        f"emergency {glass.hex()}: {outcome.value}",
    )


@app.command("report", epilog=example("consilium emergency report 3a9c… --node demo/node-2"))
@signed(by=anybody)
async def report_(session: Session, glass: GlassArgument) -> Answer:
    """Say on the chain that a review is overdue, as anybody. Nodes do it by themselves too."""
    done = await emergency.report_overdue(session, glass)
    return Answer(
        {"emergency": glass.hex(), **committed(done)},
        f"it is told that the review of {glass.hex()} is overdue",
    )


@app.command("alarms", epilog=example("consilium emergency alarms --node demo/node-0"))
@unsigned
async def alarms_(session: Session) -> Answer:
    """Show what is overdue: the network's reviews, this node's openings of summaries. Status 1: something is."""
    found = await alarms(session.rpc)
    value = {
        "time_ms": found.time_ms,
        "overdue": found.overdue,
        "institutions": [
            {
                "institution": bytes(owed.institution).hex(),
                "open": owed.open,
                "overdue": [
                    {"emergency": bytes(one.glass).hex(), "due_ms": one.due_ms} for one in owed.overdue
                ],
                "uncounted": owed.uncounted,
                "told": owed.told,
                "late": owed.late,
            }
            for owed in found.institutions
        ],
        "openings_unreported": found.unreported,
        "openings_overdue": found.is_overdue,
        "log_damaged": found.is_damaged,
    }
    rows = [
        (bytes(owed.institution).hex(), bytes(one.glass).hex(), when(one.due_ms))
        for owed in found.institutions
        for one in owed.overdue
    ]
    waiting = sum(owed.open for owed in found.institutions)
    title = f"{found.overdue} reviews overdue of {waiting} that wait; {found.unreported} openings unreported"
    is_fine = not (found.overdue or found.is_overdue or found.is_damaged)
    return Answer(
        value,
        table(title, ("institution", "emergency", "was due"), rows),
        ExitStatus.OK if is_fine else ExitStatus.REFUSED,
    )


app.command("notices", epilog=example("consilium emergency notices --node demo/node-0 --patient 5b0c…"))(
    unsigned(notices.notices)
)
