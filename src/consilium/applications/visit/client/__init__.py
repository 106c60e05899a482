"""Client functions for video visits, one per contract operation.

    offered, _ = await offer(clinic, dora, licence, nine_o_clock, minutes=20, places=9, fee=Fee(euros, 40_00))
    slip = await book(home, hours, 3, Letter("Ada Example", contact="+49 …"), region="DE-BY", voucher=code)
    await join(home, slip)  # the patient, who thereby agrees to the consent form
    await join(clinic, desk_of(dora, clinic.chain_id, offered), visit=slip.visit)
    await end(clinic, desk, slip.visit, confirmed=confirming(home, slip), with_=[note, prescription, claim])

Patients have no ledger identity. Their session can use any wallet, and an institution's node relays what their
booking token signs. An escrowed fee is paid or refunded in the same transaction as the operation that decides it.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import Any, Final, NamedTuple

import msgspec

from consilium.appkit import Waits, hooks, is_unanswered
from consilium.applications.visit import contract
from consilium.applications.visit.client.queries import (
    DAYS_MAX,
    ListedOffer as ListedOffer,
    VisitDetails as VisitDetails,
    ended as ended,
    form_of as form_of,
    hours as hours,
    load_visits as load_visits,
    obstacles as obstacles,
    show as show,
    visits as visits,
)
from consilium.applications.visit.errors import BAD_LETTER, NOT_PAID
from consilium.applications.visit.model import booking_note, booking_token
from consilium.applications.visit.model.appointment import Registration
from consilium.applications.visit.model.booking_note import Choice as Choice, Letter as Letter
from consilium.applications.visit.model.booking_token import BookingToken as BookingToken
from consilium.applications.visit.model.session_key import derive_session_key as derive_session_key
from consilium.client import (
    Act,
    Carried,
    CertifiedState,
    Committed,
    PatientChannel,
    Session,
    Wallet,
    as_one,
    authorise_writing,
    carried,
    carry,
    deposits,
    lacks_reason,
    new_id,
    private_data,
    registry,
    rehearse,
    require_not_erased,
)
from consilium.contracts.api import DAY_MS, Attestation, attestation_digest
from consilium.formats import money
from consilium.ledger.api import VALIDITY_MAX_MS, Operation, Refused, SigningKey, codec

CONCURRENT_READS_MAX: Final = 8
"""The number of booking notes that are fetched concurrently."""

_RULES: Final = registry.Registry((*registry.CONTRACTS, contract.CONTRACT))


class Fee(NamedTuple):
    """A fee in minor units of a currency. A patient can cancel for free until `notice_ms` before the start."""

    currency: bytes
    amount: int
    notice_ms: int = DAY_MS


# --- issuers and clinics --------------------------------------------------------------------------------------------


async def permit(session: Session, practitioner: bytes, region: str, until_ms: int) -> Committed:
    """Authorise a practitioner to see patients in a region until `until_ms`. Requires the issuer role.

    Args:
        practitioner: The practitioner's id.
        region: The region's code. A country covers its subdivisions.
        until_ms: The end time, in milliseconds since 1970. A time in the past revokes the permit.

    Returns:
        The committed transaction.

    Raises:
        Refused: `identity.role_missing`, `visit.not_permitted`, `visit.permitted_by_another`, and as
            `Session.submit`.
    """
    return await _submit(session, "visit.permit", contract.Permit(practitioner, region, until_ms))


async def form(session: Session, document: bytes) -> Committed:
    """Set the published consent form that a clinic's patients agree to by joining.

    Args:
        document: The digest of the published form.

    Returns:
        The committed transaction.

    Raises:
        Refused: `documents.withdrawn`, `visit.not_the_clinic`, and as `Session.submit`.
    """
    return await _submit(session, "visit.form", contract.UseForm(document))


async def offer(
    session: Session,
    practitioner: Wallet,
    licence: bytes,
    from_ms: int,
    *,
    minutes: int,
    places: int,
    fee: Fee | None = None,
    who: bytes | None = None,
) -> tuple[bytes, Committed]:
    """Offer a practitioner's slots as a clinic.

    `derive_session_key` derives the offer's session key.

    Args:
        practitioner: The practitioner's wallet, which must hold the licence's key.
        licence: The licence's id.
        from_ms: The start of the first slot, in milliseconds since 1970.
        minutes: The length of each slot.
        places: The number of consecutive slots.
        fee: The fee and cancellation notice. None means that visits are free.
        who: The identity that `practitioner` signs for. The default is its own.

    Returns:
        The offer's id and the committed transaction.

    Raises:
        Refused: `visit.bad_hours`, `visit.not_licensed`, `visit.overlapping`, `visit.not_the_clinic`, `visit.taken`,
            and as `Session.submit`.
    """
    offer_id = new_id()
    unsigned_offer = contract.Offer(
        offer=offer_id,
        licence=licence,
        desk=derive_session_key(practitioner, session.chain_id, offer_id).public,
        from_ms=from_ms,
        minutes=minutes,
        places=places,
        currency=None if fee is None else fee.currency,
        fee=0 if fee is None else fee.amount,
        notice_ms=0 if fee is None else fee.notice_ms,
        witness=None,
    )
    digest = attestation_digest(
        chain_id=session.chain_id, sender=session.identity, operation="visit.offer", body=unsigned_offer
    )
    attestation = Attestation(
        who or practitioner.identity, practitioner.signing.public, practitioner.signing.sign(digest)
    )
    return offer_id, await offer_signed(session, msgspec.structs.replace(unsigned_offer, witness=attestation))


async def offer_signed(session: Session, body: contract.Offer) -> Committed:
    """Submit an offer that the practitioner co-signed on their own device.

    Args:
        body: The offer with the practitioner's co-signature.

    Returns:
        The committed transaction.

    Raises:
        Refused: `visit.bad_hours`, `visit.not_licensed`, `visit.overlapping`, `visit.not_the_clinic`, `visit.taken`,
            and as `Session.submit`.
    """
    return await _submit(session, "visit.offer", body)


async def withdraw(session: Session, identifier: bytes) -> Committed:
    """Close an offer to new bookings. The practitioner's time is released once no slot is booked.

    Args:
        identifier: The offer's id.

    Returns:
        The committed transaction.

    Raises:
        Refused: `visit.unknown`, `visit.not_the_clinic`, and as `Session.submit`.
    """
    return await _submit(session, "visit.withdraw", contract.Withdraw(identifier))


async def clear(session: Session, *ids: bytes) -> Committed:
    """Remove visits and offers that ended at least thirty days ago, and skip the rest. Anyone can call this.

    Args:
        ids: The ids of the visits and offers.

    Returns:
        The committed transaction.

    Raises:
        Refused: `visit.stands`, and as `Session.submit`.
    """
    return await _submit(session, "visit.clear", contract.Clear(list(ids)))


# --- booking --------------------------------------------------------------------------------------------------------


async def book(
    session: Session,
    found: ListedOffer,
    place: int,
    written: Letter,
    *,
    region: str,
    voucher: str | None = None,
    payer: bytes | None = None,
    own: BookingToken | None = None,
) -> BookingToken:
    """Book a slot for a patient.

    Args:
        found: The offer.
        place: The slot's number within the offer, from 0.
        written: The patient's booking note. If it names the session's patient, it is deposited in the clinic's
            database, where that patient's erasure reaches it.
        region: The code of the region in which the patient will be.
        voucher: The code of the voucher from which the fee is held.
        payer: The id of a payer that has already put the fee in escrow, in place of a voucher.
        own: A saved token, for a retry: the slot is booked only once. None creates a new token.

    Returns:
        The token that authorises all the patient's later steps.

    Raises:
        Refused: `visit.not_paid`, `visit.taken`, other `visit.*` codes, `accounts.*`, `carrying.*`.
    """
    token, clinic_id = own or booking_token.new(), found.offer.clinic
    existing_visit = None if own is None else await session.state(contract.VISITS, own.visit)
    if existing_visit is not None:
        if (existing_visit.offer, existing_visit.place) != (found.id, place):
            raise contract.SLIP_USED(token.visit.hex())
        await write_again(session, VisitDetails(token.visit, existing_visit, found.offer), written, token)
        return token
    clinic_identity = await session.identity_of(clinic_id)
    encrypted_note = booking_note.seal(written, token, clinic_identity.encryption_key)
    if written.patient is not None:
        await require_not_erased(session, written.patient)
        ticket, until_ms = (
            booking_note.ticket_of(written, token),
            found.begins_ms(place + 1) + contract.RETENTION_MS,
        )
        note_json = booking_note.to_text(written)
        deposit = deposits.Deposit(written.patient, "visit", token.visit, ticket, note_json, until_ms)
        if await deposits.store(session, clinic_id, deposit):
            encrypted_note = booking_note.seal(
                _pointer_note(written, token), token, clinic_identity.encryption_key
            )
    not_after_ms = await session.tip_ms() + VALIDITY_MAX_MS
    unsigned_body = contract.Book(
        offer=found.id,
        place=place,
        key=token.signing.public,
        region=region,
        form=await form_of(session, clinic_id),
        text=private_data.letter_digest(encrypted_note),
        payer=payer,
        act=carried.UNSIGNED,
    )
    signed_operations: list[Carried[Any]] = [
        _sign_operation(session, token.signing, "visit.book", unsigned_body, not_after_ms, clinic_id)
    ]
    if found.offer.currency is not None and payer is None:
        signed_operations.insert(0, await _sign_pledge(session, found, place, token, voucher, not_after_ms))
    await _relay(session, signed_operations, clinic_id)
    await private_data.leave(
        await _with_network_clock(session),
        (),
        contract.LETTER,
        token.visit,
        encrypted_note,
        token.signing,
        recipient=clinic_id,
    )
    return token


FILING_ORDER_MS: Final = 360 * DAY_MS
"""How long a clinic may file after a booking. It is fixed, so that the order does not reveal the day of the visit."""


async def register(
    session: Session, clinic: bytes, token: BookingToken, note: Letter, choice: Choice | None = None
) -> None:
    """Ask a clinic to file a visit in the patient's chart. Call it before `book`, as the patient or a representative.

    If the clinic has no basis to write to the chart, this places an order on the ledger, which every member can see.

    Args:
        clinic: The clinic's id.
        token: The token with which the visit will be booked.
        note: The booking note, which must name the patient's account.
        choice: The kind of visit and its service. None means a video visit.

    Raises:
        Refused: `institutions.unreached`, `representation.not_appointed`, `erasure.erased`, `writing.*`, `rpc.*`.
    """
    choice, patient = choice or Choice(), note.patient or session.identity
    channel = await PatientChannel.open(session, "visit", clinic, note.patient)
    details = (note.name, note.born, note.contact, note.reason)
    await channel.call("register", Registration(token.visit.hex(), *details, choice))
    if choice.chart and await lacks_reason(session, clinic, patient):
        await authorise_writing(session, patient, clinic, await session.tip_ms() + FILING_ORDER_MS)


async def write_again(session: Session, found: VisitDetails, written: Letter, own: BookingToken) -> None:
    """Resend the booking note of a visit after an interrupted booking.

    Args:
        found: The visit's details.
        written: The patient's booking note.
        own: The patient's booking token.

    Raises:
        Refused: `visit.bad_letter` if it differs.
    """
    clinic_identity = await session.identity_of(found.visit.clinic)
    encrypted_variants = (
        booking_note.seal(note, own, clinic_identity.encryption_key)
        for note in (written, _pointer_note(written, own))
    )
    encrypted_note = next(
        (
            variant
            for variant in encrypted_variants
            if private_data.letter_digest(variant) == found.visit.text
        ),
        None,
    )
    if encrypted_note is None:
        raise BAD_LETTER("the visit was booked with different details")
    await private_data.leave(
        await _with_network_clock(session),
        (),
        contract.LETTER,
        own.visit,
        encrypted_note,
        own.signing,
        recipient=found.visit.clinic,
    )


def _pointer_note(note: Letter, token: BookingToken) -> Letter:
    """Return a placeholder note that points to the real note in the clinic's database."""
    return Letter(deposits.pointer(booking_note.ticket_of(note, token)))


