"""Decide which queued records a member of staff may see, and remember who has seen them.

A queued record has no compartment yet, so the patient's denials apply to its categories. The gate applies the roles.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection, Sequence
from typing import Final

import structlog

from consilium.client.documents.overrides import is_hidden_override
from consilium.client.operations.charts.patient_data import log_disclosure
from consilium.client.rpc.disclosure_log import Disclosure
from consilium.client.rpc.quorum import outage_since_ms
from consilium.contracts.kernel.classes import GENERAL
from consilium.database import Database, queued_patients
from consilium.database.errors import is_database_failure
from consilium.database.queued_patients import Reader
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.gateway.shared.queued.previews import Previews, QueuedRecord
from consilium.ledger.errors import Refused
from consilium.runtime.cache import BoundedCache

READERS_CACHED_MAX: Final = 20_000
LOG_NAME: Final = "outage"
"""Stands for the application in the log of disclosures, which gets one entry for each reader, patient and hour."""
HOUR_MS: Final = 3_600_000

_log = structlog.get_logger("gateway")

DeniedCategories = Callable[[FhirRequester, Collection[bytes]], Awaitable[dict[bytes, frozenset[int]]]]
"""Returns the categories that each patient has denied to a requester."""


class QueuedAccess:
    """The queued records of one institution, with the rules for reading them."""

    def __init__(self, previews: Previews, database: Database, denied_categories: DeniedCategories) -> None:
        self.previews: Final = previews
        self._database = database
        self._denied_categories = denied_categories
        self._noted_parts: BoundedCache[tuple[bytes, bytes], int] = BoundedCache(READERS_CACHED_MAX)
        self._logged_reads: BoundedCache[tuple[bytes, Disclosure], None] = BoundedCache(READERS_CACHED_MAX)

    async def denied(self, requester: FhirRequester, patient: bytes) -> frozenset[int]:
        """Return the categories that a patient has denied to the requester. Raises Refused `gateway.unreachable`."""
        return (await self._denied_categories(requester, [patient])).get(patient, frozenset())

    async def note_reader(self, requester: FhirRequester, patient: bytes, last_part: int) -> None:
        """Durably store that a person sees queued records, so that they learn of a refusal. A service has no inbox."""
        await self._log_on_node(requester, patient)
        person = requester.session.identity
        if requester.is_service or self._noted_parts.get((patient, person), 0) >= last_part:
            return

        def store() -> None:
            with self._database.write() as transaction:
                queued_patients.note_reader(transaction, patient, Reader(person, last_part))

        try:
            await self._database.write_grouped(store)
            self._noted_parts[patient, person] = last_part
        except Refused as refusal:  # A full disk must not hide a result.
            if not is_database_failure(refusal):
                raise

    async def _log_on_node(self, requester: FhirRequester, patient: bytes) -> None:
        """During an outage, add the read to the node's log, whose hashes reach the ledger afterwards.

        The node releases no key for a queued record, so it would not learn of the read otherwise.
        """
        institution = self.previews.institution
        hour = (institution.clock_ms // HOUR_MS).to_bytes(8, "big")
        disclosure = Disclosure(LOG_NAME, hour, requester.session.identity, requester.purpose)
        if outage_since_ms() is None or (patient, disclosure) in self._logged_reads:
            return
        try:
            await log_disclosure(institution, disclosure, [patient])
            self._logged_reads[patient, disclosure] = None
        except Refused as refusal:  # The gateway's own log has the read, so the result is not withheld.
            _log.warning("gateway.read_not_anchored", code=refusal.code)


def hidden_among(
    records: Sequence[QueuedRecord], denied: frozenset[int], reader: bytes, chart_ids: Collection[bytes]
) -> set[bytes]:
    """Return the ids of the records that a reader may not see. `chart_ids` are the recorded ones that they may."""
    hidden_ids = {
        record.entry.record
        for record in records
        if GENERAL in denied or not denied.isdisjoint(record.entry.categories or ())
    }
    if issues := [record.entry for record in records if record.entry.type == "DetectedIssue"]:
        readable_ids = {*chart_ids, *(record.entry.record for record in records)} - hidden_ids
        names = {record_id.hex() for record_id in readable_ids}
        hidden_ids |= {issue.record for issue in issues if is_hidden_override(issue.resource, reader, names)}
    return hidden_ids
