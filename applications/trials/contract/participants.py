"""People in a trial: each is a one-time key, with which they (or a parent) consent, and leave at any time.

Nothing else of a person is here. Whose key it is the site knows; the tag of an official number is made for this one
trial by several custodians together, and nobody compares it with anything by themselves. Who comes of age consents in
the site's own data, so that no date here follows a birthday.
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
    course_of,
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

NUMBER_TAG: Final = fields.Why(
    "made of an official number by several custodians, for this trial alone: one person is enrolled once"
)
PARTICIPATION: Final = fields.Why("random-looking, made for this trial: ties nothing else to the person")
STRATUM_PLACE: Final = fields.Why("a place in a sealed list: shows that nobody chose it")

NumberTag = Annotated[codec.Bytes32, NUMBER_TAG]
Participation = Annotated[codec.Bytes16, PARTICIPATION]


class Consent(codec.Wire, frozen=True):
    """`trials.consent`: by a participant, or whoever signs for them, to one version of the form; a site hands it in.
    Said again to a newer version, by any member. With another `key` the site alone hands it in: for who lost the old
    one, or speaks for themselves now."""

    trial: fields.Id
    participant: Participation
    site: fields.Who
    form: Number
    key: fields.SigningKey
    act: Annotated[CarriedAct, fields.PROOF]


class Enrol(codec.Wire, frozen=True):
    """`trials.enrol`: by the site, who has consented to the form in force, by an approved protocol. `tag` stands for
    their official number."""

    participant: Participation
    protocol: Number
    tag: NumberTag | None


class Leave(codec.Wire, frozen=True):
    """`trials.leave`: by a participant, at any time and without a reason; any member hands it in."""

    participant: Participation
    act: Annotated[CarriedAct, fields.PROOF]


class Discharge(codec.Wire, frozen=True):
    """`trials.discharge`: by the site, somebody who takes part no more, and has not said so themselves."""

    participant: Participation


class Participant(codec.Wire, frozen=True):
    """One person in one trial. `stratum` and `place` say where in the sealed list their arm stands; `sealed` is the
    letter with it, for `dispenser` and emergency `desk`."""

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
    """Who was enrolled with a number's tag, or speaks with another key than their first."""

    participant: Participation


ENROLLED_ALREADY: Final = Refusal(
    "trials.enrolled_already",
    "This person is enrolled in the trial already, perhaps at another site, or was.",
    "Nobody is enrolled twice. Ask the person; the sponsor knows the sites.",
)
LEFT: Final = Refusal(
    "trials.left",
    "The participant has left the trial, for good and without owing a reason.",
    "Nothing is added from then on. What was recorded before stays.",
)
LIST_MISSING: Final = Refusal(
    "trials.list_missing",
    "Nobody is enrolled before the list of arms stands.",
    "Both seeds are committed (`consilium trials commit`), then the keeper draws (`consilium trials draw`).",
)
NO_CONSENT: Final = Refusal(
    "trials.no_consent",
    "There is no valid consent: none was given, or a newer form had to be signed by now.",
    "Let the participant sign the form in force, which the message names.",
)
NO_NUMBER: Final = Refusal(
    "trials.no_number",
    "In this trial nobody is enrolled without an official number.",
    "Give it (`--number`): it does not leave your computer, and its tag is made for this trial alone.",
)

PARTICIPANTS: Final = application_slot("trials", "participants", (ID_BYTES,), Participant, 320)
TAGS: Final = application_slot("trials", "tags", (ID_BYTES, KEY_BYTES), Tagged, 32)
SPEAKERS: Final = application_slot("trials", "speakers", (ID_BYTES,), Tagged, 32)
"""Under the id that a later key would have given."""
ASSIGNMENT: Final = LetterKind(PARTICIPANTS, digest="sealed", readers=("dispenser", "desk"))

CONSENTED: Final = EventKind("trials.consented", Told)
ENROLLED: Final = EventKind("trials.enrolled", Told)
LEFT_TRIAL: Final = EventKind("trials.left", Told)


# --- questions others ask ---------------------------------------------------------------------------------------------


def participant_of(key: bytes) -> bytes:
    """A participant's id (16 bytes), of the first key that signed for them."""
    return bytes(_PARTICIPANT.digest(key)[:ID_BYTES])


def known(state: StateReader, participant: bytes) -> Participant:
    """Raises Refused `trials.no_consent`: who never consented is unknown."""
    found = PARTICIPANTS.get(state, participant)
    if found is None:
        raise NO_CONSENT(f"{participant.hex()} has signed nothing")
    return found


