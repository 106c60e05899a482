"""Grant, revoke and delegate consents, as a patient or the patient's representative."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import Final, Literal, cast

import msgspec

from consilium.client.crypto.envelope import HeaderFields
from consilium.client.operations.consent import conditional_consents
from consilium.client.operations.consent.conditional_consents import (
    NewConsent,
    custodian_keys as custodian_keys,
)
from consilium.client.operations.consent.withholding_conditions import (
    WITHHELD_PURPOSES as WITHHELD_PURPOSES,
    is_withholding as is_withholding,
    lasting_name,
    naming,
)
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
"""The end time of a consent that lasts until it is revoked."""
EVERYTHING: Final = "everything"
"""Selects all of a patient's compartments, including the sensitive ones."""


async def grant(
    session: Session,
    grantee: bytes,
    purposes: Sequence[str] | None = None,
    *,
    not_before_ms: int = 0,
    not_after_ms: int,
    compartments: Sequence[bytes] | Literal["everything"] | None = None,
    effect: consent.Effect = "permit",
    transferable: bool = False,
) -> tuple[bytes, Committed]:
    """Grant a consent that permits or denies one grantee access to the session's patient's records.

    Args:
        session: The patient's session.
        grantee: The id of the identity or team that the consent concerns.
        purposes: The purpose of use codes. A permit needs at least one. With None, a denial covers every purpose.
        not_before_ms: The inclusive start in block time. The default is immediately.
        not_after_ms: The exclusive end in block time, or `FOREVER`.
        compartments: The compartments, or EVERYTHING. By default a permit covers only the general category and a
            denial covers all.
        effect: `permit` or `deny`.
        transferable: Whether the grantee may delegate the consent with `pass_on`.

    Returns:
        The consent's id and the committed transaction.

    Raises:
        Refused: `records.unknown_compartment` if the patient has no compartments yet, and as `Session.submit`.
    """
    if compartments is None and effect == consent.PERMIT:
        compartments = [await _general_compartment(session)]
    provision = consent.Provision(
        depth=0,
        effect=effect,
        actors=[grantee],
        purposes=None if purposes is None else list(purposes),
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
    """Grant a consent with several provisions and optional encrypted conditions.

    A custodian that lacks the conditions releases nothing under the consent.

    Args:
        session: The session of the patient or a representative.
        provisions: The consent's provisions.
        patient: The patient, if a representative grants the consent.
        conditions: Record-level conditions. They are encrypted to the patient and custodians, and delivered through
            the session's node.
        vaults: Additional nodes that store the conditions.
        source: The id of the record that holds the signed consent form.
        transferable: Whether the grantee may delegate the consent.
        countersignature: A second party's signature, if one is required.
        identifier: The consent's id. The default is a random one.
        on_undelivered: Called with the custodians that did not confirm the conditions.

    Returns:
        The consent's id and the committed transaction.

    Raises:
        Refused: `consent.*`, and as `Session.submit`.
    """
    new_consent = NewConsent(
        identifier or new_id(), provisions, conditions, source, transferable, countersignature
    )
    committed = await conditional_consents.grant_conditional(
        session, [new_consent], patient=patient, vaults=vaults, on_undelivered=on_undelivered
    )
    return new_consent.id, committed


async def withhold(session: Session, record: bytes, header: HeaderFields) -> tuple[bytes, Committed]:
    """Withhold one of the patient's records, with its versions and parts, from other institutions.

    Alerts then miss the record. Its author, the patient, her representatives and emergency access can still read it.
    Revoke the returned consent to share the record again. If she withholds more than 14 times, or the record has
    hundreds of parts, other denials also cover it, and only `withholding.plan_sharing` undoes the choice.

    Args:
        session: The patient's session.
        record: The record's id.
        header: The record's decrypted header.

    Returns:
        The denial's id and the committed transaction.

    Raises:
        Refused: `erasure.unknown_record` if the record is unknown or has no name, and as `grant_provisions`.
            `consent.parts_unread` means that the record is withheld, but that some of its parts may not be.
    """
    from consilium.client.operations.withholding import withholding

    anchored_record = await session.state(records.RECORDS, record)
    if anchored_record is None or not (name := lasting_name(header)):
        raise Refused(
            "erasure.unknown_record", f"record {record.hex()} is unknown, or has neither a URL nor an id"
        )
    plan = await withholding.plan_records(session, [record])
    conditions = [*plan.conditions, *naming([(anchored_record.author, name)])]
    (consent_id, *_), committed = await withholding.apply(session, replace(plan, conditions=conditions))
    if unread_count := len(plan.unread):
        raise Refused(
            "consent.parts_unread",
            f"consent {consent_id.hex()} withholds the record, but {unread_count} records could not be checked",
        )
    return consent_id, cast(Committed, committed)  # A plan with conditions is always submitted.


async def _general_compartment(session: Session) -> bytes:
    if (await session.identity_of(session.identity)).kind != identity.PATIENT:
        raise Refused("records.not_a_patient", session.identity.hex())
    compartment_id, _, _ = await general_compartment(session, session.identity)
    return compartment_id


async def revoke(session: Session, identifier: bytes) -> Committed:
    """Revoke a consent. From that block on, it supports no access decisions or releases.

    Args:
        identifier: The consent's id.

    Returns:
        The committed transaction.

    Raises:
        Refused: `consent.unknown`, `consent.already_revoked`, `consent.not_the_patient`, and as `Session.submit`.
    """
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
    """Delegate a transferable consent that the session's identity holds. Delegation is one level deep and cannot widen
    access.

    Args:
        parent: The id of the transferable consent.
        actor: The id of the new grantee.
        purposes: The purpose of use codes to delegate.
        not_before_ms: The start time, in milliseconds since 1970.
        not_after_ms: The expiry time, in milliseconds since 1970.
        compartments: The compartments to delegate. The default is those of the parent.

    Returns:
        The new consent's id and the committed transaction.

    Raises:
        Refused: `delegation.wider`, `consent.unknown`, and as `Session.act`.
    """
    parent_consent = await session.state(consent.CONSENTS, parent) if compartments is None else None
    if parent_consent is not None:
        compartments = parent_consent.provisions[0].compartments
    consent_id = new_id()
    body = delegation.PassOn(
        consent=consent_id,
        parent=parent,
        actor=actor,
        purposes=list(purposes),
        compartments=None if compartments is None else list(compartments),
        not_before=not_before_ms,
        not_after=not_after_ms,
    )
    try:
        return consent_id, await session.act("delegation.pass_on", body)
    except Refused as refusal:
        if refusal.code != "delegation.wider" or compartments is not None or parent_consent is not None:
            raise
    # The parent consent was not yet certified. The block that rejected the operation has certified it.
    parent_consent = await session.state(consent.CONSENTS, parent)
    if parent_consent is None:
        raise Refused("consent.unknown", parent.hex())
    body = msgspec.structs.replace(body, compartments=parent_consent.provisions[0].compartments)
    return consent_id, await session.act("delegation.pass_on", body)
