"""Looking for people in an institution's own charts, and asking them without naming one.

An institution reads the charts of who lets it ask about trials: it asks the ledger for each, every time anew, with the
purpose `CLINTRCH`. Whoever permits research (`HRESCH`) permits that too.

    letter = PLACES_MAX times: a secret (16 bytes), sealed to a patient's wallet, or to nobody

Each place looks alike, so the letter tells nobody who is asked, nor how many. A patient's program fetches it with a key
that everybody can make, and tries every place. With the secret the patient answers.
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

from consilium.applications.trials.contract import recruitment
from consilium.applications.trials.contract.recruitment import Fitting, Invitation, Willing
from consilium.applications.trials.contract.trial import NOT_YOURS, UNKNOWN
from consilium.applications.trials.errors import NOT_INVITED
from consilium.applications.trials.model import eligibility
from consilium.applications.trials.model.eligibility import Criteria
from consilium.applications.trials.model.participant_key import Slip
from consilium.applications.trials.model.private_data import ReachText, unseal
from consilium.applications.trials.operations import publishing, queries
from consilium.applications.trials.store import Book
from consilium.client import (
    Session,
    Wallet,
    boxes,
    chart_for,
    in_parts,
    letter_digest,
    private_data,
    published_documents as documents,
)
from consilium.formats import secret_codes
from consilium.ledger.api import Refused, SigningKey, Tag

ASKING: Final = "CLINTRCH"
PLACES_MAX: Final = 512
"""In a letter. Who asks more people sends another one."""
PLACE_BYTES: Final = secret_codes.SECRET_BYTES + boxes.BOX_OVERHEAD_BYTES
NOT_HERE: Final = ("letters.not_here", "letters.not_named", "letters.not_yours")
"""A letter that is on its way, or over."""

_OPEN: Final = Tag("consilium/trials/invitation/1")


@dataclass(frozen=True, slots=True)
class Call:
    """Whom a trial looks for, as it is published."""

    document: bytes
    trial: bytes
    criteria: Criteria


@dataclass(frozen=True, slots=True)
class Invited:
    """That somebody is asked. `said` is what they answered, if they did."""

    id: bytes
    about: Invitation
    criteria: Criteria
    own: Slip
    said: Willing | None

    def says_yes(self, time_ms: int) -> bool:
        """Whether a yes stands, which can be taken back."""
        return self.said is not None and self.said.sealed is not None and time_ms < self.said.until_ms


@dataclass(frozen=True, slots=True)
class Volunteer:
    """Somebody who said yes. `reach` is None while their letter is on its way."""

    id: bytes
    asked_by: bytes
    reach: str | None


# --- who looks for people ---------------------------------------------------------------------------------------------


async def publish(session: Session, trial: bytes, raw: bytes) -> bytes:
    """Publish whom a trial looks for, as its sponsor or a site. Returns the digest (32 bytes), by which others name it.
    Raises Refused `trials.bad_criteria`, `trials.not_yours`, `trials.unknown`, `documents.*`."""
    criteria = msgspec.structs.replace(eligibility.read(raw), trial=trial.hex())
    known = await queries.look(session, trial)
    if session.identity not in (known.trial.owner, *sites_of(known)):
        raise NOT_YOURS("the sponsor or a site says who may take part")
    return await publishing.publish(session, "call", msgspec.json.encode(criteria), "application/json")


async def call_of(session: Session, document: bytes) -> Call:
    """Raises Refused `trials.no_call`, `documents.*`."""
    about, raw = await documents.fetch(session.rpc, document)
    if about.name != recruitment.CALL:
        raise recruitment.NO_CALL(document.hex())
    try:
        criteria = eligibility.read(raw)
    except Refused as refusal:
        raise recruitment.NO_CALL(refusal.detail) from None
    if not criteria.trial:
        raise recruitment.NO_CALL("it names no trial")
    return Call(document, bytes.fromhex(criteria.trial), criteria)


async def counts(session: Session, call: Call) -> dict[bytes, Fitting]:
    """What institutions said of a call."""
    said = await queries.subjects(session, call.trial, recruitment.FITTING_COUNTED.name, 1)
    found = [await session.state(recruitment.FITTING, call.document, one) for one in said]
    return {one: each for one, each in zip(said, found, strict=True) if each is not None}


async def volunteers(session: Session, trial: bytes) -> list[Volunteer]:
    """Who said yes, for the session's institution as a site."""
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
    return unseal(session.wallet, sealed, ReachText).reach


