"""`consilium treatment`: record that an institution is currently treating a patient."""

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
            "A treating practitioner. Repeatable.",
            parser=identity_id,
            show_default="all of its staff",
        ),
    ] = None,
) -> Answer:
    """Attest that the node's institution is treating a patient, for up to 30 days.

    A gateway does this automatically once the members have chosen a default for sharing. The patient or a person from
    another institution co-signs as a witness. From protocol version 10, only a provider can attest, and the witness's
    institution must hold the account or be its custodian. The network's policy then allows access to her general
    records, unless she has refused to share them. Under opt-in, she must also have agreed.
    """
    body = treatment.relationship(patient, until, practitioners)
    relationship_id = body.relationship.hex()
    return await second.submit(
        session,
        "treatment.attest",
        body,
        {"relationship": relationship_id},
        f"relationship {relationship_id}",
    )


@app.command("end", epilog=example("consilium treatment end 77a1… --node demo/node-1"))
@signed(by=anybody)
async def end(
    session: Session,
    relationship: Annotated[
        bytes,
        argument(
            "RELATIONSHIP", "The treatment relationship's id.", parser=identifier("a relationship's id")
        ),
    ],
) -> Answer:
    """End a treatment relationship, as the institution or the patient.

    From protocol version 10, the institution that holds her account can end it too.
    """
    commit = await treatment.end(session, relationship)
    return Answer(
        {"relationship": relationship.hex(), **committed(commit)},
        f"relationship {relationship.hex()} has ended",
    )
