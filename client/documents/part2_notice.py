"""The notice that goes with records of substance-use treatment, to whoever gets them (42 CFR 2.32).

Who reads a record cannot tell its class from the chain, so its author says it in the sealed header: by a label.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

import msgspec

from consilium.client.crypto.envelope import LABELS_MAX, HeaderFields
from consilium.contracts.kernel.classes import SUBSTANCE_USE

NOTICE: Final = "42 CFR part 2 prohibits unauthorized use or disclosure of these records."
"""The second of the two statements that 42 CFR 2.32(a) offers."""
LABEL: Final = "SUD"
LABELS: Final = frozenset({"ETH", "ETHUD", "OPIOIDUD", LABEL})
"""Codes of HL7's v3 sensitivities that mean substance use."""


def labelled(fields: HeaderFields, classes: Sequence[int]) -> HeaderFields:
    """A record's header, with a label that says so where a class of it is substance use."""
    if SUBSTANCE_USE not in classes or not LABELS.isdisjoint(fields.labels):
        return fields
    kept = fields.labels[: LABELS_MAX - 1]
    return msgspec.structs.replace(
        fields, labels=(*kept, LABEL), is_cut=fields.is_cut or len(kept) < len(fields.labels)
    )


def notice_of(fields: HeaderFields) -> str | None:
    """What must go with a record, or None."""
    return None if LABELS.isdisjoint(fields.labels) else NOTICE
