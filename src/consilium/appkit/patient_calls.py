"""The calls that patients and their representatives make to an application at one institution, without the ledger.

The manifest's `patient_calls` names a module whose `CALLS` maps names to `PatientCall`. The institution's node decrypts
and authenticates each call, and runs its handler in one transaction of the institution's database.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from consilium.database import DatabaseTransaction
    from consilium.ledger.state import StateReader


@dataclass(frozen=True, slots=True, kw_only=True)
class PatientRequest:
    """An authenticated call about a patient who is active on the ledger, and has not been erased.

    Attributes:
        signer: The patient, or a current representative whom the patient has not blocked.
        capacity: `patient`, `guardian` or `delegate`.
        is_registered: Whether the institution enrolled the patient, or has a basis for writing to their chart.
        time_ms: The node's time.
        value: The arguments, as the call's `arguments` type.
        data: The binary data that came with the arguments.
        death_ms: When the patient's death takes or took effect, if two institutions attest it.
        death_ms_by_account: The same for each of the person's accounts. Ask `deaths.has_died_in_call` instead.
        state: The ledger's current state at the node.
    """

    patient: bytes
    signer: bytes
    capacity: str
    is_registered: bool
    time_ms: int
    value: Any = None
    data: bytes = b""
    death_ms: int | None = None
    death_ms_by_account: Mapping[bytes, int | None] = field(default_factory=dict, hash=False)
    state: StateReader | None = field(default=None, compare=False)


@dataclass(frozen=True, slots=True)
class PatientCall:
    """One call. A relaying node can repeat a call for some minutes, so a handler that writes must be idempotent.

    Attributes:
        handler: Returns bytes, which are sent as they are, or any other value, which is sent as JSON. If it raises an
            error, the transaction is rolled back.
        arguments: The msgspec type of the JSON arguments.
        is_write: Whether the handler changes anything. The node refuses such a call from a deceased patient's key.
        has_patient_data: Whether a result shows anything about the patient. If a representative receives such a result
            from a call that is not a write, the node adds that read to the patient's log.
    """

    handler: Callable[[DatabaseTransaction, PatientRequest], object]
    arguments: Any = None
    is_write: bool = False
    has_patient_data: Callable[[Any], bool] = bool
