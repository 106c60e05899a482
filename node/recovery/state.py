"""A node's durable recovery state: the certificates that it knows, and its own approval.

The state is kept apart from the chain, so that it survives `consilium node resync`. Backups omit it, because peers
send the certificates again and an old approval must never return.
"""

from __future__ import annotations

import hashlib
from pathlib import Path
from typing import Annotated, Final, Protocol

import msgspec

from consilium.consensus.generations import RecoveryPlan
from consilium.consensus.recovery import RECOVERY_BYTES_MAX, Recovery
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.runtime.files import exists, read_bounded, write_atomically

FILE: Final = "quorum-recovery"
RECOVERIES_MAX: Final = 16
"""A node keeps the certificates of this many recoveries, and forgets older ones."""
STATE_BYTES_MAX: Final = (RECOVERIES_MAX + 1) * RECOVERY_BYTES_MAX

_MAGIC: Final = b"cnslrcv1"
_HEAD_BYTES: Final = len(_MAGIC) + 32


class Consent(codec.Wire, frozen=True):
    """The latest plan that this validator approved.

    It is `pending` until the validator has started a vote log in the plan's generation. Until then, the
    validator does not vote.
    """

    plan: RecoveryPlan
    witness: bool
    pending: bool


class RecoveryState(codec.Wire, frozen=True):
    """The stored state. `rewound` is the latest generation for which the node has rewound its indexes."""

    recoveries: Annotated[list[Recovery], msgspec.Meta(max_length=RECOVERIES_MAX)]
    consent: Consent | None
    rewound: codec.Uint

    @property
    def plans(self) -> tuple[RecoveryPlan, ...]:
        """The lineage of certified plans, oldest first."""
        return tuple(recovery.plan for recovery in self.recoveries)

    @property
    def pending(self) -> Consent | None:
        """The approval that prevents this validator from voting, if there is one."""
        return self.consent if self.consent is not None and self.consent.pending else None


EMPTY: Final = RecoveryState([], None, 0)


class RecoveryStore(Protocol):
    """Stores the recovery state. Both methods block, and `save` is durable on return."""

    def load(self) -> RecoveryState: ...

    def save(self, state: RecoveryState) -> None: ...


class RecoveryFile:
    """The recovery state in a file of the data folder. A node that has seen no recovery has no such file."""

    def __init__(self, data_dir: Path) -> None:
        self._path = data_dir / FILE

    def load(self) -> RecoveryState:
        """Read the state. Raises Refused `recovery.corrupt`, `config.unreadable`."""
        if not exists(self._path):
            return EMPTY
        raw = read_bounded(self._path, _HEAD_BYTES + STATE_BYTES_MAX)
        body = raw[_HEAD_BYTES:]
        if raw[:_HEAD_BYTES] != _MAGIC + hashlib.sha256(body).digest():
            raise Refused("recovery.corrupt", f"{self._path}: the format or the checksum is wrong")
        return codec.decode(body, RecoveryState, STATE_BYTES_MAX)

    def save(self, state: RecoveryState) -> None:
        """Replace the state."""
        body = codec.encode(state)
        write_atomically(self._path, _MAGIC + hashlib.sha256(body).digest() + body)
