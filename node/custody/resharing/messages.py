"""The requests that custodians' nodes send each other for repair. Each secret in them is encrypted to its recipient."""

from __future__ import annotations

from typing import Annotated, Final, Protocol, TypeAlias

import msgspec

from consilium.client.crypto.obligations import MAGIC, SEALED_BYTES_MAX, Slot
from consilium.client.crypto.sharing import CUSTODIANS_MAX, Commitments, Index
from consilium.client.crypto.tag_keys import SEALED_PARCEL_BYTES_MAX
from consilium.contracts.custody.resharing import EPOCHS_MAX, Confirmation, Terms
from consilium.contracts.records.records import EpochNumber
from consilium.ledger import codec

HEADER_KEYS_MAX: Final = 512
CONSENTS_MAX: Final = 16

Parcel = Annotated[bytes, msgspec.Meta(max_length=SEALED_PARCEL_BYTES_MAX)]


class Step(codec.Wire, frozen=True):
    """An epoch, and the generation number of its next sharing."""

    compartment: codec.Bytes16
    epoch: EpochNumber
    generation: codec.Uint


class Plan(codec.Wire, frozen=True):
    """The new custodians and threshold of a batch of epochs."""

    terms: Terms
    threshold: Index


class Deal(codec.Wire, frozen=True):
    """One custodian's key share, split into sub-shares for the new custodians.

    The dealer holds share `index` of the sharing `source`. After a restore, that may be an earlier one than the
    ledger's. `parcels` has an encrypted sub-share for each new custodian, or only the recipient's in a StageRequest.
    """

    source: Commitments
    index: Index
    commitments: Commitments
    parcels: Annotated[tuple[Parcel, ...], msgspec.Meta(min_length=1, max_length=CUSTODIANS_MAX)]


Steps = Annotated[list[Step], msgspec.Meta(min_length=1, max_length=EPOCHS_MAX)]
Deals = Annotated[list[Deal], msgspec.Meta(min_length=1, max_length=CUSTODIANS_MAX)]


class DealRequest(codec.Wire, frozen=True, tag=1):
    """Asks a custodian to split its key shares into sub-shares for the new custodians. With `from_wallet`, it splits
    the shares that patients' wallets have delivered.
    """

    plan: Plan
    steps: Steps
    from_wallet: bool = False


class DealReply(codec.Wire, frozen=True):
    """A deal for each step. It is None if the dealer has no share, or lists the step's position in `declined`."""

    deals: Annotated[list[Deal | None], msgspec.Meta(max_length=EPOCHS_MAX)]
    declined: Annotated[list[codec.Uint], msgspec.Meta(max_length=EPOCHS_MAX)]


class StageRequest(codec.Wire, frozen=True, tag=2):
    """Asks a new custodian to compute, verify and store its shares from the deals of each step."""

    plan: Plan
    steps: Steps
    deals: Annotated[list[Deals], msgspec.Meta(max_length=EPOCHS_MAX)]


class StageReply(codec.Wire, frozen=True):
    """The confirmation of the whole batch, or else the positions of the steps that the custodian rejects."""

    confirmation: Confirmation | None
    rejected: Annotated[list[codec.Uint], msgspec.Meta(max_length=EPOCHS_MAX)]


class HandoverRequest(codec.Wire, frozen=True, tag=3):
    """Asks for the header keys of records, and for the conditions of consents."""

    records: Annotated[list[codec.Bytes16], msgspec.Meta(max_length=HEADER_KEYS_MAX)]
    consents: Annotated[list[codec.Bytes16], msgspec.Meta(max_length=CONSENTS_MAX)]


class HandedConditions(codec.Wire, frozen=True):
    """A consent's encrypted conditions, with their key if the sender has it."""

    sealed: Annotated[bytes, msgspec.Meta(max_length=len(MAGIC) + SEALED_BYTES_MAX)]
    key: Slot | None


class HandoverReply(codec.Wire, frozen=True):
    """The requested items in order, with None for each that the sender cannot give."""

    header_keys: Annotated[list[Slot | None], msgspec.Meta(max_length=HEADER_KEYS_MAX)]
    conditions: Annotated[list[HandedConditions | None], msgspec.Meta(max_length=CONSENTS_MAX)]


Request: TypeAlias = DealRequest | StageRequest | HandoverRequest


class Carried(codec.Wire, frozen=True):
    """The body of a `RepairAsk`."""

    request: Request


class Exchange(Protocol):
    """Sends requests to institutions, including this node's own."""

    def reachable(self) -> frozenset[bytes]:
        """Return the institutions that can be asked now."""
        ...

    async def ask[Reply: (DealReply, StageReply, HandoverReply)](
        self, institution: bytes, request: Request, reply_type: type[Reply]
    ) -> Reply | None:
        """Return an institution's reply, or None if it gives no valid one in time."""
        ...
