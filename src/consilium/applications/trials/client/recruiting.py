"""Screen an institution's own charts for eligible patients, and invite them anonymously.

For every screening, the institution requests access to each chart from the ledger with the purpose `CLINTRCH`.
Consent to research (`HRESCH`) includes that purpose.

An invitation has PLACES_MAX slots. Each is a 16-byte secret encrypted for a patient's wallet or for a discarded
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
from consilium.applications.trials.model import eligibility, screening
from consilium.applications.trials.model.eligibility import Criteria
from consilium.applications.trials.model.participant_key import ParticipantKey
from consilium.applications.trials.model.private_data import ReachText, unseal
from consilium.client import (
    Session,
    Wallet,
    boxes,
    chart_for,
    deposits,
    in_parts,
    letter_digest,
    private_data,
    published_documents as documents,
)
from consilium.formats import secret_codes, strict, terminology
from consilium.ledger.api import Refused, SigningKey, Tag

ASKING: Final = "CLINTRCH"
PLACES_MAX: Final = 512
"""The number of slots in an invitation. More patients need another invitation."""
PLACE_BYTES: Final = secret_codes.SECRET_BYTES + boxes.BOX_OVERHEAD_BYTES
NOT_HERE: Final = ("letters.not_here", "letters.not_named", "letters.not_yours")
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
    criteria = eligibility.read(raw)
    if criteria.trial not in ("", trial.hex()):
        strict.note(
            f"The file names the trial {criteria.trial}. The criteria are published for {trial.hex()}."
        )
    criteria = msgspec.structs.replace(criteria, trial=trial.hex())
    await asyncio.to_thread(screening.report_sensitive_terms, criteria, terminology.Tables())
    known = await queries.look(session, trial)
    if session.identity not in (known.trial.owner, *sites_of(known)):
        raise NOT_YOURS("only the sponsor or a site can publish eligibility criteria")
    return await publishing.publish(session, "call", msgspec.json.encode(criteria), "application/json")


async def call_of(session: Session, document: bytes) -> PublishedCriteria:
    """Fetch and parse published eligibility criteria. Raises `trials.no_call` or `documents.*`."""
    about, raw = await documents.fetch(session.rpc, document)
    if about.name != recruitment.CALL:
        raise recruitment.NO_CALL(document.hex())
    try:
        criteria = eligibility.read(raw)
    except Refused as refusal:
        raise recruitment.NO_CALL(refusal.detail) from None
    if not criteria.trial:
        raise recruitment.NO_CALL("it names no trial")
    return PublishedCriteria(document, bytes.fromhex(criteria.trial), criteria)


async def counts(session: Session, call: PublishedCriteria) -> dict[bytes, Fitting]:
    """Return each institution's published count of eligible patients."""
    said = await queries.subjects(session, call.trial, recruitment.FITTING_COUNTED.name, 1)
    found = [await session.state(recruitment.FITTING, call.document, one) for one in said]
    return {one: each for one, each in zip(said, found, strict=True) if each is not None}


async def volunteers(session: Session, trial: bytes) -> list[Volunteer]:
    """Return the patients whose current acceptance is addressed to the session's institution."""
    ids = await queries.subjects(session, trial, recruitment.ANSWERED.name, 0)
    found = await session.states(recruitment.WILLINGNESS, ids) if ids else []
    now_ms, told = await session.tip_ms(), []
    for who, one in zip(ids, found, strict=True):
        if one is None or one.site != session.identity or one.sealed is None or now_ms >= one.until_ms:
            continue
        invitation = await session.state(recruitment.INVITATIONS, one.invitation)
        if invitation is not None:
            told.append(Volunteer(who, invitation.owner, await _reach(session, who)))
    return told


async def _reach(session: Session, who: bytes) -> str | None:
    try:
        sealed = await private_data.fetch(session, (), recruitment.ANSWER_LETTER, who)
    except Refused as refusal:
        if refusal.code in NOT_HERE:
            return None
        raise
    text = unseal(session.wallet, sealed, ReachText).reach
    return await deposits.resolve(session, session.identity, text) or deposits.DELETED


# --- institutions with patients ---------------------------------------------------------------------------------------


async def screen(
    session: Session,
    call: PublishedCriteria,
    patients: Sequence[bytes],
    tables: terminology.Tables | None = None,
) -> Screening:
    """Test the charts of the patients who permit screening by this institution. Chart errors propagate."""
    today = datetime.fromtimestamp(await session.tip_ms() / 1000, UTC).date()
    matcher = terminology.Matcher(tables)
    await asyncio.to_thread(screening.report_gaps, call.criteria, matcher)

    async def result_of(patient: bytes) -> tuple[terminology.Truth, list[str]]:
        chart = await chart_for(session, ASKING, patient)
        if chart is None:
            return terminology.Truth.NO, []
        return await asyncio.to_thread(screening.screen, call.criteria, chart, today, matcher)

    once = list(dict.fromkeys(patients))
    SystemRandom().shuffle(once)  # the order of access requests must not reveal the list's order
    results = dict(zip(once, await in_parts(once, result_of), strict=True))
    return Screening(
        [one for one, (result, _) in results.items() if result is terminology.Truth.YES],
        {one: names for one, (result, names) in results.items() if result is terminology.Truth.UNKNOWN},
    )


def already_invited(book: SiteLog) -> set[bytes]:
    """Return the patients that the site's log shows as already invited to its trial."""
    newest = {one.invitation: one.people for one in book.asked}
    return {who for people in newest.values() for who in people}


