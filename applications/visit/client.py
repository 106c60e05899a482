"""Visits: a function for each operation, named as it is.

    offered, _ = await offer(clinic, dora, licence, nine_o_clock, minutes=20, places=9, fee=Fee(euros, 40_00))
    slip = await book(home, hours, 3, Letter("Ada Example", contact="+49 …"), region="DE-BY", voucher=code)
    await join(home, slip)                                          # the patient, who agrees to the form by that
    await join(clinic, desk_of(dora, clinic.chain_id, offered), visit=slip.visit)
    await end(clinic, desk, slip.visit, confirmed=confirming(home, slip), with_=[note, prescription, claim])

Patients have no identity here: their session can have any wallet, and an institution's node hands in what the slip
signs. Whose money waits for the visit goes on, or back, in the same transaction that says why.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import Any, Final, NamedTuple

import msgspec

from consilium.appkit import Waits, plugins
from consilium.applications.visit import contract
from consilium.applications.visit.errors import BAD_LETTER, NOT_PAID
from consilium.applications.visit.model import booking_note, booking_token
from consilium.applications.visit.model.booking_note import Letter as Letter
from consilium.applications.visit.model.booking_token import Slip as Slip
from consilium.applications.visit.model.session_key import desk_of as desk_of
from consilium.applications.visit.operations.queries import (
    DAYS_MAX,
    Found as Found,
    Hours as Hours,
    ended as ended,
    form_of as form_of,
    hours as hours,
    look as look,
    obstacles as obstacles,
    show as show,
    visits as visits,
)
from consilium.client import (
    Act,
    Carried,
    CertifiedState,
    Committed,
    Session,
    Wallet,
    as_one,
    carried,
    carry,
    new_id,
    private_data,
    registry,
    rehearse,
)
from consilium.contracts.api import DAY_MS, Attestation, attestation_digest
from consilium.formats import money
from consilium.ledger.api import VALIDITY_MAX_MS, Operation, Refused, SigningKey, codec

READ_AT_ONCE: Final = 8
"""Letters."""

_RULES: Final = registry.Registry((*registry.CONTRACTS, contract.CONTRACT))


class Fee(NamedTuple):
    """So many minor units of a currency. `notice_ms` before the start a patient can cancel without owing it."""

    currency: bytes
    amount: int
    notice_ms: int = DAY_MS


# --- issuers and clinics --------------------------------------------------------------------------------------------


async def permit(session: Session, practitioner: bytes, region: str, until_ms: int) -> Committed:
    """Say until when a practitioner may see patients who are in a region, as an institution with the role issuer."""
    return await _submit(session, "visit.permit", contract.Permit(practitioner, region, until_ms))


async def form(session: Session, document: bytes) -> Committed:
    """Say which published document patients agree to by joining, as their clinic."""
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
    """Offer hours of a practitioner, whose wallet has the licence's key, as a clinic. `who` is whom that key speaks
    for, if not the wallet's own identity. Returns the offer's id too; `desk_of` finds its desk."""
    identifier = new_id()
    plain = contract.Offer(
        offer=identifier,
        licence=licence,
        desk=desk_of(practitioner, session.chain_id, identifier).public,
        from_ms=from_ms,
        minutes=minutes,
        places=places,
        currency=None if fee is None else fee.currency,
        fee=0 if fee is None else fee.amount,
        notice_ms=0 if fee is None else fee.notice_ms,
        witness=None,
    )
    digest = attestation_digest(
        chain_id=session.chain_id, sender=session.identity, operation="visit.offer", body=plain
    )
    word = Attestation(
        who or practitioner.identity, practitioner.signing.public, practitioner.signing.sign(digest)
    )
    return identifier, await offer_signed(session, msgspec.structs.replace(plain, witness=word))


async def offer_signed(session: Session, body: contract.Offer) -> Committed:
    """Offer hours that their practitioner attested on a device of their own, as a clinic."""
    return await _submit(session, "visit.offer", body)


async def withdraw(session: Session, identifier: bytes) -> Committed:
    """Let nobody book these hours any more, as their clinic. Once no place is taken, they are the practitioner's
    again."""
    return await _submit(session, "visit.withdraw", contract.Withdraw(identifier))


async def clear(session: Session, *ids: bytes) -> Committed:
    """Remove visits and offers from the ledger that ended thirty days ago, as anybody. Others are left alone."""
    return await _submit(session, "visit.clear", contract.Clear(list(ids)))


# --- booking --------------------------------------------------------------------------------------------------------


async def book(
    session: Session,
    found: Hours,
    place: int,
    written: Letter,
    *,
    region: str,
    voucher: str | None = None,
    payer: bytes | None = None,
    own: Slip | None = None,
) -> Slip:
    """Book a place, as a patient who will be in that region. The fee waits in the `voucher`, unless `payer` has set it
    aside. Keep the slip: it is all that speaks for you in this visit. `own` is one that was kept before.

    Where no answer came, call it again with the same slip: it is booked once.
    """
    made, clinic = own or booking_token.new(), found.offer.clinic
    before = None if own is None else await session.state(contract.VISITS, own.visit)
    if before is not None:
        if (before.offer, before.place) != (found.id, place):
            raise contract.SLIP_USED(made.visit.hex())
        await write_again(session, Found(made.visit, before, found.offer), written, made)
        return made
    known = await session.identity_of(clinic)
    sealed = booking_note.seal(written, made, known.encryption_key)
    soon = await session.tip_ms() + VALIDITY_MAX_MS
    bare = contract.Book(
        offer=found.id,
        place=place,
        key=made.signing.public,
        region=region,
        form=await form_of(session, clinic),
        text=private_data.letter_digest(sealed),
        payer=payer,
        act=carried.UNSIGNED,
    )
    acts: list[Carried[Any]] = [_signed(session, made.signing, "visit.book", bare, soon, clinic)]
    if found.offer.currency is not None and payer is None:
        acts.insert(0, await _pledged(session, found, place, made, voucher, soon))
    await _carried(session, acts, clinic)
    await private_data.leave(await _in_time(session), (), contract.LETTER, made.visit, sealed, made.signing)
    return made


async def write_again(session: Session, found: Found, written: Letter, own: Slip) -> None:
    """Leave the letter of a visit that was booked before the line broke off. Raises Refused `visit.bad_letter` where it
    is not the same letter."""
    known = await session.identity_of(found.visit.clinic)
    sealed = booking_note.seal(written, own, known.encryption_key)
    if private_data.letter_digest(sealed) != found.visit.text:
        raise BAD_LETTER("the visit was booked with other words")
    await private_data.leave(await _in_time(session), (), contract.LETTER, own.visit, sealed, own.signing)


async def _pledged(
    session: Session, found: Hours, place: int, own: Slip, voucher: str | None, soon: int
) -> Carried[Any]:
    """What lets the fee wait, in front of the booking. Raises Refused `visit.not_paid`."""
    until_ms = contract.pledged_until_ms(found.begins_ms(place + 1))
    funds = None if voucher is None else await plugins.offered("funds")(session, voucher)
    if funds is None:
        raise NOT_PAID("" if voucher is None else "nothing is left of the voucher")
    if funds.currency.id != found.offer.currency:
        raise NOT_PAID(f"the voucher is in {funds.code}, and the fee in another currency")
    if funds.amount < found.offer.fee or funds.until_ms < until_ms:
        there, fee = (money.written(one, funds.currency.digits) for one in (funds.amount, found.offer.fee))
        raise NOT_PAID(
            f"the voucher has {there} {funds.code} until {funds.until_ms} ms, "
            f"and the visit takes {fee} {funds.code} until {until_ms} ms"
        )
    waits = Waits(found.offer.clinic, found.offer.fee, contract.OWED.name, own.visit, until_ms)
    signed: Carried[Any] = plugins.offered("pledge")(voucher, session.chain_id, waits, soon)
    return signed


async def read_letter(session: Session, found: Found, own: Slip | None = None) -> Letter:
    """What the patient wrote: as the clinic, or with the slip. Raises Refused `letters.*`, `visit.bad_letter`."""
    key = None if own is None else own.signing
    sealed = await private_data.fetch(
        await _in_time(session), (), contract.LETTER, found.id, key, digest=found.visit.text
    )
    if own is not None:
        return booking_note.open_as_patient(sealed, own)
    return booking_note.open_as_clinic(sealed, session.wallet.encryption)


async def letters_of(
    session: Session, found: Sequence[Found], own: Slip | None = None
) -> dict[bytes, Letter]:
    """What patients wrote, by their visits: as the clinic, or with a slip. Those are missing that are not there yet, or
    do not open: the visit takes place without them."""
    turn = asyncio.Semaphore(READ_AT_ONCE)

    async def read(one: Found) -> tuple[bytes, Letter | None]:
        async with turn:
            try:
                return one.id, await read_letter(session, one, own)
            except Refused as refusal:
                if refusal.code.startswith("rpc."):
                    raise
                return one.id, None

    read_all = await asyncio.gather(*map(read, found))
    return {visit: wrote for visit, wrote in read_all if wrote is not None}


# --- the visit ------------------------------------------------------------------------------------------------------


async def join(
    session: Session, who: Slip | SigningKey, *, visit: bytes | None = None, agreed: bytes | None = None
) -> Committed:
    """Say that you are there: as the patient with the slip, or as the clinician with the desk's key and the visit's id.
    A patient agrees to the clinic's form by that: `agreed` is the one that they read (default: the one in force)."""
    named = who.visit if isinstance(who, Slip) else visit
    if named is None:
        raise contract.UNKNOWN("the desk names no visit")
    found = await show(session, named)
    read = agreed or await form_of(session, found.visit.clinic)
    side: contract.Side = "patient" if isinstance(who, Slip) else "clinician"
    body = contract.Join(named, side, read, carried.UNSIGNED)
    return await _say(session, who.signing if isinstance(who, Slip) else who, "visit.join", body, found)


