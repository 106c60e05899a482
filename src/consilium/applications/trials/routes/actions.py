"""The coordinator's actions: record consent, enrol, randomise, enter and submit data, and withdraw a participant.

Each action first checks what is already recorded, so a retry after a lost response is idempotent.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Container, Iterator
from contextlib import asynccontextmanager, contextmanager
from datetime import date, datetime, time
from typing import Annotated, Final

from msgspec import Meta, Struct

from consilium.appkit import Context, Request, Response, RouteError, require_owner
from consilium.applications.trials import client
from consilium.applications.trials.client import accounts, data_entry, national_identifiers, queries
from consilium.applications.trials.contract.participants import (
    ENROLLED_ALREADY,
    PARTICIPANTS,
    SPEAKERS,
    Participant,
    participant_of,
)
from consilium.applications.trials.contract.randomisation import ASSIGNED_ALREADY
from consilium.applications.trials.contract.trial import UNKNOWN
from consilium.applications.trials.database.store import NAME_CHARS_MAX, Person, SiteLog
from consilium.applications.trials.errors import BAD_CODE, BAD_TEXT, ENTERED_ALREADY, NAME_TAKEN
from consilium.applications.trials.model import participant_key
from consilium.applications.trials.model.audit_trail import OWN_CONSENT
from consilium.applications.trials.model.participant_key import ParticipantKey
from consilium.applications.trials.model.private_data import require_text
from consilium.applications.trials.routes.worklist import (
    id_in,
    own_participant,
    require_site,
    require_visible,
    zone_of,
)
from consilium.client import patients, require_linkable
from consilium.contracts.api import DAY_MS
from consilium.formats import official_number, secret_codes
from consilium.ledger.api import Refused

VALUES_MAX: Final = 100

Text = Annotated[str, Meta(max_length=2_000)]
FormVersion = Annotated[int, Meta(ge=1)]


class FirstConsent(Struct, frozen=True, forbid_unknown_fields=True):
    """A new participant's consent.

    `patient` is a record number or a FHIR reference. `of_age` is the day on which a child, for whom a parent signs,
    comes of age.
    """

    name: Annotated[str, Meta(min_length=1, max_length=NAME_CHARS_MAX)]
    form: FormVersion
    patient: Text = ""
    of_age: date | None = None


class RenewedConsent(Struct, frozen=True, forbid_unknown_fields=True):
    """A request to record re-consent. It needs the participant's secret `code`, or `new_code` set to issue a
    replacement.
    """

    form: FormVersion
    code: Text = ""
    new_code: bool = False


class Consented(Struct, frozen=True):
    """The participant's id and, if it is new, the secret code that the site must hand to them.

    `valid_from_ms` is set if the consent was signed with a new code, which counts only from that time on.
    """

    id: str
    code: str | None
    valid_from_ms: int | None = None


class Enrolment(Struct, frozen=True, forbid_unknown_fields=True):
    """An enrolment request. `identifier` is a national identifier with its scheme, such as `gb-nhs:943 476 5919`."""

    identifier: Text = ""


class Randomisation(Struct, frozen=True, forbid_unknown_fields=True):
    """The participant's stratum, counted from 0."""

    stratum: Annotated[int, Meta(ge=0, le=255)] = 0


class Values(Struct, frozen=True, forbid_unknown_fields=True):
    """New values, by the names of their items."""

    values: Annotated[dict[str, Text], Meta(min_length=1, max_length=VALUES_MAX)]


class Correction(Struct, frozen=True, forbid_unknown_fields=True):
    """The new value of an entry, and the reason for the change."""

    entry: Annotated[int, Meta(ge=1)]
    value: Text
    reason: Text


class Done(Struct, frozen=True):
    """The id of the participant or the trial that an action concerned."""

    id: str


@contextmanager
def _at_field(field: str) -> Iterator[None]:
    """Attribute the errors of a check to a field of the request."""
    try:
        yield
    except Refused as refusal:
        raise RouteError(refusal, 422, field=field) from None


@asynccontextmanager
async def _lock_participant(
    context: Context, participant_id: bytes
) -> AsyncIterator[tuple[SiteLog, Participant]]:
    """Yield the open log of a participant whom the caller may see, and their state while the log is locked."""
    trial_id = (await own_participant(context, participant_id)).trial
    async with SiteLog.of_trial(context.database, trial_id) as log:
        await require_visible(context, log, participant_id)
        yield log, await own_participant(context, participant_id)


def _done_response(log: SiteLog, participant_id: bytes) -> Response:
    return Response(Done(participant_id.hex()), patients=log.accounts_of([participant_id]))


