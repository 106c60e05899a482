"""The operations of sharing: the members' vote on the default, and a patient's choice (`people.choices`).

For example, Mirela agrees at North's desk. North sends `sharing.choose` for her account there, and Harbour then sends
`sharing.copy` for its own account of hers. Available from protocol version 10. docs/adr/0247 gives the reasons.
"""

from __future__ import annotations

from typing import Annotated, Final

import msgspec

from consilium.contracts.access import treatment
from consilium.contracts.kernel import fields
from consilium.contracts.kernel.operation import Contract, OperationSpec, Quota, Rank
from consilium.contracts.network import ballot, governance
from consilium.contracts.people import choices, preferences, protection, representation
from consilium.contracts.people.attestation import Attestation, require_other_institution
from consilium.contracts.people.choices import (
    AGREED,
    CHOICES,
    CHOSEN,
    REFUSED,
    ChangeSharing,
    Choice,
    Choices,
)
from consilium.contracts.records import tombstones
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.ledger.execution import OperationContext
from consilium.ledger.weight import Weight


class ProposeSharing(codec.Wire, frozen=True):
    """`sharing.propose`: an institution that runs a validator proposes, and thereby approves, a default and providers.

    The others vote as on any proposal.
    """

    proposal: fields.Id
    change: Annotated[ChangeSharing, fields.BALLOT]


class Choose(codec.Wire, frozen=True):
    """`sharing.choose`: records a patient's choice. The patient, a guardian or the account's holder sends it, and a
    provider that treats her may send a refusal.

    `chosen_ms` is when she decided, and a later time counts as the block's. A choice never replaces a newer one.
    `ends_permits` ends the permits that she had granted by then. A second provider's `countersignature` lets an
    agreement lift a refusal that another has recorded, and then `chosen_ms` must not be later than the block's time.
    Repeating the newest `form` with the same decision changes nothing.
    """

    patient: fields.Patient
    form: fields.Id
    decision: Annotated[choices.Decision, fields.FLAG]
    chosen_ms: fields.Instant
    is_imported: Annotated[bool, fields.CLOSED] = False
    ends_permits: Annotated[bool, fields.FLAG] = False
    countersignature: Annotated[Attestation | None, fields.SECOND] = None


class CopyChoice(codec.Wire, frozen=True):
    """`sharing.copy`: an account's holder applies the choice that the patient made for another account, or removes it.

    The operation does not name that account. A copy lifts this account's own refusal only if the holder alone has
    recorded that refusal, and the copy is newer.
    """

    patient: fields.Patient
    choice: Annotated[Choice | None, fields.PARTS]


def _found(body: ChangeSharing, context: OperationContext) -> None:
    if choices.RULE.get(context.state) is not None:
        raise Refused("genesis.malformed", "it states the default for sharing twice")
    governance.check_providers(body, context)
    choices.RULE.put(context.state, body)


def _propose(body: ProposeSharing, context: OperationContext) -> ballot.VoteCounted:
    return governance.propose(body.proposal, body.change, context)


def _choose(body: Choose, context: OperationContext) -> None:
    _require_account(body.patient, context)
    method, entry = _method_of(body, context), choices.choices_of(context.state, body.patient)
    if entry.own is not None and (entry.own.form, entry.own.decision) == (body.form, body.decision):
        return
    chosen_ms = min(body.chosen_ms, context.time_ms)
    ends_permits = body.ends_permits and body.decision == REFUSED
    choice = Choice(
        body.decision,
        method,
        context.sender if method in ("desk", "import") else None,
        chosen_ms,
        max(entry.permits_ended_ms, chosen_ms if ends_permits else 0),
        body.form,
        _witness_of(body, context),
    )
    if any(earlier is not None and _is_outdated(choice, earlier) for earlier in (entry.own, entry.copied)):
        raise Refused("sharing.outdated", body.patient.hex())
    for refusal in entry.refusals:
        choice = _after_refusal(choice, refusal)
    if choice.decision == AGREED and preferences.preferences_of(context.state, body.patient).opt_out:
        raise Refused("sharing.refusal_stands", "the patient has set the preference `opt_out`")
    _store(body.patient, Choices(choice), context)


def _is_outdated(choice: Choice, earlier: Choice) -> bool:
    """Return whether a stored choice is newer. A refusal wins over an agreement of the same time."""
    return (choice.chosen_ms, choice.decision == REFUSED) < (earlier.chosen_ms, earlier.decision == REFUSED)


def _after_refusal(choice: Choice, refusal: Choice) -> Choice:
    """Return the choice that follows a refusal. Raises Refused `sharing.refusal_stands`."""
    if choice.decision == REFUSED:
        return _repeated_refusal(choice, refusal)
    if not choices.may_lift(choice, refusal):
        recorders = [provider.hex() for provider in (refusal.recorded_by, refusal.witness) if provider]
        recorder = "the patient or a guardian" if refusal.recorded_by is None else " and ".join(recorders)
        raise Refused("sharing.refusal_stands", f"{recorder} recorded it")
    return choice


