"""Trial participants. Each is a one-time key with which they, or a parent, consent and can withdraw at any time.

Only the site knows whose key it is. The tag of a national identifier is random, and only the database of the
enrolling site links the two. A participant who comes of age consents in the site's own log, so
that no date on the ledger reveals a birthday.
"""

from __future__ import annotations

from typing import Annotated, Final, Literal

import msgspec

from consilium.applications.trials.contract.documents import NOT_APPROVED, in_force, lapsed, require_form
from consilium.applications.trials.contract.trial import (
    COURSES,
    TAKEN,
    UNKNOWN,
    Counted,
    Course,
    Number,
    Site,
    Told,
    progress_of,
    require_open,
    require_sender,
    site_of,
    trial_of,
)
from consilium.contracts.api import (
    ID_BYTES,
    KEY_BYTES,
    CarriedAct,
    EventKind,
    LetterKind,
    Refusal,
    application_slot,
    carried,
    fields,
)
from consilium.ledger.api import OperationContext, StateReader, Tag, codec

_PARTICIPANT: Final = Tag("consilium/trials/participant/1")

NUMBER_TAG: Final = fields.Derived(
    "a random tag that the site links to a national identifier off the chain, to prevent duplicate enrolment",
    "erasable",
)
PARTICIPATION: Final = fields.Impersonal(
    "a pseudorandom id for this trial only, which links to nothing else about the person"
)
STRATUM_PLACE: Final = fields.Why(
    "a position in the committed allocation list, which shows that it was not chosen"
)

NumberTag = Annotated[codec.Bytes32, NUMBER_TAG]
Participation = Annotated[codec.Bytes16, PARTICIPATION]


class Consent(codec.Wire, frozen=True):
    """`trials.consent`: a participant or their representative consents to one version of the form.

    The site submits the first consent, and any member can relay a later one. Only the site can submit one with a
    new `key`, for a participant who lost their code or has come of age. From version 2, that consent and key count
    only after a waiting period, in which the old key can veto them.
    """

    trial: fields.Id
    participant: Participation
    site: fields.Who
    form: Number
    key: fields.SigningKey
    act: Annotated[CarriedAct, fields.PROOF]


class Enrol(codec.Wire, frozen=True):
    """`trials.enrol`: the site enrols a participant who signed the current form, under an approved protocol.

    `tag` is the tag of their national identifier.
    """

    participant: Participation
    protocol: Number
    tag: NumberTag | None


class Leave(codec.Wire, frozen=True):
    """`trials.leave`: a participant withdraws, at any time and without a reason. Any member can relay it."""

    participant: Participation
    act: Annotated[CarriedAct, fields.PROOF]


class Discharge(codec.Wire, frozen=True):
    """`trials.discharge`: the site withdraws a participant who has not withdrawn themselves."""

    participant: Participation


class Participant(codec.Wire, frozen=True):
    """One person in one trial.

    `stratum` and `place` locate their arm in the allocation list. `sealed` is the digest of their allocation,
    encrypted for the `dispenser` and the emergency service (`desk`).
    """

    trial: fields.Id
    site: fields.Who
    key: fields.SigningKey
    form: Number
    state: Annotated[Literal["consented", "enrolled", "left"], fields.CLOSED]
    since_ms: fields.Time
    stratum: Annotated[Counted, STRATUM_PLACE] | None = None
    place: Annotated[Counted, STRATUM_PLACE] | None = None
    dispenser: fields.Who | None = None
    desk: fields.Who | None = None
    sealed: fields.Letter | None = None


class Tagged(codec.Wire, frozen=True):
    """The participant that an identifier's tag, or a replacement key, belongs to."""

    participant: Participation


