"""Delegation: a grantee passes a consent on, one level deep, with no wider scope and no longer term.

The actor of a transferable consent can let another party read, such as a specialist or laboratory. The new consent
is a subset in purposes, compartments and time, inherits the encrypted conditions, and ends with its parent. It
cannot be delegated again. A session key cannot delegate, because the access would outlast the session.
"""

from __future__ import annotations

from typing import Annotated, Final

from consilium.contracts.access import consent
from consilium.contracts.access.consent import (
    CompartmentIds,
    Consent,
    Provision,
    Purposes,
)
from consilium.contracts.kernel import fields
from consilium.contracts.kernel.operation import (
    Contract,
    EventKind,
    OperationSpec,
)
from consilium.contracts.kernel.purposes import covers
from consilium.contracts.people import (
    identity,
    representation,
    vital_status,
)
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.ledger.execution import OperationContext


class PassOn(codec.Wire, frozen=True):
    """`delegation.pass_on`: delegates `parent`, a transferable consent with a single permit, sent by one of its
    actors. The new consent ends with `parent`, and allows nothing while the delegator is suspended.
    """

    consent: fields.Id
    parent: fields.Id
    actor: fields.Who
    purposes: Annotated[Purposes, fields.PURPOSE]
    compartments: Annotated[CompartmentIds | None, fields.SCOPE]
    not_before: fields.Instant
    not_after: fields.Instant


PASSED_ON: Final = EventKind("delegation.passed_on", PassOn)


def _pass_on(body: PassOn, context: OperationContext) -> None:
    state = context.state
    parent = consent.CONSENTS.get(state, body.parent)
    if parent is None:
        raise Refused("consent.unknown", body.parent.hex())
    representation.require_patient(state, parent.patient)
    vital_status.require_living(context, parent.patient)
    root_provision = _root_of(parent, body.parent, context)
    if root_provision.actors is None or context.sender not in root_provision.actors:
        raise Refused("delegation.not_the_grantee", body.parent.hex())
    identity.require_lasting_key(context)
    provision = Provision(
        depth=0,
        effect="permit",
        actors=[body.actor],
        purposes=body.purposes,
        compartments=body.compartments,
        not_before=body.not_before,
        not_after=body.not_after,
        conditional=root_provision.conditional,
    )
    consent.check_provisions([provision], parent.patient, context)
    _require_within(root_provision, provision)
    delegated_consent = Consent(
        patient=parent.patient,
        provisions=[provision],
        obligations=parent.obligations,
        source=None,
        transferable=False,
        granted_by=context.sender,
        generation=parent.generation,
        parent=body.parent,
        granted_ms=context.time_ms,
        revoked_ms=None,
    )
    consent.keep(body.consent, delegated_consent, context)
    PASSED_ON.emit(context, consent.subjects_of(delegated_consent), body)


def _root_of(parent: Consent, parent_id: bytes, context: OperationContext) -> Provision:
    """Return the single provision of a consent that can be delegated. A consent with exceptions cannot be."""
    if parent.parent is not None:
        raise Refused("delegation.too_deep", parent_id.hex())
    if not parent.transferable or len(parent.provisions) != 1 or parent.provisions[0].effect != "permit":
        raise Refused("delegation.not_transferable", parent_id.hex())
    if not consent.permits_still(context.state, parent, context.time_ms):
        raise Refused("delegation.parent_ended", parent_id.hex())
    return parent.provisions[0]


def _require_within(root_provision: Provision, delegated_provision: Provision) -> None:
    for purpose in delegated_provision.purposes or []:
        if not any(covers(parent_purpose, purpose) for parent_purpose in root_provision.purposes or []):
            raise Refused("delegation.wider", purpose)
    if root_provision.compartments is not None:
        is_wider = delegated_provision.compartments is None or [
            compartment_id
            for compartment_id in delegated_provision.compartments
            if compartment_id not in root_provision.compartments
        ]
        if is_wider:
            raise Refused("delegation.wider", "compartments")
    if (
        delegated_provision.not_before < root_provision.not_before
        or delegated_provision.not_after > root_provision.not_after
    ):
        raise Refused(
            "delegation.longer",
            f"the original consent runs from {root_provision.not_before} to {root_provision.not_after} ms",
        )


CONTRACT: Final = Contract(
    name="delegation",
    operations=(OperationSpec("delegation.pass_on", PassOn, _pass_on),),
    events=(PASSED_ON,),
)
