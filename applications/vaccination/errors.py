"""What clients of vaccinations refuse beside the contract: what cannot be certified, and what proves nothing."""

from __future__ import annotations

from typing import Final

from consilium.contracts.api import Refusal, declared

BAD_ENTRY: Final = Refusal(
    "vaccination.bad_entry",
    "The vaccination cannot be certified as it is written.",
    "Correct what the message names, where the entry comes from.",
)
BAD_FILE: Final = Refusal(
    "vaccination.bad_file",
    "The file has no vaccinations in a form that is known here.",
    "Take an Immunization of FHIR R4 (JSON or XML) with its patient, or a table whose first row names the columns, "
    "such as name, born, vaccine, dose, day.",
)
NO_CERTIFICATE: Final = Refusal(
    "vaccination.no_certificate",
    "This is no vaccination certificate, or only a part of one.",
    "Take the file that the institution made, or scan all pictures that belong to it.",
)
NOT_PROVED: Final = Refusal(
    "vaccination.not_proved",
    "The certificate proves nothing: it was changed, or never certified.",
    "Do not rely on it. Ask its holder for the file from the institution that vaccinated.",
)
OTHER_NETWORK: Final = Refusal(
    "vaccination.other_network",
    "The certificate is of another network than the genesis file.",
    "Check it with the genesis file of its own network.",
)
SHOWN_ONLY: Final = Refusal(
    "vaccination.shown_only",
    "This certificate shows a part, and does not have the rest.",
    "Take the file that its holder keeps.",
)

REFUSALS: Final = declared(BAD_ENTRY, BAD_FILE, NO_CERTIFICATE, NOT_PROVED, OTHER_NETWORK, SHOWN_ONLY)
