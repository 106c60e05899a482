"""`consilium preferences`: what a patient decides once for everybody."""

from __future__ import annotations

from typing import Annotated, Any

from consilium.appkit.cli import options
from consilium.appkit.cli.commands import group
from consilium.appkit.cli.nodes import require_known
from consilium.appkit.cli.output import Answer, example, sheet
from consilium.appkit.cli.parameters import option
from consilium.appkit.cli.signing import committed, person, signed, unsigned
from consilium.client.operations.consent import preferences
from consilium.client.session import Session
from consilium.contracts.people.preferences import DEFAULTS, PREFERENCES, Preferences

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
            "Nobody breaks the glass, and no summary is opened.",
            show_default="as it is",
        ),
    ] = None,
    opt_out: Annotated[
        bool | None,
        option("--opt-out/--opt-in", "The network's policy opens nothing.", show_default="as it is"),
    ] = None,
    summary_opt_out: Annotated[
        bool | None,
        option(
            "--summary-opt-out/--summary-opt-in",
            "No emergency summary is kept or opened.",
            show_default="as it is",
        ),
    ] = None,
) -> Answer:
    """Change the patient's preferences, signed with the patient's wallet and no other. What is not named stays."""
    chosen, done = await preferences.set_preferences(
        session, emergency_deny=emergency_deny, opt_out=opt_out, summary_opt_out=summary_opt_out
    )
    return _answer({**_value(chosen), **committed(done)})


@app.command("show", epilog=example("consilium preferences show --node demo/node-0 --patient 5b0c…"))
@unsigned
async def show(session: Session, patient: options.Patient) -> Answer:
    """Show a patient's preferences. They are public: every node must honour them."""
    await require_known(session.rpc, patient)
    chosen = await session.state(PREFERENCES, patient) or DEFAULTS
    return _answer({"patient": patient.hex(), **_value(chosen)})


def _value(chosen: Preferences) -> dict[str, Any]:
    return {field: getattr(chosen, field) for field in chosen.__struct_fields__}


def _answer(value: dict[str, Any]) -> Answer:
    return Answer(value, sheet("Preferences", value.items()))
