"""What a patient, or who speaks for a patient, does: grant and revoke consent, with conditions or without."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Final, Literal

import msgspec

from consilium.client.crypto.obligations import seal_conditions
from consilium.client.crypto.sharing import CUSTODIANS_MAX
from consilium.client.custody import institutions
from consilium.client.custody.fanout import hand_over
from consilium.client.operations.records.records import general_compartment
from consilium.client.rpc import Committed, RpcClient
from consilium.client.session import Session, new_id
from consilium.contracts.access import (
    consent,
    delegation,
)
from consilium.contracts.kernel.conditions import Condition
from consilium.contracts.people import identity
from consilium.contracts.people.attestation import Attestation
from consilium.contracts.records import records
from consilium.contracts.registry import operation
from consilium.ledger.codec import UINT_MAX
from consilium.ledger.errors import Refused

FOREVER: Final = UINT_MAX
"""The end of a consent that has none: it holds until it is revoked."""
EVERYTHING: Final = "everything"
"""All compartments of a patient, the sensitive ones too."""


async def grant(
    session: Session,
    grantee: bytes,
    purposes: Sequence[str],
    *,
    not_before_ms: int = 0,
    not_after_ms: int,
    compartments: Sequence[bytes] | Literal["everything"] | None = None,
    effect: consent.Effect = "permit",
    transferable: bool = False,
) -> tuple[bytes, Committed]:
    """Permit (or deny) a grantee to read for these purposes while not_before <= block time < not_after.

    Without `not_before_ms` it holds at once; `FOREVER` is an end that never comes.

    Without `compartments` it permits the general class alone, and denies all. EVERYTHING is all of them, the sensitive
    ones too. Returns the new consent's id and where it was committed. Raises Refused `records.unknown_compartment`
    where the patient has no compartments yet.
    """
    if compartments is None and effect == consent.PERMIT:
        compartments = [await _general_compartment(session)]
    provision = consent.Provision(
        depth=0,
        effect=effect,
        actors=[grantee],
        purposes=list(purposes),
        compartments=None if compartments is None or compartments == EVERYTHING else list(compartments),
        not_before=not_before_ms,
        not_after=not_after_ms,
        conditional=False,
    )
    return await grant_provisions(session, [provision], transferable=transferable)


async def grant_provisions(
    session: Session,
    provisions: Sequence[consent.Provision],
    *,
    patient: bytes | None = None,
    conditions: Sequence[Condition] = (),
    vaults: Sequence[RpcClient] = (),
    source: bytes | None = None,
    transferable: bool = False,
    countersignature: Attestation | None = None,
    identifier: bytes | None = None,
    on_undelivered: Callable[[Sequence[bytes]], None] = lambda custodians: None,
) -> tuple[bytes, Committed]:
    """Grant a consent of several provisions. `patient` is whose, where somebody else speaks.

    `conditions` are sealed to every custodian of the patient, and to the patient, and stored at the session's node and
    those of `vaults`. The patient's other custodians get them through the session's node. A custodian without them
    releases nothing on the consent; `on_undelivered` is called with the custodians that did not confirm them.
    `source` is the record with the consent as the patient signed it. Returns as `grant`.
    """
    consent_id = identifier or new_id()
    whose = patient or session.identity
    digest = None
    if conditions:
        custodians = await _custodians_of(session, whose)
        keys = await custodian_keys(session, whose)
        if len(keys) < CUSTODIANS_MAX:
            keys.append((await session.identity_of(whose)).encryption_key)
        sealed, digest = seal_conditions(session.chain_id, consent_id, conditions, keys)
        for vault in (session.rpc, *vaults):
            await vault.put_envelopes([sealed])
    body = consent.GrantConsent(
        consent=consent_id,
        patient=whose,
        provisions=list(provisions),
        obligations=digest,
        source=source,
        transferable=transferable,
        countersignature=countersignature,
    )
    done = await session.submit([operation("consent.grant", body)])
    if conditions:
        missing = await _deliver_conditions(session, consent_id, sealed, done, custodians, vaults)
        if missing:
            on_undelivered(missing)
    return consent_id, done


async def _deliver_conditions(
    session: Session,
    consent_id: bytes,
    sealed: bytes,
    done: Committed,
    custodians: Sequence[bytes],
    vaults: Sequence[RpcClient],
) -> list[bytes]:
    """Send a granted consent's conditions to the patient's custodians. Return those that did not confirm them."""
    served: set[bytes] = set()

    async def send(institution: bytes, client: RpcClient) -> None:
        if client is not session.rpc:
            await client.wait(done.id)
            await client.ask("custodian.conditions", {"consent": consent_id.hex(), "sealed": sealed}, dict)
        served.add(institution)

    # The consent is on the ledger by now, so no error from here on may look like a failure to grant it.
    with suppress(Refused):
        served.update((await institutions.probe(vaults)).clients)
        clients = await institutions.discover(session.rpc)
        to = {one: clients[one] for one in custodians if one in clients and one not in served}
        await hand_over(to, send, lambda _: True, can_spare=lambda _: True)
    return [one for one in custodians if one not in served]


async def _general_compartment(session: Session) -> bytes:
    if (await session.identity_of(session.identity)).kind != identity.PATIENT:
        raise Refused("records.not_a_patient", session.identity.hex())
    general, _, _ = await general_compartment(session, session.identity)
    return general


async def custodian_keys(session: Session, patient: bytes) -> list[bytes]:
    """The X25519 keys of everybody who keeps a compartment of the patient now."""
    return [(await session.identity_of(one)).encryption_key for one in await _custodians_of(session, patient)]


async def _custodians_of(session: Session, patient: bytes) -> list[bytes]:
    opened = await session.state(records.PATIENTS, patient)
    custodians: dict[bytes, None] = {}
    for identifier in opened.compartments if opened is not None else []:
        known = await session.state(records.COMPARTMENTS, identifier)
        number = records.epoch_bytes(known.epoch if known is not None else 0)
        epoch = await session.state(records.EPOCHS, identifier, number)
        custodians.update(dict.fromkeys(epoch.custodians if epoch is not None else []))
    return list(custodians)


async def revoke(session: Session, identifier: bytes) -> Committed:
    """Revoke a consent: from that block on nothing is decided, and nothing released, on its ground."""
    return await session.submit([operation("consent.revoke", consent.RevokeConsent(identifier))])


async def pass_on(
    session: Session,
    parent: bytes,
    actor: bytes,
    purposes: Sequence[str],
    *,
    not_before_ms: int,
    not_after_ms: int,
    compartments: Sequence[bytes] | None = None,
) -> tuple[bytes, Committed]:
    """Let another read on the ground of a transferable consent to this session's identity: once, never more than it.

    Without `compartments` it is about those of the consent. Returns the new consent's id (16 bytes).
    """
    known = await session.state(consent.CONSENTS, parent) if compartments is None else None
    if known is not None:
        compartments = known.provisions[0].compartments
    identifier = new_id()
    body = delegation.PassOn(
        consent=identifier,
        parent=parent,
        actor=actor,
        purposes=list(purposes),
        compartments=None if compartments is None else list(compartments),
        not_before=not_before_ms,
        not_after=not_after_ms,
    )
    try:
        return identifier, await session.act("delegation.pass_on", body)
    except Refused as refusal:
        if refusal.code != "delegation.wider" or compartments is not None or known is not None:
            raise
    # The consent was so new that no header had certified it. The block with the refusal did.
    known = await session.state(consent.CONSENTS, parent)
    if known is None:
        raise Refused("consent.unknown", parent.hex())
    body = msgspec.structs.replace(body, compartments=known.provisions[0].compartments)
    return identifier, await session.act("delegation.pass_on", body)
