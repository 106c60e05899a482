"""`consilium treatment`: that an institution treats a patient now."""

from __future__ import annotations

from typing import Annotated

from consilium.appkit.cli import options
from consilium.appkit.cli.commands import group
from consilium.appkit.cli.inputs import identifier, identity_id
from consilium.appkit.cli.output import Answer, example
from consilium.appkit.cli.parameters import argument, option
from consilium.appkit.cli.signing import Second, anybody, committed, institution, signed
from consilium.client.operations.consent import treatment
from consilium.client.session import Session

app = group()


@app.command(
    "attest",
    epilog=example(
        "consilium treatment attest --node demo/node-1 --patient 5b0c… --until 7d --second-wallet ada.wallet"
    ),
)
@signed(by=institution)
async def attest(
    session: Session,
    second: Second,
    patient: options.Patient,
    until: options.Until,
    practitioners: Annotated[
        list[bytes] | None,
        option(
            "--practitioner ID",
            "Who treats; may be given again.",
            parser=identity_id,
            show_default="all of its staff",
        ),
    ] = None,
) -> Answer:
    """Attest, as the node's institution, that it treats a patient, at most 30 days ahead.

    The witness is the patient, or somebody of another institution. The network's policy then opens the general class.
    """
    body = treatment.relationship(patient, until, practitioners)
    relationship = body.relationship.hex()
    return await second.submit(
        session, "treatment.attest", body, {"relationship": relationship}, f"relationship {relationship}"
    )


@app.command("end", epilog=example("consilium treatment end 77a1… --node demo/node-1"))
@signed(by=anybody)
async def end(
    session: Session,
    relationship: Annotated[
        bytes, argument("RELATIONSHIP", "Its id.", parser=identifier("a relationship's id"))
    ],
) -> Answer:
    """End a treatment relationship, as the institution or the patient."""
    done = await treatment.end(session, relationship)
    return Answer(
        {"relationship": relationship.hex(), **committed(done)},
        f"relationship {relationship.hex()} has ended",
    )
