"""The wire types of erasure: requests, outcomes, attestations and the events that tell nodes what to destroy.

The logic is in erasure.py. The types are separate because nodes and clients use them without executing the
contract.
"""

from __future__ import annotations

from typing import Annotated, Final, Literal

import msgspec

from consilium.contracts.erasure.retention import (
    HOLDS_PER_PATIENT_MAX,
    HoldBasis,
)
from consilium.contracts.kernel import fields, keys
from consilium.contracts.kernel.operation import (
    ID_BYTES,
    EventKind,
    Slot,
)
from consilium.contracts.records.records import EpochNumber
from consilium.ledger import codec

RECORDS_PER_ERASURE_MAX: Final = 64
HOLDERS_MAX: Final = 256
RETENTION_RULES_MAX: Final = 80
"""The maximum number of retention rules.

It ensures that a verdict with all rules, holds and holders still fits in an operation's result.
"""

ErasureBasis = Literal[
    "consent-withdrawn", "erasure-ordered", "no-longer-needed", "objected", "recorded-in-error", "unlawful"
]
"""The grounds for erasure: GDPR Art. 17(1) (a) to (e), and an incorrect entry (Art. 16)."""
Outcome = Literal["carried-out", "contested", "partly", "pending", "refused"]

RecordIds = Annotated[list[codec.Bytes16], msgspec.Meta(min_length=1, max_length=RECORDS_PER_ERASURE_MAX)]
Institutions = Annotated[list[codec.Bytes16], msgspec.Meta(max_length=HOLDERS_MAX)]


# --- bodies, results and event data ---------------------------------------------------------------------------------


class RequestErasure(codec.Wire, frozen=True):
    """`erasure.request`: requests erasure of up to RECORDS_PER_ERASURE_MAX `records`, of a `compartment` up to an
    `epoch`, or, with neither, of the whole patient. The patient may erase anything, a guardian general data, and an
    author its own records.
    """

    erasure: fields.Id
    patient: fields.Patient
    records: Annotated[RecordIds | None, fields.NAMED]
    compartment: fields.Compartment | None
    epoch: Annotated[EpochNumber | None, fields.LAST_EPOCH]
    basis: Annotated[ErasureBasis, fields.BASIS]


class ContestErasure(codec.Wire, frozen=True):
    """`erasure.contest`: the patient or a guardian contests a pending erasure, so that nothing is erased. From protocol
    version 7, an institution that wrote or holds the records may contest a guardian's erasure.
    """

    erasure: fields.Id


class CarryOutErasure(codec.Wire, frozen=True):
    """`erasure.carry_out`: the requester executes a pending erasure after the contest period.

    Holds are checked again. From protocol version 10, a compartment must have received no record since the request.
    """

    erasure: fields.Id


class AttestErasure(codec.Wire, frozen=True):
    """`erasure.attest`: a holder attests that it has destroyed all its copies and key shares.

    Nodes send this automatically.
    """

    erasure: fields.Id


class KeptBack(codec.Wire, frozen=True):
    """Data that a legal hold retained, with the hold's holder, basis and end time.

    `record` is None if the entry stands for all data under the hold. For a retention rule, `hold` identifies the
    application.
    """

    record: Annotated[codec.Bytes16 | None, fields.NAMED]
    hold: fields.Id
    holder: fields.Who
    basis: Annotated[HoldBasis, fields.BASIS]
    not_after: fields.Instant


Kept = Annotated[list[KeptBack], msgspec.Meta(max_length=HOLDS_PER_PATIENT_MAX + RETENTION_RULES_MAX)]


class ErasureVerdict(codec.Wire, frozen=True):
    """The result of `erasure.request` and `erasure.carry_out`. A pending erasure can be contested until `due_ms`."""

    erasure: fields.Id
    outcome: Annotated[Outcome, fields.OUTCOME]
    due_ms: fields.Instant
    kept: Annotated[Kept, fields.KEPT]
    holders: Annotated[Institutions, fields.HOLDERS]


class Erased(codec.Wire, frozen=True):
    """The data of `erasure.carried_out`, which tells nodes what to destroy.

    `envelopes` correspond to `records`, in order.
    """

    erasure: fields.Id
    patient: fields.Patient
    records: Annotated[RecordIds | None, fields.NAMED]
    envelopes: Annotated[
        list[codec.Bytes32], msgspec.Meta(max_length=RECORDS_PER_ERASURE_MAX), fields.ERASED_ENVELOPE
    ]
    compartment: fields.Compartment | None
    epoch: Annotated[EpochNumber | None, fields.LAST_EPOCH]


class Attested(codec.Wire, frozen=True):
    """The result of `erasure.attest` and the data of `erasure.attested`.

    `missing` counts holders that have not attested.
    """

    erasure: fields.Id
    holder: fields.Who
    complete: Annotated[bool, fields.OUTCOME]
    missing: Annotated[int, msgspec.Meta(ge=0, le=HOLDERS_MAX), fields.OUTCOME]


class ErasureAsked(codec.Wire, frozen=True):
    """The data of `erasure.requested`: the request's initial outcome."""

    erasure: fields.Id
    outcome: Annotated[Outcome, fields.OUTCOME]
    due_ms: fields.Instant


# --- state ----------------------------------------------------------------------------------------------------------


class Erasure(codec.Wire, frozen=True):
    """The permanent state entry of an erasure. `records` are those requested, whether erased or retained."""

    patient: fields.Patient
    requested_by: fields.Who
    records: Annotated[RecordIds | None, fields.NAMED]
    compartment: fields.Compartment | None
    epoch: Annotated[EpochNumber | None, fields.LAST_EPOCH]
    basis: Annotated[ErasureBasis, fields.BASIS]
    outcome: Annotated[Outcome, fields.OUTCOME]
    requested_ms: fields.Time
    due_ms: fields.Instant
    carried_out_ms: fields.Time | None
    kept: Annotated[Kept, fields.KEPT]
    holders: Annotated[Institutions, fields.HOLDERS]
    attested: Annotated[Institutions, fields.HOLDERS]

    @property
    def missing(self) -> list[bytes]:
        """The institutions that have not yet attested that they destroyed their copies and key shares."""
        return [holder for holder in self.holders if holder not in self.attested]

    @property
    def complete(self) -> bool:
        """Whether the erasure was executed and every holder has attested destruction."""
        return self.carried_out_ms is not None and not self.missing


ERASURES: Final = Slot(keys.ERASURE, (ID_BYTES,), Erasure, 32 * 1024)

REQUESTED: Final = EventKind("erasure.requested", ErasureAsked)
CONTESTED: Final = EventKind("erasure.contested", ContestErasure)
CARRIED: Final = EventKind("erasure.carried_out", Erased)
ATTESTED: Final = EventKind("erasure.attested", Attested)