async def _sign_pledge(
    session: Session,
    listing: ListedOffer,
    slot: int,
    token: BookingToken,
    voucher: str | None,
    not_after_ms: int,
) -> Carried[Any]:
    """Sign the operation that puts the fee in escrow from a voucher before the booking. Raises `visit.not_paid`."""
    until_ms = contract.pledged_until_ms(listing.begins_ms(slot + 1))
    if voucher is None:
        raise NOT_PAID("")
    funds = await hooks.FUNDS.provider()(session, voucher)
    if funds is None:
        raise NOT_PAID("the voucher has no balance left")
    if funds.currency.id != listing.offer.currency:
        raise NOT_PAID(f"the voucher is in {funds.code}, and the fee in another currency")
    if funds.amount < listing.offer.fee or funds.until_ms < until_ms:
        balance, fee = (
            money.written(amount, funds.currency.digits) for amount in (funds.amount, listing.offer.fee)
        )
        raise NOT_PAID(
            f"the voucher has {balance} {funds.code} until {funds.until_ms} ms, "
            f"but the visit needs {fee} {funds.code} until {until_ms} ms"
        )
    escrow_terms = Waits(listing.offer.clinic, listing.offer.fee, contract.OWED.name, token.visit, until_ms)
    return hooks.PLEDGE.provider()(voucher, session.chain_id, escrow_terms, not_after_ms)


