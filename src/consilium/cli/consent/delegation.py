"""`consilium delegation`: delegate a transferable consent."""

from __future__ import annotations

from typing import Annotated

from consilium.appkit.cli import options
from consilium.appkit.cli.commands import group
from consilium.appkit.cli.inputs import identifier, identity_id, purpose_code, when
from consilium.appkit.cli.output import Answer, example
from consilium.appkit.cli.parameters import argument, option
from consilium.appkit.cli.signing import anybody, committed, signed
from consilium.client.operations.consent import consent as consenting
from consilium.client.session import Session
from consilium.contracts.access.consent import CONSENTS
from consilium.ledger.errors import Refused

app = group()


@app.command(
    "pass",
    epilog=example("consilium delegation pass 77a1… --node demo/node-1 --actor 9f3e… --until 7d"),
)
@signed(by=anybody)
async def pass_(
    session: Session,
    consent: Annotated[
        bytes, argument("CONSENT", "A transferable consent.", parser=identifier("a consent's id"))
    ],
    actor: Annotated[
        bytes, option("--actor ID", "The person or institution that receives access.", parser=identity_id)
    ],
    until: options.Until,
    purposes: Annotated[
        list[str] | None,
        option(
            "--purpose", "A purpose of use. Repeatable.", parser=purpose_code, show_default="the consent's"
        ),
    ] = None,
    compartments: Annotated[
        list[bytes] | None,
        option(
            "--compartment ID",
            "A compartment to include. Repeatable.",
            parser=identifier("a compartment's id"),
            show_default="the consent's",
        ),
    ] = None,
) -> Answer:
    """Delegate a consent that was granted to you.

    The delegated consent cannot be broader or last longer than yours, and cannot be delegated again. It ends when
    yours ends.
    """
    parent_consent = await session.state(CONSENTS, consent)
    if parent_consent is None:
        raise Refused("consent.unknown", consent.hex())
    root_provision = parent_consent.provisions[0]
    delegated_id, commit = await consenting.pass_on(
        session,
        consent,
        actor,
        list(root_provision.purposes or []) if purposes is None else purposes,
        not_before_ms=max(root_provision.not_before, parent_consent.granted_ms),
        not_after_ms=min(until, root_provision.not_after),
        compartments=root_provision.compartments if compartments is None else compartments,
    )
    return Answer(
        {"parent": consent.hex(), "actor": actor.hex(), "consent": delegated_id.hex(), **committed(commit)},
        f"consent {delegated_id.hex()}: {actor.hex()} may read until {when(until)} at most",
    )