def _new_key(context: Context) -> ParticipantKey:
    return ParticipantKey(context.stable_secret("participant-code")[: secret_codes.SECRET_BYTES])


async def _account(context: Context, reference: str) -> bytes | None:
    if not reference.strip():
        return None
    account = await context.account(reference.strip())
    if account is None or account not in await context.visible([account], completely=True):
        raise RouteError(
            Refused("records.not_a_patient", "no patient has this record number"), 422, field="patient"
        )
    await require_linkable(context.session, account)
    return account


async def consent(context: Context, request: Request) -> Response:
    """Record a new participant's consent, and return their code."""
    session, trial_id, body, key = context.session, id_in(request), request.value, _new_key(context)
    await require_site(context, trial_id)
    patient, now_ms, name = await _account(context, body.patient), await session.tip_ms(), body.name.strip()
    require_owner(context.database, patient, "choose the participant's account")
    of_age_ms = body.of_age and int(
        datetime.combine(body.of_age, time(), zone_of(context)).timestamp() * 1000
    )
    if of_age_ms is not None and of_age_ms <= now_ms:
        raise RouteError(
            BAD_TEXT("the day on which a child comes of age must be in the future"), 422, field="of_age"
        )
    async with SiteLog.of_trial(context.database, trial_id) as log:
        if await session.state(PARTICIPANTS, key.participant) is None:
            form_version = queries.form_to_sign(await queries.course(session, trial_id), body.form, now_ms)
            await _require_new(context, log, name, patient)
            await log.save_person(
                Person(participant=key.participant, name=name, of_age_ms=of_age_ms, patient=patient)
            )
            signed_consent = key.consent(
                session.chain_id, trial_id, session.identity, form_version, until_ms=now_ms + DAY_MS
            )
            await client.consent(session, signed_consent)
    await accounts.declare_retention(session)
    return Response(Consented(key.participant.hex(), key.code), patients=[patient] if patient else [])


async def _require_new(context: Context, log: SiteLog, name: str, patient: bytes | None) -> None:
    """Refuse a name that is in use, and a patient who has consented and has not withdrawn."""
    namesake = log.person(name)
    if namesake is not None and await context.session.state(PARTICIPANTS, namesake.participant) is not None:
        raise RouteError(NAME_TAKEN(name), 409, field="name")
    for person in log.people.values():
        if patient is not None and person.patient == patient:
            earlier_participant = await context.session.state(PARTICIPANTS, person.participant)
            if earlier_participant is not None and earlier_participant.state != "left":
                raise RouteError(
                    ENROLLED_ALREADY(f"the patient takes part as {person.name}"), 409, field="patient"
                )


async def renew_consent(context: Context, request: Request) -> Response:
    """Record consent to the current form, with the participant's code or with a new one."""
    session, participant_id, body = context.session, id_in(request), request.value
    if bool(body.code) == body.new_code:
        raise RouteError(BAD_CODE("give either the participant's code or new_code"), 422, field="code")
    async with _lock_participant(context, participant_id) as (log, participant):
        now_ms = await session.tip_ms()
        form_version = queries.form_to_sign(
            await queries.course(session, participant.trial), body.form, now_ms
        )
        replacement = None
        if body.new_code and await _awaits_hand_over(context, log, participant_id, now_ms):
            # This consent stays off the ledger for now, because its date would reveal a birthday.
            key = await data_entry.grown(
                session, log, participant_id, by=context.caller.name, form=form_version
            )
        else:
            data_entry.require_own_consent(log, participant_id, now_ms)
            replacement = await queries.waiting_replacement(session, participant_id)
            on_ledger = await queries.participant(session, participant_id)
            signed_forms = {on_ledger.key: on_ledger.form}
            if replacement is not None:
                signed_forms[replacement.key] = replacement.form
            key = _new_key(context) if body.new_code else _scanned_key(body.code, signed_forms)
            if signed_forms.get(key.signing.public) != form_version:
                until_ms = now_ms + DAY_MS
                signed_consent = key.consent(
                    session.chain_id,
                    participant.trial,
                    participant.site,
                    form_version,
                    until_ms=until_ms,
                    participant=participant_id,
                )
                await client.consent(session, signed_consent)
                replacement = await queries.waiting_replacement(session, participant_id)
        valid_from_ms = (
            replacement.ready_ms if replacement and replacement.key == key.signing.public else None
        )
        return Response(
            Consented(participant_id.hex(), key.code if body.new_code else None, valid_from_ms),
            patients=log.accounts_of([participant_id]),
        )


