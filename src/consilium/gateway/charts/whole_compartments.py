"""Read many records with one access decision on their compartments.

The ledger stores every record id that a request names, and a guest's requests count against the patient's small quota.
A request for a compartment has a fixed size, however many records it covers.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from typing import Final

from consilium.client.operations.charts import access as reading
from consilium.client.operations.charts.charts import WHOLE_BYTES_MAX, Slice
from consilium.client.operations.network.history import RecordLine
from consilium.client.rpc import RpcClient
from consilium.gateway.core.requester import FhirRequester
from consilium.ledger.errors import Refused

RECORDS_MIN: Final = 16
"""The minimum number of records for a request by compartment. Fewer records are requested by id, because that request
is about as small and does not release cached records again.
"""


async def read_whole_compartments(
    requester: FhirRequester, custodians: Sequence[RpcClient], requested_lines: Sequence[RecordLine]
) -> Slice | None:
    """Return the wanted records that open under one decision on their compartments, or None if there are too few.

    The caller must request the others by id. Those include large files and records with several categories.

    Raises:
        Refused: as `access.request`, or as `access.collect` unless the compartments are too large for one response.
    """
    counts_by_compartment = Counter(line.compartment for line in requested_lines if not line.also)
    if counts_by_compartment.total() < RECORDS_MIN:
        return None
    access_request = await reading.request(
        requester.session,
        requester.purpose,
        compartments=sorted(counts_by_compartment),
        application=requester.application,
        automated=requester.automated,
    )
    if not any(verdict.allow for verdict in access_request.decision.verdicts):
        return None
    try:
        collected_records = await reading.collect(
            requester.session, access_request, *custodians, envelope_bytes_max=WHOLE_BYTES_MAX
        )
    except Refused as refusal:
        if refusal.code != "custodian.release_too_large":
            raise
        return None
    requested_ids = {line.record for line in requested_lines}
    return Slice(
        access_request, tuple(record for record in collected_records.opened if record.record in requested_ids)
    )
