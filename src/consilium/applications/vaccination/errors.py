"""Client-side errors of the vaccination application, such as invalid entries and certificates."""

from __future__ import annotations

from typing import Final

from consilium.contracts.api import Refusal, declared

BAD_CARD: Final = Refusal(
    "vaccination.bad_card",
    "The input is not a readable SMART Health Card.",
    "Scan all of the card's QR codes again, or ask its holder for the .smart-health-card file.",
)
BAD_ISSUER: Final = Refusal(
    "vaccination.bad_issuer",
    "The issuer's address for health cards is not an HTTPS address, or it ends with a slash.",
    "Give the gateway a public HTTPS address, or set `issuer` under [vaccination] in applications.toml.",
)
BAD_REQUEST: Final = Refusal(
    "vaccination.bad_request",
    "A parameter of the request is missing, invalid or not supported.",
    "Correct or remove the parameter that the message names.",
)
UNKNOWN_DOSE: Final = Refusal(
    "vaccination.unknown_dose",
    "The institution has no such dose, or the dose is not in the required state.",
    "Reload the worklist, because another user may have changed the patient's chart.",
)
UNKNOWN_KEY: Final = Refusal(
    "vaccination.unknown_key",
    "The institution has no health card key with this id.",
    "List the keys with `consilium vaccination keys`.",
)
UNKNOWN_PATIENT: Final = Refusal(
    "vaccination.unknown_patient",
    "The vaccination does not identify exactly one patient of this institution.",
    "File the patient's record first, and check the identifier and the name.",
)
BAD_TRUST_LIST: Final = Refusal(
    "vaccination.bad_trust_list",
    "The list of trusted health card issuers is invalid.",
    "Correct the entry that the message names. Use a VCI directory snapshot, or an issuer's jwks.json.",
)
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

REFUSALS: Final = declared(
    BAD_CARD,
    BAD_ENTRY,
    BAD_FILE,
    BAD_ISSUER,
    BAD_REQUEST,
    BAD_TRUST_LIST,
    NO_CERTIFICATE,
    NOT_PROVED,
    OTHER_NETWORK,
    SHOWN_ONLY,
    UNKNOWN_DOSE,
    UNKNOWN_KEY,
    UNKNOWN_PATIENT,
)
