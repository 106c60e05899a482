"""Errors that the agreements client raises in addition to those of the contract."""

from __future__ import annotations

from typing import Final

from consilium.contracts.api import Refusal, declared

BAD_CASES: Final = Refusal(
    "agreements.bad_cases",
    "The file of test cases is not valid.",
    "Correct the line that the message names. `consilium agreements templates NAME --cases` prints an example.",
)
NO_ESCROW: Final = Refusal(
    "agreements.no_escrow",
    "A payment is due, but this node does not know its escrow.",
    "If the node started from a snapshot, use one that has followed the chain since the agreement was signed. "
    "Otherwise the payee has already returned the money.",
)
NO_EVALUATOR: Final = Refusal(
    "agreements.no_evaluator",
    "The Cedar evaluator is not installed in the version that the contract pins.",
    "Install the version that the message names, and restart the node.",
)
REFUSALS: Final = declared(BAD_CASES, NO_ESCROW, NO_EVALUATOR)
