"""`consilium preferences`: a patient's choices about emergencies, defaults, chart entries and notices."""

from __future__ import annotations

from enum import StrEnum
from typing import Annotated, Any

import msgspec

from consilium.appkit.cli import options
from consilium.appkit.cli.commands import group
from consilium.appkit.cli.inputs import identity_id
from consilium.appkit.cli.nodes import require_known
from consilium.appkit.cli.output import Answer, example, sheet
from consilium.appkit.cli.parameters import option
from consilium.appkit.cli.signing import committed, person, signed, unsigned
from consilium.client.operations.consent import filing, followers, preferences
from consilium.client.session import Session
from consilium.contracts.people.preferences import DEFAULTS, PREFERENCES, Preferences
from consilium.ledger.errors import Refused

app = group()


@app.command(
    "set", epilog=example("consilium preferences set --node demo/node-0 --wallet ada.wallet --emergency-deny")
)
@signed(by=person)
async def set_(
    session: Session,
    emergency_deny: Annotated[
        bool | None,
        option(
            "--emergency-deny/--emergency-allow",
            "Forbid break-glass access and the opening of emergency summaries.",
            show_default="unchanged",
        ),
    ] = None,
    opt_out: Annotated[
        bool | None,
        option(
            "--opt-out/--opt-in",
            "Opt out of the network's default access policy, and of research without a consent. This counts as a "
            "refusal to share, which only --opt-in ends. --opt-in is not an agreement to share (`sharing agree`).",
            show_default="unchanged",
        ),
    ] = None,
    summary_opt_out: Annotated[
        bool | None,
        option(
            "--summary-opt-out/--summary-opt-in",
            "Opt out of having an emergency summary stored or opened.",
            show_default="unchanged",
        ),
    ] = None,
) -> Answer:
    """Change a patient's preferences. Only the patient's wallet can sign, and options that you omit stay unchanged."""
    new_preferences, commit = await preferences.set_preferences(
        session, emergency_deny=emergency_deny, opt_out=opt_out, summary_opt_out=summary_opt_out
    )
    return _answer({**_value(new_preferences), **committed(commit)})


@app.command("show", epilog=example("consilium preferences show --node demo/node-0 --patient 5b0c…"))
@unsigned
async def show(session: Session, patient: options.Patient) -> Answer:
    """Show a patient's preferences. They are public because every node must enforce them."""
    await require_known(session.rpc, patient)
    patient_preferences = await session.state(PREFERENCES, patient) or DEFAULTS
    return _answer({"patient": patient.hex(), **_value(patient_preferences)})


class Topic(StrEnum):
    """The kinds of chart entry that a patient can decline."""

    MEDICATIONS = "medications"
    VISITS = "visits"


@app.command(
    "filing",
    epilog=example(
        "consilium preferences filing --node demo/node-0 --wallet ada.wallet --institution 7e1a… --decline medications"
    ),
)
@signed(by=person)
async def filing_(
    session: Session,
    institution: Annotated[
        bytes, option("--institution ID", "The hospital or pharmacy.", parser=identity_id)
    ],
    decline: Annotated[
        list[Topic] | None, option("--decline", "Leave these entries out. Repeatable.")
    ] = None,
    allow: Annotated[list[Topic] | None, option("--allow", "File these entries again. Repeatable.")] = None,
) -> Answer:
    """Show or change which prescriptions and visits an institution leaves out of your chart. The choice is private."""
    to_decline: list[filing.Topic] = [topic.value for topic in decline or ()]
    to_allow: list[filing.Topic] = [topic.value for topic in allow or ()]
    if set(to_decline) & set(to_allow):
        raise Refused("cli.bad_value", "--decline and --allow name the same entries")
    if to_decline or to_allow:
        declined = await filing.change(session, institution, decline=to_decline, allow=to_allow)
    else:
        declined = await filing.declined(session, institution)
    text = f"the institution leaves out: {', '.join(declined) or 'nothing'}"
    return Answer({"institution": institution.hex(), "declined": declined}, text)


@app.command(
    "followers",
    epilog=example(
        "consilium preferences followers --node demo/node-0 --wallet ada.wallet --institution 7e1a… --stop"
    ),
)
@signed(by=person)
async def followers_(
    session: Session,
    institution: Annotated[
        bytes, option("--institution ID", "The hospital or practice.", parser=identity_id)
    ],
    stop: Annotated[bool, option("--stop", "Stop the notices, even those of critical results.")] = False,
    resume: Annotated[bool, option("--resume", "Allow the notices again.")] = False,
) -> Answer:
    """Show who at an institution gets notices of your admissions and results, or stop or resume the notices."""
    if stop and resume:
        raise Refused("cli.bad_value", "give either --stop or --resume")
    if stop or resume:
        following = await followers.change(session, institution, is_stopped=stop)
    else:
        following = await followers.show(session, institution)
    lines = [
        f"{follower.clinician or 'the care team'}: {follower.reason}" for follower in following.followers
    ]
    if following.stopped_ms is not None:
        lines.append("The notices are stopped: nobody there is told of other institutions' critical results.")
    json_output = {
        "institution": institution.hex(),
        "followers": msgspec.to_builtins(following.followers),
        "stopped_ms": following.stopped_ms,
    }
    return Answer(json_output, "\n".join(lines) or "Nobody at the institution follows you.")


def _value(patient_preferences: Preferences) -> dict[str, Any]:
    return {field: getattr(patient_preferences, field) for field in patient_preferences.__struct_fields__}


def _answer(json_output: dict[str, Any]) -> Answer:
    return Answer(json_output, sheet("Preferences", json_output.items()))
