"""Trials with people: a function for each operation.

    slip = slips.new()                                                          # the participant's
    await client.consent(site, slip.consent(chain_id, trial, site.identity, 1, until_ms=soon))
    await client.enrol(site, slip.participant)
    await client.randomise(site, slip.participant)
    await client.assign(keeper, trial)
    arm = await keeping.arm(pharmacy, slip.participant)

What is looked up stands in `looking`; data is entered by `entering`, and an emergency desk opens the blind by
`emergency`. Each act is certified when it returns. Where an answer was lost, the same call says what stands already.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from hashlib import sha256
from pathlib import Path
from typing import Any, Final

from consilium.applications.trials import contract
from consilium.applications.trials.contract import (
    data,
    documents,
    participants,
    randomisation,
    recruitment,
    trial,
)
from consilium.applications.trials.contract.trial import Apart, Drawing, place_of
from consilium.applications.trials.errors import BAD_BOOK, ELSEWHERE
from consilium.applications.trials.model import audit_trail
from consilium.applications.trials.model.private_data import (
    REPORT_CHARS_MAX,
    DataText,
    Entry,
    ReachText,
    ReportText,
    SeedText,
    require_text,
    seal,
)
from consilium.applications.trials.operations import (
    emergency,
    national_identifiers,
    publishing,
    queries,
    recruiting,
    unblinded,
)
from consilium.applications.trials.operations.national_identifiers import Tagger
from consilium.applications.trials.operations.recruiting import Invited
from consilium.applications.trials.store import Asked, Batch, Book
from consilium.client import (
    Carried,
    CertifiedState,
    Committed,
    Registry,
    Session,
    carried,
    carry,
    letter_digest,
    new_id,
    private_data,
    registry,
    rehearse,
)
from consilium.contracts.api import DAY_MS, MediaType
from consilium.ledger.api import Refused, codec

DAYS_IF_FATAL: Final = 7
DAYS: Final = 15
TEXT: Final[MediaType] = "text/plain"

_RULES: Final = Registry((*registry.CONTRACTS, contract.CONTRACT))


# --- the sponsor ------------------------------------------------------------------------------------------------------


async def begin(
    session: Session,
    committee: bytes,
    drawn: Drawing | None,
    *,
    numbered: bool = True,
    apart: Sequence[Apart] = (),
    identifier: bytes | None = None,
) -> tuple[bytes, Committed]:
    """Begin a trial, as its sponsor. Returns its id (16 bytes). Raises Refused `trials.unknown` for a trial in `apart`
    that does not exist: it would keep nobody out, and cannot be changed."""
    for other in apart:
        if await session.state(trial.TRIALS, other.trial) is None:
            raise trial.UNKNOWN(f"trial {other.trial.hex()}")
    made = identifier or new_id()
    body = trial.Begin(made, committee, numbered, list(apart), drawn)
    return made, await _act(session, "begin", body)


async def admit(session: Session, which: bytes, site: bytes, dispenser: bytes | None = None) -> Committed:
    """Let a site take part; `dispenser` is told its people's arms, by default the site itself."""
    return await _act(session, "admit", trial.Admit(which, site, dispenser or site))


async def dismiss(session: Session, which: bytes, site: bytes) -> Committed:
    """Let a site enrol nobody any more."""
    return await _act(session, "dismiss", trial.Dismiss(which, site))


async def submit(
    session: Session, which: bytes, paper: documents.Kind, content: bytes, media_type: MediaType = TEXT
) -> tuple[int, Committed]:
    """Give the ethics committee the next version of the form, which is published by that, or of the protocol, which is
    not. Returns its number. Raises Refused `trials.not_next` where the newest version is the very same."""
    course = await queries.course(session, which)
    if paper == "form":
        version = course.drafts + 1
        document = await publishing.publish(session, "form", content, media_type)
    else:
        version = course.protocols + 1
        document = publishing.protocol_digest(session.identity, version, media_type, content)
    newest = await session.state(documents.PAPERS, *documents.paper_key(which, paper, version - 1))
    if newest is not None and newest.revoked_ms is None:
        same = document
        if paper == "protocol":
            same = publishing.protocol_digest(session.identity, version - 1, media_type, content)
        if newest.document == same:
            raise documents.NOT_NEXT(f"{paper} {version - 1} is this very file")
    return version, await _act(session, "submit", documents.Submit(which, paper, version, document))


