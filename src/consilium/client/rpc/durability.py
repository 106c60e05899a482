"""The result of the RPC method `records.durability`."""

from __future__ import annotations

from typing import Final, Literal

import msgspec

from consilium.client.rpc.values import Hex16

RECORDS_PER_CALL_MAX: Final = 256

Status = Literal["anchored", "durable", "erased", "unknown"]
UNKNOWN: Final = "unknown"
ANCHORED: Final = "anchored"
DURABLE: Final = "durable"
ERASED: Final = "erased"


class RecordDurability(msgspec.Struct, frozen=True):
    """Whether a record would survive the loss of an institution.

    Attributes:
        record: The record's id.
        status: `durable` if at least `needed` custodians hold the envelope and their key share, otherwise `anchored`.
            It is `erased` after an erasure, and `unknown` if the node's chain has no such record in a complete bundle.
        holders: The number of custodians that have just confirmed both.
        needed: The number that the network's replication factor requires for this record.
        lost: Whether the author and all custodians have answered, and none of them has the envelope.
    """

    record: Hex16
    status: Status
    holders: int
    needed: int
    lost: bool = False


class DurabilityResult(msgspec.Struct, frozen=True):
    """The records' statuses, in the order of the request."""

    records: list[RecordDurability]
