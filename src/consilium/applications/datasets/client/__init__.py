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
PAYOUT_MS: Final = 2 * contract.DELIVER_MS_MAX
"""How long the patients' programme outlasts an offer, so that the last orders can be delivered and paid out."""
SHARED_OFFER_MS_MAX: Final = contract.OFFER_MS_MAX - PAYOUT_MS
"""The longest offer with a patients' share. A programme can last no longer than an offer without one."""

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
    """Store on the ledger the part of a disease hierarchy that the institution's terms of use refer to.

    Args:
        lines: The entries of the hierarchy.

    Returns:
        One committed transaction for each `contract.PLACED_MAX` entries.

    Raises:
        Refused: `identity.not_an_institution`, and as `Session.submit`.
    """
    transactions = []
    for start in range(0, len(lines), contract.PLACED_MAX):
        batch = list(lines[start : start + contract.PLACED_MAX])
        transactions.append(await _submit(session, "datasets.place", contract.Place(batch)))
    return transactions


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
    offer_id, currency, price = identifier or new_id(), None, 0
    amount_text, currency_code = money.with_currency(described.price)
    if amount_text.startswith("-"):
        raise BAD_OFFER(f"the price is {described.price}")
    if amount_text.strip("0.,"):
        currency_info = await hooks.CURRENCY_OF_PRICE.provider()(session, currency_code)
        currency, price = currency_info.id, money.minor_units(amount_text, currency_info.digits)
    share = price * described.share // 100
    if share:
        if until_ms > await session.tip_ms() + SHARED_OFFER_MS_MAX:
            raise BAD_OFFER(
                f"an offer with a patients' share can last at most {SHARED_OFFER_MS_MAX // DAY_MS} days"
            )
        await _warn_if_unreachable(session)
        await hooks.START_PROGRAMME.provider()(session, PROGRAMME, until_ms + PAYOUT_MS)
    body = contract.Offer(
        offer=offer_id,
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
        offer_id, contract.Offered(session.identity, body, 0, 0), parse_description(described.document)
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
    content, latest_documents = (
        described.document,
        await documents.find(session.rpc, session.identity, DOCUMENT),
    )
    version = latest_documents[0].about.version if latest_documents else 0
    if latest_documents and latest_documents[0].digest == published.document_digest(
        session.identity, DOCUMENT, version, JSON, content
    ):
        return latest_documents[0].digest
    digest, transaction = await documents.publish(session, content, DOCUMENT, version + 1, JSON)
    await session.rpc.wait(transaction.id, certified=True)  # the offer refers to this document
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
    signing_key = session.wallet.signing
    attestation = Word(
        order or new_id(), session.identity, signing_key.public, sorted(met), until_ms, bytes(64)
    )
    signature = signing_key.sign(contract.attestation_digest(session.chain_id, offered, buyer, attestation))
    return msgspec.structs.replace(attestation, signature=signature)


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
        lambda state_reader: contract.evaluate_request(state_reader, known.offered, asked, list(met))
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
    existing_order = await session.state(contract.ORDERS, word.order)
    if existing_order is not None and existing_order.buyer == session.identity:
        return Placed(word.order, existing_order)
    offer_state = (await look(session, offered)).offered
    offer, currency = offer_state.offer, offer_state.offer.currency or b""
    until_ms = await session.tip_ms() + offer.deliver_ms
    body = contract.Order(offered, asked, word, offer.price if price is None else price, deliveries, until_ms)
    escrow_parts = [
        Waits(part.to, part.amount, part.fact.name, part.subject, until_ms)
        for part in contract.parts_of(word.order, offer_state.owner, offer)
    ]
    await _dry_run(session, "datasets.order", body, _state_with_escrow(session, currency, escrow_parts))
    set_aside = hooks.SET_ASIDE.provider()
    escrow_calls = [
        partial(set_aside, currency=currency, waits=escrow_part, maker=offer_state.owner)
        for escrow_part in escrow_parts
    ]
    await as_one(session, *escrow_calls, partial(_send_operation, operation_name="datasets.order", body=body))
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
    operations: list[Act] = [partial(_send_operation, operation_name="datasets.decide", body=body)]
    if not allow:
        operations.append(partial(_refund, order_id=identifier))
    transaction: Committed = (await as_one(session, *operations))[0]
    return transaction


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
    refund = await _refund(session, identifier)
    if not refund:
        raise contract.NOT_PAID("no money is left in escrow for this order")
    return refund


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
    order_state = await look_order(session, identifier)
    view_definition = (await fetch_description(session, order_state.offer)).view
    if not view_definition:
        raise BAD_DATA("the offer has no view, so its data must come from a CSV file")
    trial_delivery = contract.Deliver(identifier, order_state.offer.people_min, delivery.content_of(new_id()))
    await _dry_run(
        session, "datasets.deliver", trial_delivery
    )  # Read no chart for an order that cannot be delivered.
    rows = await charts.read(session, views.read(view_definition.encode()))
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
    keep: Callable[[bytes], None] = lambda ciphertext: None,
    store: LazyStore | None = None,
) -> Parcel:
    """Deliver these patients' data after checking each patient's current consent on the ledger.

    Args:
        identifier: The order's id.
        rows: The patients' data, with the offered fields.
        leave_out: Exclude patients who do not permit the use, instead of failing.
        whole: Whether to check consent for all sensitivity categories instead of only the general one.
        keep: Called with the encrypted file before the delivery is recorded, because the file cannot be reproduced.
        store: The institution's store, which records the patients so that `pay` can pay them.

    Returns:
        The encrypted table for the buyer, its digest, the number of patients, and those left out.

    Raises:
        Refused: `datasets.withdrawn` if a patient does not permit the use, `datasets.bad_data` if a field is missing
            or was not offered, or `datasets.too_few`.
    """
    order_state = await look_order(session, identifier)
    fields = (await fetch_description(session, order_state.offer)).fields
    rows = delivery.match_offered_columns(rows, fields)
    delivery.require_fields(rows, fields)
    patients = list(dict.fromkeys(row.patient for row in rows))
    full_delivery = contract.Deliver(identifier, len(patients), delivery.content_of(new_id()))
    await _dry_run(session, "datasets.deliver", full_delivery)  # fail before the slower consent check
    excluded_patients = await research.exclusions(
        session, patients, by_objection=order_state.offer.by_objection, whole=whole
    )
    if excluded_patients and not leave_out:
        raise WITHDRAWN(
            ", ".join(f"{patient.hex()} ({basis})" for patient, basis in excluded_patients.items())
        )
    if len(excluded_patients) == len(patients):
        raise contract.TOO_FEW("every patient was excluded")
    included_rows = [row for row in rows if row.patient not in excluded_patients]
    table = await asyncio.to_thread(delivery.build_table, included_rows, fields)
    ciphertext = delivery.encrypt_table(table, (await session.identity_of(order_state.buyer)).encryption_key)
    body = contract.Deliver(identifier, len(patients) - len(excluded_patients), delivery.content_of(table))
    await _dry_run(session, "datasets.deliver", body)  # do not save a file that cannot be delivered
    if order_state.offer.share:
        await _warn_if_unreachable(session)
    disclosure = Disclosure("datasets", identifier, order_state.buyer, research.RESEARCH)
    delivered_patients = [patient for patient in patients if patient not in excluded_patients]
    await research.record_use(session, disclosure, delivered_patients)
    if store is not None and order_state.offer.share:
        from consilium.applications.datasets.database.store import add_members

        await store.run(partial(add_members, order_id=identifier, patients=delivered_patients), write=True)
        await store.wait_until_backed_up()  # Only this list says which patients must be paid.
    keep(ciphertext)
    await _send_operation(session, "datasets.deliver", body)
    return Parcel(ciphertext, body.content, body.people, excluded_patients)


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
    order_state = await look_order(session, identifier)
    body = contract.Accept(identifier, delivery.content_of(table))
    await _dry_run(session, "datasets.accept", body)
    delivery.require_delivered(
        table, (await fetch_description(session, order_state.offer)).fields, order_state.people
    )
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
    """Collect an order's price. The patients' share stays in the payment programme until `pay` distributes it.

    Args:
        store: The institution's store, in which `deliver` recorded the order's patients.
        identifier: The order's id.

    Returns:
        The provider's part in minor units.

    Raises:
        Refused: `datasets.not_recorded`, and as `earn`.
    """
    from consilium.applications.datasets.database.store import mark_collected

    order_state = await look_order(session, identifier)
    operations = await _collection_steps(session, identifier, order_state)
    if order_state.offer.share:
        await _warn_if_unreachable(session)
    # Record the collection first, so that the patients are paid even if the transaction's response is lost.
    record_collection = partial(mark_collected, order_id=identifier, time_ms=await session.tip_ms())
    if order_state.offer.share and not await store.run(record_collection, write=True):
        raise NOT_RECORDED(identifier.hex())
    await as_one(session, *operations)
    return order_state.offer.price - order_state.offer.share