async def read_letter(session: Session, found: VisitDetails, own: BookingToken | None = None) -> Letter:
    """Fetch and decrypt a booking note, as the clinic or with the token.

    Args:
        found: The visit's details.
        own: The patient's booking token, or None for the clinic.

    Returns:
        The booking note.

    Raises:
        Refused: `letters.*` or `visit.bad_letter`.
    """
    return booking_note.split_choice(await _fetch_note(session, found, own))[0]


async def _fetch_note(session: Session, found: VisitDetails, own: BookingToken | None) -> Letter:
    signing_key = None if own is None else own.signing
    encrypted_note = await private_data.fetch(
        await _with_network_clock(session),
        (),
        contract.LETTER,
        found.id,
        signing_key,
        digest=found.visit.text,
    )
    if own is not None:
        note = booking_note.open_as_patient(encrypted_note, own)
    else:
        note = booking_note.open_as_clinic(encrypted_note, session.wallet.encryption)
    resolved_text = await deposits.resolve(session, found.visit.clinic, note.name)
    if resolved_text is None:
        return Letter(deposits.DELETED)
    return note if resolved_text == note.name else booking_note.from_text(resolved_text)


async def letters_of(
    session: Session, found: Sequence[VisitDetails], own: BookingToken | None = None
) -> dict[bytes, Letter]:
    """Return booking notes by visit id, as the clinic or with a token.

    Notes that have not arrived or cannot be decrypted are omitted, because a visit can take place without one.

    Args:
        found: The visits.
        own: The patient's booking token, or None for the clinic.

    Returns:
        The readable notes by visit id.

    Raises:
        Refused: `rpc.*`.
    """
    return {visit_id: note for visit_id, (note, _) in (await notes_with_choices(session, found, own)).items()}


