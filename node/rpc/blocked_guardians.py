"""Refuse to admit an erasure by a guardian whom the patient has blocked.

Before protocol version 7 the contracts accept such an erasure, and they change only by vote. So this check applies only
to what a client submits to this node. It must never judge a peer's batch or a block, or nodes of different releases
would disagree.
"""

from __future__ import annotations

from typing import Final

from consilium.contracts.erasure.erasure_types import RequestErasure
from consilium.contracts.people import representation
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.ledger.state import StateReader
from consilium.ledger.transaction import OPERATION_BODY_BYTES_MAX, Transaction

ERASURE_REQUEST: Final = "erasure.request"


def refuse_blocked_erasure(transaction: Transaction, state: StateReader, tip_ms: int) -> None:
    """Check that no operation of a transaction is an erasure by a blocked guardian.

    Raises:
        Refused: `erasure.not_yours`.
    """
    patients = set()
    for operation in transaction.operations:
        if operation.name == ERASURE_REQUEST:
            try:
                patients.add(codec.decode(operation.body, RequestErasure, OPERATION_BODY_BYTES_MAX).patient)
            except Refused:
                return  # The whole transaction will fail when it is executed.
    for patient in patients:
        # A block may begin while the transaction waits in the mempool.
        for time_ms in (tip_ms, transaction.valid_until):
            if _is_blocked_guardian(state, transaction.sender, patient, time_ms):
                raise Refused(
                    "erasure.not_yours", "the patient has blocked you, so you cannot erase their records"
                )


def _is_blocked_guardian(state: StateReader, sender: bytes, patient: bytes, time_ms: int) -> bool:
    # A blocked institution may still erase the records that it wrote, so only a guardian is refused.
    account = representation.account_of(state, patient)
    guardians = representation.current(account, representation.GUARDIAN, time_ms)
    return (
        any(guardian.identity == sender for guardian in guardians)
        and representation.powers_of(state, sender, patient, time_ms, always_strict=True).is_blocked
    )
