"""Client functions for data sharing: offers, visa attestations, orders, deliveries and payment.

    known = await client.offer(hospital, documents.read_offer(raw), until_ms)
    word = await client.vouch(hospital, known.id, university, request.met(named), until_ms)
    placed = await client.order(university, known.id, request.asked, word)  # holds the price in escrow
    parcel = await client.deliver(hospital, placed.id, rows, store=store)   # checks each patient's consent
    table = await client.accept(university, placed.id, parcel.sealed)
    await client.collect(hospital, store, placed.id)                        # pays the provider
    await client.pay(hospital, store)                                       # pays the patients of many orders

Every operation is dry-run before it is sent, because a rejected transaction stays in the chain permanently.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Final

import msgspec

from consilium.appkit import LazyStore, Waits, hooks
from consilium.applications.datasets import contract
from consilium.applications.datasets.client import charts
from consilium.applications.datasets.client.queries import (
    ListedOffer,
    fetch_description,
    offer as look,
    offers as offers,
    order as look_order,
    orders as orders,
    parse_description,
)
from consilium.applications.datasets.contract import Ordered, Word
from consilium.applications.datasets.contract.duo import Asked, Condition, RequestDecision
from consilium.applications.datasets.errors import BAD_DATA, BAD_OFFER, BAD_POOL, NOT_RECORDED, WITHDRAWN
from consilium.applications.datasets.formats.documents import OfferDescription
from consilium.applications.datasets.model import delivery
from consilium.applications.datasets.model.delivery import Row
from consilium.applications.datasets.model.payouts import Earnings, Payment
from consilium.client import (
    Act,
    CertifiedState,
    Committed,
    Disclosure,
    PatientChannel,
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
from consilium.formats import money, views
from consilium.ledger.api import codec

DOCUMENT: Final = "datasets.offer"
"""The document name under which an institution publishes all its offer descriptions."""
JSON: Final[MediaType] = "application/json"
PROGRAMME: Final = "Patients' share"
VOUCHERS_MAX: Final = 200
"""The maximum number of vouchers in one transaction."""
POOLED_MAX: Final = 16
"""The maximum number of orders that are collected together. Their operations share a transaction with the vouchers."""
VOUCHER_MS: Final = 366 * DAY_MS

_RULES: Final = registry.Registry((*registry.CONTRACTS, contract.CONTRACT))


@dataclass(frozen=True, slots=True)
class Placed:
    """A placed order. Its state is `open`, or `asked` if it needs manual review."""

    id: bytes
    order: Ordered


@dataclass(frozen=True, slots=True)
class Parcel:
    """An encrypted table for the buyer.

    `left_out` maps each excluded patient to the ledger's reason for denying access.
    """

    sealed: bytes
    content: bytes
    people: int
    left_out: Mapping[bytes, str]


@dataclass(frozen=True, slots=True)
class Earned:
    """The proceeds of an order: the provider's part and each voucher's value in minor units, and the voucher codes."""

    own: int
    each: int
    vouchers: Sequence[str]


# --- offers -----------------------------------------------------------------------------------------------------------


async def place(session: Session, lines: Sequence[contract.Placed]) -> list[Committed]:
    """Load into the ledger the part of a disease hierarchy that the institution's terms need.

    Args:
        lines: The entries of the hierarchy.

    Returns:
        One committed transaction for each `contract.PLACED_MAX` entries.

    Raises:
        Refused: `identity.not_an_institution`, and as `Session.submit`.
    """
    done = []
    for start in range(0, len(lines), contract.PLACED_MAX):
        part = list(lines[start : start + contract.PLACED_MAX])
        done.append(await _submit(session, "datasets.place", contract.Place(part)))
    return done


async def offer(
    session: Session,
    described: OfferDescription,
    until_ms: int,
    *,
    identifier: bytes | None = None,
    document: bytes | None = None,
    checkers: Sequence[bytes] = (),
    content: bytes | None = None,
) -> ListedOffer:
    """Create an offer, or update the terms or price of an existing one.

    Args:
        described: The offer's description, terms and price.
        until_ms: When the offer ends, in milliseconds since 1970.
        identifier: The id of the offer to update.
        document: A digest from `publish`, for offers that share a description or are created concurrently.
        checkers: The institutions that may attest to researchers' visas. Defaults to the caller.
        content: The table on offer, if it already exists. Data bought from another institution is rejected.

    Returns:
        The offer with its id and description.

    Raises:
        Refused: `datasets.bad_offer`, `identity.not_an_institution`, `datasets.not_yours`, `datasets.bad_terms`,
            `documents.withdrawn`, `datasets.bought`, and as `Session.submit`.
    """
    made, currency, price = identifier or new_id(), None, 0
    units, code = money.with_currency(described.price)
    if units.startswith("-"):
        raise BAD_OFFER(f"the price is {described.price}")
    if units.strip("0.,"):
        found = await hooks.CURRENCY_OF_PRICE.provider()(session, code)
        currency, price = found.id, money.minor_units(units, found.digits)
    share = price * described.share // 100
    if share:
        await hooks.START_PROGRAMME.provider()(session, PROGRAMME, until_ms + 2 * contract.DELIVER_MS_MAX)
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
    return ListedOffer(
        made, contract.Offered(session.identity, body, 0, 0), parse_description(described.document)
    )


async def publish(session: Session, described: OfferDescription) -> bytes:
    """Publish an offer's description and return its 32-byte digest. Reuse the latest version if it is identical.

    Args:
        described: The offer's description, terms and price.

    Returns:
        The document's digest.

    Raises:
        Refused: as `documents.publish`.
    """
    content, found = described.document, await documents.find(session.rpc, session.identity, DOCUMENT)
    version = found[0].about.version if found else 0
    if found and found[0].digest == published.document_digest(
        session.identity, DOCUMENT, version, JSON, content
    ):
        return found[0].digest
    digest, done = await documents.publish(session, content, DOCUMENT, version + 1, JSON)
    await session.rpc.wait(done.id, certified=True)  # the offer refers to this document
    return digest


async def vouch(
    session: Session,
    offered: bytes,
    buyer: bytes,
    met: Sequence[Condition],
    until_ms: int,
    order: bytes | None = None,
) -> Word:
    """Sign an attestation that a researcher's visas meet the given conditions, for one order by one buyer.

    Nothing is sent to the ledger: the buyer submits the result.

    Args:
        offered: The offer's id.
        buyer: The buying institution's id.
        met: The requester conditions that the researcher's visas meet.
        until_ms: When the attestation expires, in milliseconds since 1970.
        order: The id of an existing order whose attestation is renewed. None creates a new id.

    Returns:
        The signed attestation, for `order` or `renew`.
    """
    key = session.wallet.signing
    said = Word(order or new_id(), session.identity, key.public, sorted(met), until_ms, bytes(64))
    signature = key.sign(contract.attestation_digest(session.chain_id, offered, buyer, said))
    return msgspec.structs.replace(said, signature=signature)


# --- orders -----------------------------------------------------------------------------------------------------------


async def judge(
    session: Session,
    known: ListedOffer,
    asked: Asked,
    met: Sequence[Condition] = (),
    *,
    state: CertifiedState | None = None,
) -> RequestDecision:
    """Evaluate a request against an offer's terms with the contract's own logic, without ordering.

    Args:
        known: The offer.
        asked: The intended use.
        met: The requester conditions that the researcher's visas meet.
        state: A cache of certified state. Pass the same one to many calls so that shared entries are read once.

    Returns:
        The contract's decision.
    """
    return await (state or CertifiedState(session.rpc)).judge(
        lambda now: contract.evaluate_request(now, known.offered, asked, list(met))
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
    """Order a dataset and hold its price in escrow until the delivery is accepted or the order expires.

    This is idempotent: the same attestation returns the existing order.

    Args:
        offered: The offer's id.
        asked: The intended use.
        word: The attestation from `vouch`.
        price: The price that the buyer saw, in minor units. The default is the current price.
        deliveries: The number of deliveries.

    Returns:
        The order's id and state entry.

    Raises:
        Refused: `datasets.forbidden` with the code that forbids the use, other `datasets.*` codes, or `accounts.*`.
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
    await _dry_run(session, "datasets.order", body, _state_with_escrow(session, currency, waits))
    set_aside = hooks.SET_ASIDE.provider()
    holds = [partial(set_aside, currency=currency, waits=one, maker=known.owner) for one in waits]
    await as_one(session, *holds, partial(_send_operation, name="datasets.order", body=body))
    return Placed(word.order, await look_order(session, word.order))