async def pay(session: Session, store: LazyStore, *, now: bool = False) -> list[Payment]:
    """Pay the shares of all collected orders as equal vouchers, one for each patient. This is idempotent.

    If one offer or disease accounts for more than half of the patients, the payout waits up to 30 days for other
    orders. It then adds other patients who consent to research, so that a voucher does not identify a study.

    Args:
        store: The institution's store, in which `collect` recorded the collected orders.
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
    order_ids = sorted({identifier, *pooled_with})
    if len(order_ids) > POOLED_MAX:
        raise BAD_POOL(f"there are {len(order_ids)} orders; the limit is {POOLED_MAX}")
    orders_by_id = {order_id: await look_order(session, order_id) for order_id in order_ids}
    offers = [order_state.offer for order_state in orders_by_id.values()]
    if len(order_ids) > 1 and (
        len({(ledger_offer.currency, ledger_offer.fund) for ledger_offer in offers}) > 1
        or not all(ledger_offer.share for ledger_offer in offers)
    ):
        raise BAD_POOL("the orders differ in currency, or one has no patients' share")
    operations = [
        operation
        for order_id, order_state in orders_by_id.items()
        for operation in await _collection_steps(session, order_id, order_state)
    ]
    share, patient_count = (
        sum(ledger_offer.share for ledger_offer in offers),
        sum(order_state.people for order_state in orders_by_id.values()),
    )
    provider_amount, voucher_amount = (
        sum(ledger_offer.price for ledger_offer in offers) - share,
        share // patient_count,
    )
    currency_id, programme_id = offers[0].currency, offers[0].fund
    if not voucher_amount or programme_id is None or currency_id is None:
        await as_one(session, *operations)
        return Earned(provider_amount, 0, ())
    until_ms = await session.tip_ms() + VOUCHER_MS
    until_ms -= until_ms % DAY_MS  # an exact expiry time would link vouchers of the same batch
    issue_vouchers = partial(
        hooks.VOUCHERS.provider(), currency=currency_id, until_ms=until_ms, programme=programme_id, keep=keep
    )
    amounts = [voucher_amount] * patient_count
    *_, codes = await as_one(session, *operations, partial(issue_vouchers, amounts=amounts[:VOUCHERS_MAX]))
    for start in range(VOUCHERS_MAX, len(amounts), VOUCHERS_MAX):
        codes = [*codes, *await issue_vouchers(session, amounts=amounts[start : start + VOUCHERS_MAX])]
    return Earned(provider_amount, voucher_amount, codes)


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


async def _send_operation(session: Session, operation_name: str, body: codec.Wire) -> Committed:
    return await session.act(operation_name, body, certified=True)


async def _submit(session: Session, operation_name: str, body: codec.Wire) -> Committed:
    await _dry_run(session, operation_name, body)
    return await _send_operation(session, operation_name, body)


async def _dry_run(
    session: Session,
    operation_name: str,
    body: codec.Wire,
    pending_writes: Mapping[bytes, bytes | None] | None = None,
) -> None:
    """Dry-run an operation against the current state.

    `pending_writes` holds the changes that preceding operations will make.
    """
    state = CertifiedState(session.rpc, pending_writes)
    await rehearse(session, _RULES, [registry.operation(operation_name, body)], state, await session.tip_ms())


def _state_with_escrow(
    session: Session, currency: bytes, escrow_parts: Sequence[Waits]
) -> dict[bytes, bytes | None]:
    """Return the state entries that will exist once the same transaction has placed the money in escrow."""
    pending_writes: dict[bytes, bytes | None] = {}
    for escrow_part in escrow_parts:
        pledge_subject = pledge(
            currency,
            escrow_part.to,
            escrow_part.amount,
            escrow_part.fact,
            escrow_part.subject,
            escrow_part.until_ms,
        )
        pending_writes[facts.FACTS.key(PLEDGED.code, session.identity, pledge_subject)] = codec.encode(
            facts.Fact(escrow_part.until_ms)
        )
    return pending_writes


async def _collection_steps(session: Session, order_id: bytes, order_state: Ordered) -> list[Act]:
    """Dry-run `datasets.earn` for an order, and return the operations that complete it and collect its escrow."""
    body = contract.Earn(order_id)
    await _dry_run(session, "datasets.earn", body)
    operations: list[Act] = [partial(_send_operation, operation_name="datasets.earn", body=body)]
    for escrow_part in contract.parts_of(order_id, order_state.owner, order_state.offer):
        programme_id = None if escrow_part.to == session.identity else escrow_part.to
        operations.append(partial(_collect, escrow_id=escrow_part.subject, programme_id=programme_id))
    return operations


async def _collect(session: Session, escrow_id: bytes, programme_id: bytes | None) -> None:
    """Collect escrowed money. The preceding operation in the transaction creates the attestation that releases it."""
    if not await hooks.COLLECT.provider()(session, escrow_id, is_seen=False, programme=programme_id):
        raise contract.NOT_PAID("the order has expired and its money is no longer in escrow")


async def _warn_if_unreachable(session: Session) -> None:
    from consilium.applications.datasets.client import paying  # This module loads the database library.

    await paying.warn_if_unreachable(session)


async def _refund(session: Session, order_id: bytes) -> int:
    return await hooks.GIVE_BACK.provider()(session, order_id, contract.people_of(order_id))