async def notes_with_choices(
    session: Session, found: Sequence[VisitDetails], own: BookingToken | None = None
) -> dict[bytes, tuple[Letter, Choice]]:
    """Return booking notes as `letters_of` does, each with the kind of visit and the service that were chosen.

    Args:
        found: The visits.
        own: The patient's booking token, or None for the clinic.

    Returns:
        The readable notes and their choices by visit id.

    Raises:
        Refused: `rpc.*`.
    """
    semaphore = asyncio.Semaphore(CONCURRENT_READS_MAX)

    async def read(details: VisitDetails) -> tuple[bytes, Letter | None]:
        async with semaphore:
            try:
                return details.id, await _fetch_note(session, details, own)
            except Refused as refusal:
                if is_unanswered(refusal):
                    raise
                return details.id, None

    visit_notes = await asyncio.gather(*map(read, found))
    return {visit_id: booking_note.split_choice(note) for visit_id, note in visit_notes if note is not None}


# --- the visit ------------------------------------------------------------------------------------------------------


async def join(
    session: Session,
    who: BookingToken | SigningKey,
    *,
    visit: bytes | None = None,
    agreed: bytes | None = None,
) -> Committed:
    """Check in to a visit, as the patient or the clinician.

    A patient thereby agrees to the clinic's consent form.

    Args:
        who: The patient's booking token or the clinician's session key.
        visit: The visit's id, which only a clinician must pass.
        agreed: The digest of the consent form that the patient read. The default is the current one.

    Returns:
        The committed transaction.

    Raises:
        Refused: `visit.*`, `carrying.*`.
    """
    visit_id = who.visit if isinstance(who, BookingToken) else visit
    if visit_id is None:
        raise contract.UNKNOWN("a clinician must give the visit's id")
    details = await show(session, visit_id)
    form_digest = agreed or await form_of(session, details.visit.clinic)
    side: contract.Side = "patient" if isinstance(who, BookingToken) else "clinician"
    body = contract.Join(visit_id, side, form_digest, carried.UNSIGNED)
    return await _sign_and_relay(
        session, who.signing if isinstance(who, BookingToken) else who, "visit.join", body, details
    )


