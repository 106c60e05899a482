"""Add the description of a problem to a finding, with the same wording for every source.

Each function receives a `base_finding` that names the source, the original and its patients.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace
from typing import Final

from consilium.ingest.matching.merge_assertions import ASSERTION_DESCRIPTIONS
from consilium.ingest.readers.reader import MergeAssertion
from consilium.ingest.readers.unconverted import Unconverted
from consilium.ingest.review.items import MERGE, PARTLY_CONVERTED, Detail, Finding, kind_of
from consilium.ingest.review.ranking import CAUSE, HARM, cause_text
from consilium.ingest.validation.problems import BundleRefused
from consilium.ledger.errors import Refused

ASSERTION: Final = "assertion"
"""The context key of a merge item, for `MergeAssertion.says`."""
SIDES: Final = ("surviving_account", "other_account")
"""The context keys for the accounts of a merge, in hexadecimal, if the source knows them."""


def rejected(base_finding: Finding, refusal: Refused) -> Finding:
    """Return the finding for content that was not recorded because of an error."""
    problems = refusal.problems if isinstance(refusal, BundleRefused) else ()
    details = [Detail(f"{problem.place} {problem.path}".strip(), problem.reason) for problem in problems]
    if refusal.detail and not details:
        details = [Detail("", refusal.detail)]
    return replace(
        base_finding,
        kind=kind_of(refusal.code),
        code=refusal.code,
        message=refusal.entry.cause,
        details=details,
    )


def partly_converted(base_finding: Finding, unconverted: Iterable[Unconverted]) -> list[Finding]:
    """Return the finding for the clinical content that a reader did not convert, or nothing if there is none."""
    clinical_parts = [leftover for leftover in unconverted if leftover.is_clinical]
    if not clinical_parts:
        return []
    worst_part = min(clinical_parts, key=lambda leftover: leftover.harm.rank)
    ranks = {HARM: worst_part.harm.value, CAUSE: cause_text(Detail(worst_part.location, worst_part.reason))}
    return [
        replace(
            base_finding,
            kind=PARTLY_CONVERTED,
            message="Some clinical content was not converted. The rest is in the chart.",
            details=[
                Detail(leftover.location, leftover.reason, leftover.value) for leftover in clinical_parts
            ],
            context={**base_finding.context, **ranks},
        )
    ]


def merge(base_finding: Finding, assertion: MergeAssertion) -> Finding:
    """Return the finding for a merge assertion. Its identifiers are those of the surviving and the other patient."""
    return replace(
        base_finding,
        kind=MERGE,
        message=f"The sender {ASSERTION_DESCRIPTIONS[assertion.says]}. No chart was changed.",
        identifiers=[assertion.patient, assertion.other],
        context={**base_finding.context, ASSERTION: assertion.says},
    )