async def end(
    session: Session,
    desk: SigningKey,
    visit: bytes,
    *,
    missed: bool = False,
    confirmed: Carried[contract.Confirm] | None = None,
    with_: Sequence[Act] = (),
) -> Committed:
    """Say what became of a visit, as its clinic with the word of the desk: that it took place, or that the patient
    missed it. `confirmed` is what the patient signed at once (`confirming`): then the fee is owed now, and goes to the
    clinic.

    `with_` are further acts in the same transaction, such as a note, a prescription, a claim: each is done with a
    session of its own, and submits once."""
    soon = await session.tip_ms() + VALIDITY_MAX_MS
    said = contract.End(visit, missed, carried.UNSIGNED)
    body = _signed(session, desk, "visit.end", said, soon, session.identity).body
    return await end_signed(session, body, None if confirmed is None else confirmed.body, with_=with_)


async def end_signed(
    session: Session,
    said: contract.End,
    confirmed: contract.Confirm | None = None,
    *,
    with_: Sequence[Act] = (),
) -> Committed:
    """The same with what the desk signed on a clinician's own device, and the patient on theirs."""
    operations = [registry.operation("visit.end", said)]
    if confirmed is not None:
        operations.append(registry.operation("visit.confirm", confirmed))
    acts: list[Act] = [partial(_tried, operations=operations), *with_]
    if said.missed or confirmed is not None:
        acts.insert(1, _collecting(said.visit))
    return await _together(session, *acts)


