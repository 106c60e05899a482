"""How a doctor prescribes at the portal: what is to be signed is written here, and signed on the doctor's own device.

The page shows what the text says before the doctor signs it. The slip is made with it, and worth nothing until then.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Annotated, Final

import msgspec

from consilium.appkit import Act, Desk
from consilium.applications.prescription import client, contract
from consilium.applications.prescription.errors import NOT_SIGNED
from consilium.applications.prescription.formats import orders, typed_orders
from consilium.applications.prescription.formats.typed_orders import Order
from consilium.applications.prescription.model import slip as slips
from consilium.applications.prescription.model.document import WORD_CHARS_MAX, Text
from consilium.applications.prescription.workflows.dispensing_point import at_desk
from consilium.client import texts
from consilium.contracts.api import DAY_MS
from consilium.ledger.api import Refused, codec

DIRECTIONS_CHARS_MAX: Final = 2_000
REPEATS_MAX: Final = 100
UNSIGNED: Final = bytes(64)
NO_KEY: Final = bytes(32)

Word = Annotated[str, msgspec.Meta(min_length=1, max_length=WORD_CHARS_MAX)]


class Ordered(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """What the doctor typed. `days` is how long it is given, 0 for as long as the country's rules say."""

    patient: Word
    medicine: Word
    amount: Word
    doctor: Word
    directions: Annotated[str, msgspec.Meta(max_length=DIRECTIONS_CHARS_MAX)] = ""
    days: Annotated[int, msgspec.Meta(ge=0, le=730)] = 0
    repeats: Annotated[int, msgspec.Meta(ge=0, le=REPEATS_MAX)] = 0
    country: Annotated[str, msgspec.Meta(max_length=2)] = ""


class Draft(msgspec.Struct, frozen=True):
    """A text (hexadecimal) that lacks the doctor's key and signature, and the slip that it is for."""

    slip: str
    text: str


class Signed(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The same with both."""

    slip: Annotated[str, msgspec.Meta(max_length=slips.CODE_TEXT_CHARS_MAX)]
    text: Annotated[str, msgspec.Meta(pattern="^([0-9a-f]{2})*$", max_length=2 * texts.LENGTHS[-1])]


class Issued(msgspec.Struct, frozen=True):
    """The slip that the patient is given."""

    slip: str


async def draft(desk: Desk, asked: Ordered) -> Draft:
    """What the doctor is to sign."""
    session = (await at_desk(desk, "prescribe")).session
    time_ms, slip = await session.tip_ms(), slips.new()
    order = Order(
        medicine=asked.medicine,
        code=None,
        amount=typed_orders.amount(asked.amount),
        refills=asked.repeats,
        every_days=0,
        patient=asked.patient,
        directions=asked.directions or None,
        may_substitute=True,
    )
    until_ms = time_ms + asked.days * DAY_MS if asked.days else None
    ((prescription, limits, _),) = await orders.ordered(
        session, order, asked.doctor, until_ms, asked.country or None
    )
    key, clinic = slip.signing.public, session.identity
    text = Text(key, clinic, desk.person, NO_KEY, time_ms, prescription, limits, UNSIGNED)
    return Draft(slip.code, codec.encode(text).hex())


async def issue(desk: Desk, asked: Signed) -> Issued:
    """Prescribe what they signed. Asked again, it is prescribed once."""
    here, slip = await at_desk(desk, "prescribe"), slips.require_whole(slips.read(asked.slip))
    text = codec.decode(bytes.fromhex(asked.text), Text, texts.OPEN_BYTES_MAX)
    if text.doctor != desk.person:
        raise NOT_SIGNED("somebody else is logged in")
    try:
        found = await here.resume(slip) or await here.issue(
            lambda keep: client.issue_signed(here.session, slip, text, keep=keep)
        )
    except Refused as refusal:
        if refusal.code != contract.PLACE_TAKEN.code:
            raise
        found = await client.show(here.session, slip)
    here.folder.keep(found.slip.view, await here.seen(found))
    return Issued(slip.code)


ACTS: Final[Mapping[str, Act]] = {"draft": Act(Ordered, draft), "issue": Act(Signed, issue)}
