"""Claims, as providers, payers and patients act on them: one function for each operation, named as it is.

    card = cards.new(payer.identity)                                    # the patient is given it
    await cover(payer, card, CoverText(person, coverage, None, card.point))
    view = card.shown.to(clinic.wallet, card.point)                     # the clinic has both from what it is shown
    sent = await submit(clinic, view, text, number=0)                   # `billing` makes the text of a document
    await answer(payer, card.at(point_of_clinic), sent, reply)
    await pay(payer, payment, clinic.identity, [Entry(sent, False)], text)

These know the ledger and the sealed texts, and no book: `billing` and `paying` are an institution's two desks, which
do. An answer that never came is no yes. So each is given `keep`: before anything leaves, it is handed what outlives a
crash, and `finish` brings that to its end. The same transaction has one effect, however often it is sent.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from datetime import date
from typing import Annotated, Final
from weakref import WeakKeyDictionary

import msgspec

from consilium.applications.claims import contract
from consilium.applications.claims.contract import CLAIMS, COVERAGES, LINES, PAYMENTS, SETTLED, Claim
from consilium.applications.claims.errors import NOT_SIGNED, UNKNOWN_CARD
from consilium.applications.claims.model import private_data
from consilium.applications.claims.model.cards import Card, Shown, View
from consilium.applications.claims.model.nullifiers import mark_of
from consilium.applications.claims.model.private_data import (
    AppealText,
    BillText,
    CoverText,
    PaymentText,
    SignedReply,
)
from consilium.client import (
    CONTRACTS,
    Carried,
    CertifiedState,
    Committed,
    Outbox,
    OutboxStore,
    Registry,
    Remembering,
    Session,
    carried,
    deliver,
    institutions_of,
    letter_digest,
    operation,
    private_data as letters,
    rehearse,
)
from consilium.contracts.api import (
    DAY_MS,
    FACTS,
    ID_BYTES,
    PAID,
    Fact,
    FactKind,
    LetterKind,
    identity,
    meant_for,
    payment as payment_subject,
)
from consilium.ledger.api import TRANSACTION_BYTES_MAX, Operation, Refused, codec

VERSIONS_AHEAD: Final = 4
"""So many versions of a coverage are asked for at a time."""
CONFIRMED_DAYS: Final = 30
"""So long a provider has to hand in a patient's slip."""

NOTHING: Final[Mapping[bytes, bytes]] = {}

_RULES: Final = Registry((*CONTRACTS, contract.CONTRACT))
_PEOPLE: Final = (identity.IDENTITIES.prefix, identity.KEYS.prefix)
_SOURCES: Final[WeakKeyDictionary[Session, Remembering]] = WeakKeyDictionary()

Letter = tuple[LetterKind, bytes, bytes]
"""What nodes keep, the place of its thing, and the sealed text."""


Text = Annotated[bytes, msgspec.Meta(max_length=letters.LETTER_BYTES_MAX)]
Place = Annotated[bytes, msgspec.Meta(max_length=2 * ID_BYTES)]


class Unfinished(codec.Wire, frozen=True):
    """An outbox entry: the signed transaction and its private data. Each item of private data has the index of its
    kind in the contract, the key of its state object, and the encrypted text."""

    transaction: Annotated[bytes, msgspec.Meta(max_length=TRANSACTION_BYTES_MAX)]
    letters: tuple[tuple[codec.Uint, Place, Text], ...]


Keep = OutboxStore[Unfinished] | Callable[[Unfinished], Awaitable[None]]


Slip = Carried[contract.Confirm]
"""A patient's word that a provider gave a service, for that provider to hand in."""


# --- coverages ------------------------------------------------------------------------------------------------------


async def cover(
    session: Session, card: Card, text: CoverText, version: int = 0, keep: Keep | None = None
) -> Committed:
    """Cover a patient, as the payer; or change that, with the next version: another last day ends it. The patient is
    given the card."""
    shown = card.shown
    place, sealed_text = shown.place(version), private_data.seal(shown.text_key, text)
    body = contract.Cover(place, shown.reading_key(version).public, letter_digest(sealed_text))
    left = [(contract.COVERAGE_LETTER, session.identity + place, sealed_text)]
    return await _sent(session, [operation("claims.cover", body)], left, keep=keep)