def _repeated_refusal(new: Choice, earlier: Choice) -> Choice:
    """Return a refusal that is as hard to lift as both of these.

    Otherwise a provider could repeat another's refusal, or record one in advance, and then lift both as its own.
    """
    if new.method == "key" or (new.recorded_by is None and earlier.method != "key"):
        return new
    if earlier.recorded_by is None:
        return msgspec.structs.replace(new, method=earlier.method, recorded_by=None, witness=new.recorded_by)
    other_recorder = earlier.witness if earlier.recorded_by == new.recorded_by else earlier.recorded_by
    method = "desk" if earlier.method == "desk" else new.method
    return msgspec.structs.replace(new, method=method, witness=other_recorder or new.witness)


def _method_of(body: Choose, context: OperationContext) -> choices.Method:
    """Return how the sender makes the choice. Raises Refused `sharing.not_allowed`."""
    state, sender, patient = context.state, context.sender, body.patient
    capacity = representation.speaks_as(context, patient)
    has_own_key = protection.PROTECTIONS.get(state, sender) is None
    if capacity == representation.PATIENT and has_own_key:
        return "key"
    if choices.is_provider(state, sender):
        treats_patient = any(
            context.time_ms < relationship.not_after
            for _, relationship in treatment.relationships_between(state, patient, sender)
        )
        if sender == choices.holder_of(state, patient) or (treats_patient and body.decision == REFUSED):
            return "import" if body.is_imported else "desk"
    if capacity == representation.GUARDIAN and has_own_key:
        return "guardian"
    raise Refused("sharing.not_allowed", patient.hex())


def _witness_of(body: Choose, context: OperationContext) -> bytes | None:
    if body.countersignature is None:
        return None
    if body.chosen_ms > context.time_ms:  # Otherwise the same signature could lift her next refusal too.
        raise Refused("sharing.not_allowed", "a countersigned choice cannot have a time in the future")
    unsigned_body = msgspec.structs.replace(body, countersignature=None)
    witness = require_other_institution(
        body.countersignature, "sharing.choose", unsigned_body, (context.sender,), context
    )
    if not choices.is_provider(context.state, witness):
        raise Refused("sharing.not_a_provider", witness.hex())
    return witness


def _copy(body: CopyChoice, context: OperationContext) -> None:
    state, sender, copy = context.state, context.sender, body.choice
    _require_account(body.patient, context)
    if sender != choices.holder_of(state, body.patient) or not choices.is_provider(state, sender):
        raise Refused("sharing.not_allowed", body.patient.hex())
    entry = choices.choices_of(state, body.patient)
    if copy is not None:
        copy = msgspec.structs.replace(
            copy,
            chosen_ms=min(copy.chosen_ms, context.time_ms),
            permits_ended_ms=min(copy.permits_ended_ms, context.time_ms),
        )
        if entry.own is not None and (entry.own.decision, copy.decision) == (REFUSED, AGREED):
            _require_copy_may_lift(copy, entry.own, sender)
    if copy != entry.copied:
        _store(body.patient, Choices(entry.own, copy), context)


def _require_copy_may_lift(copy: Choice, refusal: Choice, holder: bytes) -> None:
    """Treat a copied agreement as the holder's own, because the ledger cannot check the recorders that it names."""
    if (refusal.recorded_by, refusal.witness) != (holder, None):
        raise Refused("sharing.refusal_stands", "this account has a refusal of its own")
    if _is_outdated(copy, refusal):
        raise Refused("sharing.outdated", "this account has a newer refusal")


def _require_account(patient: bytes, context: OperationContext) -> None:
    representation.require_patient(context.state, patient)
    if tombstones.patient_erased(context.state, patient):
        raise Refused("erasure.erased", patient.hex())


def _store(patient: bytes, entry: Choices, context: OperationContext) -> None:
    CHOICES.put(context.state, entry, patient)
    CHOSEN.emit(context, list(dict.fromkeys((patient, context.sender))), entry)


CONTRACT: Final = Contract(
    name="sharing",
    operations=(
        OperationSpec("sharing.found", ChangeSharing, _found, founding=True),
        governance.proposal_operation("sharing.propose", ProposeSharing, _propose),
        OperationSpec(
            "sharing.choose",
            Choose,
            _choose,
            rank=Rank.TAKES_RIGHTS,
            weight=Weight(fixed=400, each=5),
            quota=Quota.NEVER_REFUSED,
        ),
        OperationSpec("sharing.copy", CopyChoice, _copy, rank=Rank.TAKES_RIGHTS, quota=Quota.NEVER_REFUSED),
    ),
    slots=(choices.RULE, CHOICES),
    events=(choices.RULE_CHANGED, CHOSEN),
)
