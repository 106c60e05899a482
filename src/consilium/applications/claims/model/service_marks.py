"""The inputs of a claim's nullifiers (marks) under version 2 of the contract (docs/adr/0120). They must never change.

An *exact* mark covers the whole identity of a service, so the ledger refuses an exact duplicate. A *shared* mark
covers only the patient, the code and the day, and has an ordinal. If another claim holds a shared mark, the provider
must take a later ordinal, which tells the payer that the service may be a duplicate. The nullifiers of version 1
are shared marks too, so earlier claims still count.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from datetime import timedelta
from itertools import chain, islice
from typing import Final

from consilium.applications.claims.contract import MARKS_MAX
from consilium.applications.claims.errors import NO_SERVICE_DATE, TOO_MANY_LINES
from consilium.applications.claims.model.documents import ClaimDocument
from consilium.applications.claims.model.services import BilledService, LineDetail, service_of, specific_codes
from consilium.ledger.api import codec

OFFSET_MAX: Final = 63
"""The maximum number of ordinals that a shared nullifier (one for a patient, code and day) can skip because other
claims hold them.
"""

_Key = tuple[object, ...]


class ServiceMarks:
    """The nullifier inputs (marks) of one claim. `details` has one entry for each line.

    Raises Refused `claims.no_service_date`, `claims.too_many_lines`.
    """

    def __init__(self, bill: ClaimDocument, details: Sequence[LineDetail]) -> None:
        services = []
        for line, detail in zip(bill.lines, details, strict=True):
            if (service := service_of(line, detail)) is None:
                raise NO_SERVICE_DATE(f"item {line.number} has no date of service")
            services.append(service)
        self.exact = _numbered(
            ("exact", *key) for billed_service in services for key in billed_service.exact_keys()
        )
        shared_limit = MARKS_MAX - len(self.exact)
        if shared_limit < 0:
            raise TOO_MANY_LINES(
                f"the claim's services need {len(self.exact)} nullifiers; the limit is {MARKS_MAX}"
            )
        version_1_keys = (
            (code, tuple(sorted({*line.modifiers})), service.first_day.isoformat())
            for line, service in zip(bill.lines, services, strict=True)
            for code in specific_codes(line)
        )
        shared_marks = _numbered(islice(chain(version_1_keys, _daily_keys(services)), shared_limit + 1))
        self.shared = shared_marks[:shared_limit]
        self.is_complete = len(shared_marks) <= shared_limit
        """Whether the nullifiers for all days of all services fit within a claim's limit."""

    def inputs(self, chain_id: bytes, patient_id: bytes, offsets: Sequence[int]) -> list[bytes]:
        """Return the encoded nullifier inputs: first those that detect exact duplicates, and then the shared ones that
        detect suspected duplicates.

        `offsets` are added to the ordinals of the shared inputs.
        """
        shifted_marks = [
            (key, ordinal + offset) for (key, ordinal), offset in zip(self.shared, offsets, strict=True)
        ]
        return [
            codec.encode((chain_id, patient_id, *key, ordinal))
            for key, ordinal in (*self.exact, *shifted_marks)
        ]

    @property
    def has_repeats(self) -> bool:
        """Whether two lines of the claim share a code and a day."""
        return any(ordinal for _, ordinal in self.shared)


def _daily_keys(services: Sequence[BilledService]) -> Iterator[_Key]:
    """Yield the nullifier keys that detect suspected duplicates: those for the first day of every service, then for the
    second day, and so on.
    """
    for elapsed_days in range(MARKS_MAX):
        for service in services:
            if elapsed_days <= (service.last_day - service.first_day).days:
                day = (service.first_day + timedelta(days=elapsed_days)).isoformat()
                yield from (("shared", *key, day) for key in service.similar_keys())


def _numbered(keys: Iterable[_Key]) -> list[tuple[_Key, int]]:
    """Pair each key with the number of equal keys before it."""
    earlier_counts: Counter[_Key] = Counter()
    numbered_keys = []
    for key in keys:
        numbered_keys.append((key, earlier_counts[key]))
        earlier_counts[key] += 1
    return numbered_keys