async def enforce(
    session: Session, which: bytes, version: int, *, from_ms: int = 0, again_by_ms: int | None = None
) -> Committed:
    """Put an approved form in force, now or later, and say by when those sign it who signed an older one."""
    return await _act(session, "enforce", documents.Enforce(which, version, from_ms, again_by_ms))


async def register(
    session: Session,
    which: bytes,
    content: bytes,
    outcomes: Sequence[str],
    media_type: MediaType = "application/json",
) -> Committed:
    """Publish what is registered of the trial, with the texts of its primary outcomes."""
    document = await publishing.publish(session, "registration", content, media_type)
    body = documents.Register(which, document, documents.outcomes_of(list(outcomes)))
    return await _act(session, "register", body)


async def plan(session: Session, which: bytes, content: bytes) -> Committed:
    """Say which plan of the analysis is the final one: of the file, the ledger has a hash."""
    return await _act(session, "plan", data.Plan(which, sha256(content).digest()))


async def lock(session: Session, which: bytes) -> Committed:
    """Lock the data of all sites, for good."""
    return await _act(session, "lock", data.Lock(which))


async def report(
    session: Session, which: bytes, content: bytes, outcomes: Sequence[str], media_type: MediaType = TEXT
) -> Committed:
    """Publish results, with the texts of the primary outcomes that they answer. What is refused is not
    published."""
    asked = documents.outcomes_of(list(outcomes))
    known = await queries.look(session, which)
    if known.trial.owner != session.identity:
        raise trial.NOT_YOURS(f"the sponsor is {known.trial.owner.hex()}")
    data.require_ready(known.trial, known.course)
    if known.course.outcomes != asked:
        raise data.OTHER_OUTCOMES()
    document = await publishing.publish(session, "report", content, media_type)
    return await _act(session, "report", data.Report(which, document, asked))


async def alert(
    session: Session, which: bytes, *, fatal: bool, reaction: bytes | None = None
) -> tuple[bytes, Committed]:
    """Enter that an unexpected serious reaction became known, fatal or threatening a life, or not. Returns its id: the
    report is due in 7 or 15 days."""
    made = reaction or new_id()
    body = data.Alert(which, made, DAYS_IF_FATAL if fatal else DAYS)
    return made, await _act(session, "alert", body)


async def notify(session: Session, reaction: bytes, text: str) -> Committed:
    """Report a reaction to the ethics committee, or what became of it. Raises Refused `trials.bad_text`."""
    require_text("the report", text, REPORT_CHARS_MAX)
    known = await session.state(data.REACTIONS, reaction)
    if known is None:
        raise trial.UNKNOWN(f"reaction {reaction.hex()}")
    sealed = await _seal(session, [known.committee, known.owner], ReportText(text))
    body = data.Notify(reaction, letter_digest(sealed))
    return await _tell(session, "notify", body, data.REACTION_LETTER, reaction, sealed)


# --- the ethics committee ---------------------------------------------------------------------------------------------


async def approve(session: Session, which: bytes, paper: documents.Kind, version: int) -> Committed:
    """Approve a version of protocol or form."""
    return await _act(session, "approve", documents.Approve(which, paper, version))


async def revoke(session: Session, which: bytes, paper: documents.Kind, version: int) -> Committed:
    """Take an approval back: nobody is enrolled by it any more."""
    return await _act(session, "revoke", documents.Revoke(which, paper, version))


# --- participants and sites -------------------------------------------------------------------------------------------


async def consent(session: Session, signed: Carried[participants.Consent]) -> Committed:
    """Hand in what a participant signed (`slip.Slip.consent`): the first time as their site. Raises Refused
    `carried.*`, `trials.*`."""
    await _rehearse(session, "consent", signed.body)
    return await _hand_in(session, signed)


