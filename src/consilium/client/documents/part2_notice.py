"""The notice that must accompany disclosed substance use treatment records (42 CFR 2.32).

The chain does not reveal a record's sensitivity category, so the author adds a security label to the encrypted
header.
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
"""The HL7 v3 sensitivity codes for substance use."""


def labelled(fields: HeaderFields, classes: Sequence[int]) -> HeaderFields:
    """Return the header with a substance use label added if one of the record's categories is substance use."""
    if SUBSTANCE_USE not in classes or not LABELS.isdisjoint(fields.labels):
        return fields
    retained_labels = fields.labels[: LABELS_MAX - 1]
    return msgspec.structs.replace(
        fields,
        labels=(*retained_labels, LABEL),
        is_cut=fields.is_cut or len(retained_labels) < len(fields.labels),
    )


def notice_of(fields: HeaderFields) -> str | None:
    """Return the 42 CFR part 2 notice if the record's labels require it, otherwise None."""
    return None if LABELS.isdisjoint(fields.labels) else NOTICE
