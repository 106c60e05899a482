"""Earlier versions: from protocol version 10, reading one also needs access to the newest version's categories.

For example, staff label a general letter as psychiatric. Its first version stays encrypted to the general compartment,
but a request for it is denied unless the reader may also read psychiatric records. A request for a whole compartment
names no record, so custodians apply the same rule to each record, in every protocol version.
"""

from __future__ import annotations

from typing import Final

from consilium.contracts.access import access
from consilium.contracts.kernel import weights
from consilium.contracts.kernel.operation import amended
from consilium.contracts.records import records
from consilium.contracts.writing.corrections import VERSIONS
from consilium.ledger.execution import OperationContext
from consilium.ledger.state import StateReader


def gained_compartments(state: StateReader, record: records.Record, newest_id: bytes) -> tuple[bytes, ...]:
    """Return the sensitive compartments that a record's newest version is in, and the record is not."""
    newest = records.RECORDS.get(state, newest_id)
    return tuple(
        compartment_id
        for compartment_id in (() if newest is None else (newest.compartment, *newest.also))
        if compartment_id not in (record.compartment, *record.also)
        and (compartment := records.COMPARTMENTS.get(state, compartment_id)) is not None
        and not compartment.general
    )


def _request(body: access.AccessRequest, context: OperationContext) -> access.Decision:
    state, newest_ids = context.state, dict[bytes, bytes]()

    def gained_by(record_id: bytes, record: records.Record) -> tuple[bytes, ...]:
        chain = [record_id]
        while chain[-1] not in newest_ids and (version := VERSIONS.get(state, chain[-1])) and version.later:
            chain.append(version.later)
        context.charge(weights.FACT * (len(chain) - 1))
        newest_id = newest_ids.get(chain[-1], chain[-1])
        newest_ids.update(dict.fromkeys(chain, newest_id))
        return () if newest_id == record_id else gained_compartments(state, record, newest_id)

    return access.decide_request(body, context, gained_by)


ACCESS: Final = amended(access.CONTRACT, {"access.request": _request})
