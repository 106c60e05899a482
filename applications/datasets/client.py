"""Data on terms: a function for each operation, and what goes with it: visas, money, and whom a delivery has.

    known = await client.offer(hospital, forms.read_offer(raw), until_ms)            # data with terms
    word = await client.vouch(hospital, known.id, university, request.met(named), until_ms)
    placed = await client.order(university, known.id, request.asked, word)           # decided; the money waits
    parcel = await client.deliver(hospital, placed.id, rows)                         # who withdrew is not in it
    table = await client.accept(university, placed.id, parcel.sealed)
    earned = await client.earn(hospital, placed.id)                                  # paid, with the patients' share

What the ledger would refuse is found before anything is sent: a refused transaction stands in the chain for good.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Final

import msgspec

from consilium.appkit import Waits, plugins
from consilium.applications.datasets import contract
from consilium.applications.datasets.contract import Ordered, Word
from consilium.applications.datasets.contract.duo import Answer, Asked, Condition
from consilium.applications.datasets.errors import BAD_OFFER, WITHDRAWN
from consilium.applications.datasets.formats.documents import Described
from consilium.applications.datasets.model import delivery
from consilium.applications.datasets.model.delivery import Row
from consilium.applications.datasets.operations.queries import (
    Known,
    leaflet,
    offer as look,
    offers as offers,
    order as look_order,
    orders as orders,
    read_leaflet,
)
from consilium.client import (
    Act,
    CertifiedState,
    Committed,
    Session,
    as_one,
    new_id,
    published_documents as documents,
    registry,
    rehearse,
    research,
)
from consilium.contracts.api import (
    DAY_MS,
    PLEDGED,
    MediaType,
    documents as published,
    facts,
    pledge,
    programme_of,
)
from consilium.formats import money
from consilium.ledger.api import codec

DOCUMENT: Final = "datasets.offer"
"""All that an institution says of its offers stands under this name."""
JSON: Final[MediaType] = "application/json"
PROGRAMME: Final = "Patients' share"
VOUCHERS_MAX: Final = 200
"""In one transaction."""
VOUCHER_MS: Final = 366 * DAY_MS

_RULES: Final = registry.Registry((*registry.CONTRACTS, contract.CONTRACT))


@dataclass(frozen=True, slots=True)
class Placed:
    """An order, as the ledger has decided about it: `open`, or `asked` where a person decides."""

    id: bytes
    order: Ordered


@dataclass(frozen=True, slots=True)
class Parcel:
    """What a buyer gets: a sealed table. `left_out` are those who do not let their data be used, with the ledger's
    basis."""

    sealed: bytes
    content: bytes
    people: int
    left_out: Mapping[bytes, str]


@dataclass(frozen=True, slots=True)
class Earned:
    """What an order brought, in minor units: to the institution, and to each person as a voucher, by its code."""

    own: int
    each: int
    vouchers: Sequence[str]


# --- what institutions offer ------------------------------------------------------------------------------------------


async def place(session: Session, lines: Sequence[contract.Placed]) -> list[Committed]:
    """Tell the ledger which diseases are narrower than others, as far as the institution's terms need it."""
    done = []
    for start in range(0, len(lines), contract.PLACED_MAX):
        part = list(lines[start : start + contract.PLACED_MAX])
        done.append(await _submit(session, "datasets.place", contract.Place(part)))
    return done


