"""`consilium staff`: name, suspend and reinstate an institution's practitioners and applications."""

from __future__ import annotations

import asyncio
from typing import Annotated

from consilium.appkit.cli.commands import group
from consilium.appkit.cli.inputs import identity_id
from consilium.appkit.cli.nodes import Node, folder_of
from consilium.appkit.cli.output import Answer, example
from consilium.appkit.cli.parameters import argument
from consilium.appkit.cli.signing import committed, institution, signed
from consilium.client.operations.identity import identity
from consilium.client.session import Session
from consilium.config.staff_names import staff_address_book
from consilium.contracts.people import identity as identities
from consilium.ledger.errors import Refused
from consilium.runtime.display_names import sanitise_name

app = group()

WhoArgument = Annotated[bytes, argument("ID", "A practitioner or application.", parser=identity_id)]


@app.command("name", epilog=example("consilium staff name 9f3e… 'Dr. Ada Miller' --node demo/node-1"))
@signed(by=institution)
async def name(
    session: Session,
    chosen: Node,
    who: WhoArgument,
    text: Annotated[str, argument("NAME", "The name that patients see. Omit it to remove the name.")] = "",
) -> Answer:
    """Set the name that a practitioner is shown under to patients whose records they requested.

    The name is stored in staff.txt in the node's folder, and never on the chain.
    """
    known = await session.identity_of(who)
    if known.kind != identities.PRACTITIONER or known.sponsor != session.identity:
        raise Refused("identity.not_the_sponsor", who.hex())
    called = await asyncio.to_thread(note_name, chosen, who, text)
    return Answer(
        {"identity": who.hex(), "name": called or None},
        f"{who.hex()} is {called}" if called else f"{who.hex()} has no name",
    )


def note_name(chosen: Node, who: bytes, text: str) -> str:
    """Set a name in the institution's staff list, or remove it if `text` is empty, and return the cleaned name.

    Raises:
        Refused: `cli.*`.
    """
    folder = folder_of(chosen)
    if folder is None:
        raise Refused(
            "cli.bad_value",
            "give the node's folder instead of its address, because the staff list is stored there",
        )
    book = staff_address_book(folder)
    if text:
        book.call(who, text)
    else:
        book.forget(who)
    return sanitise_name(text)


@app.command("suspend", epilog=example("consilium staff suspend 9f3e… --node demo/node-1"))
@signed(by=institution)
async def suspend(session: Session, who: WhoArgument) -> Answer:
    """Suspend a practitioner or application of the node's institution, with effect from that block."""
    done = await identity.suspend(session, who)
    return Answer({"identity": who.hex(), **committed(done)}, f"{who.hex()} is suspended")


@app.command("reinstate", epilog=example("consilium staff reinstate 9f3e… --node demo/node-1"))
@signed(by=institution)
async def reinstate(session: Session, who: WhoArgument) -> Answer:
    """Reinstate a suspended practitioner or application of the node's institution."""
    done = await identity.reinstate(session, who)
    return Answer({"identity": who.hex(), **committed(done)}, f"{who.hex()} may act again")