async def leave(session: Session, signed: Carried[participants.Leave]) -> Committed:
    """Hand in that a participant leaves (`slip.Slip.leave`), as any member."""
    await _rehearse(session, "leave", signed.body)
    return await _hand_in(session, signed)


async def discharge(session: Session, participant: bytes) -> Committed:
    """End somebody's part, as their site."""
    return await _act(session, "discharge", participants.Discharge(participant))


async def enrol(
    session: Session, participant: bytes, tag: Tagger | None = None, *, protocol: int | None = None
) -> Committed:
    """Enrol who has consented, by the approved protocol or the version that is named. `tag` makes tags of their
    official number (`numbers.tagger`), with which trials are asked that exclude this one. Raises Refused
    `trials.elsewhere`."""
    one = await queries.participant(session, participant)
    known = await queries.look(session, one.trial)
    made, others = None, []
    if tag is not None:
        others = await national_identifiers.excluding(session, one.trial, known.trial)
        await national_identifiers.require_apart(session, others, tag, await session.tip_ms())
        made = await tag(one.trial)
    newest = max(1, known.course.protocols)  # where none is approved the ledger says so
    body = participants.Enrol(participant, protocol or known.course.protocol or newest, made)
    await _rehearse(session, "enrol", body)
    done = await _act(session, "enrol", body)
    if tag is not None and others:
        # Somebody may have been enrolled elsewhere at the same moment: whoever was second gives way.
        try:
            await national_identifiers.require_apart(
                session, others, tag, done.time_ms, before_ms=done.time_ms
            )
        except Refused as refusal:
            if refusal.code == ELSEWHERE.code:
                await discharge(session, participant)
            raise
    return done


async def randomise(session: Session, participant: bytes, stratum: int = 0) -> Committed:
    """Give an enrolled participant the next place of their stratum."""
    return await _act(session, "randomise", randomisation.Randomise(participant, stratum))


async def record(session: Session, which: bytes, book: Book) -> list[Committed]:
    """Hand in what a site's book has and the ledger has not: once a day, say. Nothing is lost where it breaks off.
    Raises Refused `trials.bad_book` for an older copy of the book."""
    known = await queries.look(session, which)
    readers = [known.trial.owner, session.identity]
    readers += [known.trial.drawing.monitors] if known.trial.drawing else []
    done: list[Committed] = []
    site = known.sites.get(session.identity) or trial.Site(session.identity, 0)
    if site.entries > len(book.entries):
        raise BAD_BOOK(
            f"the ledger has {site.entries} entries, and {book.path} {len(book.entries)}: an older copy?"
        )
    if kept := book.batches.get(site.batches):  # it was entered, and perhaps not left
        place = which + session.identity + place_of(kept.number)
        await private_data.leave(session, (), data.DATA_LETTER, place, kept.sealed)
    number, entered = site.batches, site.entries
    await _require_of(session, which, book, entered)
    while entered < len(book.entries):
        number += 1
        batch = book.batches.get(number)
        if batch is None:
            batch = await _batch(session, readers, number, book.entries[entered:], entered)
            await book.keep(batch)
        entries = book.entries[entered : batch.entries]
        body = data.Record(
            trial=which,
            number=number,
            entries=len(entries),
            corrections=sum(one.of is not None for one in entries),
            root=audit_trail.root(entries),
            sealed=letter_digest(batch.sealed),
        )
        place = which + session.identity + place_of(number)
        done.append(await _tell(session, "record", body, data.DATA_LETTER, place, batch.sealed))
        entered = batch.entries
    return done


async def _require_of(session: Session, which: bytes, book: Book, entered: int) -> None:
    """With the book of another trial, this sponsor would be given that one's data."""
    ids = list({one.participant for one in book.entries[entered:]})
    for one in await session.states(participants.PARTICIPANTS, ids) if ids else ():
        if one is not None and one.trial != which:
            raise BAD_BOOK(f"{book.path} has data of trial {one.trial.hex()}: each trial has its own book")