# --- who has patients -------------------------------------------------------------------------------------------------


async def fitting_patients(session: Session, call: Call, patients: Sequence[bytes]) -> list[bytes]:
    """Who of these patients may take part, and lets this institution ask about trials. Raises Refused as
    `read_patient`."""
    today = datetime.fromtimestamp(await session.tip_ms() / 1000, UTC).date()

    async def fits(patient: bytes) -> bool:
        chart = await chart_for(session, ASKING, patient)
        return chart is not None and eligibility.fits(call.criteria, chart, today)

    once = list(dict.fromkeys(patients))
    SystemRandom().shuffle(once)  # the order of a list is not for the chain
    found = await in_parts(once, fits)
    return [one for one, is_fit in zip(once, found, strict=True) if is_fit]


def asked_before(book: Book) -> set[bytes]:
    """Whom the institution has asked for the trial of this book."""
    newest = {one.invitation: one.people for one in book.asked}
    return {who for people in newest.values() for who in people}


async def send_last(session: Session, trial: bytes, book: Book) -> None:
    """Send the last letter of a trial's book, unless it was sent. If its call was withdrawn before that, nobody was
    asked. Raises Refused as the ledger refuses, `letters.*`."""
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
        return  # nobody reads it any more
    await private_data.leave(session, (), recruitment.INVITATION_LETTER, last.invitation, last.sealed)


async def letter_to(session: Session, patients: Sequence[bytes]) -> bytes:
    """A letter to these patients, at most PLACES_MAX."""
    keys = [(await session.identity_of(one)).encryption_key for one in patients]
    return await asyncio.to_thread(_letter, keys)


def _letter(keys: Sequence[bytes]) -> bytes:
    nobody = boxes.new_box_key().public
    readers = [*keys, *[nobody] * (PLACES_MAX - len(keys))]
    SystemRandom().shuffle(readers)
    return b"".join(boxes.seal_to(one, random(secret_codes.SECRET_BYTES)) for one in readers)


def opening_key(invitation: bytes) -> SigningKey:
    """The key with which everybody gets an invitation's letter."""
    return SigningKey(_OPEN.digest(invitation))


# --- patients ---------------------------------------------------------------------------------------------------------


async def invitations(session: Session) -> list[Invited]:
    """For which trials the session's patient is asked, or said yes, by the institution that manages the account, or by
    the one whose node this is; for each trial once. Raises Refused `identity.unknown`, `rpc.*`."""
    own = (await session.identity_of(session.identity)).sponsor
    here = (await session.rpc.status()).get("institution")
    askers = dict.fromkeys(one for one in (own, bytes.fromhex(here) if here else None) if one)
    found: dict[bytes, Invited] = {}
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


async def invitation_to(session: Session, trial: bytes) -> Invited:
    """The one for a trial. Raises Refused `trials.not_invited`."""
    found = next((one for one in await invitations(session) if one.about.trial == trial), None)
    if found is None:
        raise NOT_INVITED(trial.hex())
    return found


async def site_for(session: Session, about: Invitation, wanted: bytes | None = None) -> bytes:
    """Which site is told of a yes: the one that is wanted, the institution that asked, who published the call, or else
    the first. Raises Refused `trials.unknown` where there is none."""
    sites = sites_of(await queries.look(session, about.trial))
    publisher = (await documents.fetch(session.rpc, about.call))[0].publisher
    found = next((one for one in (wanted or about.owner, publisher, *sites) if one in sites), None)
    if found is None or (wanted is not None and found != wanted):
        raise UNKNOWN(f"the trial's sites are {', '.join(one.hex() for one in sites) or 'not named yet'}")
    return found


def sites_of(known: queries.Known) -> list[bytes]:
    """The sites that still enrol people."""
    return [one for one, site in known.sites.items() if site.ended_ms is None]


async def _invited(session: Session, which: bytes, about: Invitation) -> Invited | None:
    """Whether a letter has a place for the session's wallet."""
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
    own = Slip(secret)
    said = await session.state(recruitment.WILLINGNESS, own.participant)
    return Invited(which, about, call.criteria, own, said)


def _own_place(wallet: Wallet, letter: bytes) -> bytes | None:
    for start in range(0, min(len(letter), PLACES_MAX * PLACE_BYTES), PLACE_BYTES):
        with suppress(Refused):
            secret = boxes.open_sealed(wallet.encryption, letter[start : start + PLACE_BYTES])
            if len(secret) == secret_codes.SECRET_BYTES:
                return secret
    return None
