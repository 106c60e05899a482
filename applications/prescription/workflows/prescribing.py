"""Prescribing through the portal: the server drafts the prescription, and the doctor signs it on their own device.

The page shows the draft before it is signed. The slip is generated with the draft and has no effect until then.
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
from consilium.applications.prescription.operations import order_marks
from consilium.applications.prescription.workflows.dispensing_point import portal_dispensing_point
from consilium.client import texts
from consilium.contracts.api import DAY_MS
from consilium.ledger.api import Refused, codec

DIRECTIONS_CHARS_MAX: Final = 2_000
REPEATS_MAX: Final = 100
UNSIGNED: Final = bytes(64)
NO_KEY: Final = bytes(32)

Word = Annotated[str, msgspec.Meta(min_length=1, max_length=WORD_CHARS_MAX)]


class Ordered(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The order that the doctor typed. `days` is its validity, or 0 for the default under the country's rules."""

    patient: Word
    medicine: Word
    amount: Word
    doctor: Word
    directions: Annotated[str, msgspec.Meta(max_length=DIRECTIONS_CHARS_MAX)] = ""
    days: Annotated[int, msgspec.Meta(ge=0, le=730)] = 0
    repeats: Annotated[int, msgspec.Meta(ge=0, le=REPEATS_MAX)] = 0
    country: Annotated[str, msgspec.Meta(max_length=2)] = ""
    reason: Annotated[str, msgspec.Meta(max_length=order_marks.REASON_CHARS_MAX)] = ""
    """Why the order is not a duplicate."""


class Draft(msgspec.Struct, frozen=True):
    """A new slip and its hex-encoded prescription text, which still lacks the doctor's key and signature."""

    slip: str
    text: str


class Signed(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A draft to which the doctor has added their key and signature."""

    slip: Annotated[str, msgspec.Meta(max_length=slips.CODE_TEXT_CHARS_MAX)]
    text: Annotated[str, msgspec.Meta(pattern="^([0-9a-f]{2})*$", max_length=2 * texts.LENGTHS[-1])]


class Issued(msgspec.Struct, frozen=True):
    """The code of the issued slip, for the patient."""

    slip: str


async def draft(desk: Desk, asked: Ordered) -> Draft:
    """Draft the prescription for the doctor to sign."""
    session = (await portal_dispensing_point(desk, "prescribe")).session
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
    review = order_marks.Review(asked.reason.strip() or None)
    await order_marks.reserve(session, prescription, key, None, review, time_ms)
    text = Text(key, clinic, desk.person, NO_KEY, time_ms, prescription, review.recorded_in(limits), UNSIGNED)
    return Draft(slip.code, codec.encode(text).hex())


async def issue(desk: Desk, asked: Signed) -> Issued:
    """Issue a signed prescription. Repeating the request issues it only once."""
    here, slip = await portal_dispensing_point(desk, "prescribe"), slips.require_whole(slips.read(asked.slip))
    text = codec.decode(bytes.fromhex(asked.text), Text, texts.OPEN_BYTES_MAX)
    if text.doctor != desk.person:
        raise NOT_SIGNED("the signer is not the user who is logged in")
    review = order_marks.Review.signed_in(text.limits)
    try:
        found = await here.resume(slip) or await here.issue(
            lambda keep: client.issue_signed(here.session, slip, text, review=review, keep=keep)
        )
    except Refused as refusal:
        if refusal.code != contract.PLACE_TAKEN.code:
            raise
        found = await client.show(here.session, slip)
    await here.save(found)
    return Issued(slip.code)


ACTS: Final[Mapping[str, Act]] = {"draft": Act(Ordered, draft), "issue": Act(Signed, issue)}
