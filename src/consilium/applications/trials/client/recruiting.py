"""Screen an institution's own charts for eligible patients, and invite them anonymously.

For every screening, the institution requests access to each chart from the ledger with the purpose `CLINTRCH`.
Consent to research (`HRESCH`) includes that purpose.

An invitation has SLOTS_MAX slots. Each is a 16-byte secret encrypted for a patient's wallet or for a discarded
key. The slots look alike, so the invitation reveals neither who is invited nor how many. A patient's client fetches
it with a publicly derivable key and tries every slot. The patient signs their answer with the secret.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, datetime
from random import SystemRandom
from typing import Final

import msgspec
from nacl.utils import random

from consilium.applications.trials.client import publishing, queries
from consilium.applications.trials.contract import recruitment
from consilium.applications.trials.contract.recruitment import Fitting, Invitation, Willing
from consilium.applications.trials.contract.trial import NOT_YOURS, UNKNOWN
from consilium.applications.trials.database.store import SiteLog
from consilium.applications.trials.errors import NOT_INVITED
from consilium.applications.trials.model import criteria_checks, eligibility, screening
from consilium.applications.trials.model.eligibility import Criteria
from consilium.applications.trials.model.participant_key import ParticipantKey
from consilium.applications.trials.model.private_data import ReachText, unseal
from consilium.client import (
    Cursor,
    EventAt,
    Session,
    Wallet,
    boxes,
    chart_for,
    deposits,
    events_of,
    first_position,
    in_parts,
    letter_digest,
    private_data,
    published_documents as documents,
)
from consilium.formats import secret_codes, strict, terminology
from consilium.ledger.api import Refused, SigningKey, Tag

SCREENING_PURPOSE: Final = "CLINTRCH"
SLOTS_MAX: Final = 512
"""The number of slots in an invitation. More patients need another invitation."""
SLOT_BYTES: Final = secret_codes.SECRET_BYTES + boxes.BOX_OVERHEAD_BYTES
UNAVAILABLE_CODES: Final = ("letters.not_here", "letters.not_named", "letters.not_yours")
"""The error codes for private data that has not arrived yet or has expired."""

_OPEN: Final = Tag("consilium/trials/invitation/1")


@dataclass(frozen=True, slots=True)
class PublishedCriteria:
    """A trial's published eligibility criteria."""

    document: bytes
    trial: bytes
    criteria: Criteria


@dataclass(frozen=True, slots=True)
class PatientInvitation:
    """An invitation as its patient sees it. `said` is their answer, if any."""

    id: bytes
    about: Invitation
    criteria: Criteria
    own: ParticipantKey
    said: Willing | None

    def says_yes(self, time_ms: int) -> bool:
        """Return whether the patient has a current acceptance, which they can still withdraw."""
        return self.said is not None and self.said.sealed is not None and time_ms < self.said.until_ms


@dataclass(frozen=True, slots=True)
class Volunteer:
    """A patient who accepted an invitation. `reach` is None until their contact details arrive."""

    id: bytes
    asked_by: bytes
    reach: str | None


@dataclass(frozen=True, slots=True)
class Screening:
    """The eligible patients, and for each patient of unknown eligibility the criteria that could not be evaluated."""

    eligible: list[bytes]
    unknown: dict[bytes, list[str]]


# --- sponsors and sites -----------------------------------------------------------------------------------------------


async def publish(session: Session, trial: bytes, raw: bytes) -> bytes:
    """Publish a trial's eligibility criteria, as its sponsor or a site, and return their 32-byte digest.

    Raises:
        Refused: `trials.bad_criteria`, `trials.not_yours`, `trials.unknown` or `documents.*`.
    """
    criteria = await asyncio.to_thread(criteria_checks.read_file, raw)
    if criteria.trial not in ("", trial.hex()):
        strict.note(
            f"The file names the trial {criteria.trial}. The criteria are published for {trial.hex()}."
        )
    criteria = msgspec.structs.replace(criteria, trial=trial.hex())
    await asyncio.to_thread(screening.report_sensitive_terms, criteria, terminology.Tables())
    overview = await queries.look(session, trial)
    if session.identity not in (overview.trial.owner, *sites_of(overview)):
        raise NOT_YOURS("only the sponsor or a site can publish eligibility criteria")
    return await publishing.publish(session, "call", msgspec.json.encode(criteria), "application/json")