async def decide(session: Session, identifier: bytes, allow: bool) -> Committed:
    """Approve or reject an order that needs manual review. A rejection refunds the buyer immediately.

    Args:
        identifier: The order's id.
        allow: True to approve, or False to reject.

    Returns:
        The committed transaction.

    Raises:
        Refused: `datasets.unknown`, and as `Session.submit`.
    """
    body = contract.Decide(identifier, allow)
    await _dry_run(session, "datasets.decide", body)
    acts: list[Act] = [partial(_send_operation, name="datasets.decide", body=body)]
    if not allow:
        acts.append(partial(_give_back, identifier=identifier))
    done: Committed = (await as_one(session, *acts))[0]
    return done


async def renew(session: Session, word: Word) -> Committed:
    """Replace an order's expiring visa attestation with a new one.

    Args:
        word: The new attestation from `vouch`, which names the order.

    Returns:
        The committed transaction.

    Raises:
        Refused: `datasets.unknown`, `datasets.bad_word`, `datasets.word_over`, `datasets.not_possible`, and as
            `Session.submit`.
    """
    return await _submit(session, "datasets.renew", contract.Renew(word))


async def take_back(session: Session, identifier: bytes) -> int:
    """Claim the refund for an expired order.

    Args:
        identifier: The order's id.

    Returns:
        The refunded amount in minor units.

    Raises:
        Refused: `accounts.hold_stands` if the order has not expired, or `datasets.not_paid` if nothing is left in
            escrow.
    """
    back = await _give_back(session, identifier)
    if not back:
        raise contract.NOT_PAID("no money is left in escrow for this order")
    return back