async def offer(
    session: Session,
    described: Described,
    until_ms: int,
    *,
    identifier: bytes | None = None,
    document: bytes | None = None,
    checkers: Sequence[bytes] = (),
    content: bytes | None = None,
) -> Known:
    """Offer data with terms; with the id of an offer that stands, say other terms or another price.

    `document` is what `publish` returned, for several offers that say the same, or that are made at the same time.
    `checkers` are the institutions whose word on researchers counts, if not the session's own. `content` is the table
    that is offered, if it is there already: what others made and sold is refused.
    """
    made, currency, price = identifier or new_id(), None, 0
    units, code = money.with_currency(described.price)
    if units.startswith("-"):
        raise BAD_OFFER(f"the price is {described.price}")
    if units.strip("0.,"):
        found = await plugins.offered("currency_of_price")(session, code)
        currency, price = found.id, money.minor_units(units, found.digits)
    share = price * described.share // 100
    if share:
        await plugins.offered("start_programme")(session, PROGRAMME, until_ms + 2 * contract.DELIVER_MS_MAX)
    body = contract.Offer(
        offer=made,
        terms=described.terms,
        document=document or await publish(session, described),
        currency=currency,
        price=price,
        share=share,
        fund=programme_of(session.identity, PROGRAMME) if share else None,
        people_min=described.people_min,
        by_objection=described.by_objection,
        deliver_ms=described.days * DAY_MS,
        until_ms=until_ms,
        checkers=list(checkers) or [session.identity],
        content=None if content is None else bytes(delivery.content_of(content)),
    )
    await _submit(session, "datasets.offer", body)
    return Known(made, contract.Offered(session.identity, body, 0, 0), read_leaflet(described.document))


async def publish(session: Session, described: Described) -> bytes:
    """Say for everybody what is offered. Returns the document's digest (32 bytes); where the newest says the same, that
    one serves again."""
    content, found = described.document, await documents.find(session.rpc, session.identity, DOCUMENT)
    version = found[0].about.version if found else 0
    if found and found[0].digest == published.document_digest(
        session.identity, DOCUMENT, version, JSON, content
    ):
        return found[0].digest
    digest, done = await documents.publish(session, content, DOCUMENT, version + 1, JSON)
    await session.rpc.wait(done.id, certified=True)  # the offer names it
    return digest


async def vouch(
    session: Session,
    offered: bytes,
    buyer: bytes,
    met: Sequence[Condition],
    until_ms: int,
    order: bytes | None = None,
) -> Word:
    """Say, as an institution that looked at a researcher's visas, which conditions are met, for one order of a buyer;
    with an order's id, for that one anew. Nothing is sent: the buyer hands it in."""
    key = session.wallet.signing
    said = Word(order or new_id(), session.identity, key.public, sorted(met), until_ms, bytes(64))
    signature = key.sign(contract.word_digest(session.chain_id, offered, buyer, said))
    return msgspec.structs.replace(said, signature=signature)


# --- what others order ------------------------------------------------------------------------------------------------


async def judge(
    session: Session,
    known: Known,
    asked: Asked,
    met: Sequence[Condition] = (),
    *,
    state: CertifiedState | None = None,
) -> Answer:
    """What the terms of an offer say to a request, by the ledger's own rules, before anybody orders. Who has many
    questions at one moment gives the same `state` to all: what they have in common is read once."""
    return await (state or CertifiedState(session.rpc)).judge(
        lambda now: contract.answer_of(now, known.offered, asked, list(met))
    )


async def order(
    session: Session,
    offered: bytes,
    asked: Asked,
    word: Word,
    *,
    price: int | None = None,
    deliveries: int = 1,
) -> Placed:
    """Order data. The money waits until they are accepted, or the order's time is over. The same order again, by the
    same word, is the one that there is. `price` is what the buyer read, in minor units, if not what the offer says now.

    Raises Refused `datasets.forbidden` with the code that forbids it, `datasets.*`, `accounts.*`.
    """
    there = await session.state(contract.ORDERS, word.order)
    if there is not None and there.buyer == session.identity:
        return Placed(word.order, there)
    known = (await look(session, offered)).offered
    offer, currency = known.offer, known.offer.currency or b""
    until_ms = await session.tip_ms() + offer.deliver_ms
    body = contract.Order(offered, asked, word, offer.price if price is None else price, deliveries, until_ms)
    waits = [
        Waits(part.to, part.amount, part.fact.name, part.subject, until_ms)
        for part in contract.parts_of(word.order, known.owner, offer)
    ]
    await _rehearse(session, "datasets.order", body, _as_if_waiting(session, currency, waits))
    set_aside = plugins.offered("set_aside")
    holds = [partial(set_aside, currency=currency, waits=one, maker=known.owner) for one in waits]
    await as_one(session, *holds, partial(_hand_in, name="datasets.order", body=body))
    return Placed(word.order, await look_order(session, word.order))