async def call_of(session: Session, document_digest: bytes) -> PublishedCriteria:
    """Fetch and parse published eligibility criteria. Raises `trials.no_call` or `documents.*`."""
    metadata, raw = await documents.fetch(session.rpc, document_digest)
    if metadata.name != recruitment.CALL:
        raise recruitment.NO_CALL(document_digest.hex())
    try:
        criteria = eligibility.read(raw)
    except Refused as refusal:
        raise recruitment.NO_CALL(refusal.detail) from None
    if not criteria.trial:
        raise recruitment.NO_CALL("the criteria name no trial")
    return PublishedCriteria(document_digest, bytes.fromhex(criteria.trial), criteria)


async def counts(session: Session, call: PublishedCriteria) -> dict[bytes, Fitting]:
    """Return each institution's published count of eligible patients."""
    institution_ids = await queries.subjects(session, call.trial, recruitment.FITTING_COUNTED.name, 1)
    eligible_counts = [
        await session.state(recruitment.FITTING, call.document, institution_id)
        for institution_id in institution_ids
    ]
    return {
        institution_id: eligible_count
        for institution_id, eligible_count in zip(institution_ids, eligible_counts, strict=True)
        if eligible_count is not None
    }


async def volunteers(session: Session, trial: bytes) -> list[Volunteer]:
    """Return the patients whose current acceptance is addressed to the session's institution."""
    return await volunteers_among(session, (await answer_ids_by_trial(session)).get(trial, []))


async def answer_ids_by_trial(session: Session) -> dict[bytes, list[bytes]]:
    """Return the ids of the patients who have addressed an unexpired answer to the session's institution."""
    position = await _position_after_expired(session)
    answers = events_of(session.rpc, (recruitment.ANSWERED.name,), session.identity, position)
    return _ids_by_trial([answer async for answer in answers])


async def first_answer_ids(session: Session, limit: int) -> tuple[dict[bytes, list[bytes]], bool]:
    """Act as `answer_ids_by_trial` for the oldest `limit` answers, and also return whether there are more."""
    answers = await _answers_after(session, await _position_after_expired(session), limit + 1)
    return _ids_by_trial(answers[:limit]), len(answers) > limit


def _ids_by_trial(answers: list[EventAt]) -> dict[bytes, list[bytes]]:
    ids_by_trial: dict[bytes, dict[bytes, None]] = {}
    for answer in answers:
        volunteer_id, trial_id = answer.event.subjects[:2]
        ids_by_trial.setdefault(trial_id, {})[volunteer_id] = None
    return {trial_id: list(volunteer_ids) for trial_id, volunteer_ids in ids_by_trial.items()}


async def _answers_after(session: Session, position: Cursor, limit: int) -> list[EventAt]:
    return await session.rpc.events(position, limit, (recruitment.ANSWERED.name,), session.identity)


async def _position_after_expired(session: Session) -> Cursor:
    """Find the position after the institution's expired answers, with a binary search over the chain's heights."""
    start_position, oldest_ms = (
        await first_position(session.rpc),
        await session.tip_ms() - recruitment.ANSWERED_MS,
    )

    async def precedes_expired(position: Cursor) -> bool:
        return any(answer.event.time_ms < oldest_ms for answer in await _answers_after(session, position, 1))

    if not await precedes_expired(start_position):
        return start_position
    low_height, high_height = start_position.height, await session.rpc.certified_height() + 1
    while high_height - low_height > 1:
        height = (low_height + high_height) // 2
        if await precedes_expired(Cursor(height, -1)):
            low_height = height
        else:
            high_height = height
    return Cursor(high_height, -1)


async def volunteers_among(session: Session, volunteer_ids: list[bytes]) -> list[Volunteer]:
    """Return those of the patients whose current acceptance is addressed to the session's institution."""
    answers = await session.states(recruitment.WILLINGNESS, volunteer_ids) if volunteer_ids else []
    now_ms, site_volunteers = await session.tip_ms(), []
    for volunteer_id, answer in zip(volunteer_ids, answers, strict=True):
        if (
            answer is None
            or answer.site != session.identity
            or answer.sealed is None
            or now_ms >= answer.until_ms
        ):
            continue
        invitation = await session.state(recruitment.INVITATIONS, answer.invitation)
        if invitation is not None:
            site_volunteers.append(
                Volunteer(volunteer_id, invitation.owner, await _contact_details(session, volunteer_id))
            )
    return site_volunteers


