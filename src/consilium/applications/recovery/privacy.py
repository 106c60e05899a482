"""The privacy hooks of the application's stores. An erasure finds every row by its patient column."""

from __future__ import annotations

from collections.abc import Iterator

from consilium.appkit import PrivacyHooks
from consilium.applications.recovery import database as store
from consilium.applications.recovery.database import linked_claims
from consilium.database import DatabaseTransaction


def export(transaction: DatabaseTransaction, patient: bytes) -> Iterator[tuple[str, object]]:
    """Yield the patient's invitations, identity check and claims. The store does not have the invitations' tokens."""
    for invitation in store.of_patient(transaction, patient):
        yield "invitations", invitation
    if (check := linked_claims.check_of(transaction, patient)) is not None:
        yield "identity checks", check.document
    # The claimant may be another person, so the export has neither their account nor their document.
    if (claim := linked_claims.claim_of(transaction, patient)) is not None:
        yield "claims", {"stage": claim.stage, "requested_ms": claim.requested_ms, "reason": claim.reason}


PRIVACY = PrivacyHooks(erase=None, export=export, account=None)
