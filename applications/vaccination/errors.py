"""Client-side errors of the vaccination application, such as invalid entries and certificates."""

from __future__ import annotations

from typing import Final

from consilium.contracts.api import Refusal, declared

BAD_ENTRY: Final = Refusal(
    "vaccination.bad_entry",
    "The vaccination's details are incomplete or invalid, so it cannot be certified.",
    "Correct the field that the message names in the source system.",
)
BAD_FILE: Final = Refusal(
    "vaccination.bad_file",
    "The file contains no vaccinations in a supported format.",
    "Use a FHIR R4 Immunization (JSON or XML) with its patient, an HL7 v2 VXU message, or a table with a "
    "header row such as name, born, vaccine, dose, day.",
)
NO_CERTIFICATE: Final = Refusal(
    "vaccination.no_certificate",
    "This is not a vaccination certificate, or it is incomplete.",
    "Use the file that the institution issued, or scan all of the certificate's QR codes.",
)
NOT_PROVED: Final = Refusal(
    "vaccination.not_proved",
    "The certificate is invalid: it was altered or never issued.",
    "Do not rely on it. Ask its holder for the original file from the vaccinating institution.",
)
OTHER_NETWORK: Final = Refusal(
    "vaccination.other_network",
    "The certificate belongs to a different network than the genesis file.",
    "Check it with the genesis file of its own network.",
)
SHOWN_ONLY: Final = Refusal(
    "vaccination.shown_only",
    "This copy of the certificate discloses only some fields, and the others are needed.",
    "Use the holder's complete certificate file.",
)

REFUSALS: Final = declared(BAD_ENTRY, BAD_FILE, NO_CERTIFICATE, NOT_PROVED, OTHER_NETWORK, SHOWN_ONLY)