async def join_signed(session: Session, body: contract.Join) -> Committed:
    """Submit an attendance that was signed on the patient's or the clinician's own device.

    Args:
        body: The signed operation.

    Returns:
        The committed transaction.

    Raises:
        Refused: `visit.*`, `carried.*`, and as `Session.submit`.
    """
    return await _submit(session, "visit.join", body)


async def end(
    session: Session,
    desk: SigningKey,
    visit: bytes,
    *,
    missed: bool = False,
    confirmed: Carried[contract.Confirm] | None = None,
    with_: Sequence[Act] = (),
) -> Committed:
    """Record a visit as completed or missed, as its clinic with the clinician's session key (`desk`).

    Write any chart note in a later transaction. If both share a transaction, every member can link the visit to the
    patient's account.

    Args:
        desk: The clinician's session key for the offer.
        visit: The visit's id.
        missed: Whether the visit was missed.
        confirmed: The patient's signed confirmation from `confirming`, which makes the fee payable immediately.
        with_: Further calls for the same transaction, such as a note, prescription or claim. Each gets its own
            session and submits once.

    Returns:
        The committed transaction.

    Raises:
        Refused: as `end_signed`.
    """
    not_after_ms = await session.tip_ms() + VALIDITY_MAX_MS
    unsigned_body = contract.End(visit, missed, carried.UNSIGNED)
    body = _sign_operation(session, desk, "visit.end", unsigned_body, not_after_ms, session.identity).body
    return await end_signed(session, body, None if confirmed is None else confirmed.body, with_=with_)


async def end_signed(
    session: Session,
    said: contract.End,
    confirmed: contract.Confirm | None = None,
    *,
    with_: Sequence[Act] = (),
) -> Committed:
    """End a visit like `end`, with signatures that the clinician and patient made on their own devices.

    Args:
        said: The body of `visit.end`, signed by the clinician.
        confirmed: The patient's signed confirmation, if there is one.
        with_: Further calls for the same transaction, such as a claim.

    Returns:
        The committed transaction.

    Raises:
        Refused: `visit.unknown`, `visit.not_the_clinic`, `visit.closed`, `visit.form_out_of_date`,
            `visit.not_licensed`, `visit.not_permitted`, `visit.not_joined`, `visit.nobody_waited`, and as
            `Session.submit`.
    """
    operations = [registry.operation("visit.end", said)]
    if confirmed is not None:
        operations.append(registry.operation("visit.confirm", confirmed))
    calls: list[Act] = [partial(_dry_run_and_submit, operations=operations), *with_]
    if said.missed or confirmed is not None:
        calls.insert(1, _collect_fee_call(said.visit))
    return await _run_atomically(session, *calls)