async def decide(session: Session, identifier: bytes, allow: bool) -> Committed:
    """Say yes or no where a person decides. With a no the buyer has the money back at once."""
    body = contract.Decide(identifier, allow)
    await _rehearse(session, "datasets.decide", body)
    acts: list[Act] = [partial(_hand_in, name="datasets.decide", body=body)]
    if not allow:
        acts.append(partial(_give_back, identifier=identifier))
    done: Committed = (await as_one(session, *acts))[0]
    return done


async def renew(session: Session, word: Word) -> Committed:
    """Hand in a new word for an order, in the place of one that ends."""
    return await _submit(session, "datasets.renew", contract.Renew(word))


async def take_back(session: Session, identifier: bytes) -> int:
    """Have the money of an order back that has ended. Returns how much, in minor units. Raises Refused
    `accounts.hold_stands` before its end, `datasets.not_paid` where nothing waits any more."""
    back = await _give_back(session, identifier)
    if not back:
        raise contract.NOT_PAID("nothing waits for it any more")
    return back


# --- what is delivered ------------------------------------------------------------------------------------------------


async def deliver(
    session: Session,
    identifier: bytes,
    rows: Sequence[Row],
    *,
    leave_out: bool = False,
    whole: bool = False,
    keep: Callable[[bytes], None] = lambda sealed: None,
) -> Parcel:
    """Deliver the data of these patients. The ledger is asked for each whether they may be used, now.

    Raises Refused `datasets.withdrawn` where somebody's may not, unless they are to be left out; `datasets.bad_data`
    where a field was not offered, or is missing; `datasets.too_few`. `whole` is as for `research.kept_out`.
    `keep` is given what the buyer gets before the ledger hears of it: nobody can make the very same again.
    """
    known = await look_order(session, identifier)
    fields = (await leaflet(session, known.offer)).fields
    rows = delivery.as_offered(rows, fields)
    delivery.require_fields(rows, fields)
    patients = list(dict.fromkeys(row.patient for row in rows))
    # What would be refused anyhow is refused before anybody is asked for: each of them reads of it.
    everybody = contract.Deliver(identifier, len(patients), delivery.content_of(new_id()))
    await _rehearse(session, "datasets.deliver", everybody)
    out = await research.kept_out(session, patients, by_objection=known.offer.by_objection, whole=whole)
    if out and not leave_out:
        raise WITHDRAWN(", ".join(f"{one.hex()} ({basis})" for one, basis in out.items()))
    if len(out) == len(patients):
        raise contract.TOO_FEW("nobody is left")
    table = delivery.made([row for row in rows if row.patient not in out], fields)
    sealed = delivery.seal(table, (await session.identity_of(known.buyer)).encryption_key)
    body = contract.Deliver(identifier, len(patients) - len(out), delivery.content_of(table))
    await _rehearse(session, "datasets.deliver", body)  # no file is kept of what may not be delivered
    keep(sealed)
    await _hand_in(session, "datasets.deliver", body)
    return Parcel(sealed, body.content, body.people, out)


async def accept(
    session: Session, identifier: bytes, sealed: bytes, *, keep: Callable[[bytes], None] = lambda table: None
) -> bytes:
    """Open what was delivered, and accept it if it is the very file. Returns the table; `keep` is given it before the
    ledger hears of it.

    Raises Refused `datasets.not_seen`, `datasets.other_content`, `datasets.bad_data` where it is not what was offered.
    """
    table = delivery.opened(sealed, session.wallet.encryption)
    known = await look_order(session, identifier)
    body = contract.Accept(identifier, delivery.content_of(table))
    await _rehearse(session, "datasets.accept", body)
    delivery.require_delivered(table, (await leaflet(session, known.offer)).fields, known.people)
    keep(table)
    await _submit(session, "datasets.accept", body)
    return table


