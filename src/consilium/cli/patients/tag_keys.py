"""`consilium patients deal` and `install`: generate the threshold OPRF key that hashes national identifiers."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated

import typer

from consilium.appkit.cli import options
from consilium.appkit.cli.inputs import identity_id
from consilium.appkit.cli.output import Answer, example
from consilium.appkit.cli.parameters import argument, option, variant
from consilium.appkit.cli.signing import Signer, signed
from consilium.client.crypto.sharing import CUSTODIANS_MAX
from consilium.client.crypto.tag_keys import DEAL_BYTES_MAX, Deal
from consilium.client.operations.identity import patients
from consilium.client.session import Session
from consilium.client.user_files import write_new
from consilium.ledger import codec
from consilium.runtime import files


def add_to(app: typer.Typer) -> None:
    """Add the key generation commands to a group."""
    app.command(
        "deal",
        epilog=example(
            "consilium patients deal --node demo/node-0 --member 1f3a… --member 77a1… --member 90c2… --threshold 2 "
            "--out deal-0"
        ),
    )(deal)
    app.command(
        "install", epilog=example("consilium patients install deal-0 deal-1 deal-2 --node demo/node-0")
    )(install)


@signed(by=lambda node: Signer(node.institution()))
async def deal(
    session: Session,
    member: Annotated[list[str], option("--member ID", "A member institution. Give every member, in order.")],
    threshold: Annotated[
        int,
        option("--threshold", "How many members are needed to answer a query.", min=1, max=CUSTODIANS_MAX),
    ],
    out: Annotated[Path, variant(options.OutFile, "The deal file to write.")],
    fresh: Annotated[
        bool, option("--fresh", "Generate a new secret. All patients must then be registered again.")
    ] = False,
) -> Answer:
    """Create this institution's contribution (deal) to the shared key for patient discovery.

    If the members have chosen a default for sharing, `consilium apply` or the gateway sets up the first key
    automatically. Otherwise, every member creates a deal for it. To change a key's members, a threshold of the old
    members must do so. All members then install the same deals. A deal is not secret.
    """
    contribution = await patients.deal(
        session, [identity_id(member_id) for member_id in member], threshold, fresh=fresh
    )
    write_new(out, codec.encode(contribution))
    json_output = {"deal": str(out), "passes_on": contribution.plan.previous is not None}
    return Answer(json_output, f"written to {out}: send it to all members")


@signed(by=lambda node: Signer(node.institution()))
async def install(
    session: Session,
    deals: Annotated[list[Path], argument("DEAL...", "The deal files. Every member must use the same ones.")],
    replace: Annotated[
        bool, option("--replace", "Replace a key that has a different secret. Its registrations are lost.")
    ] = False,
) -> Answer:
    """Install the patient discovery key from these deals on the node. Compare its digest with the other members."""
    decoded_deals = [
        codec.decode(files.read_bounded(path, DEAL_BYTES_MAX), Deal, DEAL_BYTES_MAX) for path in deals
    ]
    key = await patients.install(session, decoded_deals, replace=replace)
    key_digest = key.digest().hex()
    json_output = {
        "key": key_digest,
        "threshold": key.threshold,
        "members": [member.hex() for member in key.members],
    }
    return Answer(
        json_output, f"key {key_digest}: {key.threshold} of {len(key.members)} institutions answer together"
    )