async def _contact_details(session: Session, volunteer_id: bytes) -> str | None:
    try:
        ciphertext = await private_data.fetch(session, (), recruitment.ANSWER_LETTER, volunteer_id)
    except Refused as refusal:
        if refusal.code in UNAVAILABLE_CODES:
            return None
        raise
    details_or_pointer = unseal(session.wallet, ciphertext, ReachText).reach
    return await deposits.resolve(session, session.identity, details_or_pointer) or deposits.DELETED


# --- institutions with patients ---------------------------------------------------------------------------------------


async def screen(
    session: Session,
    published_criteria: PublishedCriteria,
    patients: Sequence[bytes],
    tables: terminology.Tables | None = None,
) -> Screening:
    """Screen the charts of the patients who permit this institution to do so. An error in reading a chart is raised."""
    today = datetime.fromtimestamp(await session.tip_ms() / 1000, UTC).date()
    matcher = terminology.Matcher(tables)
    await asyncio.to_thread(screening.report_gaps, published_criteria.criteria, matcher)

    async def result_of(patient: bytes) -> tuple[terminology.Truth, list[str]]:
        chart = await chart_for(session, SCREENING_PURPOSE, patient)
        if chart is None:
            return terminology.Truth.NO, []
        return await asyncio.to_thread(screening.screen, published_criteria.criteria, chart, today, matcher)

    unique_patients = list(dict.fromkeys(patients))
    SystemRandom().shuffle(unique_patients)  # the order of access requests must not reveal the list's order
    results = dict(zip(unique_patients, await in_parts(unique_patients, result_of), strict=True))
    return Screening(
        [patient for patient, (result, _) in results.items() if result is terminology.Truth.YES],
        {
            patient: unknown_criteria
            for patient, (result, unknown_criteria) in results.items()
            if result is terminology.Truth.UNKNOWN
        },
    )


def already_invited(site_log: SiteLog) -> set[bytes]:
    """Return the patients that the site's log shows as already invited to its trial."""
    invitees_by_id = {invitation.invitation: invitation.people for invitation in site_log.invitations}
    return {patient for invitees in invitees_by_id.values() for patient in invitees}


async def send_last(session: Session, trial_id: bytes, site_log: SiteLog) -> None:
    """Send the last invitation in the site's log, unless it is already sent.

    If its criteria were withdrawn first, its patients count as not invited. Raises the ledger's errors or
    `letters.*`.
    """
    if not site_log.invitations:
        return
    last_invitation = site_log.invitations[-1]
    ledger_invitation = await session.state(recruitment.INVITATIONS, last_invitation.invitation)
    if ledger_invitation is None:
        key = opening_key(last_invitation.invitation).public
        body = recruitment.Invite(
            last_invitation.invitation,
            trial_id,
            last_invitation.call,
            key,
            letter_digest(last_invitation.sealed),
        )
        try:
            await session.act("trials.invite", body, certified=True)
        except Refused as refusal:
            if refusal.code != "documents.withdrawn":
                raise
            await site_log.save_invitation(msgspec.structs.replace(last_invitation, people=[]))
            return
    elif await session.tip_ms() >= ledger_invitation.until_ms:
        return  # the invitation has expired
    await private_data.leave(
        session, (), recruitment.INVITATION_LETTER, last_invitation.invitation, last_invitation.sealed
    )


async def build_invitation(session: Session, patients: Sequence[bytes]) -> bytes:
    """Build an encrypted invitation for at most SLOTS_MAX patients."""
    keys = [(await session.identity_of(patient)).encryption_key for patient in patients]
    return await asyncio.to_thread(_encrypt_slots, keys)


def _encrypt_slots(keys: Sequence[bytes]) -> bytes:
    discarded_key = boxes.new_box_key().public
    slot_keys = [*keys, *[discarded_key] * (SLOTS_MAX - len(keys))]
    SystemRandom().shuffle(slot_keys)
    return b"".join(boxes.seal_to(key, random(secret_codes.SECRET_BYTES)) for key in slot_keys)


def opening_key(invitation_id: bytes) -> SigningKey:
    """Derive the key with which anyone can fetch an invitation's encrypted slots."""
    return SigningKey(_OPEN.digest(invitation_id))


# --- patients ---------------------------------------------------------------------------------------------------------


