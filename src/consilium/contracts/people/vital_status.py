"""The attestations of a patient's death, and whether the death is in effect.

Only protocol version 6 writes this state (`access.death`), so earlier versions replay unchanged. A death takes effect
by block time alone. It changes no other entry, so a reversal restores the earlier state by clearing this one.
"""

from __future__ import annotations

from typing import Annotated, Final, Literal

import msgspec

from consilium.contracts.kernel import fields, keys
from consilium.contracts.kernel.operation import ID_BYTES, Slot
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.ledger.execution import OperationContext
from consilium.ledger.state import StateReader

ATTESTATIONS_NEEDED: Final = 2

Stage = Literal["living", "attested", "pending", "deceased"]


class VitalStatus(codec.Wire, frozen=True):
    """The institutions that attest a patient's death, and the block time at which it takes effect.

    `effective_ms` is None until two have attested. `objector` is an institution that has asked for a reversal.
    `guardian_vetoed` means that a guardian has used the single veto that the guardians share.
    """

    attesters: Annotated[list[codec.Bytes16], msgspec.Meta(max_length=ATTESTATIONS_NEEDED), fields.WHO]
    effective_ms: fields.Time | None
    objector: fields.Who | None
    guardian_vetoed: Annotated[bool, fields.COUNT]

    def is_in_effect(self, time_ms: int) -> bool:
        """Return whether the death is in effect at a block time."""
        return self.effective_ms is not None and self.effective_ms <= time_ms

    def stage(self, time_ms: int) -> Stage:
        """Return `living`, `attested` after one attestation, `pending` during the delay, or `deceased` after it."""
        if self.effective_ms is None:
            return "attested" if self.attesters else "living"
        return "deceased" if self.is_in_effect(time_ms) else "pending"


LIVING: Final = VitalStatus([], None, None, False)
STATUSES: Final = Slot(keys.DEATH, (ID_BYTES,), VitalStatus, 128)


def status_of(state: StateReader, patient: bytes) -> VitalStatus:
    """Return a patient's vital status. By default, no institution attests a death."""
    return STATUSES.get(state, patient) or LIVING


def has_died(state: StateReader, patient: bytes, time_ms: int) -> bool:
    """Return whether a patient's death is in effect at a block time."""
    return status_of(state, patient).is_in_effect(time_ms)


def require_living(context: OperationContext, patient: bytes) -> None:
    """Raise Refused `death.in_effect` if the patient's death is in effect."""
    if has_died(context.state, patient, context.time_ms):
        raise Refused("death.in_effect", patient.hex())
