"""Legal mandates for access, which an authority issues or withdraws and another institution countersigns."""

from __future__ import annotations

from collections.abc import Sequence

from consilium.client.operations.identity.attestation import attested
from consilium.client.rpc import Committed
from consilium.client.session import Session, new_id
from consilium.client.wallet import Wallet
from consilium.contracts.access import mandates


def mandate(
    patient: bytes,
    reader: bytes,
    purposes: Sequence[str],
    *,
    not_before_ms: int,
    not_after_ms: int,
    compartments: Sequence[bytes] | None = None,
) -> mandates.IssueMandate:
    """Build a mandate without its countersignature.

    Args:
        patient: The patient's id.
        reader: The id of the identity that may read.
        purposes: The permitted purpose of use codes.
        not_before_ms: The start time, in milliseconds since 1970.
        not_after_ms: The expiry time, in milliseconds since 1970.
        compartments: The ids of the compartments that it covers. None means all.

    Returns:
        The body with a new id, for `issue`.
    """
    compartment_ids = None if compartments is None else list(compartments)
    return mandates.IssueMandate(
        new_id(), patient, reader, list(purposes), compartment_ids, not_before_ms, not_after_ms, None
    )


async def issue(session: Session, body: mandates.IssueMandate, countersigner: Wallet) -> Committed:
    """Issue a mandate, countersigned locally with the wallet of another institution that is not the reader's.

    Args:
        body: The result of `mandate`.
        countersigner: The other institution's wallet.

    Returns:
        The committed transaction.

    Raises:
        Refused: `identity.role_missing`, `attestation.missing`, `attestation.not_independent`, `mandate.id_taken`,
            `records.not_a_patient`, `consent.*`, `mandate.too_many`, and as `Session.submit`.
    """
    return await session.act("mandate.issue", attested(session, "mandate.issue", body, countersigner))


async def withdraw(session: Session, identifier: bytes) -> Committed:
    """Withdraw a mandate. From that block on, it authorises no access.

    Args:
        identifier: The mandate's id.

    Returns:
        The committed transaction.

    Raises:
        Refused: `mandate.unknown`, `mandate.not_yours`, `mandate.withdrawn_already`, and as `Session.submit`.
    """
    return await session.act("mandate.withdraw", mandates.WithdrawMandate(identifier))
