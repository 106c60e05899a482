"""Refuse to admit an erasure by a guardian whom the patient has blocked, and their attempt to lift the block.

Before protocol version 7 the contracts accept both, and they change only by vote. So this check applies only
to what a client submits to this node. It must never judge a peer's batch or a block, or nodes of different releases
would disagree.
"""

from __future__ import annotations

from typing import Final

from consilium.contracts.access.consent import CONSENTS, Consent, RevokeConsent
from consilium.contracts.erasure.erasure_types import RequestErasure
from consilium.contracts.people import blocks, representation
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.ledger.state import StateReader
from consilium.ledger.transaction import OPERATION_BODY_BYTES_MAX, Transaction

ERASURE_REQUEST: Final = "erasure.request"
REVOCATION: Final = "consent.revoke"


def refuse_blocked_erasure(transaction: Transaction, state: StateReader, tip_ms: int) -> None:
    """Check that a blocked guardian neither erases records nor lifts the block in order to do so.

    Raises:
        Refused: `erasure.not_yours` or `consent.not_the_patient`.
    """
    codes_by_patient = {}
    try:
        for operation in transaction.operations:
            if operation.name == ERASURE_REQUEST:
                request = codec.decode(operation.body, RequestErasure, OPERATION_BODY_BYTES_MAX)
                codes_by_patient[request.patient] = "erasure.not_yours"
            elif operation.name == REVOCATION:
                revocation = codec.decode(operation.body, RevokeConsent, OPERATION_BODY_BYTES_MAX)
                denial = CONSENTS.get(state, revocation.consent)
                if denial is not None and _is_patients_denial(denial, transaction.sender, tip_ms):
                    codes_by_patient[denial.patient] = "consent.not_the_patient"
    except Refused:
        return  # The whole transaction will fail when it is executed.
    for patient, code in codes_by_patient.items():
        # A block may begin while the transaction waits in the mempool.
        for time_ms in (tip_ms, transaction.valid_until):
            if _is_blocked_guardian(state, transaction.sender, patient, time_ms):
                raise Refused(code, "the patient has blocked you, so you cannot act for them")


def _is_patients_denial(consent: Consent, person: bytes, time_ms: int) -> bool:
    return consent.granted_by == consent.patient and blocks.restricts(consent, person, time_ms)


def _is_blocked_guardian(state: StateReader, sender: bytes, patient: bytes, time_ms: int) -> bool:
    # A blocked institution may still erase the records that it wrote, so only a guardian is refused.
    account = representation.account_of(state, patient)
    guardians = representation.current(account, representation.GUARDIAN, time_ms)
    return (
        any(guardian.identity == sender for guardian in guardians)
        and representation.powers_of(state, sender, patient, time_ms, always_strict=True).is_blocked
    )
