"""Client-side errors of the data sharing application, such as unreadable files and withdrawn consent."""

from __future__ import annotations

from typing import Final

from consilium.contracts.api import Refusal, declared

BAD_DATA: Final = Refusal(
    "datasets.bad_data",
    "The data is not a table with a patient column, or its fields do not match the offer.",
    "Provide a CSV file with the offer's fields and a `patient` column of ledger ids.",
)
BAD_KEYS: Final = Refusal(
    "datasets.bad_keys",
    "The file of trusted visa issuers lacks an issuer or a sufficiently strong public key.",
    'Write `{"issuers": [{"issuer": "https://…", "keys": […]}]}`, with the keys as the issuer publishes '
    "them (a JWK set). RSA keys need at least 2048 bits. If you must accept a shorter key, add "
    '`"short_keys": true`.',
)
BAD_OFFER: Final = Refusal(
    "datasets.bad_offer",
    "The file is not a valid description of a dataset and its terms of use.",
    "Correct the field that the message names. The data sharing README has an example.",
)
BAD_PASSPORT: Final = Refusal(
    "datasets.bad_passport",
    "The file contains no GA4GH visas.",
    "Provide a GA4GH passport: either the broker's response with `ga4gh_passport_v1`, or the visas, one per "
    "line.",
)
BAD_POOL: Final = Refusal(
    "datasets.bad_pool",
    "These orders cannot be collected together.",
    "Pool at most 16 orders that have the same currency and each include a patients' share.",
)
BAD_REQUEST: Final = Refusal(
    "datasets.bad_request",
    "The file does not state the intended use of the data in a form that can be checked against the terms.",
    "Set `purpose` to disease (with its code), health, ancestry, methods, other (any other research) or "
    "care. The data sharing README has an example.",
)
BAD_ONTOLOGY: Final = Refusal(
    "datasets.bad_ontology",
    "The file does not contain a disease hierarchy.",
    "Provide the Mondo ontology in OBO format, or a table with the columns id, parent and label.",
)
NOT_MET: Final = Refusal(
    "datasets.not_met",
    "The researcher has no valid visas that meet this offer's requirements.",
    "The message gives the reason for each visa. The researcher can request new visas from their issuer. "
    "The institution's issuers file lists the trusted issuers.",
)
NOT_RECORDED: Final = Refusal(
    "datasets.not_recorded",
    "The institution's database does not list the patients of this order, so it cannot pay them in the portal.",
    "Collect the order with `consilium datasets earn --vouchers FILE`, and hand out the codes.",
)
NOT_SEEN: Final = Refusal(
    "datasets.not_seen",
    "The file was not encrypted for this institution, or was altered in transit.",
    "Ask the provider to send the file again.",
)
WITHDRAWN: Final = Refusal(
    "datasets.withdrawn",
    "A patient in this dataset has not consented to research use, or has withdrawn consent.",
    "The message lists these patients. Use `consilium datasets deliver --leave-out` to exclude them.",
)

REFUSALS: Final = declared(
    BAD_DATA,
    BAD_KEYS,
    BAD_OFFER,
    BAD_ONTOLOGY,
    BAD_PASSPORT,
    BAD_POOL,
    BAD_REQUEST,
    NOT_MET,
    NOT_RECORDED,
    NOT_SEEN,
    WITHDRAWN,
)
