"""The commands with which a patient receives prescriptions and sends them to a pharmacy."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Final

import msgspec

from consilium.appkit import (
    Answer,
    Made,
    StoreLocation,
    Whole,
    argument,
    example,
    identifier,
    identity_id,
    option,
    options,
    person,
    signed,
    table,
    variant,
    when,
)
from consilium.applications.prescription import client
from consilium.applications.prescription.formats.slip_files import FOLDER
from consilium.applications.prescription.model.slip import require_whole
from consilium.applications.prescription.workflows.dispensing_point import prompt_for_slip
from consilium.applications.prescription.workflows.slip_store import SlipStore
from consilium.client import Session
from consilium.contracts.api import DAY_MS

if TYPE_CHECKING:
    import typer

PERMIT_LIFETIME_MS: Final = 14 * DAY_MS

ForPatient = Annotated[bytes | None, variant(options.Patient, "The patient whom you represent.")]
Pharmacy = Annotated[bytes, argument("PHARMACY", "The pharmacy's name or id.", parser=identity_id)]


@signed(by=person)
async def inbox(
    session: Session,
    institution: Annotated[
        bytes, argument("INSTITUTION", "The name or id of a practice or pharmacy.", parser=identity_id)
    ],
    patient: ForPatient = None,
) -> Answer:
    """List the prescriptions that an institution has issued to you, with their codes, and your orders there."""
    contents = await client.inbox(session, institution, patient)
    rows = [
        (prescription.medicine, f"issued {when(prescription.issued_ms)}", Whole(prescription.code))
        for prescription in contents.prescriptions
    ]
    rows += [("order", f"{order.state} {order.reason}".strip(), Whole(order.id)) for order in contents.orders]
    title = "anyone who has a prescription's code can collect the medicine"
    return Answer(msgspec.to_builtins(contents), table(title, ("item", "status", "code or id"), rows))


@signed(by=person)
async def send(
    session: Session,
    pharmacy: Pharmacy,
    slip: Annotated[str, Made(prompt_for_slip)],
    allergies: Annotated[
        list[str] | None, option("--allergy TEXT", "An allergy for the pharmacist to see. Can be repeated.")
    ] = None,
    patient: ForPatient = None,
) -> Answer:
    """Send a prescription to a pharmacy's worklist. The pharmacy gets a permit, and not the code."""
    full_slip = require_whole(await SlipStore(StoreLocation(Path(FOLDER))).find(slip))
    permit = await client.allow(session, full_slip, pharmacy, await session.tip_ms() + PERMIT_LIFETIME_MS)
    order_id = await client.send(session, pharmacy, permit, allergies=allergies or None, patient=patient)
    return Answer({"order": order_id}, f"The order {order_id} has been sent.")


@signed(by=person)
async def withdraw(
    session: Session,
    pharmacy: Pharmacy,
    order_id: Annotated[bytes, argument("ORDER", "The order's id.", parser=identifier("an order"))],
    patient: ForPatient = None,
) -> Answer:
    """Withdraw an order. The pharmacy releases the prescription within ten minutes."""
    await client.withdraw(session, pharmacy, order_id.hex(), patient)
    return Answer({"order": order_id.hex()}, f"The order {order_id.hex()} is no longer open.")


def add_to(app: typer.Typer) -> None:
    """Add these commands to the application's group."""
    signer = "--wallet ada.wallet --node demo/node-0"
    app.command("inbox", epilog=example(f"consilium prescription inbox node-0 {signer}"))(inbox)
    app.command("send", epilog=example(f"consilium prescription send node-1 --allergy Penicillin {signer}"))(
        send
    )
    app.command("withdraw", epilog=example(f"consilium prescription withdraw node-1 7c1e… {signer}"))(
        withdraw
    )
