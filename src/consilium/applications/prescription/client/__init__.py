"""The prescription SDK for prescribers, patients and pharmacies, with one function for each operation.

    issued = await issue(clinic, doctor, prescription, limits)      # the patient is given `issued.slip.code`
    filled = await fill(pharmacy, slip.read("K7QM-…"), dispenses)   # any pharmacy; claims it if it is unclaimed
    found = await show(clinic, issued.slip.view)                    # the prescriber sees what was dispensed

Each function takes either a slip, whose current state it looks up, or the result of an earlier call. An operation
on a stale result fails with `prescription.unknown`, so nothing happens twice.

An error's `refused_by` says where it arose: in this client before signing, on the ledger, or in the party that
decrypted the private data. A dry run detects most ledger errors before anything is sent.

If a response is lost, `Interrupted` is raised and `finish` resumes the operation. For this, `keep` stores an outbox
entry before anything is sent. Resending a transaction is idempotent.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from decimal import Decimal
from fractions import Fraction
from functools import partial
from typing import Literal

import msgspec

from consilium.applications.prescription import contract
from consilium.applications.prescription.client import dispense_checks, order_marks
from consilium.applications.prescription.client.order_marks import Review as Review
from consilium.applications.prescription.client.queries import (
    SlipStatus as SlipStatus,
    known as ledger,
    look as look,
    read_note,
    show as show,
)
from consilium.applications.prescription.client.submission import (
    Interrupted as Interrupted,
    Keep,
    Unfinished as Unfinished,
    act,
    redeliver,
    rehearsed,
    settled,
    signed_for,
    submitted,
)
from consilium.applications.prescription.errors import NO_AMOUNT
from consilium.applications.prescription.formats import fhir
from consilium.applications.prescription.model import amounts, checks, document, ledger_limits, slip as slips
from consilium.applications.prescription.model.document import Dispense, Limits, Note, Prescription, Text
from consilium.applications.prescription.model.permits import Permit as Permit
from consilium.applications.prescription.model.slip import Slip, View
from consilium.client import (
    Committed,
    Outbox,
    RpcClient,
    Session,
    Wallet,
    carried,
    letter_digest,
    operation,
    reading_private_data as reading,
    refused_by as refused_by,
    require_not_erased,
    texts,
)
from consilium.contracts.api import DAY_MS
from consilium.formats import terminology
from consilium.ledger.api import Operation, Refused, codec

# --- prescribers ------------------------------------------------------------------------------------------------------


async def accredit(session: Session, subject: bytes, task: contract.Task, not_after_ms: int) -> Committed:
    """Accredit an institution or practitioner for a task until `not_after_ms`. The caller needs the `issuer` role.

    Args:
        subject: The id of the institution or practitioner.
        task: The task that it may perform.
        not_after_ms: The expiry time, in milliseconds since 1970.

    Returns:
        The committed transaction.

    Raises:
        Refused: `identity.role_missing`, `prescription.not_accredited`, `prescription.accredited_by_another`, and as
            `Session.submit`.
    """
    body = contract.Accredit(subject, task, not_after_ms)
    return await session.act("prescription.accredit", body, certified=True)


async def issue(
    session: Session,
    doctor: Wallet,
    prescription: Prescription,
    limits: Limits,
    *,
    replaces: View | SlipStatus | None = None,
    review: Review | None = None,
    others: Sequence[RpcClient] = (),
    keep: Keep | None = None,
) -> SlipStatus:
    """Issue a prescription, as the prescriber's institution. Return once the nodes have stored its encrypted text.

    Args:
        doctor: The prescriber's wallet, which signs the prescription.
        prescription: The prescription's content.
        limits: The limits on its dispensing.
        replaces: An earlier prescription to end in the same transaction.
        review: If given, also reject a suspected duplicate, unless the review gives the prescriber's reason.
        others: Further nodes to store the encrypted text on.
        keep: Saves the operation before submission, so that `finish` can resume it.

    Returns:
        The prescription. Give the code of its `slip` to the patient. Keep that of `slip.view` to view, hold,
        resume or cancel it.

    Raises:
        Refused: `prescription.not_accredited`, `prescription.bad_limits`, `prescription.not_signed`,
            `prescription.duplicate_order`, `prescription.suspected_duplicate`, `erasure.erased`.
    """
    if review is not None:
        limits = review.recorded_in(limits)
    slip, time_ms = slips.new(), await session.tip_ms()
    checks.require_sound(limits)
    text = document.sign_text(
        doctor,
        session.chain_id,
        key=slip.signing.public,
        clinic=session.identity,
        prescription=prescription,
        limits=limits,
        signed_ms=time_ms,
        who=await ledger(session, {}).judge(partial(checks.key_owner, key=doctor.signing.public)),
    )
    return await issue_signed(session, slip, text, replaces=replaces, review=review, others=others, keep=keep)


async def issue_signed(
    session: Session,
    slip: Slip,
    text: Text,
    *,
    replaces: View | SlipStatus | None = None,
    review: Review | None = None,
    others: Sequence[RpcClient] = (),
    keep: Keep | None = None,
) -> SlipStatus:
    """Issue a prescription that the doctor has already signed for this new slip on their own device.

    Args:
        slip: The new slip.
        text: The signed prescription and its limits.
        replaces: A prescription to cancel in the same transaction.
        review: If given, also reject a suspected duplicate, unless the review gives the prescriber's reason.
        others: Additional nodes for the prescription's private data.
        keep: Saves the operation before submission, so that `finish` can resume it.

    Returns:
        The new prescription's status, with its text.

    Raises:
        Refused: `prescription.*`, `erasure.erased`, and as `Session.submit`.
    """
    fhir.require_dispensable(text.prescription, is_new=True)
    await _require_not_erased(session, text)
    time_ms = await session.tip_ms()
    if time_ms >= text.limits.until_ms:
        raise contract.BAD_LIMITS("its last day has passed")
    known = ledger(session, {contract.SLIPS.key(slip.place(0)): None})
    rule = partial(checks.require_text, text=text, key=slip.signing.public, clinic=session.identity)
    await known.judge(partial(rule, chain_id=session.chain_id))
    sealed = document.seal_text(slip.document_key, text)
    issuing = ledger_limits.issue(slip, text.limits, letter_digest(sealed), time_ms)
    operations = [operation("prescription.issue", issuing)]
    before = None if replaces is None else await _found(session, replaces)
    if before is not None:
        operations.insert(0, operation("prescription.cancel", contract.Cancel(*before.names(), True, None)))
        known = before.known
    check = partial(
        order_marks.reserve, session, text.prescription, slip.signing.public, before, review, time_ms
    )
    marks = await check()
    operations += [operation("prescription.issue", mark) for mark in marks]
    known = known.after([(contract.SLIPS.key(mark.place), None) for mark in marks])
    await rehearsed(session, known, operations, time_ms)
    slip.remember(letter_digest(sealed), text)
    try:
        found = await submitted(
            session, slip, operations, known, 0, {contract.TEXT_LETTER: sealed}, others, keep
        )
    except Refused as refusal:
        if refusal.code == contract.PLACE_TAKEN.code:
            await check()  # A concurrent command took a mark first. This raises the error for a duplicate.
        raise
    return replace(found, text=text, note=Note())


def sign_draft(doctor: Wallet, chain_id: bytes, draft: bytes) -> bytes:
    """Sign a draft from the gateway on the prescriber's own device. Nothing is sent.

    Args:
        doctor: The prescriber's own wallet.
        chain_id: The network's id.
        draft: The decoded `input` of the draft's Task.

    Returns:
        The signed prescription, for the parameter `text` of `Task/[id]/$sign`.

    Raises:
        Refused: `codec.*` if the draft is malformed.
    """
    text = codec.decode(draft, Text, texts.OPEN_BYTES_MAX)
    signed = document.sign_text(
        doctor,
        chain_id,
        key=text.key,
        clinic=text.clinic,
        prescription=text.prescription,
        limits=text.limits,
        signed_ms=text.signed_ms,
        who=text.doctor,
    )
    return codec.encode(signed)


async def hold(session: Session, slip: View | SlipStatus) -> SlipStatus:
    """Put a prescription on hold, as its issuer. No pharmacy can dispense it until it is resumed.

    Args:
        slip: The slip, a view of it, or its status from an earlier call.

    Returns:
        The prescription's new status.

    Raises:
        Refused: `prescription.*`, and as `Session.submit`.
    """
    found = await _found(session, slip)
    return await act(session, found, "prescription.hold", contract.Hold(*found.names()))


async def resume(session: Session, slip: View | SlipStatus) -> SlipStatus:
    """Resume a prescription that is on hold, as its issuer.

    Args:
        slip: The slip, a view of it, or its status from an earlier call.

    Returns:
        The prescription's new status.

    Raises:
        Refused: `prescription.unknown`, `prescription.not_the_prescriber`, `prescription.place_taken`, and as
            `Session.submit`.
    """
    found = await _found(session, slip)
    return await act(session, found, "prescription.resume", contract.Resume(*found.names()))


async def cancel(session: Session, slip: View | SlipStatus, *, as_patient: bool = False) -> SlipStatus:
    """Cancel a prescription, as its issuer or as the pharmacy that holds it.

    Args:
        slip: The slip, a view of it, or its status from an earlier call.
        as_patient: Authorise the cancellation with the slip's key, from any session. If the prescription is fully
            dispensed, this deletes its encrypted texts.

    Returns:
        The prescription's new status.

    Raises:
        Refused: `prescription.not_the_prescriber`, `prescription.with_a_pharmacy`.
    """
    found = await _found(session, slip)
    body = contract.Cancel(*found.names(), False, None)
    if as_patient:
        body = signed_for(session, found.slip, "prescription.cancel", body, await session.tip_ms())
    return await act(session, found, "prescription.cancel", body)


# --- patients -------------------------------------------------------------------------------------------------------


async def allow(session: Session, slip: Slip | SlipStatus, pharmacy: bytes, not_after_ms: int) -> Permit:
    """Use the slip's key to sign a permit that lets one pharmacy claim the prescription.

    Any later operation on the prescription invalidates the permit.

    Nothing is sent, and the wallet does not need to be enrolled. The expiry is rounded up to the end of the day
    (UTC), because an exact time on the chain would link permits that were signed together.

    Args:
        slip: The full slip, or its status.
        pharmacy: The pharmacy's id.
        not_after_ms: The expiry time, in milliseconds since 1970.

    Returns:
        The permit, for the pharmacy to pass to `claim`.

    Raises:
        Refused: `prescription.look_only` without the full slip, and as `look`.
    """
    found = await _found(session, slip)
    bare = contract.Claim(*found.names(), carried.UNSIGNED)
    key, end_ms = slips.require_whole(found.slip).signing, not_after_ms + -not_after_ms % DAY_MS
    chain = session.chain_id
    signed = carried.sign(key, chain, "prescription.claim", bare, not_after_ms=end_ms, carrier=pharmacy)
    return Permit(found.slip.view, signed)


# --- pharmacies -----------------------------------------------------------------------------------------------------


async def claim(
    session: Session,
    slip: Slip | Permit | SlipStatus,
    *,
    others: Sequence[RpcClient] = (),
    keep: Keep | None = None,
) -> SlipStatus:
    """Claim a prescription, as a pharmacy. No other pharmacy can dispense it until this one releases it.

    With a slip, the prescription is decrypted and checked before it is claimed. With a permit, it is checked
    afterwards and released again if it cannot be dispensed.

    Args:
        slip: The full slip, its status, or a permit from `allow`.
        others: Additional nodes for the prescription's private data.
        keep: Saves the operation before submission, so that `finish` can resume it.

    Returns:
        The prescription's new status, with its decrypted text.

    Raises:
        Refused: `prescription.with_a_pharmacy`, `prescription.not_accredited`.
    """
    time_ms = await session.tip_ms()
    if not isinstance(slip, Permit):
        found = await _found(session, slip)
        claiming = _claiming(session, found, time_ms)
        await rehearsed(session, found.known, [claiming], time_ms)
        found = await show(session, found, others=others)
        _require_fillable(found, time_ms)
        await _require_not_erased(session, _text(found))
        return await settled(session, found, [claiming], others=others, keep=keep)
    found = await look(session, slip.view)
    claiming = operation("prescription.claim", slip.claim.body)
    await rehearsed(session, found.known, [claiming], time_ms)
    found = await settled(session, found, [claiming], others=others, keep=keep)
    try:
        found = await show(session, found, others=others)
        _require_fillable(found, time_ms)
        await _require_not_erased(session, _text(found))
    except Refused:
        await release(session, found)
        raise
    return found


async def fill(
    session: Session,
    slip: View | SlipStatus,
    dispenses: Sequence[Dispense] = (),
    amount: Decimal | None = None,
    *,
    fact: bytes | None = None,
    tables: terminology.Tables | None = None,
    others: Sequence[RpcClient] = (),
    keep: Keep | None = None,
) -> SlipStatus:
    """Dispense a prescription, as the pharmacy that holds it. Given the full slip, claim it first if it is unclaimed.

    Args:
        slip: The slip, a view of it, or its status from an earlier call.
        dispenses: The MedicationDispense records, from which the quantity is derived.
        amount: The quantity, overriding `dispenses`. With neither, the reported quantity is used.
        fact: The subject of the attestation that a payer can rely on.
        tables: The institution's drug tables, which identify substitutes and controlled substances.
        others: Additional nodes for the prescription's private data.
        keep: Saves the operation before submission, so that `finish` can resume it.

    Returns:
        The prescription's new status.

    Raises:
        Refused: `prescription.more_than_prescribed`, `prescription.too_early`, `prescription.not_the_holder`.
    """
    found, time_ms, operations = await _found(session, slip), await session.tip_ms(), list[Operation]()
    if found.state.pharmacy is None and isinstance(found.slip, Slip):
        operations.append(_claiming(session, found, time_ms))
    names = found.names(len(operations))
    is_reported = not dispenses and amount is None
    # First report the errors that the ledger would raise for any quantity.
    least = contract.Fill(*names, 1, None if is_reported else bytes(32), fact)
    try:
        await rehearsed(session, found.known, [*operations, operation("prescription.fill", least)], time_ms)
    except Refused as refusal:
        if refusal.code == contract.TOO_EARLY.code:  # The ledger knows only a rounded interval.
            found = await show(session, found, others=others)
            refusal.detail = (
                dispense_checks.next_fill(_text(found), found.note or Note(), time_ms) or refusal.detail
            )
        raise
    found = await show(session, found, others=others)
    await _require_not_erased(session, _text(found))
    if is_reported:
        note, sealed = await read_note(session, found, contract.REPORT_LETTER, others), None
        given = note.entries[-1].amount
        _require_fillable(found, time_ms)
        with reading():
            checks.require_amount_left(_text(found).limits, found.note or Note(), given, time_ms)
    else:
        note, given = _checked_dispensing(session, found, dispenses, amount, time_ms, tables)
        sealed = _sealed(found, note)
    digest = None if sealed is None else letter_digest(sealed)
    operations.append(
        operation("prescription.fill", contract.Fill(*names, _parts(found, given), digest, fact))
    )
    left = {} if sealed is None else {contract.NOTE_LETTER: sealed}
    return await settled(session, replace(found, note=note), operations, left, others, keep)


async def report(
    session: Session,
    slip: View | SlipStatus,
    dispenses: Sequence[Dispense] = (),
    amount: Decimal | None = None,
    *,
    tables: terminology.Tables | None = None,
    others: Sequence[RpcClient] = (),
    keep: Keep | None = None,
) -> SlipStatus:
    """Report a pending dispensing to the patient and prescriber, as the holding pharmacy.

    It replaces any earlier report.

    Args:
        slip: The slip, a view of it, or its status from an earlier call.
        dispenses: The MedicationDispense records, from which the quantity is derived.
        amount: The quantity, overriding `dispenses`.
        tables: The institution's drug tables, which identify substitutes and controlled substances.
        others: Additional nodes for the prescription's private data.
        keep: Saves the operation before submission, so that `finish` can resume it.

    Returns:
        The prescription's new status.

    Raises:
        Refused: `prescription.*`, and as `Session.submit`.
    """
    found, time_ms = await _found(session, slip), await session.tip_ms()
    least = operation("prescription.report", contract.Report(*found.names(), bytes(32)))
    await rehearsed(session, found.known, [least], time_ms)
    found = await show(session, found, others=others)
    note, _ = _checked_dispensing(session, found, dispenses, amount, time_ms, tables)
    await _require_not_erased(session, _text(found))
    sealed = _sealed(found, note)
    reporting = operation("prescription.report", contract.Report(*found.names(), letter_digest(sealed)))
    return await settled(session, found, [reporting], {contract.REPORT_LETTER: sealed}, others, keep)


async def release(session: Session, slip: View | SlipStatus) -> SlipStatus:
    """Release a prescription, as the pharmacy that holds it.

    After 30 days of inactivity, the issuer or any member with the full slip can also release it.

    Args:
        slip: The slip, a view of it, or its status from an earlier call.

    Returns:
        The prescription's new status.

    Raises:
        Refused: `prescription.unknown`, `prescription.place_taken`, `prescription.not_the_holder`,
            `prescription.with_a_pharmacy`, `prescription.not_signed_for`, and as `Session.submit`.
    """
    found = await _found(session, slip)
    body = contract.Release(*found.names(), None)
    if session.identity not in (found.state.pharmacy, found.state.clinic) and isinstance(found.slip, Slip):
        body = signed_for(session, found.slip, "prescription.release", body, await session.tip_ms())
    return await act(session, found, "prescription.release", body)


async def transfer(session: Session, slip: View | SlipStatus, to: bytes) -> SlipStatus:
    """Transfer a prescription to another pharmacy, as its holder. That pharmacy needs only the code of `slip.view`.

    Args:
        slip: The slip, a view of it, or its status from an earlier call.
        to: The receiving pharmacy's id.

    Returns:
        The prescription's new status.

    Raises:
        Refused: `prescription.*`, and as `Session.submit`.
    """
    found = await show(session, await _found(session, slip))
    with reading():
        checks.require_transfers(_text(found).limits, ledger_limits.transfers(found.state) + 1)
    return await act(session, found, "prescription.transfer", contract.Transfer(*found.names(), to))


async def reverse(
    session: Session, slip: View | SlipStatus, *, others: Sequence[RpcClient] = (), keep: Keep | None = None
) -> SlipStatus:
    """Reverse the last dispensing because it was not collected, as the pharmacy that made it.

    Args:
        slip: The slip, a view of it, or its status from an earlier call.
        others: Additional nodes for the prescription's private data.
        keep: Saves the operation before submission, so that `finish` can resume it.

    Returns:
        The prescription's new status.

    Raises:
        Refused: `prescription.unknown`, `prescription.place_taken`, `prescription.nothing_to_reverse`, and as
            `Session.submit`.
    """
    found, time_ms = await _found(session, slip), await session.tip_ms()
    least = operation("prescription.reverse", contract.Reverse(*found.names(), bytes(32)))
    await rehearsed(session, found.known, [least], time_ms)
    found = await show(session, found, others=others)
    entries = (found.note or Note()).entries
    note = _with_entry(session, found, "reverse", entries[-1].amount if entries else Decimal(0), (), time_ms)
    sealed = _sealed(found, note)
    reversing = operation("prescription.reverse", contract.Reverse(*found.names(), letter_digest(sealed)))
    left = {contract.NOTE_LETTER: sealed}
    return await settled(session, replace(found, note=note), [reversing], left, others, keep)


async def supply(
    session: Session,
    slip: Slip | SlipStatus,
    dispenses: Sequence[Dispense] = (),
    amount: Decimal | None = None,
    *,
    tables: terminology.Tables | None = None,
    others: Sequence[RpcClient] = (),
    keep: Keep | None = None,
) -> SlipStatus:
    """Record an emergency supply that was made offline, as a pharmacy with the full slip.

    Any quantity is accepted, and an excess is recorded. The patient and the product must match the prescription.

    Args:
        slip: The full slip, or its status.
        dispenses: The MedicationDispense records, from which the quantity is derived.
        amount: The quantity, overriding `dispenses`.
        tables: The institution's drug tables, which identify substitutes.
        others: Additional nodes for the prescription's private data.
        keep: Saves the operation before submission, so that `finish` can resume it.

    Returns:
        The prescription's new status.

    Raises:
        Refused: `prescription.not_accredited`, `prescription.unknown`, `prescription.not_signed_for`,
            `prescription.place_taken`, and as `Session.submit`.
    """
    found = await show(session, await _found(session, slip), others=others)
    time_ms, text, before = await session.tip_ms(), found.text, found.note or Note()
    if text is None:  # the patient has since deleted it, so the prescribed total is unknown
        given = sum((one.amount or Decimal(0) for one in dispenses), Decimal(0)) if amount is None else amount
    else:
        with reading():
            checks.require_dispenses(text, before, dispenses)
            dispense_checks.require_patient_and_product(text, dispenses, tables or terminology.Tables())
            given = amount or checks.amount_of(text, before, dispenses, time_ms, is_emergency=True)
    note = _with_entry(session, found, "supply", amounts.require_amount(given), dispenses, time_ms)
    sealed = _sealed(found, note)
    parts = contract.WHOLE if text is None else _parts(found, given)
    nameless = (contract.NO_NAME, contract.NO_NAME, parts, letter_digest(sealed))
    bare = contract.Supply(*nameless, carried.UNSIGNED)
    signed = signed_for(session, found.slip, "prescription.supply", bare, time_ms)
    name, place = found.names()
    supplying = operation("prescription.supply", msgspec.structs.replace(signed, name=name, next=place))
    await rehearsed(session, found.known, [supplying], time_ms)
    left = {contract.NOTE_LETTER: sealed}
    return await settled(session, replace(found, note=note), [supplying], left, others, keep)


async def clear(session: Session, ended: Sequence[View | SlipStatus]) -> Committed:
    """Remove prescriptions that expired at least 30 days ago from the ledger, as any member. Others are skipped.

    Args:
        ended: The prescriptions, as views or statuses.

    Returns:
        The committed transaction.

    Raises:
        Refused: `prescription.nothing_to_clear`, and as `Session.submit`.
    """
    found = [await _found(session, one) for one in ended]
    body = contract.Clear([one.names()[0] for one in found])
    return await session.act("prescription.clear", body, certified=True)


async def finish(session: Session, unfinished: Unfinished, *, others: Sequence[RpcClient] = ()) -> SlipStatus:
    """Resume an interrupted operation. This is idempotent.

    Args:
        unfinished: The operation that was saved through `keep`.
        others: Additional nodes for the prescription's private data.

    Returns:
        The prescription's current status.

    Raises:
        Refused: `transaction.expired` if the transaction never executed and never will. The caller may then retry.
    """
    slip = unfinished.slip()
    await Outbox[Unfinished](session).resubmit(unfinished)
    await redeliver(session, slip, unfinished, others)
    return await show(session, slip, others=others)


async def _found(session: Session, slip: View | SlipStatus) -> SlipStatus:
    return await look(session, slip) if isinstance(slip, View) else slip


def _claiming(session: Session, found: SlipStatus, time_ms: int) -> Operation:
    """Build the claim operation for this pharmacy, signed with the slip. Raises Refused `prescription.look_only`."""
    bare = contract.Claim(*found.names(), carried.UNSIGNED)
    return operation(
        "prescription.claim", signed_for(session, found.slip, "prescription.claim", bare, time_ms)
    )


def _text(found: SlipStatus) -> Text:
    """Return the decrypted prescription.

    Raises Refused `prescription.not_the_holder` if the caller may not read it.
    """
    if found.text is None:
        raise contract.NOT_THE_HOLDER()
    return found.text


async def _require_not_erased(session: Session, text: Text) -> None:
    if (patient := document.account_of(text.prescription.patient)) is not None:
        await require_not_erased(session, patient)


def _require_fillable(found: SlipStatus, time_ms: int) -> None:
    with reading():
        # Earlier releases issued requests that are not orders, and their tokens are still on the ledger.
        fhir.require_dispensable(_text(found).prescription)
        checks.require_time(_text(found).limits, found.note or Note(), time_ms)


def _checked_dispensing(
    session: Session,
    found: SlipStatus,
    dispenses: Sequence[Dispense],
    amount: Decimal | None,
    time_ms: int,
    tables: terminology.Tables | None,
) -> tuple[Note, Decimal]:
    """Validate a dispensing, and return the updated dispensing record and the quantity. Raises RefusedByReader."""
    _require_fillable(found, time_ms)
    text, before = _text(found), found.note or Note()
    with reading():
        checks.require_transfers(text.limits, ledger_limits.transfers(found.state))
        checks.require_dispenses(text, before, dispenses)
        dispense_checks.require_matching(text, dispenses, tables or terminology.Tables())
        try:
            given = checks.amount_of(text, before, dispenses, time_ms) if amount is None else amount
            checks.require_amount_left(text.limits, before, given, time_ms)
        except Refused as refusal:
            if refusal.code == contract.TOO_EARLY.code:
                refusal.detail = dispense_checks.next_fill(text, before, time_ms)
            raise
    return _with_entry(session, found, "fill", given, dispenses, time_ms), given


def _with_entry(
    session: Session,
    found: SlipStatus,
    what: Literal["fill", "reverse", "supply"],
    amount: Decimal,
    dispenses: Sequence[Dispense],
    time_ms: int,
) -> Note:
    return document.noted(
        found.note or Note(),
        session.wallet,
        session.chain_id,
        pharmacy=session.identity,
        key=found.state.key,
        act=what,
        amount=amount,
        dispenses=dispenses,
        time_ms=time_ms,
    )


def _sealed(found: SlipStatus, note: Note) -> bytes:
    sealed = document.seal_note(found.slip.document_key, note)
    found.slip.remember(letter_digest(sealed), note)
    return sealed


def _parts(found: SlipStatus, amount: Decimal) -> int:
    """Convert a dispensed quantity to ledger parts. Raises Refused `prescription.no_amount`."""
    limits, noted = _text(found).limits, found.noted
    share = amounts.parts_of(amount, limits.total)
    if not share:
        raise NO_AMOUNT(f"{amounts.written(amount)} of {amounts.written(limits.total)}")
    after = (found.given or Fraction(0)) + Fraction(amount)
    # the remainder is less than one part
    if Fraction(limits.total) - after < amounts.given_of(1, limits.total):
        share = amounts.parts_of(max(after, Fraction(limits.total)), limits.total) - found.parts
    elif noted is not None:
        share = amounts.blurred_parts(after, limits, found.slip.document_key) - found.parts
    return min(max(share, 1), contract.WHOLE)