# --- deliveries -------------------------------------------------------------------------------------------------------


async def view_rows(session: Session, identifier: bytes) -> list[Row]:
    """Run an order's ViewDefinition on the de-identified charts of all patients who consent to research.

    Args:
        identifier: The order's id.

    Returns:
        The rows for `deliver`.

    Raises:
        Refused: `datasets.bad_data` if the offer has no view, `datasets.too_few` if the view selects no row,
            `views.*` if it fails on a chart, and as `deliver` if the order cannot be delivered now.
    """
    known = await look_order(session, identifier)
    definition = (await fetch_description(session, known.offer)).view
    if not definition:
        raise BAD_DATA("the offer has no view, so its data must come from a CSV file")
    trial = contract.Deliver(identifier, known.offer.people_min, delivery.content_of(new_id()))
    await _dry_run(session, "datasets.deliver", trial)  # Read no chart for an order that cannot be delivered.
    rows = await charts.read(session, views.read(definition.encode()))
    if not rows:
        raise contract.TOO_FEW("the view selects no rows from the charts of consenting patients")
    return rows


async def deliver(
    session: Session,
    identifier: bytes,
    rows: Sequence[Row],
    *,
    leave_out: bool = False,
    whole: bool = False,
    keep: Callable[[bytes], None] = lambda sealed: None,
    store: LazyStore | None = None,
) -> Parcel:
    """Deliver these patients' data after checking each patient's current consent on the ledger.

    Args:
        identifier: The order's id.
        rows: The patients' data, with the offered fields.
        leave_out: Exclude patients who do not permit the use, instead of failing.
        whole: As for `research.exclusions`.
        keep: Called with the encrypted file before the delivery is recorded, because the file cannot be reproduced.
        store: The institution's store, which records the patients so that `pay` can pay them.

    Returns:
        The encrypted table for the buyer, its digest, the number of patients, and those left out.

    Raises:
        Refused: `datasets.withdrawn` if a patient does not permit the use, `datasets.bad_data` if a field is missing
            or was not offered, or `datasets.too_few`.
    """
    known = await look_order(session, identifier)
    fields = (await fetch_description(session, known.offer)).fields
    rows = delivery.match_offered_columns(rows, fields)
    delivery.require_fields(rows, fields)
    patients = list(dict.fromkeys(row.patient for row in rows))
    everybody = contract.Deliver(identifier, len(patients), delivery.content_of(new_id()))
    await _dry_run(session, "datasets.deliver", everybody)  # fail before the slower consent check
    out = await research.exclusions(session, patients, by_objection=known.offer.by_objection, whole=whole)
    if out and not leave_out:
        raise WITHDRAWN(", ".join(f"{one.hex()} ({basis})" for one, basis in out.items()))
    if len(out) == len(patients):
        raise contract.TOO_FEW("every patient was excluded")
    included = [row for row in rows if row.patient not in out]
    table = await asyncio.to_thread(delivery.build_table, included, fields)
    sealed = delivery.encrypt_table(table, (await session.identity_of(known.buyer)).encryption_key)
    body = contract.Deliver(identifier, len(patients) - len(out), delivery.content_of(table))
    await _dry_run(session, "datasets.deliver", body)  # do not save a file that cannot be delivered
    disclosure = Disclosure("datasets", identifier, known.buyer, research.RESEARCH)
    delivered = [one for one in patients if one not in out]
    await research.record_use(session, disclosure, delivered)
    if store is not None and known.offer.share:
        from consilium.applications.datasets.database.store import add_members

        await store.run(partial(add_members, order=identifier, patients=delivered), write=True)
    keep(sealed)
    await _send_operation(session, "datasets.deliver", body)
    return Parcel(sealed, body.content, body.people, out)


