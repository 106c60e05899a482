"""RPC types and calls for emergency access. Alarms are public, and opening a summary is privileged."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Annotated

import msgspec

from consilium.client.rpc.client import RpcClient
from consilium.client.rpc.values import (
    Hex16,
    Hex32,
    Hex64,
)
from consilium.contracts.access.emergency import Reason


class OverdueValue(msgspec.Struct, frozen=True):
    """An emergency whose review is overdue."""

    glass: Hex16
    due_ms: int


class OwedValue(msgspec.Struct, frozen=True):
    """An institution's outstanding emergency reviews and reports (see `node.custody.emergency.api.ReviewBacklog`)."""

    institution: Hex16
    open: int
    overdue: list[OverdueValue]
    uncounted: int
    told: int
    late: int


class AlarmsValue(msgspec.Struct, frozen=True):
    """The result of `emergency.alarms`."""

    time_ms: int
    institutions: list[OwedValue]
    unreported: int
    is_overdue: bool
    is_damaged: bool

    @property
    def overdue(self) -> int:
        """The number of overdue reviews in the whole network."""
        return sum(len(backlog.overdue) for backlog in self.institutions)


class SignerValue(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The signature of one of the two clinicians who open an emergency summary."""

    identity: Hex16
    credential: Hex16
    key: Hex32
    signature: Hex64


class OpenedValue(msgspec.Struct, frozen=True):
    """The result of `summary.open`: the envelope and the encoded log entry, signed by the institution."""

    envelope: bytes
    entry: Annotated[bytes, msgspec.Meta(max_length=2_048)]
    institution_key: Hex32
    signature: Hex64


@dataclass(frozen=True, slots=True)
class SummarySignature:
    """A clinician's signature on offline emergency access, with the licence to which the key is bound."""

    identity: bytes
    credential: bytes
    key: bytes
    signature: bytes


async def alarms(rpc: RpcClient) -> AlarmsValue:
    """Return the network's overdue emergency reviews and this node's unreported offline accesses."""
    return await rpc.ask("emergency.alarms", {}, AlarmsValue)


async def deposit_summary(rpc: RpcClient, patient: bytes, envelope: bytes) -> None:
    """Deposit an encrypted emergency summary on the first URL's node.

    Its anchor on the chain authorises this without a token.
    """
    params = {"patient": patient.hex(), "envelope": envelope}
    await rpc.ask("summary.deposit", params, dict[str, object], privileged=True)


async def open_summary(
    rpc: RpcClient, patient: bytes, reason: Reason, opened_ms: int, signatures: Sequence[SummarySignature]
) -> OpenedValue:
    """Ask the node to log offline emergency access and return the encrypted summary. Privileged."""
    signers = [
        {
            "identity": signature.identity.hex(),
            "credential": signature.credential.hex(),
            "key": signature.key.hex(),
            "signature": signature.signature.hex(),
        }
        for signature in signatures
    ]
    params = {"patient": patient.hex(), "reason": reason, "opened_ms": opened_ms, "persons": signers}
    return await rpc.ask("summary.open", params, OpenedValue, privileged=True)