async def _batch(
    session: Session, readers: Sequence[bytes], number: int, left: Sequence[Entry], before: int
) -> Batch:
    """As many entries as a letter holds."""
    count = min(len(left), data.ENTRIES_MAX)
    while True:
        try:
            sealed = await _seal(session, readers, DataText(tuple(left[:count])))
        except ValueError:
            if count == 1:
                raise
            count = (count + 1) // 2
        else:
            return Batch(number, before + count, sealed)


# --- randomisation ----------------------------------------------------------------------------------------------------


async def commit(session: Session, which: bytes) -> Committed:
    """Give a seed, as one of the two institutions that the trial names. It follows from the wallet."""
    drawn = trial.drawing_of((await queries.look(session, which)).trial)
    seed = unblinded.own_seed(session.wallet, which)
    sealed = await _seal(session, [drawn.keeper], SeedText(seed))
    body = randomisation.Commit(which, sha256(seed).digest(), letter_digest(sealed))
    return await _tell(session, "commit", body, randomisation.SEED_LETTER, which + session.identity, sealed)


async def draw(session: Session, which: bytes) -> Committed:
    """Make the list of both seeds, as its keeper, and commit to it."""
    await _rehearse(session, "draw", randomisation.Draw(which, bytes(32)))  # says whose seed is missing
    arms = await unblinded.own_list(session, which)
    return await _act(session, "draw", randomisation.Draw(which, arms.root))


async def assign(session: Session, which: bytes, again: Sequence[bytes] = ()) -> list[bytes]:
    """Tell whom the trial names what everybody gets who was randomised since the last time, as the keeper; `again` for
    those whose letter was lost. Returns whose arms were told."""
    known = await queries.look(session, which)
    desk = trial.drawing_of(known.trial).desk
    arms = await unblinded.own_list(session, which)
    told: list[bytes] = []
    for who, one in (await queries.people(session, which)).items():
        if one.place is None or one.state == "left" or (one.sealed is not None and who not in again):
            continue
        sealed = await _seal(session, [one.dispenser or one.site, desk], unblinded.told(arms, who, one))
        body = randomisation.Assign(who, letter_digest(sealed))
        await _tell(session, "assign", body, participants.ASSIGNMENT, who, sealed)
        told.append(who)
    return told


async def unblind(session: Session, folder: Path) -> list[bytes]:
    """Enter what the emergency desk opened, from its folder. Returns of whom; what is entered already is not entered
    again."""
    entered: list[bytes] = []
    for one in await asyncio.to_thread(emergency.openings, folder):
        if await session.state(randomisation.OPENINGS, one.participant) is None:
            body = randomisation.Unblind(one.participant, one.hour_ms, letter_digest(one.sealed))
            await _act(session, "unblind", body)
            entered.append(one.participant)
        await private_data.leave(session, (), randomisation.OPENING_LETTER, one.participant, one.sealed)
    return entered


async def interim(session: Session, which: bytes) -> Committed:
    """Tell the monitors, and nobody else, all arms up to now, as the keeper."""
    known = await queries.look(session, which)
    monitors = trial.drawing_of(known.trial).monitors
    arms = await unblinded.own_list(session, which)
    text = unblinded.until_now(arms, await queries.people(session, which))
    sealed = await _seal(session, [monitors], text)
    number = known.course.interims + 1
    body = randomisation.Interim(which, number, letter_digest(sealed))
    return await _tell(
        session, "interim", body, randomisation.INTERIM_LETTER, which + place_of(number), sealed
    )


async def reveal(session: Session, which: bytes, seeder: bytes | None = None) -> Committed:
    """Reveal the own seed; or as the keeper, that of an institution that does not. Then anybody checks the
    randomisation (`keeping.check`)."""
    whose = seeder or session.identity
    seed = unblinded.own_seed(session.wallet, which)
    if whose != session.identity:
        seed = await unblinded.sealed_seed(session, which, whose)
    await _rehearse(session, "reveal", randomisation.Reveal(which, whose, seed))
    return await _act(session, "reveal", randomisation.Reveal(which, whose, seed))


# --- finding people ---------------------------------------------------------------------------------------------------


