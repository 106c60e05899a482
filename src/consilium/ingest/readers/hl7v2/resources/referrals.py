"""Convert a referral (RF1) to a ServiceRequest."""

from __future__ import annotations

from typing import Final

from consilium.ingest.readers.converted import Json
from consilium.ingest.readers.hl7v2.syntax.datatypes import (
    concept,
    each,
    entity_identifier,
    lookup,
    present,
    without_empty,
)
from consilium.ingest.readers.hl7v2.syntax.segments import Segment
from consilium.ingest.readers.hl7v2.syntax.times import moment

_REFERRAL: Final = {"system": "http://snomed.info/sct", "code": "3457005", "display": "Patient referral"}
_STATUSES: Final = {"A": "active", "P": "active", "R": "revoked", "E": "revoked"}
_PRIORITIES: Final = {"S": "stat", "A": "asap", "R": "routine"}
_CANCELLING_EVENT: Final = "I14"


def referral(rf1: Segment, event: str) -> Json:
    """Convert a referral. One without a status is active, unless the event cancels it."""
    status = lookup(rf1, 1, _STATUSES) or ("unknown" if rf1.peek(1) else "active")
    return without_empty(
        resourceType="ServiceRequest",
        identifier=present(entity_identifier(rf1, 6, "PLAC"), entity_identifier(rf1, 11, "FILL")),
        status="revoked" if event == _CANCELLING_EVENT else status,
        intent="order",
        category=[{"coding": [dict(_REFERRAL)]}],
        priority=lookup(rf1, 2, _PRIORITIES),
        code=concept(rf1, 3),
        occurrencePeriod=without_empty(start=moment(rf1, 7), end=moment(rf1, 8)),
        authoredOn=moment(rf1, 9),
        reasonCode=each(concept, rf1, 10),
    )
