"""Complete a finding with what is wrong, in the same words for every source.

Each function receives a `base` that names the source, the original and its patients.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace
from typing import Final

from consilium.ingest.matching.merge_assertions import SAID
from consilium.ingest.readers.reader import MergeAssertion
from consilium.ingest.readers.unconverted import Unconverted
from consilium.ingest.review.items import MERGE, PARTLY_CONVERTED, Detail, Finding, kind_of
from consilium.ingest.validation.problems import BundleRefused
from consilium.ledger.errors import Refused

ASSERTION: Final = "assertion"
"""The context key of a merge item, for `MergeAssertion.says`."""
SIDES: Final = ("surviving_account", "other_account")
"""The context keys for the accounts of a merge, in hexadecimal, if the source knows them."""


def rejected(base: Finding, refusal: Refused) -> Finding:
    """Return the finding for content that was not recorded because of an error."""
    problems = refusal.problems if isinstance(refusal, BundleRefused) else ()
    details = [Detail(f"{one.place} {one.path}".strip(), one.reason) for one in problems]
    if refusal.detail and not details:
        details = [Detail("", refusal.detail)]
    return replace(
        base, kind=kind_of(refusal.code), code=refusal.code, message=refusal.entry.cause, details=details
    )


def partly_converted(base: Finding, unconverted: Iterable[Unconverted]) -> list[Finding]:
    """Return the finding for the clinical content that a reader did not convert, or nothing if there is none."""
    details = [Detail(one.location, one.reason, one.value) for one in unconverted if one.is_clinical]
    message = "Some clinical content was not converted. The rest is in the chart."
    return [replace(base, kind=PARTLY_CONVERTED, message=message, details=details)] if details else []


def merge(base: Finding, claim: MergeAssertion) -> Finding:
    """Return the finding for a merge assertion. Its identifiers are those of the surviving and the other patient."""
    return replace(
        base,
        kind=MERGE,
        message=f"The sender {SAID[claim.says]}. No chart was changed.",
        identifiers=[claim.patient, claim.other],
        context={**base.context, ASSERTION: claim.says},
    )
