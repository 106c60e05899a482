"""What staff do with prescriptions at the portal, in the name of their pharmacy (`appkit.staff_actions`).

An issuer has said of the institution that it may dispense, and of the person too: not everybody who works there hands
out medicines. What the page shows has a number, and an act is on that: who presses twice, or at two desks, gives once.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from contextlib import suppress
from typing import Annotated, Any, Final

import msgspec

from consilium.appkit import Act, Desk
from consilium.applications.prescription import client
from consilium.applications.prescription.client import Found
from consilium.applications.prescription.errors import GIVEN_MEANWHILE
from consilium.applications.prescription.formats import display, typed_orders
from consilium.applications.prescription.model import permits, slip as slips
from consilium.applications.prescription.model.slip import View
from consilium.applications.prescription.operations.submission import Keep
from consilium.applications.prescription.workflows import prescribing
from consilium.applications.prescription.workflows.dispensing import Given
from consilium.applications.prescription.workflows.dispensing_point import Counter, at_desk
from consilium.applications.prescription.workflows.status_text import Seen
from consilium.ledger.api import Refused

HELD_MAX: Final = 200

Code = Annotated[str, msgspec.Meta(max_length=slips.CODE_TEXT_CHARS_MAX)]


class Look(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """`slip` is a code, or the link that a scanner reads."""

    slip: Code


class On(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A slip as the page shows it."""

    slip: Code
    number: Annotated[int, msgspec.Meta(ge=0)]


class Filling(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """So much, in the prescription's unit; empty for all that can be given now."""

    slip: Code
    number: Annotated[int, msgspec.Meta(ge=0)]
    amount: Annotated[str, msgspec.Meta(max_length=60)] = ""


class Order(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """What a patient sent: the text of a permit's file."""

    permit: Annotated[str, msgspec.Meta(max_length=permits.PERMIT_BYTES_MAX)]


class Nothing(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Nothing is asked."""


class Shown(msgspec.Struct, frozen=True):
    """A prescription as the page shows it. `is_held`: this pharmacy is at work on it; `is_last`: it gave last, and can
    take that back; `is_whole`: the code speaks for the patient. `how` is the dosage as text, and `dosage` has
    its FHIR elements."""

    slip: str
    number: int
    seen: Seen
    how: str
    is_whole: bool
    is_held: bool
    is_last: bool
    dosage: list[dict[str, Any]]


class Waiting(msgspec.Struct, frozen=True):
    """One that this pharmacy is at work on, as it was seen last."""

    slip: str
    seen: Seen


async def look(desk: Desk, asked: Look) -> Shown:
    """What can be given of a prescription."""
    return await _shown(await _counter(desk), slips.read(asked.slip))


async def fill(desk: Desk, asked: Filling) -> Shown:
    """Give all that can be given, or a part. Then any pharmacy can give the rest."""
    here, slip = await _counter(desk), slips.read(asked.slip)
    given = Given(typed_orders.amount(asked.amount) if asked.amount else None, None)

    async def give(found: Found, keep: Keep) -> Found:
        _require_newest(found, asked.number)
        return await given.by(client.fill, here, found, keep)

    await here.act(slip.code, give)
    with suppress(Refused):  # it is filled, or this pharmacy keeps it and is shown that
        await client.release(here.session, slip)
    return await _shown(here, slip)


async def reverse(desk: Desk, asked: On) -> Shown:
    """Take back what this pharmacy gave last."""
    here, slip = await _counter(desk), slips.read(asked.slip)

    async def back(found: Found, keep: Keep) -> Found:
        _require_newest(found, asked.number)
        return await client.reverse(here.session, found, keep=keep)

    await here.act(slip.code, back)
    return await _shown(here, slip)


async def release(desk: Desk, asked: Look) -> Shown:
    """Let go of one that was ordered and not fetched."""
    here, slip = await _counter(desk), slips.read(asked.slip)
    await here.act(slip.code, lambda found, keep: client.release(here.session, found))
    return await _shown(here, slip)


async def order(desk: Desk, asked: Order) -> Shown:
    """Take on what a patient ordered from afar."""
    here, permit = await _counter(desk), permits.read(asked.permit.encode())
    await here.act(permit.view.code, lambda found, keep: client.claim(here.session, permit, keep=keep))
    return await _shown(here, permit.view)


async def held(desk: Desk, asked: Nothing) -> list[Waiting]:
    """What this pharmacy is at work on, by the patients' names."""
    here = await _counter(desk)
    all_kept = await asyncio.to_thread(lambda: list(here.folder.each()))
    own = here.session.identity.hex()
    found = [
        Waiting(kept.code, kept.seen)
        for _, kept in all_kept
        if kept.seen is not None and kept.seen.state == "claimed" and kept.seen.pharmacy == own
    ]
    return sorted(found, key=lambda one: (one.seen.patient, one.seen.medicine))[:HELD_MAX]


ACTS: Final[Mapping[str, Act]] = {
    "look": Act(Look, look),
    "fill": Act(Filling, fill),
    "reverse": Act(On, reverse),
    "release": Act(Look, release),
    "order": Act(Order, order),
    "held": Act(Nothing, held),
    **prescribing.ACTS,
}


async def _counter(desk: Desk) -> Counter:
    return await at_desk(desk, "dispense")


def _require_newest(found: Found, number: int) -> None:
    if found.number != number:
        raise GIVEN_MEANWHILE("somebody acted on it since it was shown")


async def _shown(here: Counter, slip: View) -> Shown:
    found = await client.show(here.session, await client.look(here.session, slip))
    seen = await here.seen(found)
    here.folder.keep(slip, seen)
    own, last = here.session.identity, found.state.last
    return Shown(
        slip=slip.code,
        number=found.number,
        seen=seen,
        how="" if found.text is None else display.directions_of(found.text.prescription),
        is_whole=isinstance(slip, slips.Slip),
        is_held=found.state.pharmacy == own,
        is_last=last is not None and last.pharmacy == own,
        dosage=[] if found.text is None else display.dosage_of(found.text.prescription),
    )