ENROLLED_ALREADY: Final = Refusal(
    "trials.enrolled_already",
    "This person is or was enrolled in the trial, possibly at another site.",
    "A person can be enrolled only once. Ask them about it; the sponsor has the list of sites.",
)
LEFT: Final = Refusal(
    "trials.left",
    "The participant has permanently withdrawn from the trial.",
    "No more data can be added for them. Data that was already recorded is kept.",
)
LIST_MISSING: Final = Refusal(
    "trials.list_missing",
    "Participants cannot be enrolled until the allocation list is committed.",
    "Both seed providers must run `consilium trials commit`, and then the unblinded statistician `consilium "
    "trials draw`.",
)
NO_CONSENT: Final = Refusal(
    "trials.no_consent",
    "The participant has no valid consent: they gave none, or missed the deadline to sign a newer form.",
    "Ask the participant to sign the current consent form, which the message names.",
)
NO_NUMBER: Final = Refusal(
    "trials.no_number",
    "This trial requires a national identifier for enrolment.",
    "Pass it with `--number`. It does not leave your computer, and its tag is valid for this trial only.",
)

PARTICIPANTS: Final = application_slot("trials", "participants", (ID_BYTES,), Participant, 320)
TAGS: Final = application_slot("trials", "tags", (ID_BYTES, KEY_BYTES), Tagged, 32)
SPEAKERS: Final = application_slot("trials", "speakers", (ID_BYTES,), Tagged, 32)
"""Maps the id derived from a replacement key to the participant."""
ASSIGNMENT: Final = LetterKind(PARTICIPANTS, digest="sealed", readers=("dispenser", "desk"))

CONSENTED: Final = EventKind("trials.consented", Told)
ENROLLED: Final = EventKind("trials.enrolled", Told)
LEFT_TRIAL: Final = EventKind("trials.left", Told)


# --- queries ----------------------------------------------------------------------------------------------------------


def participant_of(key: bytes) -> bytes:
    """Derive a participant's 16-byte id from their first public key."""
    return bytes(_PARTICIPANT.digest(key)[:ID_BYTES])


def require_participant(state: StateReader, participant_id: bytes) -> Participant:
    """Return a participant. Raises `trials.no_consent` if they never consented."""
    stored_participant = PARTICIPANTS.get(state, participant_id)
    if stored_participant is None:
        raise NO_CONSENT(f"{participant_id.hex()} has signed nothing")
    return stored_participant


def require_taking_part(participant: Participant, progress: Course, time_ms: int) -> None:
    """Raise `trials.left` or `trials.no_consent` unless the participant is enrolled with valid consent at `time_ms`."""
    if participant.state == "left":
        raise LEFT(f"at {participant.since_ms} ms")
    if participant.state != "enrolled":
        raise NO_CONSENT("the participant is not enrolled")
    unsigned_form = lapsed(progress, participant.form, time_ms)
    if unsigned_form is not None:
        raise NO_CONSENT(f"form {unsigned_form.form} was to be signed by {unsigned_form.again_by_ms} ms")


def require_active_site(site: Site) -> None:
    """Raise `trials.unknown` if the site is closed to enrolment."""
    if site.ended_ms is not None:
        raise UNKNOWN("the site is closed to enrolment")


# --- handlers ---------------------------------------------------------------------------------------------------------


def consent(body: Consent, context: OperationContext) -> None:
    """Execute `trials.consent`: record a participant's consent to a form. `Consent` describes the rules."""
    state = context.state
    progress = require_open(context, body.trial)
    require_form(progress, body.form, context.time_ms)
    participant = PARTICIPANTS.get(state, body.participant)
    if participant is None:
        require_sender(context, body.site, "site")
        require_active_site(site_of(state, body.trial, body.site))
        if body.participant != participant_of(body.key):
            raise TAKEN("the participant id does not match the key")
        participant = Participant(body.trial, body.site, body.key, body.form, "consented", context.time_ms)
    elif (participant.trial, participant.site) != (body.trial, body.site):
        raise UNKNOWN("the participant belongs to another site")
    elif participant.state == "left":
        raise LEFT(f"at {participant.since_ms} ms")
    elif participant.key != body.key:
        require_sender(context, participant.site, "site")
        SPEAKERS.put(state, Tagged(body.participant), participant_of(body.key))
    signed_body = msgspec.structs.replace(body, act=None)
    carried.require(body.act, "trials.consent", signed_body, body.key, context, once=True)
    updated_participant = msgspec.structs.replace(participant, form=body.form, key=body.key)
    PARTICIPANTS.put(state, updated_participant, body.participant)
    CONSENTED.emit(context, [body.participant, body.trial, body.site], Told(body.trial, body.form))


