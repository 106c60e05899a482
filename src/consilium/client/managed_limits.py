"""The operations that a session refuses to sign with a wallet that an institution manages, from protocol version 10.

The ledger enforces the same limits for a protected account. It cannot tell who holds the key of any other account.
"""

from __future__ import annotations

from collections.abc import Sequence

from consilium.contracts.access.consent import GrantConsent
from consilium.contracts.writing.provider_rules import permits_everybody
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.ledger.transaction import OPERATION_BODY_BYTES_MAX, Operation


def find_violation(operations: Sequence[Operation]) -> Refused | None:
    """Return the error for the first operation that a managed wallet must not sign, or None."""
    for operation in operations:
        if operation.name == "sharing.choose":
            return Refused("sharing.not_allowed", "the institution must record the choice in its own name")
        if operation.name == "consent.grant":
            grant = codec.decode(operation.body, GrantConsent, OPERATION_BODY_BYTES_MAX)
            if permits_everybody(grant.provisions):
                return Refused("consent.reader_needed", grant.patient.hex())
    return None