def confirming(session: Session, own: Slip, not_after_ms: int) -> Carried[contract.Confirm]:
    """What a patient signs at the end of a visit: it took place. The clinic hands it in with its own word."""
    body = contract.Confirm(own.visit, carried.UNSIGNED)
    return _signed(session, own.signing, "visit.confirm", body, not_after_ms, None)


async def confirm(session: Session, own: Slip) -> Committed:
    """Agree as the patient, later than at the end: the visit took place."""
    body = contract.Confirm(own.visit, carried.UNSIGNED)
    return await _say(session, own.signing, "visit.confirm", body, await show(session, own.visit))


async def object(session: Session, own: Slip) -> Committed:  # named as the operation is
    """Object as the patient, within a day: the visit did not take place, and nothing is owed."""
    body = contract.Object(own.visit, carried.UNSIGNED)
    return await _say(session, own.signing, "visit.object", body, await show(session, own.visit))


async def cancel(session: Session, who: Slip | bytes) -> Committed:
    """Cancel a visit: as the patient with the slip, before it begins, or as the clinic by its id. What the clinic
    cancels owes nothing, and the money that waited goes back at once."""
    if isinstance(who, Slip):
        body = contract.Cancel(who.visit, carried.UNSIGNED)
        return await _say(session, who.signing, "visit.cancel", body, await show(session, who.visit))
    cancelling = [registry.operation("visit.cancel", contract.Cancel(who, None))]
    return await _together(session, partial(_tried, operations=cancelling), _waiving(who))