async def dispute(session: Session, identifier: bytes) -> Committed:
    """Say that what arrived is not what was delivered or offered: nobody is paid until it is right."""
    return await _submit(session, "datasets.dispute", contract.Dispute(identifier))


async def earn(
    session: Session, identifier: bytes, *, keep: Callable[[Sequence[str]], None] = lambda codes: None
) -> Earned:
    """Have the money of an order, once all of it was accepted, or the buyer said nothing for days; and make vouchers of
    the patients' share. Hand them out in any order: nothing ties one to a record.

    It is one transaction, as far as VOUCHERS_MAX persons go. `keep` is given the vouchers' codes before they are sent:
    who loses them has lost the money until they are over.
    """
    known, body = await look_order(session, identifier), contract.Earn(identifier)
    await _rehearse(session, "datasets.earn", body)
    offer, fund = known.offer, known.offer.fund
    acts: list[Act] = [partial(_hand_in, name="datasets.earn", body=body)]
    for part in contract.parts_of(identifier, known.owner, offer):
        programme = None if part.to == session.identity else part.to
        acts.append(partial(_collect, subject=part.subject, programme=programme))
    each = offer.share // known.people
    if not each or fund is None or offer.currency is None:
        await as_one(session, *acts)
        return Earned(offer.price - offer.share, 0, ())
    until_ms = await session.tip_ms() + VOUCHER_MS
    until_ms -= until_ms % DAY_MS  # an exact end would tie together what was made in one go
    give = partial(
        plugins.offered("vouchers"),
        currency=offer.currency,
        until_ms=until_ms,
        programme=fund,
        keep=keep,
    )
    amounts = [each] * known.people
    *_, codes = await as_one(session, *acts, partial(give, amounts=amounts[:VOUCHERS_MAX]))
    for start in range(VOUCHERS_MAX, len(amounts), VOUCHERS_MAX):
        codes = [*codes, *await give(session, amounts=amounts[start : start + VOUCHERS_MAX])]
    return Earned(offer.price - offer.share, each, codes)


async def rate(session: Session, offered: bytes, stars: int) -> Committed:
    """Say what data are worth that were delivered to the session's institution, from 1 to 5."""
    return await _submit(session, "datasets.rate", contract.Rate(offered, stars))


# --- inside -----------------------------------------------------------------------------------------------------------


async def _hand_in(session: Session, name: str, body: codec.Wire) -> Committed:
    return await session.act(name, body, certified=True)


async def _submit(session: Session, name: str, body: codec.Wire) -> Committed:
    await _rehearse(session, name, body)
    return await _hand_in(session, name, body)


async def _rehearse(
    session: Session, name: str, body: codec.Wire, known: Mapping[bytes, bytes | None] | None = None
) -> None:
    """Whether the ledger would take it now. `known` is what acts before it will have changed."""
    state = CertifiedState(session.rpc, known)
    await rehearse(session, _RULES, [registry.operation(name, body)], state, await session.tip_ms())


def _as_if_waiting(session: Session, currency: bytes, waits: Sequence[Waits]) -> dict[bytes, bytes | None]:
    """State as it is once the money waits, which is set aside in the same transaction."""
    known: dict[bytes, bytes | None] = {}
    for one in waits:
        about = pledge(currency, one.to, one.amount, one.fact, one.subject, one.until_ms)
        known[facts.FACTS.key(PLEDGED.code, session.identity, about)] = codec.encode(facts.Fact(one.until_ms))
    return known


async def _collect(session: Session, subject: bytes, programme: bytes | None) -> None:
    """The act before it makes the fact."""
    if not await plugins.offered("collect")(session, subject, is_seen=False, programme=programme):
        raise contract.NOT_PAID("its money is gone: the order is over")


async def _give_back(session: Session, identifier: bytes) -> int:
    back: int = await plugins.offered("give_back")(session, identifier, contract.people_of(identifier))
    return back
