"""Grant consents, and deliver their encrypted conditions to the patient's custodians."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import NamedTuple

from consilium.client.crypto.obligations import seal_conditions
from consilium.client.crypto.sharing import CUSTODIANS_MAX
from consilium.client.custody import institutions
from consilium.client.custody.fanout import send_to_all
from consilium.client.rpc import Committed, RpcClient
from consilium.client.session import Session
from consilium.contracts.access.consent import GrantConsent, Provision, RevokeConsent
from consilium.contracts.kernel.conditions import Condition
from consilium.contracts.people.attestation import Attestation
from consilium.contracts.records import records
from consilium.contracts.registry import operation
from consilium.ledger.errors import Refused


class NewConsent(NamedTuple):
    """A consent to grant. The fields are the arguments of `consent.grant_provisions`."""

    id: bytes
    provisions: Sequence[Provision]
    conditions: Sequence[Condition] = ()
    source: bytes | None = None
    transferable: bool = False
    countersignature: Attestation | None = None


async def grant_conditional(
    session: Session,
    consents: Sequence[NewConsent],
    *,
    revoked: Sequence[bytes] = (),
    patient: bytes | None = None,
    vaults: Sequence[RpcClient] = (),
    on_undelivered: Callable[[Sequence[bytes]], None],
) -> Committed:
    """Revoke some consents and grant others in one transaction, as `consent.grant_provisions` grants one."""
    patient_id, custodians, recipient_keys = patient or session.identity, [], []
    if any(consent.conditions for consent in consents):
        custodians = await _custodians_of(session, patient_id)
        recipient_keys = await custodian_keys(session, patient_id)
        if len(recipient_keys) < CUSTODIANS_MAX:
            recipient_keys.append((await session.identity_of(patient_id)).encryption_key)
    operations = [operation("consent.revoke", RevokeConsent(consent_id)) for consent_id in revoked]
    sealed_by_id, is_stored_locally = {}, False
    for consent in consents:
        digest = None
        if consent.conditions:
            sealed, digest = seal_conditions(session.chain_id, consent.id, consent.conditions, recipient_keys)
            sealed_by_id[consent.id] = sealed
            is_stored_locally = await _store_conditions(session.rpc, sealed)
            for vault in vaults:
                await vault.put_envelopes([sealed])
        body = GrantConsent(
            consent=consent.id,
            patient=patient_id,
            provisions=list(consent.provisions),
            obligations=digest,
            source=consent.source,
            transferable=consent.transferable,
            countersignature=consent.countersignature,
        )
        operations.append(operation("consent.grant", body))
    committed = await session.submit(operations)
    unconfirmed_custodians = [
        custodian
        for consent_id, sealed in sealed_by_id.items()
        for custodian in await _deliver_conditions(
            session, consent_id, sealed, committed, custodians, vaults, is_stored_locally
        )
    ]
    if unconfirmed_custodians:
        on_undelivered(list(dict.fromkeys(unconfirmed_custodians)))
    return committed


async def _store_conditions(rpc: RpcClient, sealed_conditions: bytes) -> bool:
    """Store conditions on the session's node. Return False if the caller lacks its token, as a patient usually does."""
    try:
        await rpc.put_envelopes([sealed_conditions])
    except Refused as refusal:
        if refusal.code != "rpc.unauthorised":
            raise
        return False
    return True


async def _deliver_conditions(
    session: Session,
    consent_id: bytes,
    sealed_conditions: bytes,
    committed: Committed,
    custodians: Sequence[bytes],
    vaults: Sequence[RpcClient],
    is_stored_locally: bool,
) -> list[bytes]:
    """Send a granted consent's conditions to the patient's custodians. Return those that did not confirm them."""
    delivered_to: set[bytes] = set()

    async def send(institution: bytes, client: RpcClient) -> None:
        if client is not session.rpc or not is_stored_locally:
            await client.wait(committed.id)
            await client.ask(
                "custodian.conditions", {"consent": consent_id.hex(), "sealed": sealed_conditions}, dict
            )
        delivered_to.add(institution)

    # The consent is on the ledger by now, so no error from here on may look like a failure to grant it.
    with suppress(Refused):
        delivered_to.update((await institutions.probe(vaults)).clients)
        clients = await institutions.discover(session.rpc)
        pending_clients = {
            custodian: clients[custodian]
            for custodian in custodians
            if custodian in clients and custodian not in delivered_to
        }
        await send_to_all(pending_clients, send, lambda _: True, can_spare=lambda _: True)
    return [custodian for custodian in custodians if custodian not in delivered_to]


async def custodian_keys(session: Session, patient: bytes) -> list[bytes]:
    """Return the X25519 keys of all current custodians of the patient's compartments.

    Args:
        patient: The patient's id.

    Returns:
        One public key for each custodian. The list is empty if the patient has no compartments.
    """
    return [
        (await session.identity_of(custodian)).encryption_key
        for custodian in await _custodians_of(session, patient)
    ]


async def _custodians_of(session: Session, patient: bytes) -> list[bytes]:
    patient_state = await session.state(records.PATIENTS, patient)
    custodians: dict[bytes, None] = {}
    for compartment_id in patient_state.compartments if patient_state is not None else []:
        compartment = await session.state(records.COMPARTMENTS, compartment_id)
        epoch_key = records.epoch_bytes(compartment.epoch if compartment is not None else 0)
        epoch = await session.state(records.EPOCHS, compartment_id, epoch_key)
        custodians.update(dict.fromkeys(epoch.custodians if epoch is not None else []))
    return list(custodians)
