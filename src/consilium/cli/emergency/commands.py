"""`consilium emergency`: two-person break-glass access and its review."""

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
    """The reason for break-glass access."""

    cannot_be_asked = "cannot-be-asked"
    danger_to_life = "danger-to-life"
    danger_to_others = "danger-to-others"


class Outcome(StrEnum):
    """The outcome of a break-glass review."""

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
    reason: Annotated[Reason, option("--reason", "The reason for emergency access.")],
    until: options.Until,
    licence: Annotated[
        bytes | None,
        option(
            "--licence ID",
            "The clinician's licence, which must be bound to the wallet's key.",
            parser=identifier("a credential's id"),
            show_default="the licence bound to that key",
        ),
    ] = None,
    second_licence: Annotated[
        bytes | None,
        option(
            "--second-licence ID",
            "The second clinician's licence, which must be bound to their key.",
            parser=identifier("a credential's id"),
            show_default="the licence bound to the key of --second-wallet",
        ),
    ] = None,
) -> Answer:
    """Declare break-glass access to one patient's records.

    Two licensed clinicians sign, each with the key that their licence is bound to. Then request the records as
    usual, with the purpose BTG. The patient is notified, and another institution reviews the access.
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
    """End break-glass access early, as the clinician or their employer."""
    done = await emergency.close(session, glass)
    return Answer({"emergency": glass.hex(), **committed(done)}, f"emergency {glass.hex()} has ended")


@app.command(
    "review", epilog=example("consilium emergency review 3a9c… --node demo/node-2 --outcome justified")
)
@signed(by=institution)
async def review(
    session: Session,
    glass: GlassArgument,
    outcome: Annotated[Outcome, option("--outcome", "The outcome of the review.")],
) -> Answer:
    """Review break-glass access as the node's institution, which must employ neither of the two clinicians."""
    done = await emergency.review(session, glass, outcome.value)
    return Answer(
        {"emergency": glass.hex(), "outcome": outcome.value, **committed(done)},
        f"emergency {glass.hex()}: {outcome.value}",
    )


@app.command("report", epilog=example("consilium emergency report 3a9c… --node demo/node-2"))
@signed(by=anybody)
async def report_(session: Session, glass: GlassArgument) -> Answer:
    """Record on the chain that a review is overdue. Any identity may do so, and nodes also do it automatically."""
    done = await emergency.report_overdue(session, glass)
    return Answer(
        {"emergency": glass.hex(), **committed(done)},
        f"recorded that the review of {glass.hex()} is overdue",
    )


@app.command("alarms", epilog=example("consilium emergency alarms --node demo/node-0"))
@unsigned
async def alarms_(session: Session) -> Answer:
    """Show overdue break-glass reviews and this node's unreported openings of emergency summaries.

    The exit status is 1 if anything is overdue or the log of openings is damaged.
    """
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
    title = f"{found.overdue} reviews overdue of {waiting} pending; {found.unreported} openings unreported"
    is_fine = not (found.overdue or found.is_overdue or found.is_damaged)
    return Answer(
        value,
        table(title, ("institution", "emergency", "was due"), rows),
        ExitStatus.OK if is_fine else ExitStatus.REFUSED,
    )


app.command("notices", epilog=example("consilium emergency notices --node demo/node-0 --patient 5b0c…"))(
    unsigned(notices.notices)
)
