"""Why a payer pays less than was billed, or nothing: a code, and what it means in plain words, for whoever reads it.

Whoever is at fault pays. A patient does not owe what the provider sent too late, or did not ask the payer about.
"""

from __future__ import annotations

from typing import Final, NamedTuple

SYSTEM: Final = "urn:consilium:claims"


class Reason(NamedTuple):
    """`patient_owes`: where a service is denied for it, the patient owes its price. `remedy` is what can be done
    against that."""

    code: str
    says: str
    remedy: str = ""
    patient_owes: bool = False

    @property
    def name(self) -> str:
        """As answers have it."""
        return f"{SYSTEM}|{self.code}"


# --- a service is denied --------------------------------------------------------------------------------------------

ANOTHER_PAYER: Final = Reason(
    "another-payer", "The coverage is with another payer.", "The provider can send the claim to that payer."
)
ANOTHER_PERSON: Final = Reason(
    "another-person",
    "The coverage is for somebody else.",
    "The provider can compare the card, and send the claim again.",
)
NO_AUTHORISATION: Final = Reason(
    "no-authorisation",
    "The payer has to agree to this service beforehand, and the claim does not show that it did.",
    "If the payer agreed, the provider can send the claim again with the number of the authorisation.",
)
NO_EVIDENCE: Final = Reason(
    "no-evidence",
    "Nobody but the provider has confirmed that this service was given.",
    "Once somebody has confirmed it, the provider can send the claim again.",
)
NOT_COVERED: Final = Reason(
    "not-covered",
    "The plan does not cover this service.",
    "If the claim has the wrong code for the service, the provider can correct it and send the claim again.",
    patient_owes=True,
)
NOT_IN_FORCE: Final = Reason(
    "not-in-force",
    "The coverage was not in force on the day of this service.",
    "If there was another coverage on that day, the provider can send the claim there.",
    patient_owes=True,
)
TOO_LATE: Final = Reason("too-late", "The provider sent the claim too late.")
TOO_SOON: Final = Reason(
    "too-soon",
    "The plan pays for this service again only after some time, and that had not passed.",
    "If there was a medical reason, the provider can appeal and say which.",
    patient_owes=True,
)
USED_UP: Final = Reason(
    "used-up",
    "The plan pays for this service only so many times in a year, and those are used up.",
    "If there was a medical reason for more, the provider can appeal and say which.",
    patient_owes=True,
)

# --- the payer does not pay all of it -------------------------------------------------------------------------------

COPAY: Final = Reason("copay", "A fixed part of the price is always left to pay.")
DEDUCTIBLE: Final = Reason("deductible", "The plan does not pay the first costs of each year, up to a limit.")
EARLIER_PAYER: Final = Reason(
    "earlier-payer", "Another payer answered before, and this one adds what was left at most."
)
MOST_PAID: Final = Reason(
    "most-paid",
    "Nobody on this plan pays more than a certain sum in a year, and that is reached: the plan pays the rest.",
)
PARTLY_USED_UP: Final = Reason(
    "partly-used-up",
    "The plan pays for this service only so many times in a year, and fewer were left than were given.",
)
PRICE: Final = Reason("price", "The plan has a price for this service, and the provider billed more.")
SHARE: Final = Reason("share", "The plan pays only a percentage of this service.")

# --- an authorisation -----------------------------------------------------------------------------------------------

NOT_NEEDED: Final = Reason("not-needed", "This service needs no authorisation.")
REVIEW: Final = Reason("review", "The payer has to look at this first.")

# --- the claim cannot be judged -------------------------------------------------------------------------------------

CANCELLED: Final = Reason("cancelled", "The provider has cancelled the claim.")
NO_AMOUNT: Final = Reason("no-amount", "A line of the claim is for no units, or asks for less than nothing.")
NO_DAY: Final = Reason("no-day", "The claim does not say when a service was given.")
NO_LINES: Final = Reason("no-lines", "The claim names no service.")
OTHER_CURRENCY: Final = Reason("other-currency", "The claim is in another currency than the plan.")
OTHER_VERSION: Final = Reason(
    "other-version",
    "A service was given before this version of the plan began.",
    "The version before it decides. Services that fall under two versions are billed in two claims.",
)
SUMS_DIFFER: Final = Reason("sums-differ", "The lines of the claim do not add up to its total.")

REASONS: Final = {
    one.name: one
    for one in (
        ANOTHER_PAYER,
        ANOTHER_PERSON,
        CANCELLED,
        COPAY,
        DEDUCTIBLE,
        EARLIER_PAYER,
        MOST_PAID,
        NOT_COVERED,
        NOT_IN_FORCE,
        NOT_NEEDED,
        NO_AMOUNT,
        NO_AUTHORISATION,
        NO_DAY,
        NO_EVIDENCE,
        NO_LINES,
        OTHER_CURRENCY,
        OTHER_VERSION,
        PARTLY_USED_UP,
        PRICE,
        REVIEW,
        SHARE,
        SUMS_DIFFER,
        TOO_LATE,
        TOO_SOON,
        USED_UP,
    )
}
"""By their names."""
