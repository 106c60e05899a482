"""Version 2 of the trials contract, under which a site cannot take over a participant's key unopposed.

Suppose that a site reports Ada's code as lost, and submits a consent with a new key. That consent and key count only
after the network's waiting period for account recoveries. Until then her old key can veto them, and either key can
withdraw her from the trial. She may not notice in time, so her old key can still withdraw her afterwards.

The site generates her first key and could keep a copy, so she can also replace her key herself.

Contracts have no timers, so the next operation on the participant stores a replacement whose waiting period has
ended. Clients apply `as_of` to see the same result earlier.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from typing import Annotated, Any, Final

import msgspec

from consilium.applications.trials import contract
from consilium.applications.trials.contract import participants, randomisation
from consilium.applications.trials.contract.documents import require_form
from consilium.applications.trials.contract.participants import (
    PARTICIPANTS,
    Consent,
    Leave,
    Participant,
    Participation,
)
from consilium.applications.trials.contract.trial import (
    TAKEN,
    UNKNOWN,
    Number,
    Told,
    require_open,
    require_sender,
)
from consilium.contracts.api import (
    ID_BYTES,
    KEY_BYTES,
    CarriedAct,
    EventKind,
    OperationSpec,
    Quota,
    Rank,
    Refusal,
    application_slot,
    carried,
    fields,
    settings,
)
from consilium.ledger.api import OperationContext, Refused, codec


class Veto(codec.Wire, frozen=True):
    """`trials.veto`: a participant's current key cancels its replacement by `key`. Any member can relay it."""

    participant: Participation
    key: fields.SigningKey
    act: Annotated[CarriedAct, fields.PROOF]


class ReplaceCode(codec.Wire, frozen=True):
    """`trials.replace_code`: a participant's current key is replaced by `key` immediately, at their own request.

    This cancels a replacement that the site has started. Any member can relay it.
    """

    participant: Participation
    key: fields.SigningKey
    act: Annotated[CarriedAct, fields.PROOF]


class LeaveWithOldCode(codec.Wire, frozen=True):
    """`trials.leave_with_old_code`: a participant withdraws with a `key` that has been replaced.

    Any member can relay it.
    """

    participant: Participation
    key: fields.SigningKey
    act: Annotated[CarriedAct, fields.PROOF]


class OldKey(codec.Wire, frozen=True):
    """A replaced key, which can only withdraw its participant."""

    replaced_ms: fields.Time


class KeyReplacement(codec.Wire, frozen=True):
    """A participant's new key and the consent form that it signed, which both count from `ready_ms` on."""

    key: fields.SigningKey
    form: Number
    ready_ms: fields.Instant


NO_REPLACEMENT: Final = Refusal(
    "trials.no_replacement",
    "No new code is waiting to replace the participant's code.",
    "Run `consilium trials mine`. If the site has replaced your code without your request, tell the ethics "
    "committee.",
)

REPLACEMENTS: Final = application_slot("trials", "replacements", (ID_BYTES,), KeyReplacement, 64)
OLD_KEYS: Final = application_slot("trials", "old_keys", (ID_BYTES, KEY_BYTES), OldKey, 16)
"""The replaced keys, keyed by participant and key. Further replacements cannot push one out."""
REPLACED: Final = EventKind("trials.replaced", Told)
REPLACING: Final = EventKind("trials.replacing", Told)
VETOED: Final = EventKind("trials.vetoed", Told)


def as_of(participant: Participant, replacement: KeyReplacement | None, time_ms: int) -> Participant:
    """Return the participant with the new key and its consent, if their waiting period has ended at `time_ms`."""
    if replacement is None or time_ms < replacement.ready_ms:
        return participant
    return msgspec.structs.replace(
        participant, key=replacement.key, form=max(participant.form, replacement.form)
    )


def _complete_if_ready(participant_id: bytes, context: OperationContext) -> KeyReplacement | None:
    """Store the participant's replacement if its waiting period has ended. Return it if it is still waiting."""
    state = context.state
    replacement = REPLACEMENTS.get(state, participant_id)
    if replacement is None or context.time_ms < replacement.ready_ms:
        return replacement
    participant = participants.require_participant(state, participant_id)
    OLD_KEYS.put(state, OldKey(replacement.ready_ms), participant_id, participant.key)
    participant = as_of(participant, replacement, context.time_ms)
    PARTICIPANTS.put(state, participant, participant_id)
    state.delete(REPLACEMENTS.key(participant_id))
    _emit(participants.CONSENTED, participant_id, participant, replacement.form, context)
    return None


def _require_not_taken(key: bytes, participant_id: bytes, context: OperationContext) -> None:
    """Raise `trials.taken` if the key is or was another participant's, because clients find a participant by key."""
    key_id = participants.participant_of(key)
    key_owner = participants.SPEAKERS.get(context.state, key_id)
    if (key_owner is not None and key_owner.participant != participant_id) or (
        key_id != participant_id and PARTICIPANTS.get(context.state, key_id) is not None
    ):
        raise TAKEN("the key belongs to another participant")