async def accept(
    session: Session, identifier: bytes, sealed: bytes, *, keep: Callable[[bytes], None] = lambda table: None
) -> bytes:
    """Decrypt a delivery, accept it if it matches the recorded digest, and return the table.

    Args:
        identifier: The order's id.
        sealed: The encrypted file from `deliver`.
        keep: Called with the table before the acceptance is submitted.

    Returns:
        The decrypted table.

    Raises:
        Refused: `datasets.not_seen`, `datasets.other_content`, or `datasets.bad_data` if the table does not match
            the offer.
    """
    table = delivery.decrypt_table(sealed, session.wallet.encryption)
    known = await look_order(session, identifier)
    body = contract.Accept(identifier, delivery.content_of(table))
    await _dry_run(session, "datasets.accept", body)
    delivery.require_delivered(table, (await fetch_description(session, known.offer)).fields, known.people)
    keep(table)
    await _submit(session, "datasets.accept", body)
    return table


async def dispute(session: Session, identifier: bytes) -> Committed:
    """Dispute a delivery that does not match the record or the offer. Payment is withheld until it is corrected.

    Args:
        identifier: The order's id.

    Returns:
        The committed transaction.

    Raises:
        Refused: `datasets.unknown`, and as `Session.submit`.
    """
    return await _submit(session, "datasets.dispute", contract.Dispute(identifier))


async def collect(session: Session, store: LazyStore, identifier: bytes) -> int:
    """Collect an order's price, and leave the patients' share in the programme until `pay`.

    Args:
        store: The store that `deliver` received.
        identifier: The order's id.

    Returns:
        The provider's part in minor units.

    Raises:
        Refused: `datasets.not_recorded`, and as `earn`.
    """
    from consilium.applications.datasets.database.store import mark_collected

    known = await look_order(session, identifier)
    acts = await _collecting(session, identifier, known)
    # The mark comes first, so that the patients are paid even if the transaction's response is lost.
    mark = partial(mark_collected, order=identifier, time_ms=await session.tip_ms())
    if known.offer.share and not await store.run(mark, write=True):
        raise NOT_RECORDED(identifier.hex())
    await as_one(session, *acts)
    return known.offer.price - known.offer.share


async def pay(session: Session, store: LazyStore, *, now: bool = False) -> list[Payment]:
    """Pay the shares of all collected orders as equal vouchers, one for each patient. This is idempotent.

    If one offer or disease accounts for more than half of the patients, the payout waits up to 30 days for other
    orders. It then adds other patients who consent to research, so that a voucher does not identify a study.

    Args:
        store: The store that `collect` received.
        now: Whether to skip that wait.

    Returns:
        The payments that this call made.

    Raises:
        Refused: `accounts.*`, `database.*`, and as `Session.submit`.
    """
    from consilium.applications.datasets.client import paying

    terms = paying.Terms(programme_of(session.identity, PROGRAMME), VOUCHER_MS, VOUCHERS_MAX)
    return await paying.pay(session, store, terms, now)


async def earnings(session: Session, provider: bytes, patient: bytes | None = None) -> Earnings:
    """Fetch a patient's vouchers from an institution, as the patient or a guardian.

    Args:
        provider: The institution that licensed the data.
        patient: The patient, if the session is a guardian's.

    Returns:
        The vouchers, newest first, and the number of sales that are not paid yet.

    Raises:
        Refused: `institutions.unreached`, `representation.not_appointed`, `identity.*` or `rpc.*`.
    """
    channel = await PatientChannel.open(session, "datasets", provider, patient)
    return msgspec.json.decode(await channel.call("earnings"), type=Earnings)