async def invitations(session: Session) -> list[PatientInvitation]:
    """Return the session patient's open or accepted invitations, at most one per trial.

    Only invitations from their managing organisation and from this node's institution are searched.

    Raises:
        Refused: `identity.unknown` or `rpc.*`.
    """
    managing_organisation = (await session.identity_of(session.identity)).sponsor
    node_institution = (await session.rpc.status()).get("institution")
    inviters = dict.fromkeys(
        institution
        for institution in (
            managing_organisation,
            bytes.fromhex(node_institution) if node_institution else None,
        )
        if institution
    )
    invitations_by_trial: dict[bytes, PatientInvitation] = {}
    for inviter in inviters:
        invitation_ids = await queries.subjects(session, inviter, recruitment.INVITED.name, 0)
        ledger_invitations = (
            await session.states(recruitment.INVITATIONS, invitation_ids) if invitation_ids else []
        )
        now_ms = await session.tip_ms()
        for invitation_id, invitation in zip(invitation_ids, ledger_invitations, strict=True):
            if (
                invitation is None
                or now_ms >= invitation.until_ms + recruitment.ANSWERED_MS
                or invitation.trial in invitations_by_trial
            ):
                continue
            patient_invitation = await _open_invitation(session, invitation_id, invitation)
            if patient_invitation is not None and (
                now_ms < invitation.until_ms or patient_invitation.says_yes(now_ms)
            ):
                invitations_by_trial[invitation.trial] = patient_invitation
    return list(invitations_by_trial.values())


async def invitation_to(session: Session, trial_id: bytes) -> PatientInvitation:
    """Return the patient's invitation to a trial. Raises `trials.not_invited` if there is none."""
    invitation = next(
        (
            candidate_invitation
            for candidate_invitation in await invitations(session)
            if candidate_invitation.about.trial == trial_id
        ),
        None,
    )
    if invitation is None:
        raise NOT_INVITED(trial_id.hex())
    return invitation


async def site_for(session: Session, invitation: Invitation, preferred_site: bytes | None = None) -> bytes:
    """Choose the site that receives an acceptance. Raises `trials.unknown` if there is none.

    The order of preference is `preferred_site`, the inviting institution, the criteria's publisher, then the first
    site.
    """
    site_ids = sites_of(await queries.look(session, invitation.trial))
    publisher = (await documents.fetch(session.rpc, invitation.call))[0].publisher
    chosen_site_id = next(
        (
            site_id
            for site_id in (preferred_site or invitation.owner, publisher, *site_ids)
            if site_id in site_ids
        ),
        None,
    )
    if chosen_site_id is None or (preferred_site is not None and chosen_site_id != preferred_site):
        raise UNKNOWN(
            f"the trial's sites are {', '.join(site_id.hex() for site_id in site_ids) or 'not named yet'}"
        )
    return chosen_site_id


def sites_of(overview: queries.TrialOverview) -> list[bytes]:
    """Return the sites that are open to enrolment."""
    return [site_id for site_id, site in overview.sites.items() if site.ended_ms is None]


async def _open_invitation(
    session: Session, invitation_id: bytes, invitation: Invitation
) -> PatientInvitation | None:
    """Return the invitation if one of its slots decrypts with the session's wallet, otherwise None."""
    try:
        key = opening_key(invitation_id)
        encrypted_slots = await private_data.fetch(
            session, (), recruitment.INVITATION_LETTER, invitation_id, key
        )
        secret = await asyncio.to_thread(_decrypt_own_slot, session.wallet, encrypted_slots)
        if secret is None:
            return None
        published_criteria = await call_of(session, invitation.call)
    except Refused as refusal:
        if refusal.code in (*UNAVAILABLE_CODES, "documents.withdrawn", recruitment.NO_CALL.code):
            return None
        raise
    patient_key = ParticipantKey(secret)
    answer = await session.state(recruitment.WILLINGNESS, patient_key.participant)
    return PatientInvitation(invitation_id, invitation, published_criteria.criteria, patient_key, answer)


def _decrypt_own_slot(wallet: Wallet, encrypted_slots: bytes) -> bytes | None:
    for start in range(0, min(len(encrypted_slots), SLOTS_MAX * SLOT_BYTES), SLOT_BYTES):
        with suppress(Refused):
            secret = boxes.open_sealed(wallet.encryption, encrypted_slots[start : start + SLOT_BYTES])
            if len(secret) == secret_codes.SECRET_BYTES:
                return secret
    return None
