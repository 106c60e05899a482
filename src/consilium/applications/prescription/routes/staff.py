"""Portal actions with which staff handle prescriptions on behalf of their pharmacy (`appkit.staff_actions`).

Both the institution and the person must be accredited to dispense, because not all staff may hand out medicines.
Each action quotes the version number that the page showed, so a double click or two counters dispense only once.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from typing import TYPE_CHECKING, Annotated, Any, Final

import msgspec

from consilium.appkit import Act, Desk, terminology_of
from consilium.applications.prescription import client
from consilium.applications.prescription.client import SlipStatus
from consilium.applications.prescription.client.submission import Keep
from consilium.applications.prescription.errors import GIVEN_MEANWHILE
from consilium.applications.prescription.formats import display, typed_orders
from consilium.applications.prescription.model import permits, slip as slips
from consilium.applications.prescription.model.last_seen import Seen
from consilium.applications.prescription.model.slip import View
from consilium.applications.prescription.workflows import prescribing
from consilium.applications.prescription.workflows.dispensing import DispenseInput, pack_sale
from consilium.applications.prescription.workflows.dispensing_point import (
    DispensingPoint,
    portal_dispensing_point,
)
from consilium.ledger.api import Refused

if TYPE_CHECKING:
    from consilium.database import Database

HELD_MAX: Final = 200
PACKS_MAX: Final = 100
PACK_CODE_CHARS_MAX: Final = 512

PackCode = Annotated[str, msgspec.Meta(max_length=PACK_CODE_CHARS_MAX)]
Code = Annotated[str, msgspec.Meta(max_length=slips.CODE_TEXT_CHARS_MAX)]


class Look(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A request that identifies a prescription. `slip` is its code or scanned link."""

    slip: Code


class On(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A request that identifies a prescription and the version that the page showed."""

    slip: Code
    number: Annotated[int, msgspec.Meta(ge=0)]


class Filling(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A request to dispense. `amount` is in the prescription's unit, or empty for all that is available now.

    `packs` are the codes of scanned packs, which are sold in the same transaction.
    """

    slip: Code
    number: Annotated[int, msgspec.Meta(ge=0)]
    amount: Annotated[str, msgspec.Meta(max_length=60)] = ""
    packs: Annotated[tuple[PackCode, ...], msgspec.Meta(max_length=PACKS_MAX)] = ()


class ScannedPack(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A request with the code of one pack."""

    code: PackCode


class PackDescription(msgspec.Struct, frozen=True):
    """The product in a scanned pack, and whether its code has a serial number."""

    product: str
    is_serialised: bool


class Order(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A request with the text of a permit file that a patient sent."""

    permit: Annotated[str, msgspec.Meta(max_length=permits.PERMIT_BYTES_MAX)]


class Nothing(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A request without parameters."""


class Shown(msgspec.Struct, frozen=True):
    """A prescription as the portal shows it.

    `is_held` means that this pharmacy holds it, `is_last` that it made the last dispensing and can reverse it, and
    `is_whole` that the code can sign. `how` is the dosage as text, and `dosage` has its FHIR elements.
    """

    slip: str
    number: int
    seen: Seen
    how: str
    is_whole: bool
    is_held: bool
    is_last: bool
    dosage: list[dict[str, Any]]


class Waiting(msgspec.Struct, frozen=True):
    """A prescription that this pharmacy holds, in its last known state."""

    slip: str
    seen: Seen


async def look(desk: Desk, asked: Look) -> Shown:
    """Show a prescription and what can be dispensed from it."""
    return await _shown(await _counter(desk), slips.read(asked.slip))


async def fill(desk: Desk, asked: Filling) -> Shown:
    """Dispense all or part of a prescription, then release it so that any pharmacy can dispense the rest."""
    here, slip = await _counter(desk), slips.read(asked.slip)
    tables = None if desk.database is None else await terminology_of(desk.database)
    given = DispenseInput(typed_orders.amount(asked.amount) if asked.amount else None, None, tables=tables)

    async def give(found: SlipStatus, keep: Keep) -> SlipStatus:
        _require_newest(found, asked.number)
        if not asked.packs:
            return await given.by(client.fill, here, found, keep)
        return await given.from_packs(here, _database(desk), asked.packs, found, keep)

    await here.act(slip.code, give)
    with suppress(Refused):  # it is fully dispensed, or this pharmacy still holds it and the page shows that
        await client.release(here.session, slip)
    return await _shown(here, slip)


async def pack(context: Desk, request: ScannedPack) -> PackDescription:
    """Describe a scanned pack without selling it."""
    here = await _counter(context)
    async with pack_sale(here.session, _database(context), [request.code]) as sale:
        return PackDescription(", ".join(await sale.product_names()), sale.has_serial_numbers)


async def reverse(desk: Desk, asked: On) -> Shown:
    """Reverse this pharmacy's last dispensing."""
    here, slip = await _counter(desk), slips.read(asked.slip)

    async def back(found: SlipStatus, keep: Keep) -> SlipStatus:
        _require_newest(found, asked.number)
        return await client.reverse(here.session, found, keep=keep)

    await here.act(slip.code, back)
    return await _shown(here, slip)


async def release(desk: Desk, asked: Look) -> Shown:
    """Release a prescription that was ordered but not collected."""
    here, slip = await _counter(desk), slips.read(asked.slip)
    await here.act(slip.code, lambda found, keep: client.release(here.session, found))
    return await _shown(here, slip)


async def order(desk: Desk, asked: Order) -> Shown:
    """Claim a prescription that a patient ordered remotely with a permit."""
    here, permit = await _counter(desk), permits.read(asked.permit.encode())
    await here.act(permit.view.code, lambda found, keep: client.claim(here.session, permit, keep=keep))
    return await _shown(here, permit.view)


async def held(desk: Desk, asked: Nothing) -> list[Waiting]:
    """List the prescriptions that this pharmacy holds, sorted by patient name."""
    here = await _counter(desk)
    claimed = await here.slips.held_by(here.session.identity)
    found = [Waiting(kept.code, kept.seen) for kept in claimed if kept.seen is not None]
    return sorted(found, key=lambda one: (one.seen.patient, one.seen.medicine))[:HELD_MAX]


ACTS: Final[Mapping[str, Act]] = {
    "look": Act(Look, look),
    "fill": Act(Filling, fill),
    "pack": Act(ScannedPack, pack),
    "reverse": Act(On, reverse),
    "release": Act(Look, release),
    "order": Act(Order, order),
    "held": Act(Nothing, held),
    **prescribing.ACTS,
}


async def _counter(desk: Desk) -> DispensingPoint:
    return await portal_dispensing_point(desk, "dispense")


def _database(context: Desk) -> Database:
    if context.database is None:
        raise Refused("application.not_offered", "packs cannot be sold without the institution's database")
    return context.database


def _require_newest(found: SlipStatus, number: int) -> None:
    if found.number != number:
        raise GIVEN_MEANWHILE("the prescription has changed since it was shown")


async def _shown(here: DispensingPoint, slip: View) -> Shown:
    found = await client.show(here.session, await client.look(here.session, slip))
    _, seen = await here.save(found)
    own, last = here.session.identity, found.state.last
    return Shown(
        slip=slip.code,
        number=found.number,
        seen=await here.with_refill_warnings(slip, seen),
        how="" if found.text is None else display.directions_of(found.text.prescription),
        is_whole=isinstance(slip, slips.Slip),
        is_held=found.state.pharmacy == own,
        is_last=last is not None and last.pharmacy == own,
        dosage=[] if found.text is None else display.dosage_of(found.text.prescription),
    )