async def coverage(session: Session, shown: Shown, known: int = 0) -> tuple[int, CoverText] | None:
    """The newest version of a coverage, and what it says; None where it is not newer than `known` - 1. Raises Refused
    `claims.unreadable`, `letters.*`."""
    found = None
    while True:
        places = [(shown.payer, shown.place(known + ahead)) for ahead in range(VERSIONS_AHEAD)]
        raw = await session.rpc.states([COVERAGES.key(*place) for place in places])
        standing = [one for one in raw if one is not None]
        if standing:
            known += len(standing)
            found = known - 1
        if len(standing) < VERSIONS_AHEAD:
            break
    if found is None:
        return None
    place, key = shown.payer + shown.place(found), shown.reading_key(found)
    letter = await letters.fetch(session, (), contract.COVERAGE_LETTER, place, key)
    return found, private_data.unseal(shown.text_key, letter, CoverText)


async def payer_of(session: Session, look: bytes) -> Shown:
    """What a patient showed, with the payer who covers them: their code does not name it. Raises Refused
    `claims.unknown_card`."""
    payers = await institutions_of(session.rpc)
    first = Shown(bytes(ID_BYTES), look).place(0)
    raw = await session.rpc.states([COVERAGES.key(one, first) for one in payers])
    opened = [(COVERAGES.decode(one).since_ms, who) for one, who in zip(raw, payers, strict=True) if one]
    if not opened:
        raise UNKNOWN_CARD("no institution of this network has opened it")
    # Whoever saw the code could open the same place for itself, but only after the payer did.
    return Shown(min(opened)[1], look)


async def view_of(session: Session, card: Card, provider: bytes) -> View:
    """What a provider has of a card, as its payer or patient. Raises Refused `claims.not_an_institution`."""
    known = await identity_of(session, provider)
    if known.author_point is None:
        raise contract.NOT_AN_INSTITUTION(provider.hex())
    return card.at(known.author_point)


# --- the patient's word ---------------------------------------------------------------------------------------------


def slip(session: Session, card: Card, provider: bytes, day: date, time_ms: int, number: int = 0) -> Slip:
    """Confirm that a provider gave a service on a day, as the patient; `number` tells several of one day apart. Nothing
    is sent: hand it to the provider."""
    key, ends_ms = card.slip_key(provider, day, number), time_ms + CONFIRMED_DAYS * DAY_MS
    return carried.sign(
        key,
        session.chain_id,
        "claims.confirm",
        contract.Confirm(key.public, carried.UNSIGNED),
        not_after_ms=ends_ms - ends_ms % DAY_MS,
        carrier=provider,
    )


def evidence_of(handed: Slip, provider: bytes) -> contract.Evidence:
    """What a claim rests on that comes with a patient's slip."""
    return contract.Evidence(contract.CONFIRMED.name, provider, contract.confirmed_by(handed.key))


async def is_confirmed(session: Session, evidence: contract.Evidence) -> bool:
    """Whether a slip was handed in, and no claim rests on it yet."""
    time_ms = await session.tip_ms()
    return await CertifiedState(session.rpc).judge(
        lambda state: contract.CONFIRMED.stands(state, time_ms, evidence.maker, evidence.subject)
    )


async def confirm(session: Session, handed: Slip, keep: Keep | None = None) -> Committed:
    """Hand in a patient's slip, as the provider that it names: one claim can rest on it."""
    return await _sent(session, [operation("claims.confirm", handed.body)], keep=keep)


# --- claims ---------------------------------------------------------------------------------------------------------


async def submit(
    session: Session,
    view: View,
    text: BillText,
    *,
    number: int,
    after: bytes | None = None,
    corrects: contract.Corrects | None = None,
    uses: Sequence[contract.Used] = (),
    evidence: contract.Evidence | None = None,
    handed: Slip | None = None,
    is_seen: bool = True,
    keep: Keep | None = None,
) -> bytes:
    """Send a claim, as the provider. `number` is its place among those that this provider has on the card. It rests on
    evidence, or on the patient's slip, which is handed in with it. Say that the evidence is not seen yet where an act
    before it makes it, in the same transaction. Returns the claim's id."""
    payer = await identity_of(session, view.payer)
    claim = view.claim(number)
    letter = private_data.seal(
        view.claim_text_key(claim), text, private_data.hint(payer.encryption_key, view.look)
    )
    lines = [mark_of(proof) for proof in text.proofs]
    before = [] if handed is None else [operation("claims.confirm", handed.body)]
    evidence = evidence if handed is None else evidence_of(handed, session.identity)
    body = contract.Submit(
        claim=claim,
        name=view.name(number),
        payer=view.payer,
        use=text.bill.use,
        key=view.claim_reading_key(claim).public,
        text=letter_digest(letter),
        lines=lines,
        after=after,
        corrects=corrects,
        uses=list(uses),
        evidence=evidence,
    )
    named = [claim, *(one for one in (after, corrects and corrects.claim) if one)]
    asked = [CLAIMS.key(one) for one in (*named, *(used.authorisation for used in uses))]
    asked += [SETTLED.key(claim), *(LINES.key(session.identity, line) for line in lines)]
    acts = [*before, operation("claims.submit", body)]
    made = {} if is_seen or evidence is None else _made(session, evidence)
    await _sent(session, acts, [(contract.CLAIM_LETTER, claim, letter)], asked, made, keep=keep)
    return claim


