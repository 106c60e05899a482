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
    """Build a mandate without its countersignature. If `compartments` is None, it covers all of them."""
    named = None if compartments is None else list(compartments)
    return mandates.IssueMandate(
        new_id(), patient, reader, list(purposes), named, not_before_ms, not_after_ms, None
    )


async def issue(session: Session, body: mandates.IssueMandate, countersigner: Wallet) -> Committed:
    """Issue a mandate, countersigned locally with the wallet of another institution that is not the reader's."""
    return await session.act("mandate.issue", attested(session, "mandate.issue", body, countersigner))


async def withdraw(session: Session, identifier: bytes) -> Committed:
    """Withdraw a mandate. From that block on, it authorises no access."""
    return await session.act("mandate.withdraw", mandates.WithdrawMandate(identifier))