async def send_last(session: Session, trial: bytes, book: SiteLog) -> None:
    """Send the last invitation in the site's log, unless it is already sent.

    If its criteria were withdrawn first, its patients count as not invited. Raises the ledger's errors or
    `letters.*`.
    """
    if not book.asked:
        return
    last = book.asked[-1]
    known = await session.state(recruitment.INVITATIONS, last.invitation)
    if known is None:
        key = opening_key(last.invitation).public
        body = recruitment.Invite(last.invitation, trial, last.call, key, letter_digest(last.sealed))
        try:
            await session.act("trials.invite", body, certified=True)
        except Refused as refusal:
            if refusal.code != "documents.withdrawn":
                raise
            await book.ask(msgspec.structs.replace(last, people=[]))
            return
    elif await session.tip_ms() >= known.until_ms:
        return  # the invitation has expired
    await private_data.leave(session, (), recruitment.INVITATION_LETTER, last.invitation, last.sealed)


async def build_invitation(session: Session, patients: Sequence[bytes]) -> bytes:
    """Build an encrypted invitation for at most PLACES_MAX patients."""
    keys = [(await session.identity_of(one)).encryption_key for one in patients]
    return await asyncio.to_thread(_letter, keys)


def _letter(keys: Sequence[bytes]) -> bytes:
    nobody = boxes.new_box_key().public
    readers = [*keys, *[nobody] * (PLACES_MAX - len(keys))]
    SystemRandom().shuffle(readers)
    return b"".join(boxes.seal_to(one, random(secret_codes.SECRET_BYTES)) for one in readers)


def opening_key(invitation: bytes) -> SigningKey:
    """Derive the key with which anyone can fetch an invitation's encrypted slots."""
    return SigningKey(_OPEN.digest(invitation))


# --- patients ---------------------------------------------------------------------------------------------------------


async def invitations(session: Session) -> list[PatientInvitation]:
    """Return the session patient's open or accepted invitations, at most one per trial.

    Only invitations from their managing organisation and from this node's institution are searched.

    Raises:
        Refused: `identity.unknown` or `rpc.*`.
    """
    own = (await session.identity_of(session.identity)).sponsor
    here = (await session.rpc.status()).get("institution")
    askers = dict.fromkeys(one for one in (own, bytes.fromhex(here) if here else None) if one)
    found: dict[bytes, PatientInvitation] = {}
    for asker in askers:
        ids = await queries.subjects(session, asker, recruitment.INVITED.name, 0)
        known = await session.states(recruitment.INVITATIONS, ids) if ids else []
        now_ms = await session.tip_ms()
        for which, one in zip(ids, known, strict=True):
            if one is None or now_ms >= one.until_ms + recruitment.ANSWERED_MS or one.trial in found:
                continue
            invited = await _invited(session, which, one)
            if invited is not None and (now_ms < one.until_ms or invited.says_yes(now_ms)):
                found[one.trial] = invited
    return list(found.values())


async def invitation_to(session: Session, trial: bytes) -> PatientInvitation:
    """Return the patient's invitation to a trial. Raises `trials.not_invited` if there is none."""
    found = next((one for one in await invitations(session) if one.about.trial == trial), None)
    if found is None:
        raise NOT_INVITED(trial.hex())
    return found


async def site_for(session: Session, about: Invitation, wanted: bytes | None = None) -> bytes:
    """Choose the site that receives an acceptance. Raises `trials.unknown` if there is none.

    The order of preference is `wanted`, the inviting institution, the criteria's publisher, then the first site.
    """
    sites = sites_of(await queries.look(session, about.trial))
    publisher = (await documents.fetch(session.rpc, about.call))[0].publisher
    found = next((one for one in (wanted or about.owner, publisher, *sites) if one in sites), None)
    if found is None or (wanted is not None and found != wanted):
        raise UNKNOWN(f"the trial's sites are {', '.join(one.hex() for one in sites) or 'not named yet'}")
    return found


def sites_of(known: queries.TrialOverview) -> list[bytes]:
    """Return the sites that are open to enrolment."""
    return [one for one, site in known.sites.items() if site.ended_ms is None]


async def _invited(session: Session, which: bytes, about: Invitation) -> PatientInvitation | None:
    """Return the invitation if one of its slots decrypts with the session's wallet, otherwise None."""
    try:
        key = opening_key(which)
        letter = await private_data.fetch(session, (), recruitment.INVITATION_LETTER, which, key)
        secret = await asyncio.to_thread(_own_place, session.wallet, letter)
        if secret is None:
            return None
        call = await call_of(session, about.call)
    except Refused as refusal:
        if refusal.code in (*NOT_HERE, "documents.withdrawn", recruitment.NO_CALL.code):
            return None
        raise
    own = ParticipantKey(secret)
    said = await session.state(recruitment.WILLINGNESS, own.participant)
    return PatientInvitation(which, about, call.criteria, own, said)


def _own_place(wallet: Wallet, letter: bytes) -> bytes | None:
    for start in range(0, min(len(letter), PLACES_MAX * PLACE_BYTES), PLACE_BYTES):
        with suppress(Refused):
            secret = boxes.open_sealed(wallet.encryption, letter[start : start + PLACE_BYTES])
            if len(secret) == secret_codes.SECRET_BYTES:
                return secret
    return None