def require_taking_part(one: Participant, course: Course, time_ms: int) -> None:
    """That somebody is enrolled, has not left, and that their consent holds at that block time. Raises Refused
    `trials.left`, `trials.no_consent`."""
    if one.state == "left":
        raise LEFT(f"at {one.since_ms} ms")
    if one.state != "enrolled":
        raise NO_CONSENT("the participant is not enrolled")
    missing = lapsed(course, one.form, time_ms)
    if missing is not None:
        raise NO_CONSENT(f"form {missing.form} was to be signed by {missing.again_by_ms} ms")


def require_standing(site: Site) -> None:
    """That a site has not been let go. Raises Refused `trials.unknown`."""
    if site.ended_ms is not None:
        raise UNKNOWN("it is a site no more")


# --- handlers ---------------------------------------------------------------------------------------------------------


def consent(body: Consent, context: OperationContext) -> None:
    """See `Consent`."""
    state = context.state
    course = require_open(context, body.trial)
    require_form(course, body.form, context.time_ms)
    before = PARTICIPANTS.get(state, body.participant)
    if before is None:
        require_sender(context, body.site, "site")
        require_standing(site_of(state, body.trial, body.site))
        if body.participant != participant_of(body.key):
            raise TAKEN("the id is another key's")
        before = Participant(body.trial, body.site, body.key, body.form, "consented", context.time_ms)
    elif (before.trial, before.site) != (body.trial, body.site):
        raise UNKNOWN("the participant is of another site")
    elif before.state == "left":
        raise LEFT(f"at {before.since_ms} ms")
    elif before.key != body.key:
        require_sender(context, before.site, "site")
        SPEAKERS.put(state, Tagged(body.participant), participant_of(body.key))
    bare = msgspec.structs.replace(body, act=None)
    carried.require(body.act, "trials.consent", bare, body.key, context, once=True)
    signed = msgspec.structs.replace(before, form=body.form, key=body.key)
    PARTICIPANTS.put(state, signed, body.participant)
    CONSENTED.emit(context, [body.participant, body.trial, body.site], Told(body.trial, body.form))


def enrol(body: Enrol, context: OperationContext) -> None:
    """See `Enrol`."""
    state, one = context.state, known(context.state, body.participant)
    require_sender(context, one.site, "site")
    trial, course = trial_of(state, one.trial), require_open(context, one.trial)
    require_standing(site_of(state, one.trial, one.site))
    if one.state != "consented":
        raise LEFT() if one.state == "left" else ENROLLED_ALREADY(body.participant.hex())
    if trial.drawing is not None and course.root is None:
        raise LIST_MISSING()
    if body.protocol != course.protocol:
        raise NOT_APPROVED(f"protocol {body.protocol}; approved is {course.protocol or 'none'}")
    current = in_force(course, context.time_ms)
    if current is None or current.form != one.form:
        raise NO_CONSENT(f"form {current.form} is in force" if current else "no form is in force")
    if body.tag is not None:
        if TAGS.get(state, one.trial, body.tag) is not None:
            raise ENROLLED_ALREADY("the same official number")
        TAGS.put(state, Tagged(body.participant), one.trial, body.tag)
    elif trial.numbered:
        raise NO_NUMBER()
    enrolled = msgspec.structs.replace(one, state="enrolled", since_ms=context.time_ms)
    PARTICIPANTS.put(state, enrolled, body.participant)
    first_ms = course.first_enrolled_ms or context.time_ms
    course = msgspec.structs.replace(course, enrolled=course.enrolled + 1, first_enrolled_ms=first_ms)
    COURSES.put(state, course, one.trial)
    ENROLLED.emit(context, [body.participant, one.trial, one.site], Told(one.trial, course.enrolled))


def leave(body: Leave, context: OperationContext) -> None:
    """See `Leave`."""
    one = known(context.state, body.participant)
    bare = msgspec.structs.replace(body, act=None)
    carried.require(body.act, "trials.leave", bare, one.key, context, once=False)
    _end(body.participant, one, context)


def discharge(body: Discharge, context: OperationContext) -> None:
    """See `Discharge`."""
    one = known(context.state, body.participant)
    require_sender(context, one.site, "site")
    _end(body.participant, one, context)


def _end(participant: bytes, one: Participant, context: OperationContext) -> None:
    """From now on nothing is added, and nobody is told their arm who was not."""
    if one.state == "left":
        raise LEFT(f"at {one.since_ms} ms")
    course = course_of(context.state, one.trial)
    if one.state == "enrolled":
        COURSES.put(context.state, msgspec.structs.replace(course, left=course.left + 1), one.trial)
    ended = msgspec.structs.replace(one, state="left", since_ms=context.time_ms)
    PARTICIPANTS.put(context.state, ended, participant)
    LEFT_TRIAL.emit(context, [participant, one.trial, one.site], Told(one.trial))
