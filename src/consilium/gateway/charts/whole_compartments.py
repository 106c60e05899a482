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
"""For fewer records, a request that names them is about as small, and releases nothing that is already cached."""


async def read_whole_compartments(
    requester: FhirRequester, custodians: Sequence[RpcClient], wanted: Sequence[RecordLine]
) -> Slice | None:
    """Return the wanted records that open under one decision on their compartments, or None if there are too few.

    The caller must request the others by id. Those include large files and records with several categories.

    Raises:
        Refused: as `access.request`, or as `access.collect` unless the compartments are too large for one response.
    """
    counts = Counter(one.compartment for one in wanted if not one.also)
    if counts.total() < RECORDS_MIN:
        return None
    asked = await reading.request(
        requester.session,
        requester.purpose,
        compartments=sorted(counts),
        application=requester.application,
        automated=requester.automated,
    )
    if not any(one.allow for one in asked.decision.verdicts):
        return None
    try:
        fetched = await reading.collect(
            requester.session, asked, *custodians, envelope_bytes_max=WHOLE_BYTES_MAX
        )
    except Refused as refusal:
        if refusal.code != "custodian.release_too_large":
            raise
        return None
    identifiers = {one.record for one in wanted}
    return Slice(asked, tuple(one for one in fetched.opened if one.record in identifiers))