async def answer(
    session: Session,
    view: View,
    claim: bytes,
    reply: SignedReply,
    outcome: contract.Outcome | None = None,
    units: Sequence[int] = (),
    keep: Keep | None = None,
) -> Committed:
    """Answer a claim, as the payer, as the reply says; an appeal with `upheld` where the answer before it stands."""
    letter = private_data.seal(view.claim_text_key(claim), reply)
    body = contract.Answer(claim, outcome or reply.reply.outcome, letter_digest(letter), list(units))
    left = [(contract.REPLY_LETTER, claim, letter)]
    return await _sent(session, [operation("claims.answer", body)], left, [CLAIMS.key(claim)], keep=keep)


async def appeal(
    session: Session, view: View, claim: bytes, reason: str, keep: Keep | None = None
) -> Committed:
    """Disagree with an answer, as the provider."""
    letter = private_data.seal(view.claim_text_key(claim), AppealText(reason))
    body = contract.Appeal(claim, letter_digest(letter))
    return await _sent(
        session, [operation("claims.appeal", body)], [(contract.APPEAL_LETTER, claim, letter)], keep=keep
    )


async def void(session: Session, claim: bytes, keep: Keep | None = None) -> Committed:
    """Take a claim back that should not have been sent, as the provider."""
    return await _sent(session, [operation("claims.void", contract.Void(claim))], keep=keep)


async def pay(
    session: Session,
    payment: bytes,
    provider: bytes,
    entries: Sequence[contract.Entry],
    text: PaymentText,
    money: contract.Money | None = None,
    keep: Keep | None = None,
) -> Committed:
    """Pay a provider for all of these claims or for none, as the payer. `payment` is an id that was drawn for it, and
    the name under which the money moves."""
    readers = await asyncio.gather(*(identity_of(session, one) for one in (provider, session.identity)))
    letter = private_data.seal_for([one.encryption_key for one in readers], text)
    body = contract.Pay(payment, provider, list(entries), letter_digest(letter), money)
    asked = [CLAIMS.key(entry.claim) for entry in entries]
    left = [(contract.PAYMENT_LETTER, payment, letter)]
    moved = {} if money is None else _moved(session, payment, provider, money)
    return await _sent(session, [operation("claims.pay", body)], left, asked, moved, keep=keep)


async def clear(session: Session, claims: Sequence[bytes]) -> Committed:
    """Let claims and payments shrink to a receipt whose time on the ledger is over."""
    return await _sent(session, [operation("claims.clear", contract.Clear(list(claims)))])


async def finish(session: Session, unfinished: Unfinished, keep: Keep | None = None) -> Committed:
    """Resume an interrupted operation. This is idempotent. Raises as `Outbox.resubmit` does."""
    outbox = Outbox[Unfinished](session, keep)
    done = await outbox.resubmit(unfinished)
    kinds = contract.CONTRACT.letters
    await _leave(session, [(kinds[kind], place, text) for kind, place, text in unfinished.letters])
    await outbox.complete()
    return done


# --- what is known --------------------------------------------------------------------------------------------------


async def look(session: Session, claims: Sequence[bytes]) -> list[Claim | None]:
    """How far claims are, as the ledger has them."""
    return await session.states(CLAIMS, claims)


async def settled(session: Session, claim: bytes) -> contract.Settled | None:
    """What stays of a claim whose time on the ledger is over."""
    return await session.state(SETTLED, claim)


async def billed_before(session: Session, claim: bytes, state: Claim) -> list[bytes]:
    """The claims to earlier payers for services of this one, as the ledger has them."""
    found = await session.rpc.states([LINES.key(state.provider, line) for line in dict.fromkeys(state.lines)])
    lists = [LINES.decode(raw).claims for raw in found if raw is not None]
    return list(dict.fromkeys(one for some in lists if claim in some for one in some[: some.index(claim)]))