def confirming(session: Session, own: BookingToken, not_after_ms: int) -> Carried[contract.Confirm]:
    """Sign a patient's confirmation that the visit took place, for the clinic to submit with `end`.

    Args:
        own: The patient's booking token.
        not_after_ms: When the signature expires, in milliseconds since 1970.

    Returns:
        The signed confirmation.
    """
    body = contract.Confirm(own.visit, carried.UNSIGNED)
    return _sign_operation(session, own.signing, "visit.confirm", body, not_after_ms, None)


async def confirm(session: Session, own: BookingToken) -> Committed:
    """Confirm as the patient, after the visit has ended, that it took place.

    Args:
        own: The patient's booking token.

    Returns:
        The committed transaction.

    Raises:
        Refused: `visit.unknown`, `visit.closed`, `carrying.*`.
    """
    body = contract.Confirm(own.visit, carried.UNSIGNED)
    return await _sign_and_relay(session, own.signing, "visit.confirm", body, await show(session, own.visit))


async def object(session: Session, own: BookingToken) -> Committed:  # named after its operation
    """Dispute as the patient, within a day, that the visit took place. No fee is then owed.

    Args:
        own: The patient's booking token.

    Returns:
        The committed transaction.

    Raises:
        Refused: `visit.unknown`, `visit.closed`, `carrying.*`.
    """
    body = contract.Object(own.visit, carried.UNSIGNED)
    return await _sign_and_relay(session, own.signing, "visit.object", body, await show(session, own.visit))


async def cancel(session: Session, who: BookingToken | bytes) -> Committed:
    """Cancel a visit: as the patient with the token before it begins, or as the clinic by its id.

    If the clinic cancels, no fee is owed and the escrow is refunded immediately.

    Args:
        who: The patient's booking token, or the visit's id for the clinic.

    Returns:
        The committed transaction.

    Raises:
        Refused: `visit.unknown`, `visit.not_the_clinic`, `visit.closed`, `visit.begun`, `carrying.*`.
    """
    if isinstance(who, BookingToken):
        body = contract.Cancel(who.visit, carried.UNSIGNED)
        return await _sign_and_relay(
            session, who.signing, "visit.cancel", body, await show(session, who.visit)
        )
    operations = [registry.operation("visit.cancel", contract.Cancel(who, None))]
    return await _run_atomically(
        session, partial(_dry_run_and_submit, operations=operations), _waive_fee_call(who)
    )


async def settle(session: Session, visit: bytes, *, with_: Sequence[Act] = ()) -> Committed:
    """Collect a visit's fee as its clinic, once the patient's day to object has passed.

    Args:
        visit: The visit's id.
        with_: Further calls for the same transaction, such as a claim.

    Returns:
        The committed transaction.

    Raises:
        Refused: `visit.unknown`, `visit.not_the_clinic`, `visit.closed`, `visit.not_yet`, and as `Session.submit`.
    """
    operations = [registry.operation("visit.settle", contract.Settle(visit))]
    calls: list[Act] = [partial(_dry_run_and_submit, operations=operations), _collect_fee_call(visit), *with_]
    return await _run_atomically(session, *calls)


async def tidy(session: Session) -> list[VisitDetails]:
    """Collect or refund the fees of a clinic's visits wherever possible, for visits from two weeks ago to six weeks
    ahead.

    Returns:
        The affected visits in their previous state.

    Raises:
        Refused: as `tidy_one`.
    """
    time_ms = await session.tip_ms()
    from_ms = time_ms - contract.SETTLE_MS - DAY_MS
    clinic_visits = await visits(session, session.identity, from_ms, from_ms + DAYS_MAX * DAY_MS)
    return [details for details in clinic_visits if await tidy_one(session, details, time_ms)]


async def tidy_one(session: Session, found: VisitDetails, time_ms: int) -> bool:
    """Settle or refund one visit as of a block time, and return whether there was anything to do.

    Args:
        found: The visit's details.
        time_ms: The block time, in milliseconds since 1970.

    Returns:
        True if the visit was settled or cancelled, or its fee was collected or refunded.

    Raises:
        Refused: as `settle` and `cancel`.
    """
    next_step = found.follows(time_ms)
    if next_step == "settle":
        await settle(session, found.id)
    elif next_step == "free" and found.visit.state == "booked":
        await cancel(session, found.id)
    else:
        return await _release_escrow(session, found)
    return True


