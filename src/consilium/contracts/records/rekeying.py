"""The validity rules for a compartment's key, and who may rotate it.

The creator of a key knows its secret and can decrypt without a ledger decision, so a representative cannot replace
a key that the patient made. Representatives are also rate-limited, because the number of epochs is finite, an
account claim needs one per compartment, and an erasure scans them all.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Final

from consilium.contracts.kernel import (
    fields,
    keys,
    settings,
)
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.contracts.kernel.operation import (
    ID_BYTES,
    Slot,
)
from consilium.contracts.people import identity
from consilium.ledger import codec
from consilium.ledger.crypto import is_group_point
from consilium.ledger.errors import Refused
from consilium.ledger.execution import OperationContext

EPOCHS_OF_OTHERS_MAX: Final = 8
"""The maximum number of epochs that representatives may start for a compartment within `EPOCHS_OF_OTHERS_MS`."""
EPOCHS_OF_OTHERS_MS: Final = 30 * DAY_MS


class OwnKey(codec.Wire, frozen=True):
    """Marks a compartment whose key the patient generated, with the block time of the first such key."""

    since_ms: fields.Time


OWN_KEYS: Final = Slot(keys.OWN_KEY, (ID_BYTES,), OwnKey, 16)


def note_own_key(compartment_id: bytes, patient: bytes, context: OperationContext) -> None:
    """Mark the compartment's key as patient-generated if the sender is the patient."""
    if context.sender == patient and OWN_KEYS.get(context.state, compartment_id) is None:
        OWN_KEYS.put(context.state, OwnKey(context.time_ms), compartment_id)


def require_may_rekey(
    compartment_id: bytes,
    patient: bytes,
    epoch_number: int,
    begun_ms: Callable[[int], int],
    context: OperationContext,
) -> None:
    """Check that the sender, who acts for the patient, may rotate the compartment's key now.

    `begun_ms` returns an epoch's start time. Raises Refused `records.patients_own_key` or
    `records.too_many_epochs`.
    """
    if context.sender == patient:
        return
    if OWN_KEYS.get(context.state, compartment_id) is not None:
        raise Refused("records.patients_own_key", compartment_id.hex())
    if epoch_number >= EPOCHS_OF_OTHERS_MAX:
        window_start_ms = begun_ms(epoch_number + 1 - EPOCHS_OF_OTHERS_MAX)
        if context.time_ms < window_start_ms + EPOCHS_OF_OTHERS_MS:
            raise Refused("records.too_many_epochs", f"the limit is {EPOCHS_OF_OTHERS_MAX} in 30 days")


def require_sharing(
    commitments: Sequence[bytes], custodians: Sequence[bytes], is_general: bool, context: OperationContext
) -> None:
    """Validate a k-of-n key sharing: 1 <= k <= n, distinct institutions with the custodian role, and valid
    commitments.

    For a sensitive category, k must reach the network's minimum. Raises Refused `records.*` or `identity.*`.
    """
    if len(commitments) > len(custodians) or len({*custodians}) != len(custodians):
        raise Refused(
            "records.bad_sharing",
            f"the threshold ({len(commitments)}) exceeds the {len(custodians)} custodians, or one is repeated",
        )
    if not all(is_group_point(commitment) for commitment in commitments):
        raise Refused("records.bad_sharing", "a commitment is not a valid group point")
    threshold_min = 1 if is_general else settings.current(context.state).sensitive_threshold_min
    if len(commitments) < threshold_min:
        raise Refused(
            "records.too_few_custodians",
            f"the threshold is {len(commitments)}, but the network requires at least {threshold_min}",
        )
    for custodian in custodians:
        identity.require_role(context.state, custodian, identity.CUSTODIAN)
