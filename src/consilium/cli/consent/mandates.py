"""`consilium mandates`: legal access orders that an authority issues and another institution countersigns."""

from __future__ import annotations

from typing import Annotated

from consilium.appkit.cli import options
from consilium.appkit.cli.commands import group
from consilium.appkit.cli.inputs import identifier, identity_id, purpose_code
from consilium.appkit.cli.output import Answer, example
from consilium.appkit.cli.parameters import argument, option
from consilium.appkit.cli.signing import Second, committed, institution, signed
from consilium.client.operations.consent import mandates
from consilium.client.session import Session

app = group()


@app.command(
    "issue",
    epilog=example(
        "consilium mandates issue --node demo/node-3 --patient 5b0c… --reader 9f3e… --purpose HLEGAL --until 7d "
        "--draft mandate.draft"
    ),
)
@signed(by=institution)
async def issue(
    session: Session,
    second: Second,
    patient: options.Patient,
    reader: Annotated[
        bytes, option("--reader ID", "An institution, or one practitioner.", parser=identity_id)
    ],
    purposes: Annotated[list[str], option("--purpose", "A purpose of use. Repeatable.", parser=purpose_code)],
    until: options.Until,
    compartments: Annotated[
        list[bytes] | None,
        option(
            "--compartment ID",
            "A compartment that the mandate covers. Repeatable.",
            parser=identifier("a compartment's id"),
            show_default="all",
        ),
    ] = None,
) -> Answer:
    """Issue a legal mandate as the node's institution, which must be an authority.

    Another institution, not the reader's, must countersign. The mandate grants access regardless of the patient's
    consent, and the patient is notified.
    """
    body = mandates.mandate(
        patient, reader, purposes, not_before_ms=0, not_after_ms=until, compartments=compartments
    )
    mandate_id = body.mandate.hex()
    return await second.submit(
        session, "mandate.issue", body, {"mandate": mandate_id}, f"mandate {mandate_id}"
    )


@app.command("withdraw", epilog=example("consilium mandates withdraw 77a1… --node demo/node-3"))
@signed(by=institution)
async def withdraw(
    session: Session,
    mandate: Annotated[bytes, argument("MANDATE", "The mandate's id.", parser=identifier("a mandate's id"))],
) -> Answer:
    """Withdraw a mandate that the node's institution issued."""
    commit = await mandates.withdraw(session, mandate)
    return Answer({"mandate": mandate.hex(), **committed(commit)}, f"mandate {mandate.hex()} is withdrawn")
