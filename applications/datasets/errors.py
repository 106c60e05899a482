"""What clients of data on terms refuse beside the contract: files that cannot be read, and people who withdrew."""

from __future__ import annotations

from typing import Final

from consilium.contracts.api import Refusal, declared

BAD_DATA: Final = Refusal(
    "datasets.bad_data",
    "The data are no table with a column of patients, or do not have the fields that were offered.",
    "Give a CSV file whose column `patient` has the patients' ids on the ledger, and the offer's fields beside it.",
)
BAD_KEYS: Final = Refusal(
    "datasets.bad_keys",
    "The file does not say whose visas count: it lacks an issuer, or a public key that is good enough.",
    'Write `{"issuers": [{"issuer": "https://…", "keys": […]}]}`, with the keys as the issuer publishes them (a JWK '
    'set). An RSA key has 2048 bits. Only where a shorter one must do, write `"short_keys": true`.',
)
BAD_OFFER: Final = Refusal(
    "datasets.bad_offer",
    "The file does not say what is offered, on which terms.",
    "The message names what is missing or cannot be read. The README of data on terms has an example.",
)
BAD_PASSPORT: Final = Refusal(
    "datasets.bad_passport",
    "The file has no visas.",
    "Give a GA4GH passport: the answer of its broker, with `ga4gh_passport_v1`, or the visas themselves, one a line.",
)
BAD_REQUEST: Final = Refusal(
    "datasets.bad_request",
    "The file does not say for what the data are wanted, in words that terms can be held against.",
    "Give a `purpose`: disease (with its code), health, ancestry, methods, other (any other research) or care. "
    "The README of data on terms has an example.",
)
BAD_ONTOLOGY: Final = Refusal(
    "datasets.bad_ontology",
    "The file has no diseases with what they belong to.",
    "Give Mondo as its makers publish it (OBO), or a table with the columns id, parent and label.",
)
NOT_MET: Final = Refusal(
    "datasets.not_met",
    "No visa of this researcher counts for this offer, as far as it is asked for.",
    "The message says of each visa why. Researchers get new ones where they got these; which issuers count, the "
    "institution's file of issuers says.",
)
NOT_SEEN: Final = Refusal(
    "datasets.not_seen",
    "The file was not sealed to this institution, or was changed on the way.",
    "Ask the institution that delivered for it once more.",
)
WITHDRAWN: Final = Refusal(
    "datasets.withdrawn",
    "Somebody in these data does not allow research with them, or not any more.",
    "The message names them. `consilium datasets deliver --leave-out` delivers the others.",
)

REFUSALS: Final = declared(
    BAD_DATA,
    BAD_KEYS,
    BAD_OFFER,
    BAD_ONTOLOGY,
    BAD_PASSPORT,
    BAD_REQUEST,
    NOT_MET,
    NOT_SEEN,
    WITHDRAWN,
)