async def earn(
    session: Session,
    identifier: bytes,
    *,
    pooled_with: Sequence[bytes] = (),
    keep: Callable[[Sequence[str]], None] = lambda codes: None,
) -> Earned:
    """Collect payment for orders and issue the patients' share as voucher codes to hand out.

    The buyer must have accepted every delivery or let the dispute period pass. Up to VOUCHERS_MAX patients are paid
    in the same transaction. Anyone who sees a voucher can tell from the ledger which orders funded it, so pool
    orders about different diseases.

    Args:
        identifier: The order's id.
        pooled_with: Further orders to collect. The shares of all are divided equally among all their patients, so
            that no voucher identifies its order.
        keep: Called with the voucher codes before they are submitted. If they are lost, the money is locked until
            the vouchers expire.

    Returns:
        The provider's part and each voucher's value in minor units, and the voucher codes.

    Raises:
        Refused: `datasets.not_paid`, `datasets.unknown`, `datasets.not_possible`, `datasets.bad_pool`, and as
            `Session.submit`.
    """
    ids = sorted({identifier, *pooled_with})
    if len(ids) > POOLED_MAX:
        raise BAD_POOL(f"there are {len(ids)} orders; the limit is {POOLED_MAX}")
    known = {one: await look_order(session, one) for one in ids}
    offers = [one.offer for one in known.values()]
    if len(ids) > 1 and (
        len({(one.currency, one.fund) for one in offers}) > 1 or not all(one.share for one in offers)
    ):
        raise BAD_POOL("the orders differ in currency, or one has no patients' share")
    acts = [act for one, ordered in known.items() for act in await _collecting(session, one, ordered)]
    share, people = sum(one.share for one in offers), sum(one.people for one in known.values())
    own, each = sum(one.price for one in offers) - share, share // people
    currency, fund = offers[0].currency, offers[0].fund
    if not each or fund is None or currency is None:
        await as_one(session, *acts)
        return Earned(own, 0, ())
    until_ms = await session.tip_ms() + VOUCHER_MS
    until_ms -= until_ms % DAY_MS  # an exact expiry time would link vouchers of the same batch
    give = partial(hooks.VOUCHERS.provider(), currency=currency, until_ms=until_ms, programme=fund, keep=keep)
    amounts = [each] * people
    *_, codes = await as_one(session, *acts, partial(give, amounts=amounts[:VOUCHERS_MAX]))
    for start in range(VOUCHERS_MAX, len(amounts), VOUCHERS_MAX):
        codes = [*codes, *await give(session, amounts=amounts[start : start + VOUCHERS_MAX])]
    return Earned(own, each, codes)


async def rate(session: Session, offered: bytes, stars: int) -> Committed:
    """Rate a dataset that the session's institution received, from 1 to 5.

    Args:
        offered: The offer's id.
        stars: The rating, from 1 to 5.

    Returns:
        The committed transaction.

    Raises:
        Refused: `datasets.not_had`, `datasets.rated`, and as `Session.submit`.
    """
    return await _submit(session, "datasets.rate", contract.Rate(offered, stars))


# --- internal ---------------------------------------------------------------------------------------------------------


async def _send_operation(session: Session, name: str, body: codec.Wire) -> Committed:
    return await session.act(name, body, certified=True)


async def _submit(session: Session, name: str, body: codec.Wire) -> Committed:
    await _dry_run(session, name, body)
    return await _send_operation(session, name, body)


async def _dry_run(
    session: Session, name: str, body: codec.Wire, known: Mapping[bytes, bytes | None] | None = None
) -> None:
    """Dry-run an operation against the current state.

    `known` holds the changes that preceding operations will make.
    """
    state = CertifiedState(session.rpc, known)
    await rehearse(session, _RULES, [registry.operation(name, body)], state, await session.tip_ms())


def _state_with_escrow(
    session: Session, currency: bytes, waits: Sequence[Waits]
) -> dict[bytes, bytes | None]:
    """Return the state entries that will exist once the same transaction has placed the money in escrow."""
    known: dict[bytes, bytes | None] = {}
    for one in waits:
        about = pledge(currency, one.to, one.amount, one.fact, one.subject, one.until_ms)
        known[facts.FACTS.key(PLEDGED.code, session.identity, about)] = codec.encode(facts.Fact(one.until_ms))
    return known


async def _collecting(session: Session, identifier: bytes, known: Ordered) -> list[Act]:
    """Dry-run the end of an order, and return the steps that end it and collect its escrow."""
    body = contract.Earn(identifier)
    await _dry_run(session, "datasets.earn", body)
    acts: list[Act] = [partial(_send_operation, name="datasets.earn", body=body)]
    for part in contract.parts_of(identifier, known.owner, known.offer):
        programme = None if part.to == session.identity else part.to
        acts.append(partial(_collect, subject=part.subject, programme=programme))
    return acts


async def _collect(session: Session, subject: bytes, programme: bytes | None) -> None:
    """Collect escrowed money. The preceding operation creates the fact that releases it."""
    if not await hooks.COLLECT.provider()(session, subject, is_seen=False, programme=programme):
        raise contract.NOT_PAID("the order has expired and its money is no longer in escrow")


async def _give_back(session: Session, identifier: bytes) -> int:
    return await hooks.GIVE_BACK.provider()(session, identifier, contract.people_of(identifier))