async def _awaits_hand_over(context: Context, log: SiteLog, participant_id: bytes, now_ms: int) -> bool:
    """Return whether a participant has come of age, and the ledger does not have their own key yet."""
    of_age_ms = log.people[participant_id].of_age_ms
    if of_age_ms is None or now_ms < of_age_ms:
        return False
    if (participant_id, OWN_CONSENT) not in log.current_entries:
        return True
    return (
        await context.session.state(
            SPEAKERS, participant_of(data_entry.own_consent(log, participant_id).body.key)
        )
        is None
    )


def _scanned_key(code: str, public_keys: Container[bytes]) -> ParticipantKey:
    with _at_field("code"):
        key = participant_key.read(code)
        if key.signing.public not in public_keys:
            raise BAD_CODE("this is not the participant's current code")
    return key


async def enrol(context: Context, request: Request) -> Response:
    """Enrol a participant who has consented."""
    session, participant_id, get_tag = context.session, id_in(request), None
    async with _lock_participant(context, participant_id) as (log, participant):
        if participant.state == "enrolled":
            return _done_response(log, participant_id)
        data_entry.require_own_consent(log, participant_id, await session.tip_ms())
        patient = await accounts.account_for_enrolment(session, log, participant_id, None)
    if identifier := request.value.identifier.strip():
        with _at_field("identifier"):
            scheme, _, number_text = identifier.partition(":")
            national_identifier = official_number(scheme, number_text)
        get_tag = national_identifiers.tagger(
            session, national_identifier, await patients.all_members(session), patient=patient
        )
    await client.enrol(session, participant_id, get_tag)
    return _done_response(log, participant_id)


async def randomise(context: Context, request: Request) -> Response:
    """Give a participant the next position in their stratum. The response does not reveal the arm."""
    participant_id, stratum = id_in(request), request.value.stratum
    async with _lock_participant(context, participant_id) as (log, participant):
        data_entry.require_own_consent(log, participant_id, await context.session.tip_ms())
        if participant.place is None:
            await client.randomise(context.session, participant_id, stratum)
        elif participant.stratum != stratum:
            raise ASSIGNED_ALREADY("in another stratum")
        return _done_response(log, participant_id)


async def withdraw(context: Context, request: Request) -> Response:
    """Withdraw a participant. Their data is kept."""
    participant_id = id_in(request)
    async with _lock_participant(context, participant_id) as (log, participant):
        if participant.state != "left":
            await client.discharge(context.session, participant_id)
        return _done_response(log, participant_id)


async def enter(context: Context, request: Request) -> Response:
    """Add values to the audit trail in the caller's name. If one of them is invalid, none is added."""
    participant_id, cache = id_in(request), data_entry.ParticipantCache()
    async with _lock_participant(context, participant_id) as (log, _):
        for item_name, value in request.value.values.items():
            with _at_field(item_name):
                require_text("the value's name", item_name)
                require_text("the value", value)
                if item_name == OWN_CONSENT:
                    raise BAD_TEXT(f"the name {item_name} is reserved")
            if (
                existing_entry := log.current_entries.get((participant_id, item_name))
            ) and existing_entry.value != value:
                raise RouteError(
                    ENTERED_ALREADY(f"{item_name}, by entry {existing_entry.number}"), 409, field=item_name
                )
        for item_name, value in request.value.values.items():
            if (participant_id, item_name) not in log.current_entries:
                await data_entry.enter(
                    context.session,
                    log,
                    participant_id,
                    item_name,
                    value,
                    by=context.caller.name,
                    recent=cache,
                )
        return _done_response(log, participant_id)


async def correct(context: Context, request: Request) -> Response:
    """Correct a participant's value. The earlier value stays in the audit trail."""
    participant_id, body = id_in(request), request.value
    async with _lock_participant(context, participant_id) as (log, _):
        entry = log.entries[body.entry - 1] if body.entry <= len(log.entries) else None
        if entry is None or entry.participant != participant_id or entry.what == OWN_CONSENT:
            raise RouteError(UNKNOWN("the participant has no such entry"), 422, field="entry")
        current_entry = log.current_entries[participant_id, entry.what]
        if current_entry.number != entry.number and (current_entry.of, current_entry.value) != (
            entry.number,
            body.value,
        ):
            raise RouteError(
                ENTERED_ALREADY(f"entry {current_entry.number} has already corrected it"), 409, field="entry"
            )
        await data_entry.correct(
            context.session, log, body.entry, body.value, by=context.caller.name, reason=body.reason
        )
        return _done_response(log, participant_id)


async def submit(context: Context, request: Request) -> Done:
    """Submit a trial's new entries, encrypted for the sponsor and the monitors."""
    trial_id = id_in(request)
    await require_site(context, trial_id)
    async with SiteLog.of_trial(context.database, trial_id) as log:
        await client.record(context.session, trial_id, log)
    return Done(trial_id.hex())
