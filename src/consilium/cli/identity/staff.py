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

StaffIdArgument = Annotated[bytes, argument("ID", "A practitioner or application.", parser=identity_id)]


@app.command("name", epilog=example("consilium staff name 9f3e… 'Dr. Ada Miller' --node demo/node-1"))
@signed(by=institution)
async def name(
    session: Session,
    chosen: Node,
    who: StaffIdArgument,
    text: Annotated[str, argument("NAME", "The name that patients see. Omit it to remove the name.")] = "",
) -> Answer:
    """Set the practitioner's name that patients see when that practitioner requests their records.

    The name is stored in staff.txt in the node's folder, and never on the chain.
    """
    staff_identity = await session.identity_of(who)
    if staff_identity.kind != identities.PRACTITIONER or staff_identity.sponsor != session.identity:
        raise Refused("identity.not_the_sponsor", who.hex())
    display_name = await asyncio.to_thread(note_name, chosen, who, text)
    return Answer(
        {"identity": who.hex(), "name": display_name or None},
        f"{who.hex()} is {display_name}" if display_name else f"{who.hex()} has no name",
    )


def note_name(node: Node, practitioner_id: bytes, display_name: str) -> str:
    """Set a name in the institution's staff list, or remove it if `display_name` is empty, and return the cleaned name.

    Raises:
        Refused: `cli.*`.
    """
    folder = folder_of(node)
    if folder is None:
        raise Refused(
            "cli.bad_value",
            "give the node's folder instead of its address, because the staff list is stored there",
        )
    address_book = staff_address_book(folder)
    if display_name:
        address_book.set_name(practitioner_id, display_name)
    else:
        address_book.forget(practitioner_id)
    return sanitise_name(display_name)


@app.command("suspend", epilog=example("consilium staff suspend 9f3e… --node demo/node-1"))
@signed(by=institution)
async def suspend(session: Session, who: StaffIdArgument) -> Answer:
    """Suspend a practitioner or application of the node's institution, with effect from that block."""
    commit_result = await identity.suspend(session, who)
    return Answer({"identity": who.hex(), **committed(commit_result)}, f"{who.hex()} is suspended")


@app.command("reinstate", epilog=example("consilium staff reinstate 9f3e… --node demo/node-1"))
@signed(by=institution)
async def reinstate(session: Session, who: StaffIdArgument) -> Answer:
    """Reinstate a suspended practitioner or application of the node's institution."""
    commit_result = await identity.reinstate(session, who)
    return Answer({"identity": who.hex(), **committed(commit_result)}, f"{who.hex()} may act again")