def _consent(body: Consent, context: OperationContext) -> None:
    state, replacement = context.state, _complete_if_ready(body.participant, context)
    participant = PARTICIPANTS.get(state, body.participant)
    if participant is None or participant.key != body.key:
        _require_not_taken(body.key, body.participant, context)
    if participant is None or participant.key == body.key:
        participants.consent(body, context)
        return
    require_form(require_open(context, body.trial), body.form, context.time_ms)
    if (participant.trial, participant.site) != (body.trial, body.site):
        raise UNKNOWN("the participant belongs to another site")
    if participant.state == "left":
        raise participants.LEFT(f"at {participant.since_ms} ms")
    if replacement is not None and replacement.key == body.key:
        ready_ms = replacement.ready_ms
    else:
        require_sender(context, participant.site, "site")
        ready_ms = context.time_ms + settings.veto_period_ms(state)
    signed_body = msgspec.structs.replace(body, act=None)
    carried.require(body.act, "trials.consent", signed_body, body.key, context, once=True)
    new_key_id = participants.participant_of(body.key)
    participants.SPEAKERS.put(state, participants.Tagged(body.participant), new_key_id)
    REPLACEMENTS.put(state, KeyReplacement(body.key, body.form, ready_ms), body.participant)
    _emit(REPLACING, body.participant, participant, body.form, context)


def _veto(body: Veto, context: OperationContext) -> None:
    replacement = _complete_if_ready(body.participant, context)
    participant = participants.require_participant(context.state, body.participant)
    if replacement is None or replacement.key != body.key:
        raise NO_REPLACEMENT(body.participant.hex())
    signed_body = msgspec.structs.replace(body, act=None)
    carried.require(body.act, "trials.veto", signed_body, participant.key, context, once=True)
    context.state.delete(REPLACEMENTS.key(body.participant))
    _emit(VETOED, body.participant, participant, replacement.form, context)


def _replace_code(body: ReplaceCode, context: OperationContext) -> None:
    state, replacement = context.state, _complete_if_ready(body.participant, context)
    participant = participants.require_participant(state, body.participant)
    signed_body = msgspec.structs.replace(body, act=None)
    carried.require(body.act, "trials.replace_code", signed_body, participant.key, context, once=True)
    _require_not_taken(body.key, body.participant, context)
    if replacement is not None:
        state.delete(REPLACEMENTS.key(body.participant))
        _emit(VETOED, body.participant, participant, replacement.form, context)
    new_key_id = participants.participant_of(body.key)
    participants.SPEAKERS.put(state, participants.Tagged(body.participant), new_key_id)
    OLD_KEYS.put(state, OldKey(context.time_ms), body.participant, participant.key)
    PARTICIPANTS.put(state, msgspec.structs.replace(participant, key=body.key), body.participant)
    _emit(REPLACED, body.participant, participant, participant.form, context)


def _leave_with_old_code(body: LeaveWithOldCode, context: OperationContext) -> None:
    replacement = _complete_if_ready(body.participant, context)
    participant = participants.require_participant(context.state, body.participant)
    if OLD_KEYS.get(context.state, body.participant, body.key) is None:
        raise Refused("carried.bad_signature", "the key is not one of the participant's old keys")
    signed_body = msgspec.structs.replace(body, act=None)
    carried.require(body.act, "trials.leave_with_old_code", signed_body, body.key, context, once=False)
    participants.withdraw(body.participant, participant, context)
    if replacement is not None:
        context.state.delete(REPLACEMENTS.key(body.participant))


def _leave(body: Leave, context: OperationContext) -> None:
    replacement = _complete_if_ready(body.participant, context)
    if replacement is not None and _is_signed_by(body, replacement.key, context):
        # The new key gains nothing by this, because the site that submitted it can discharge the participant too.
        participant = participants.require_participant(context.state, body.participant)
        participants.withdraw(body.participant, participant, context)
        return
    participants.leave(body, context)
    if replacement is not None:
        context.state.delete(REPLACEMENTS.key(body.participant))


def _is_signed_by(body: Leave, key: bytes, context: OperationContext) -> bool:
    try:
        carried.require(
            body.act, "trials.leave", msgspec.structs.replace(body, act=None), key, context, once=False
        )
    except Refused:
        return False
    return True


def _enrol(body: participants.Enrol, context: OperationContext) -> None:
    _complete_if_ready(body.participant, context)
    participants.enrol(body, context)


def _randomise(body: randomisation.Randomise, context: OperationContext) -> None:
    _complete_if_ready(body.participant, context)
    randomisation.randomise(body, context)


def _emit(
    kind: EventKind, participant_id: bytes, participant: Participant, form: int, context: OperationContext
) -> None:
    kind.emit(context, [participant_id, participant.trial, participant.site], Told(participant.trial, form))


_HANDLERS: Final[dict[str, Callable[[Any, OperationContext], None]]] = {
    "trials.consent": _consent,
    "trials.enrol": _enrol,
    "trials.leave": _leave,
    "trials.randomise": _randomise,
}

CONTRACT: Final = replace(
    contract.CONTRACT,
    version=2,
    operations=(
        *(
            replace(spec, handler=_HANDLERS.get(spec.name, spec.handler))
            for spec in contract.CONTRACT.operations
        ),
        OperationSpec(
            "trials.veto", Veto, _veto, rank=Rank.TAKES_RIGHTS, quota=Quota.NEVER_REFUSED, from_home=True
        ),
        OperationSpec("trials.replace_code", ReplaceCode, _replace_code, from_home=True),
        OperationSpec(
            "trials.leave_with_old_code",
            LeaveWithOldCode,
            _leave_with_old_code,
            rank=Rank.TAKES_RIGHTS,
            quota=Quota.NEVER_REFUSED,
            from_home=True,
        ),
    ),
    slots=(*contract.CONTRACT.slots, OLD_KEYS, REPLACEMENTS),
    events=(*contract.CONTRACT.events, REPLACED, REPLACING, VETOED),
    refusals=(*contract.CONTRACT.refusals, NO_REPLACEMENT),
)
