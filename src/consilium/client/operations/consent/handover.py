"""Hand a managed account to the patient's own device, which has made the new keys and never reveals them."""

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
    """The public keys of a patient's new wallet, with its signature over `takeover_digest`."""

    patient: Hex16
    key: Hex32
    encryption_key: Hex32
    proof: Hex64
    compartments: Annotated[list[ClaimedCompartment], msgspec.Meta(max_length=CLASSES_MAX)]


def open_claim(institution: Session, sealed: bytes) -> Claim:
    """Decrypt a claim. It is encrypted for the institution, because its blindings would reveal the categories to staff.

    Raises Refused `sealing.*` or `codec.malformed`.
    """
    try:
        return decode_json(boxes.open_sealed(institution.wallet.encryption, sealed), Claim)
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise Refused("codec.malformed", f"this is not a claim: {error}") from None


async def hand_over(managed: Session, claim: Claim) -> None:
    """Complete a claim with the managed wallet's session, and pass the new key shares on to the custodians.

    Raises Refused `takeover.*`, `identity.*`, `records.*`, and as `Session.submit`.
    """
    class_map = await class_map_from(managed, managed.wallet)
    epochs: list[records.BeginEpoch] = []
    commitments: list[bytes] = []
    parcels: dict[bytes, list[bytes]] = {}
    for one in claim.compartments:
        compartment = bytes(one.compartment)
        if (code := class_map.class_of(compartment)) is None:
            raise Refused("records.unknown_compartment", compartment.hex())
        number, epoch = await current_epoch(managed, compartment)
        if (one.epoch, one.custodians) != (number + 1, epoch.custodians):
            raise Refused("records.bad_sharing", "the epoch or the custodians have changed since the claim")
        if (len(one.commitments), len(one.parcels)) != (epoch.threshold, len(epoch.custodians)):
            raise Refused("records.bad_sharing", "the new key must keep the threshold and the custodians")
        epochs.append(records.BeginEpoch(compartment, list(map(bytes, one.commitments)), epoch.custodians))
        commitments.append(
            class_commitment(managed.chain_id, managed.identity, compartment, code, bytes(one.blinding))
        )
        for custodian, parcel in zip(epoch.custodians, one.parcels, strict=True):
            parcels.setdefault(custodian, []).append(parcel)
    body = takeover.TakeOver(
        managed.identity,
        bytes(claim.key),
        bytes(claim.encryption_key),
        bytes(claim.proof),
        epochs,
        commitments,
    )
    done = await managed.act("takeover.complete", body, certified=True)

    async def deliver(custodian: bytes, node: RpcClient) -> None:
        await deposit(node, parcels[custodian], done.id)

    # The device delivers the shares too, and repeats that at each login until it succeeds.
    with suppress(Refused):
        nodes = await institutions.discover(managed.rpc)
        reachable = {one: nodes[one] for one in parcels if one in nodes}
        await send_to_all(reachable, deliver, bool, can_spare=lambda refusal: True)
