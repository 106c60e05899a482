"""Transfer a managed account to the patient's own device. The device generates the new keys and never reveals their
secrets.
"""

from __future__ import annotations

from contextlib import suppress
from typing import Annotated, Final

import msgspec

from consilium.client.crypto import boxes
from consilium.client.custody import institutions
from consilium.client.custody.fanout import deposit, send_to_all
from consilium.client.operations.records.records import class_map_from, current_epoch
from consilium.client.rpc import RpcClient
from consilium.client.rpc.values import Hex16, Hex32, Hex64, decode_json
from consilium.client.session import Session
from consilium.client.wallet.classes import class_commitment
from consilium.contracts.kernel.classes import CLASSES_MAX
from consilium.contracts.records import records, takeover
from consilium.ledger.errors import Refused

CUSTODIANS_MAX: Final = 16


class ClaimedCompartment(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A compartment's next epoch. `parcels` are its encrypted key shares, in the order of `custodians`."""

    compartment: Hex16
    epoch: int
    custodians: Annotated[list[Hex16], msgspec.Meta(max_length=CUSTODIANS_MAX)]
    blinding: Hex32
    commitments: Annotated[list[Hex32], msgspec.Meta(max_length=CUSTODIANS_MAX)]
    parcels: Annotated[list[bytes], msgspec.Meta(max_length=CUSTODIANS_MAX)]


class Claim(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A patient's request to claim their account: the public keys of the new wallet, with its signature over
    `takeover_digest`.
    """

    patient: Hex16
    key: Hex32
    encryption_key: Hex32
    proof: Hex64
    compartments: Annotated[list[ClaimedCompartment], msgspec.Meta(max_length=CLASSES_MAX)]


def open_claim(institution: Session, sealed: bytes) -> Claim:
    """Decrypt an account claim. It is encrypted for the institution, because its blinding values would reveal the
    sensitivity categories to staff.

    Raises Refused `sealing.*` or `codec.malformed`.
    """
    try:
        return decode_json(boxes.open_sealed(institution.wallet.encryption, sealed), Claim)
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise Refused("codec.malformed", f"this is not an account claim: {error}") from None


async def hand_over(managed: Session, claim: Claim) -> None:
    """Complete a claim with the managed wallet's session, and pass the new key shares on to the custodians.

    Raises Refused `takeover.*`, `identity.*`, `records.*`, and as `Session.submit`.
    """
    class_map = await class_map_from(managed, managed.wallet)
    epochs: list[records.BeginEpoch] = []
    commitments: list[bytes] = []
    shares_by_custodian: dict[bytes, list[bytes]] = {}
    for claimed_compartment in claim.compartments:
        compartment_id = bytes(claimed_compartment.compartment)
        if (category_code := class_map.class_of(compartment_id)) is None:
            raise Refused("records.unknown_compartment", compartment_id.hex())
        epoch_number, epoch = await current_epoch(managed, compartment_id)
        if (claimed_compartment.epoch, claimed_compartment.custodians) != (
            epoch_number + 1,
            epoch.custodians,
        ):
            raise Refused("records.bad_sharing", "the epoch or the custodians have changed since the claim")
        if (len(claimed_compartment.commitments), len(claimed_compartment.parcels)) != (
            epoch.threshold,
            len(epoch.custodians),
        ):
            raise Refused("records.bad_sharing", "the new key must keep the threshold and the custodians")
        epochs.append(
            records.BeginEpoch(
                compartment_id, list(map(bytes, claimed_compartment.commitments)), epoch.custodians
            )
        )
        commitments.append(
            class_commitment(
                managed.chain_id,
                managed.identity,
                compartment_id,
                category_code,
                bytes(claimed_compartment.blinding),
            )
        )
        for custodian, encrypted_share in zip(epoch.custodians, claimed_compartment.parcels, strict=True):
            shares_by_custodian.setdefault(custodian, []).append(encrypted_share)
    body = takeover.TakeOver(
        managed.identity,
        bytes(claim.key),
        bytes(claim.encryption_key),
        bytes(claim.proof),
        epochs,
        commitments,
    )
    committed = await managed.act("takeover.complete", body, certified=True)

    async def deliver(custodian: bytes, node: RpcClient) -> None:
        await deposit(node, shares_by_custodian[custodian], committed.id)

    # The device delivers the shares too, and repeats that at each login until it succeeds.
    with suppress(Refused):
        nodes = await institutions.discover(managed.rpc)
        reachable_nodes = {
            custodian: nodes[custodian] for custodian in shares_by_custodian if custodian in nodes
        }
        await send_to_all(reachable_nodes, deliver, bool, can_spare=lambda refusal: True)