async def bill_of(session: Session, view: View, claim: bytes) -> BillText:
    """What a claim says, as its provider or patient. Raises Refused `letters.*`, `claims.unreadable`."""
    letter = await letters.fetch(session, (), contract.CLAIM_LETTER, claim, view.claim_reading_key(claim))
    return private_data.unseal(view.claim_text_key(claim), letter[private_data.HINT_BYTES :], BillText)


async def reply_of(session: Session, view: View, claim: bytes) -> SignedReply:
    """What the payer answered. Raises as `bill_of`."""
    letter = await letters.fetch(session, (), contract.REPLY_LETTER, claim, view.claim_reading_key(claim))
    return private_data.unseal(view.claim_text_key(claim), letter, SignedReply)


async def appeal_of(session: Session, view: View, claim: bytes) -> AppealText:
    """Why the provider disagreed. Raises as `bill_of`."""
    letter = await letters.fetch(session, (), contract.APPEAL_LETTER, claim, view.claim_reading_key(claim))
    return private_data.unseal(view.claim_text_key(claim), letter, AppealText)


async def payment_of(session: Session, payment: bytes) -> PaymentText:
    """The sums of a payment, as its payer or provider. Raises as `bill_of`."""
    letter = await letters.fetch(session, (), contract.PAYMENT_LETTER, payment)
    return private_data.unseal_for(session.wallet, letter, PaymentText)


async def require_signed(session: Session, answer: SignedReply, payer: bytes) -> None:
    """That an answer was signed by a payer. Raises Refused `claims.not_signed`."""
    by = await CertifiedState(_source(session)).judge(lambda state: identity.KEYS.get(state, answer.key))
    if by is None or by.identity != payer or not private_data.is_signed(answer, session.chain_id):
        raise NOT_SIGNED(answer.claim.hex())


async def is_paid(session: Session, payment: bytes) -> bool:
    """Whether the ledger has a payment."""
    return await session.state(PAYMENTS, payment) is not None


async def identity_of(session: Session, who: bytes) -> identity.Identity:
    """Somebody of the network, as this session knew them a moment ago."""
    found = await CertifiedState(_source(session)).judge(lambda state: identity.IDENTITIES.get(state, who))
    if found is None:
        raise Refused("identity.unknown", who.hex())
    return found


# --- inside ---------------------------------------------------------------------------------------------------------


def _source(session: Session) -> Remembering:
    """The ledger as this session reads it. Who may do what is not asked for each time."""
    source = _SOURCES.get(session)
    if source is None:
        source = _SOURCES[session] = Remembering(session.rpc, _PEOPLE)
    return source


def _moved(session: Session, name: bytes, provider: bytes, money: contract.Money) -> dict[bytes, bytes]:
    """That the money moved, for which another act of the same transaction sees."""
    subject = payment_subject(money.currency, provider, money.amount, name)
    return {FACTS.key(PAID.code, session.identity, subject): codec.encode(Fact(codec.UINT_MAX))}


def _made(session: Session, evidence: contract.Evidence) -> dict[bytes, bytes]:
    """The fact that another act of the same transaction makes."""
    is_own = evidence.maker == session.identity
    subject = evidence.subject if is_own else meant_for(session.identity, evidence.subject)
    key = FACTS.key(FactKind(evidence.name).code, evidence.maker, subject)
    return {key: codec.encode(Fact(codec.UINT_MAX))}


async def _sent(
    session: Session,
    operations: Sequence[Operation],
    left: Iterable[Letter] = (),
    asked: Sequence[bytes] = (),
    beside: Mapping[bytes, bytes] = NOTHING,
    keep: Keep | None = None,
) -> Committed:
    """Send what the ledger would take, and leave the sealed texts that it names. `asked` are entries at which it looks:
    they are fetched together. `beside` are those that another act of the same transaction makes."""
    time_ms = await session.tip_ms()
    keys = list(dict.fromkeys(asked))
    known = dict(zip(keys, await session.rpc.states(keys), strict=True)) if keys else {}
    state = CertifiedState(_source(session), {**known, **beside})
    await rehearse(session, _RULES, operations, state, time_ms)
    texts, outbox = list(left), Outbox[Unfinished](session, keep)
    named = tuple((contract.CONTRACT.letters.index(kind), place, text) for kind, place, text in texts)
    done = await outbox.submit(operations, lambda raw: Unfinished(raw, named))
    await _leave(session, texts)
    await outbox.complete()
    return done


async def _leave(session: Session, texts: Iterable[Letter]) -> None:
    await asyncio.gather(*(deliver(session, (), kind, place, text) for kind, place, text in texts))
