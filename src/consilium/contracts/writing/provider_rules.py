"""The limits of protocol version 10 on treatments, and on the permits of a wallet that an institution manages.

For example, a licensing authority cannot attest a treatment, and a hospital cannot permit everybody in Ada's name.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from consilium.contracts.access import consent, representatives_consent, treatment
from consilium.contracts.kernel.compartments import COMPARTMENTS
from consilium.contracts.kernel.operation import amended
from consilium.contracts.people import choices, identity, protection
from consilium.contracts.people.attestation import institution_of
from consilium.contracts.records import records
from consilium.contracts.writing import amended as writing
from consilium.ledger.errors import Refused
from consilium.ledger.execution import OperationContext
from consilium.ledger.state import StateReader


def witnesses_of(state: StateReader, patient: bytes, attester: bytes) -> list[bytes]:
    """Return the institutions that may witness a treatment: the account's holder, and then its custodians.

    If the holder attests and is the only custodian, as in a network of two, any other provider may witness.
    """
    holder, chart = choices.holder_of(state, patient), records.PATIENTS.get(state, patient)
    witnesses = [] if holder is None else [holder]
    for compartment_id in chart.compartments if chart else ():
        compartment = COMPARTMENTS.get(state, compartment_id)
        if compartment is not None and compartment.general:
            epoch = records.EPOCHS.get(state, compartment_id, records.epoch_bytes(compartment.epoch))
            witnesses += epoch.custodians if epoch else ()
            break
    if {*witnesses} == {attester} and (rule := choices.RULE.get(state)) is not None:
        witnesses += rule.providers
    return list(dict.fromkeys(witnesses))


def permits_everybody(provisions: Iterable[consent.Provision]) -> bool:
    """Return whether any of these provisions is a permit that names no reader."""
    return any(provision.effect == consent.PERMIT and provision.actors is None for provision in provisions)


def _attest(body: treatment.AttestTreatment, context: OperationContext) -> None:
    treatment.attest(body, context)
    state, witness = context.state, body.witness
    if not choices.is_provider(state, context.sender):
        raise Refused("sharing.not_a_provider", context.sender.hex())
    if witness is None or witness.identity == body.patient:
        return
    if institution_of(state, witness.identity) not in witnesses_of(state, body.patient, context.sender):
        raise Refused("treatment.bad_witness", witness.identity.hex())


def _end(body: treatment.EndTreatment, context: OperationContext) -> None:
    """Let an account's holder end a treatment too, because it may find that a link was wrong."""
    relationship = treatment.RELATIONSHIPS.get(context.state, body.relationship)
    holder = None if relationship is None else choices.holder_of(context.state, relationship.patient)
    is_active = holder is not None and identity.manages_patients(context.state, holder)
    writing.end_treatment(body, context, holder if is_active else None)


def _grant(body: consent.GrantConsent, context: OperationContext) -> None:
    representatives_consent.grant(body, context)
    is_protected = protection.PROTECTIONS.get(context.state, body.patient) is not None
    if is_protected and permits_everybody(body.provisions):
        raise Refused("consent.reader_needed", body.patient.hex())


TREATMENT: Final = amended(writing.TREATMENT, {"treatment.attest": _attest, "treatment.end": _end})
CONSENT: Final = amended(representatives_consent.CONSENT, {"consent.grant": _grant})
