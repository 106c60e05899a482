"""What the clients of visits refuse beside the contract."""

from __future__ import annotations

from typing import Final

from consilium.contracts.api import Refusal, declared

BAD_CODE: Final = Refusal(
    "visit.bad_code",
    "This is no code of a visit.",
    "Type it as it was shown when the visit was booked: VISIT and seven groups of four letters and digits.",
)
BAD_LETTER: Final = Refusal(
    "visit.bad_letter",
    "What was written for the clinic is too long, or does not open with this key.",
    "Shorten the reason. Where it does not open, ask the patient on the phone.",
)
NOT_PAID: Final = Refusal(
    "visit.not_paid",
    "The visit has a fee, and no voucher was given that covers it for long enough.",
    "Give a voucher (`--voucher`) with at least the fee, which lasts until two weeks after the visit.",
)
NO_SUCH_TIME: Final = Refusal(
    "visit.no_such_time",
    "The clinic offers no free place then.",
    "`consilium visit offers` lists the free places, in your own time.",
)

REFUSALS: Final = declared(BAD_CODE, BAD_LETTER, NOT_PAID, NO_SUCH_TIME)