async def _release_escrow(session: Session, details: VisitDetails) -> bool:
    """Collect or refund any fee still in escrow for a settled or cancelled visit, and return whether there was one."""
    if details.offer is None or not details.offer.fee:
        return False
    if details.visit.state == "cancelled":
        return await hooks.WAIVE.provider()(session, details.id)
    return details.visit.settled and await hooks.COLLECT.provider()(session, details.id)


# --- internal ---------------------------------------------------------------------------------------------------------


async def _run_atomically(session: Session, *calls: Act) -> Committed:
    """Run calls as one transaction and return the first one's result."""
    commit: Committed = (await as_one(session, *calls))[0]
    return commit


async def _with_network_clock(session: Session) -> Session:
    """Return a copy of the session that uses the network's time, because a phone's clock may be hours off."""
    time_ms = await session.tip_ms()
    return Session(
        session.rpc, session.genesis, session.wallet, clock_ms=lambda: time_ms, sender=session.identity
    )


def _collect_fee_call(visit_id: bytes) -> Callable[[Session], Awaitable[Any]]:
    """Return a call that collects a visit's fee, using the `visit.owed` attestation from the preceding operation."""
    return lambda call_session: hooks.COLLECT.provider()(call_session, visit_id, is_seen=False)


def _waive_fee_call(visit_id: bytes) -> Callable[[Session], Awaitable[Any]]:
    return lambda call_session: hooks.WAIVE.provider()(call_session, visit_id)


def _sign_operation(
    session: Session,
    signing_key: SigningKey,
    operation_name: str,
    body: Any,
    not_after_ms: int,
    relayer_id: bytes | None,
) -> Carried[Any]:
    return carried.sign(
        signing_key, session.chain_id, operation_name, body, not_after_ms=not_after_ms, carrier=relayer_id
    )


async def _sign_and_relay(
    session: Session, signing_key: SigningKey, operation_name: str, body: Any, details: VisitDetails
) -> Committed:
    """Sign an operation with a patient's or clinician's key, and relay it through the clinic or else this node.

    The fallback stops a clinic from preventing a patient from joining or objecting.
    """
    not_after_ms = await session.tip_ms() + VALIDITY_MAX_MS
    signed_operation = _sign_operation(
        session,
        signing_key,
        operation_name,
        msgspec.structs.replace(body, act=carried.UNSIGNED),
        not_after_ms,
        None,
    )
    with suppress(Refused):  # the clinic may be down or dishonest, so try another institution
        return await _relay(session, [signed_operation], details.visit.clinic)
    return await _relay(session, [signed_operation])


async def _relay(
    session: Session, signed_operations: Sequence[Carried[Any]], institution: bytes | None = None
) -> Committed:
    """Relay signed operations, and wait until this session's own node has certified them."""
    commit = await carry(session.rpc, signed_operations, institution=institution)
    return await session.rpc.wait(commit.id, certified=True)


async def _submit(session: Session, operation_name: str, body: codec.Wire) -> Committed:
    return await _dry_run_and_submit(session, [registry.operation(operation_name, body)])


async def _dry_run_and_submit(session: Session, operations: Sequence[Operation]) -> Committed:
    """Dry-run operations and then submit them, because a rejected transaction stays in the chain permanently."""
    await rehearse(session, _RULES, operations, CertifiedState(session.rpc), await _next_block_ms(session))
    return await session.submit(operations, certified=True)


async def _next_block_ms(session: Session) -> int:
    """Estimate the next block's time, so that a dry run need not wait up to half a minute for a block on an idle
    network.
    """
    status = await session.rpc.status()
    tip_ms, clock = int(status["tip_time_ms"]), status.get("clock") or {}
    return max(tip_ms, int(clock["time_ms"])) if clock.get("quorum") else tip_ms
