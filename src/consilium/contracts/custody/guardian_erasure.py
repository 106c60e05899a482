"""The erasure contract of protocol version 7, in which a guardian's erasure waits and can be contested.

For example, a father asks to erase his daughter's allergy. For 30 days she, another guardian or the hospital that wrote
the record can contest the request. After that he can carry it out, if he still has a guardian's powers.
"""

from __future__ import annotations

from typing import Final

from consilium.contracts.custody import patient_authors
from consilium.contracts.erasure import erasure
from consilium.contracts.erasure.erasure_types import (
    CarryOutErasure,
    ContestErasure,
    Erasure,
    ErasureVerdict,
    RequestErasure,
)
from consilium.contracts.kernel import weights
from consilium.contracts.kernel.operation import amended
from consilium.contracts.people import identity, representation
from consilium.contracts.records import records, tombstones
from consilium.contracts.writing import corrections
from consilium.ledger.errors import Refused
from consilium.ledger.execution import OperationContext
from consilium.ledger.state import StateReader


def _contest(body: ContestErasure, context: OperationContext) -> None:
    pending_erasure = erasure.require_pending(body.erasure, context.state)
    capacity = representation.speaks_as(context, pending_erasure.patient)
    if capacity not in (representation.PATIENT, representation.GUARDIAN):
        context.charge(weights.FACT * len(pending_erasure.records or []))
        context.charge(weights.ERASED_EPOCH * len(_epochs(context.state, pending_erasure)))
        if not may_contest_as_holder(context.state, context.sender, pending_erasure):
            raise Refused("erasure.not_yours", body.erasure.hex())
    erasure.mark_contested(body, pending_erasure, context)


def may_contest_as_holder(state: StateReader, institution: bytes, pending_erasure: Erasure) -> bool:
    """Return whether an institution wrote one of the records that somebody else asked to erase.

    The state does not separate a compartment's authors from its custodians, so either may contest its erasure.
    """
    holder = identity.IDENTITIES.get(state, institution)
    if institution == pending_erasure.requested_by or holder is None or holder.kind != identity.INSTITUTION:
        return False
    if pending_erasure.compartment is None:
        named_records = (records.RECORDS.get(state, record_id) for record_id in pending_erasure.records or [])
        return any(record is not None and record.author == institution for record in named_records)
    return any(
        institution in erasure.holders_in(state, pending_erasure.compartment, epoch)
        for epoch in _epochs(state, pending_erasure)
    )


def _epochs(state: StateReader, pending_erasure: Erasure) -> range:
    if pending_erasure.compartment is None or pending_erasure.epoch is None:
        return range(0)
    first_epoch = tombstones.first_unerased(state, pending_erasure.compartment)
    return range(first_epoch, pending_erasure.epoch + 1)[: erasure.EPOCHS_PER_ERASURE_MAX]


def _carry_out(body: CarryOutErasure, context: OperationContext) -> ErasureVerdict:
    """Execute a pending erasure. A guardian must still be entitled to all of it, including newer versions."""
    pending_erasure = erasure.require_pending(body.erasure, context.state)
    record_ids = pending_erasure.records
    is_author = record_ids is not None and all(
        record is not None and record.author == context.sender
        for record in (records.RECORDS.get(context.state, record_id) for record_id in record_ids)
    )
    if not is_author:
        request = RequestErasure(
            erasure=body.erasure,
            patient=pending_erasure.patient,
            records=None if record_ids is None else corrections.with_versions(record_ids, context),
            compartment=pending_erasure.compartment,
            epoch=pending_erasure.epoch,
            basis=pending_erasure.basis,
        )
        erasure.require_may_order(request, context)
    return patient_authors.without_patient(corrections.carry_out_erasure(body, context), context)


carry_out: Final = _carry_out
"""The handler of `erasure.carry_out`, for later versions. Its own name is part of the frozen protocol versions."""

ERASURE: Final = amended(
    patient_authors.ERASURE, {"erasure.contest": _contest, "erasure.carry_out": _carry_out}
)