def enrol(body: Enrol, context: OperationContext) -> None:
    """Execute `trials.enrol`: enrol a participant who has consented. `Enrol` describes the rules."""
    state, participant = context.state, require_participant(context.state, body.participant)
    require_sender(context, participant.site, "site")
    trial, progress = trial_of(state, participant.trial), require_open(context, participant.trial)
    require_active_site(site_of(state, participant.trial, participant.site))
    if participant.state != "consented":
        raise LEFT() if participant.state == "left" else ENROLLED_ALREADY(body.participant.hex())
    if trial.drawing is not None and progress.root is None:
        raise LIST_MISSING()
    if body.protocol != progress.protocol:
        raise NOT_APPROVED(f"protocol {body.protocol}; approved is {progress.protocol or 'none'}")
    current_form = in_force(progress, context.time_ms)
    if current_form is None or current_form.form != participant.form:
        raise NO_CONSENT(f"form {current_form.form} is in force" if current_form else "no form is in force")
    if body.tag is not None:
        if TAGS.get(state, participant.trial, body.tag) is not None:
            raise ENROLLED_ALREADY("the same national identifier")
        TAGS.put(state, Tagged(body.participant), participant.trial, body.tag)
    elif trial.numbered:
        raise NO_NUMBER()
    enrolled_participant = msgspec.structs.replace(participant, state="enrolled", since_ms=context.time_ms)
    PARTICIPANTS.put(state, enrolled_participant, body.participant)
    first_ms = progress.first_enrolled_ms or context.time_ms
    progress = msgspec.structs.replace(progress, enrolled=progress.enrolled + 1, first_enrolled_ms=first_ms)
    COURSES.put(state, progress, participant.trial)
    ENROLLED.emit(
        context,
        [body.participant, participant.trial, participant.site],
        Told(participant.trial, progress.enrolled),
    )


def leave(body: Leave, context: OperationContext) -> None:
    """Execute `trials.leave`: withdraw a participant at their own request. `Leave` describes the rules."""
    participant = require_participant(context.state, body.participant)
    signed_body = msgspec.structs.replace(body, act=None)
    carried.require(body.act, "trials.leave", signed_body, participant.key, context, once=False)
    withdraw(body.participant, participant, context)


def discharge(body: Discharge, context: OperationContext) -> None:
    """Execute `trials.discharge`: withdraw a participant at the site's request. `Discharge` describes the rules."""
    participant = require_participant(context.state, body.participant)
    require_sender(context, participant.site, "site")
    withdraw(body.participant, participant, context)


def withdraw(participant_id: bytes, participant: Participant, context: OperationContext) -> None:
    """Withdraw a participant, so that no further data or allocation is added for them."""
    if participant.state == "left":
        raise LEFT(f"at {participant.since_ms} ms")
    progress = progress_of(context.state, participant.trial)
    if participant.state == "enrolled":
        COURSES.put(
            context.state, msgspec.structs.replace(progress, left=progress.left + 1), participant.trial
        )
    withdrawn_participant = msgspec.structs.replace(participant, state="left", since_ms=context.time_ms)
    PARTICIPANTS.put(context.state, withdrawn_participant, participant_id)
    LEFT_TRIAL.emit(context, [participant_id, participant.trial, participant.site], Told(participant.trial))