async def settle(session: Session, visit: bytes, *, with_: Sequence[Act] = ()) -> Committed:
    """Settle a visit as its clinic, once a day is over in which the patient could object: the fee goes to the clinic.
    `with_` are further acts in the same transaction, such as a claim."""
    settling = [registry.operation("visit.settle", contract.Settle(visit))]
    acts: list[Act] = [partial(_tried, operations=settling), _collecting(visit), *with_]
    return await _together(session, *acts)


async def tidy(session: Session) -> list[Found]:
    """Bring a clinic's visits in order, of the last two weeks and the next six: settle what can be, and give money back
    that nobody will owe. Returns what was done something with, as it was before."""
    time_ms = await session.tip_ms()
    from_ms = time_ms - contract.SETTLE_MS - DAY_MS
    found = await visits(session, session.identity, from_ms, from_ms + DAYS_MAX * DAY_MS)
    return [one for one in found if await tidy_one(session, one, time_ms)]


async def tidy_one(session: Session, found: Found, time_ms: int) -> bool:
    """The same for one visit, at that block time. Returns whether there was anything to do."""
    follows = found.follows(time_ms)
    if follows == "settle":
        await settle(session, found.id)
    elif follows == "free" and found.visit.state == "booked":
        await cancel(session, found.id)
    else:
        return await _moved(session, found)
    return True


async def _moved(session: Session, found: Found) -> bool:
    """Whether money still waited for a visit that is settled, or that its patient cancelled."""
    if found.offer is None or not found.offer.fee:
        return False
    if found.visit.state == "cancelled":
        return bool(await plugins.offered("waive")(session, found.id))
    return found.visit.settled and bool(await plugins.offered("collect")(session, found.id))


# --- inside ---------------------------------------------------------------------------------------------------------


async def _together(session: Session, *acts: Act) -> Committed:
    """All as one transaction. Returns what became of the first."""
    done: Committed = (await as_one(session, *acts))[0]
    return done


async def _in_time(session: Session) -> Session:
    """The same session by the network's time: the clock of somebody's phone may be wrong by hours."""
    time_ms = await session.tip_ms()
    return Session(
        session.rpc, session.genesis, session.wallet, clock_ms=lambda: time_ms, sender=session.identity
    )


def _collecting(visit: bytes) -> Callable[[Session], Awaitable[Any]]:
    """Take the fee, with the fact that the act before makes."""
    return lambda part: plugins.offered("collect")(part, visit, is_seen=False)


def _waiving(visit: bytes) -> Callable[[Session], Awaitable[Any]]:
    return lambda part: plugins.offered("waive")(part, visit)


def _signed(
    session: Session, key: SigningKey, name: str, body: Any, not_after_ms: int, carrier: bytes | None
) -> Carried[Any]:
    return carried.sign(key, session.chain_id, name, body, not_after_ms=not_after_ms, carrier=carrier)


async def _say(session: Session, key: SigningKey, name: str, body: Any, found: Found) -> Committed:
    """What a side says with its own key: handed in by the clinic, or else by whoever runs this session's node. A clinic
    cannot keep a patient from joining, or objecting."""
    soon = await session.tip_ms() + VALIDITY_MAX_MS
    said = _signed(session, key, name, msgspec.structs.replace(body, act=carried.UNSIGNED), soon, None)
    with suppress(Refused):  # silent, or not true: another institution's node knows better
        return await _carried(session, [said], found.visit.clinic)
    return await _carried(session, [said])


async def _carried(
    session: Session, acts: Sequence[Carried[Any]], institution: bytes | None = None
) -> Committed:
    """Have acts handed in. Returns once this session's own node has them too: what it does not know did not happen."""
    done = await carry(session.rpc, acts, institution=institution)
    return await session.rpc.wait(done.id, certified=True)


async def _submit(session: Session, name: str, body: codec.Wire) -> Committed:
    return await _tried(session, [registry.operation(name, body)])


async def _tried(session: Session, operations: Sequence[Operation]) -> Committed:
    """Submit what the ledger would not refuse: a refused transaction stands in the chain for good."""
    await rehearse(session, _RULES, operations, CertifiedState(session.rpc), await _next_block_ms(session))
    return await session.submit(operations, certified=True)


async def _next_block_ms(session: Session) -> int:
    """When the next block will be. An idle network makes one every half minute: who waited for a moment need not wait
    for that too."""
    said = await session.rpc.status()
    tip_ms, clock = int(said["tip_time_ms"]), said.get("clock") or {}
    return max(tip_ms, int(clock["time_ms"])) if clock.get("quorum") else tip_ms
