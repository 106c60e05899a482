"""`consilium patients deal` and `install`: institutions make the key behind the tags of official numbers."""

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


def join(app: typer.Typer) -> None:
    """Put the commands into a group."""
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
    member: Annotated[list[str], option("--member ID", "An institution, all of them in turn.")],
    threshold: Annotated[
        int, option("--threshold", "How many answer a question together.", min=1, max=CUSTODIANS_MAX)
    ],
    out: Annotated[Path, variant(options.OutFile, "Where the deal goes.")],
    fresh: Annotated[
        bool, option("--fresh", "Make another secret: whoever is registered must be registered again.")
    ] = False,
) -> Answer:
    """Make this institution's part of the key behind the tags of numbers, for all members.

    For a first key every member deals; to change the members of a key, as many old ones as make a tag. Everybody then
    installs the same deals. A deal is no secret.
    """
    made = await patients.deal(session, [identity_id(one) for one in member], threshold, fresh=fresh)
    write_new(out, codec.encode(made))
    value = {"deal": str(out), "passes_on": made.plan.previous is not None}
    return Answer(value, f"written to {out}: hand it to all members")


@signed(by=lambda node: Signer(node.institution()))
async def install(
    session: Session,
    deals: Annotated[list[Path], argument("DEAL...", "The same at every member.")],
    replace: Annotated[
        bool, option("--replace", "In place of a key with another secret, whose tags are lost.")
    ] = False,
) -> Answer:
    """Give the institution's node the key that these deals make. Compare its name with the other members."""
    read = [codec.decode(files.read_bounded(one, DEAL_BYTES_MAX), Deal, DEAL_BYTES_MAX) for one in deals]
    key = await patients.install(session, read, replace=replace)
    name = key.digest().hex()
    value = {"key": name, "threshold": key.threshold, "members": [one.hex() for one in key.members]}
    return Answer(value, f"key {name}: {key.threshold} of {len(key.members)} institutions answer together")