async def count(session: Session, document: bytes, patients: Sequence[bytes]) -> tuple[int, Committed]:
    """Say how many of these patients would fit whom a call looks for, among those who let this institution ask: at
    least so many, and 0 for less than 11."""
    call = await recruiting.call_of(session, document)
    await _rehearse(session, "count", recruitment.Count(call.trial, document, 0))  # before any chart is read
    least = recruitment.at_least(len(await recruiting.fitting_patients(session, call, patients)))
    return least, await _act(session, "count", recruitment.Count(call.trial, document, least))


async def invite(session: Session, document: bytes, patients: Sequence[bytes], book: Book) -> int:
    """Ask who of these patients fits, lets this institution ask, and was not asked for this trial before. Returns how
    many: nobody else learns that. `book` is the trial's. Where it broke off, the same call goes on."""
    call = await recruiting.call_of(session, document)
    await recruiting.send_last(session, call.trial, book)  # it was kept, and perhaps not sent
    made = new_id()
    body = recruitment.Invite(made, call.trial, document, recruiting.opening_key(made).public, bytes(32))
    await _rehearse(session, "invite", body)
    # All charts are read each time: whom the ledger is asked about no more would be known as asked.
    before = recruiting.asked_before(book)
    people = [one for one in await recruiting.fitting_patients(session, call, patients) if one not in before]
    for start in range(0, len(people) or 1, recruiting.PLACES_MAX):
        part = people[start : start + recruiting.PLACES_MAX]
        await book.ask(Asked(new_id(), document, await recruiting.letter_to(session, part), part))
        await recruiting.send_last(session, call.trial, book)
    return len(people)


async def answer(
    session: Session, invited: Invited, reach: str | None, site: bytes | None = None
) -> Committed | None:
    """Say yes to an invitation, with how a site can `reach` you; said again, it takes the place of what was said. None
    is no: it takes a yes back, and else nothing is sent, so that nobody learns of it."""
    own, sealed = invited.own, None
    if reach is None:
        if invited.said is None or invited.said.sealed is None:
            return None
        told = invited.said.site
    else:
        told = await recruiting.site_for(session, invited.about, site)
        sealed = await _seal(session, [told], ReachText(reach))
    digest = None if sealed is None else letter_digest(sealed)
    body = recruitment.Answer(invited.id, told, own.signing.public, digest, carried.UNSIGNED)
    until_ms = await session.tip_ms() + DAY_MS
    act = carried.sign(own.signing, session.chain_id, "trials.answer", body, not_after_ms=until_ms)
    done = await carry(session.rpc, [act])
    if sealed is not None:
        await private_data.leave(
            session, (), recruitment.ANSWER_LETTER, own.participant, sealed, key=own.signing
        )
    return done


# --- inside -----------------------------------------------------------------------------------------------------------


async def _act(session: Session, verb: str, body: codec.Wire) -> Committed:
    return await session.act(f"trials.{verb}", body, certified=True)


async def _hand_in(session: Session, signed: Carried[Any]) -> Committed:
    done = await carried.hand_in(session, signed)
    return await session.rpc.wait(done.id, certified=True)


async def _rehearse(session: Session, verb: str, body: codec.Wire) -> None:
    """A refused transaction stands in the chain for good: what says something of a person, or a seed, is tried
    first."""
    operations = [registry.operation(f"trials.{verb}", body)]
    await rehearse(session, _RULES, operations, CertifiedState(session.rpc), await session.tip_ms())


async def _tell(
    session: Session, verb: str, body: codec.Wire, kind: Any, place: bytes, sealed: bytes
) -> Committed:
    """An act, and the letter that it names."""
    done = await _act(session, verb, body)
    await private_data.leave(session, (), kind, place, sealed)
    return done


async def _seal(session: Session, readers: Sequence[bytes], text: codec.Wire) -> bytes:
    """Raises ValueError where the text is too long."""
    found = [await session.identity_of(one) for one in dict.fromkeys(readers)]
    return await asyncio.to_thread(seal, [one.encryption_key for one in found], text)
