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
        second_signer = second.signer
        second_signer_id = second_signer.speaks_for or second_signer.wallet.identity
        second_licence = await credentials.licence_of(
            session, second_signer_id, second_signer.wallet.signing.public
        )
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
    commit_result = await emergency.close(session, glass)
    return Answer(
        {"emergency": glass.hex(), **committed(commit_result)}, f"emergency {glass.hex()} has ended"
    )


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
    commit_result = await emergency.review(session, glass, outcome.value)
    return Answer(
        {"emergency": glass.hex(), "outcome": outcome.value, **committed(commit_result)},
        f"emergency {glass.hex()}: {outcome.value}",
    )


@app.command("report", epilog=example("consilium emergency report 3a9c… --node demo/node-2"))
@signed(by=anybody)
async def report_(session: Session, glass: GlassArgument) -> Answer:
    """Record on the chain that a review is overdue. Any identity may do so, and nodes also do it automatically."""
    commit_result = await emergency.report_overdue(session, glass)
    return Answer(
        {"emergency": glass.hex(), **committed(commit_result)},
        f"recorded that the review of {glass.hex()} is overdue",
    )


@app.command("alarms", epilog=example("consilium emergency alarms --node demo/node-0"))
@unsigned
async def alarms_(session: Session) -> Answer:
    """Show overdue break-glass reviews, and offline summary accesses that this node has not yet reported.

    The exit status is 1 if anything is overdue or the log of those accesses is damaged.
    """
    alarm_status = await alarms(session.rpc)
    json_output = {
        "time_ms": alarm_status.time_ms,
        "overdue": alarm_status.overdue,
        "institutions": [
            {
                "institution": bytes(reviewer.institution).hex(),
                "open": reviewer.open,
                "overdue": [
                    {"emergency": bytes(review.glass).hex(), "due_ms": review.due_ms}
                    for review in reviewer.overdue
                ],
                "uncounted": reviewer.uncounted,
                "told": reviewer.told,
                "late": reviewer.late,
            }
            for reviewer in alarm_status.institutions
        ],
        "openings_unreported": alarm_status.unreported,
        "openings_overdue": alarm_status.is_overdue,
        "log_damaged": alarm_status.is_damaged,
    }
    rows = [
        (bytes(reviewer.institution).hex(), bytes(review.glass).hex(), when(review.due_ms))
        for reviewer in alarm_status.institutions
        for review in reviewer.overdue
    ]
    pending_count = sum(reviewer.open for reviewer in alarm_status.institutions)
    title = (
        f"{alarm_status.overdue} reviews overdue of {pending_count} pending; "
        f"{alarm_status.unreported} openings unreported"
    )
    is_fine = not (alarm_status.overdue or alarm_status.is_overdue or alarm_status.is_damaged)
    return Answer(
        json_output,
        table(title, ("institution", "emergency", "was due"), rows),
        ExitStatus.OK if is_fine else ExitStatus.REFUSED,
    )


app.command("notices", epilog=example("consilium emergency notices --node demo/node-0 --patient 5b0c…"))(
    unsigned(notices.notices)
)
