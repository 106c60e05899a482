"""Client-side errors of the visit application."""

from __future__ import annotations

from typing import Final

from consilium.contracts.api import Refusal, declared

BAD_APPOINTMENT: Final = Refusal(
    "visit.bad_appointment",
    "The appointment's patient, service, place or time is missing or does not fit.",
    "Correct what the message names, and try again.",
)
BAD_CODE: Final = Refusal(
    "visit.bad_code",
    "This is not a valid booking code for a visit.",
    "Type it exactly as it was shown when you booked: VISIT followed by seven groups of four letters and "
    "digits.",
)
BAD_LETTER: Final = Refusal(
    "visit.bad_letter",
    "The booking details are too long, do not match the booking, or cannot be decrypted with this key.",
    "Shorten the reason for the visit. If the clinic cannot read the details, it should ask the patient.",
)
DENIED: Final = Refusal(
    "visit.denied",
    "The patient has denied you access, or your access token does not cover this patient.",
    "Ask a colleague to handle the appointment.",
)
NOT_CHECKED_IN: Final = Refusal(
    "visit.not_checked_in",
    "The patient has not been checked in for this appointment, so it has no Encounter.",
    "Check the patient in first.",
)
NOT_PAID: Final = Refusal(
    "visit.not_paid",
    "The visit has a fee, and no voucher was given that covers it and is valid for long enough.",
    "Use `--voucher` with a voucher that covers the fee and is valid until two weeks after the visit.",
)
NO_SUCH_TIME: Final = Refusal(
    "visit.no_such_time",
    "The clinic has no free appointment at that time.",
    "`consilium visit offers` lists the free times in your time zone.",
)

REFUSALS: Final = declared(
    BAD_APPOINTMENT, BAD_CODE, BAD_LETTER, DENIED, NOT_CHECKED_IN, NOT_PAID, NO_SUCH_TIME
)
