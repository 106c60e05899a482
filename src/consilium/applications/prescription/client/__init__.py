"""The prescription SDK for prescribers, patients and pharmacies, with one function for each operation.

    issued = await issue(clinic, doctor, prescription, limits)      # the patient is given `issued.slip.code`
    filled = await fill(pharmacy, slip.read("K7QM-…"), dispenses)   # any pharmacy; claims it if it is unclaimed
    status = await show(clinic, issued.slip.view)                   # the prescriber sees what was dispensed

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
from consilium.applications.prescription.client import dispense_checks, order_marks, suspensions
from consilium.applications.prescription.client.delivery import (
    inbox as inbox,
    send as send,
    withdraw as withdraw,
)
from consilium.applications.prescription.client.order_marks import Review as Review
from consilium.applications.prescription.client.queries import (
    SlipStatus as SlipStatus,
    cached_state as ledger,
    look as look,
    read_note,
    show as show,
)
from consilium.applications.prescription.client.submission import (
    Interrupted as Interrupted,
    Keep,
    Unfinished as Unfinished,
    act,
    dry_run,
    redeliver,
    signed_for,
    submit_and_deliver,
    submit_operations,
)
from consilium.applications.prescription.errors import NO_AMOUNT
from consilium.applications.prescription.formats import fhir
from consilium.applications.prescription.model import amounts, checks, document, ledger_limits, slip as slips
from consilium.applications.prescription.model.document import Dispense, Limits, Note, Prescription, Text
from consilium.applications.prescription.model.permits import Permit as Permit
from consilium.applications.prescription.model.slip import Slip, View
from consilium.client import (
    CertifiedState,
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
    signed_text = document.sign_text(
        doctor,
        session.chain_id,
        key=slip.signing.public,
        clinic=session.identity,
        prescription=prescription,
        limits=limits,
        signed_ms=time_ms,
        doctor_id=await ledger(session, {}).judge(partial(checks.key_owner, key=doctor.signing.public)),
    )
    return await issue_signed(
        session, slip, signed_text, replaces=replaces, review=review, others=others, keep=keep
    )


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
        raise contract.BAD_LIMITS("the prescription's last day has passed")
    ledger_state = ledger(session, {contract.SLIPS.key(slip.place(0)): None})
    check_text = partial(checks.require_text, text=text, key=slip.signing.public, clinic=session.identity)
    await ledger_state.judge(partial(check_text, chain_id=session.chain_id))
    # A cached status could let through a prescription that every pharmacy would then refuse.
    await CertifiedState(session.rpc).judge(partial(checks.require_active_doctor, text=text))
    encrypted_text = document.seal_text(slip.document_key, text)
    issue_body = ledger_limits.issue(slip, text.limits, letter_digest(encrypted_text), time_ms)
    operations = [operation("prescription.issue", issue_body)]
    replaced_status = None if replaces is None else await _status_of(session, replaces)
    if replaced_status is not None:
        operations.insert(
            0, operation("prescription.cancel", contract.Cancel(*replaced_status.names(), True, None))
        )
        ledger_state = replaced_status.known
    reserve_marks = partial(
        order_marks.reserve, session, text.prescription, slip.signing.public, replaced_status, review, time_ms
    )
    duplicate_marks = await reserve_marks()
    operations += [operation("prescription.issue", duplicate_mark) for duplicate_mark in duplicate_marks]
    ledger_state = ledger_state.after(
        [(contract.SLIPS.key(duplicate_mark.place), None) for duplicate_mark in duplicate_marks]
    )
    await dry_run(session, ledger_state, operations, time_ms)
    slip.remember(letter_digest(encrypted_text), text)
    try:
        status = await submit_and_deliver(
            session, slip, operations, ledger_state, 0, {contract.TEXT_LETTER: encrypted_text}, others, keep
        )
    except Refused as refusal:
        if refusal.code == contract.PLACE_TAKEN.code:
            await (
                reserve_marks()
            )  # A concurrent command took a mark first. This raises the error for a duplicate.
        raise
    return replace(status, text=text, note=Note())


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
    draft_text = codec.decode(draft, Text, texts.OPEN_BYTES_MAX)
    signed_text = document.sign_text(
        doctor,
        chain_id,
        key=draft_text.key,
        clinic=draft_text.clinic,
        prescription=draft_text.prescription,
        limits=draft_text.limits,
        signed_ms=draft_text.signed_ms,
        doctor_id=draft_text.doctor,
    )
    return codec.encode(signed_text)


async def hold(session: Session, slip: View | SlipStatus) -> SlipStatus:
    """Put a prescription on hold, as its issuer. No pharmacy can dispense it until it is resumed.

    Args:
        slip: The slip, a view of it, or its status from an earlier call.

    Returns:
        The prescription's new status.

    Raises:
        Refused: `prescription.*`, and as `Session.submit`.
    """
    status = await _status_of(session, slip)
    return await act(session, status, "prescription.hold", contract.Hold(*status.names()))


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
    status = await _status_of(session, slip)
    return await act(session, status, "prescription.resume", contract.Resume(*status.names()))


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
    status = await _status_of(session, slip)
    body = contract.Cancel(*status.names(), False, None)
    if as_patient:
        body = signed_for(session, status.slip, "prescription.cancel", body, await session.tip_ms())
    return await act(session, status, "prescription.cancel", body)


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
    status = await _status_of(session, slip)
    unsigned_claim = contract.Claim(*status.names(), carried.UNSIGNED)
    key, end_ms = slips.require_whole(status.slip).signing, not_after_ms + -not_after_ms % DAY_MS
    chain_id = session.chain_id
    signed_claim = carried.sign(
        key, chain_id, "prescription.claim", unsigned_claim, not_after_ms=end_ms, carrier=pharmacy
    )
    return Permit(status.slip.view, signed_claim)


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
        Refused: `prescription.with_a_pharmacy`, `prescription.not_accredited`, `prescription.prescriber_suspended`.
    """
    time_ms = await session.tip_ms()
    if not isinstance(slip, Permit):
        status = await _status_of(session, slip)
        claim_operation = _claim_operation(session, status, time_ms)
        await dry_run(session, status.known, [claim_operation], time_ms)
        status = await show(session, status, others=others)
        _require_fillable(status, time_ms)
        await _require_patient_and_prescriber(session, status, allows_unknown=True)
        return await submit_operations(session, status, [claim_operation], other_nodes=others, keep=keep)
    status = await look(session, slip.view)
    claim_operation = operation("prescription.claim", slip.claim.body)
    await dry_run(session, status.known, [claim_operation], time_ms)
    status = await submit_operations(session, status, [claim_operation], other_nodes=others, keep=keep)
    try:
        status = await show(session, status, others=others)
        _require_fillable(status, time_ms)
        await _require_patient_and_prescriber(session, status, allows_unknown=True)
    except Refused:
        await release(session, status)
        raise
    return status


async def fill(
    session: Session,
    slip: View | SlipStatus,
    dispenses: Sequence[Dispense] = (),
    amount: Decimal | None = None,
    *,
    fact: bytes | None = None,
    issuer_confirmed: bool = False,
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
        issuer_confirmed: The issuer has told the pharmacist that a suspended prescriber's prescription is valid. This
            counts only if the ledger does not show whether the prescription preceded the suspension.
        tables: The institution's drug tables, which identify substitutes and controlled substances.
        others: Additional nodes for the prescription's private data.
        keep: Saves the operation before submission, so that `finish` can resume it.

    Returns:
        The prescription's new status.

    Raises:
        Refused: `prescription.more_than_prescribed`, `prescription.too_early`, `prescription.not_the_holder`,
            `prescription.prescriber_suspended`, `prescription.prescriber_unconfirmed`.
    """
    status, time_ms, operations = await _status_of(session, slip), await session.tip_ms(), list[Operation]()
    if status.state.pharmacy is None and isinstance(status.slip, Slip):
        operations.append(_claim_operation(session, status, time_ms))
    name_and_next_key = status.names(len(operations))
    is_reported = not dispenses and amount is None
    # First report the errors that the ledger would raise for any quantity.
    minimal_fill = contract.Fill(*name_and_next_key, 1, None if is_reported else bytes(32), fact)
    try:
        await dry_run(
            session, status.known, [*operations, operation("prescription.fill", minimal_fill)], time_ms
        )
    except Refused as refusal:
        if refusal.code == contract.TOO_EARLY.code:  # The ledger knows only a rounded interval.
            status = await show(session, status, others=others)
            refusal.detail = (
                dispense_checks.next_fill(_require_text(status), status.note or Note(), time_ms)
                or refusal.detail
            )
        raise
    status = await show(session, status, others=others)
    await _require_patient_and_prescriber(session, status, allows_unknown=issuer_confirmed)
    if is_reported:
        note, encrypted_note = await read_note(session, status, contract.REPORT_LETTER, others), None
        quantity = note.entries[-1].amount
        _require_fillable(status, time_ms)
        with reading():
            checks.require_amount_left(_require_text(status).limits, status.note or Note(), quantity, time_ms)
    else:
        note, quantity = _checked_dispensing(session, status, dispenses, amount, time_ms, tables)
        encrypted_note = _encrypt_note(status, note)
    digest = None if encrypted_note is None else letter_digest(encrypted_note)
    operations.append(
        operation(
            "prescription.fill",
            contract.Fill(*name_and_next_key, _to_ledger_parts(status, quantity), digest, fact),
        )
    )
    private_texts = {} if encrypted_note is None else {contract.NOTE_LETTER: encrypted_note}
    return await submit_operations(
        session, replace(status, note=note), operations, private_texts, others, keep
    )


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
    status, time_ms = await _status_of(session, slip), await session.tip_ms()
    trial_operation = operation("prescription.report", contract.Report(*status.names(), bytes(32)))
    await dry_run(session, status.known, [trial_operation], time_ms)
    status = await show(session, status, others=others)
    note, _ = _checked_dispensing(session, status, dispenses, amount, time_ms, tables)
    await _require_patient_and_prescriber(session, status, allows_unknown=True)
    encrypted_note = _encrypt_note(status, note)
    report_operation = operation(
        "prescription.report", contract.Report(*status.names(), letter_digest(encrypted_note))
    )
    return await submit_operations(
        session, status, [report_operation], {contract.REPORT_LETTER: encrypted_note}, others, keep
    )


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
    status = await _status_of(session, slip)
    body = contract.Release(*status.names(), None)
    if session.identity not in (status.state.pharmacy, status.state.clinic) and isinstance(status.slip, Slip):
        body = signed_for(session, status.slip, "prescription.release", body, await session.tip_ms())
    return await act(session, status, "prescription.release", body)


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
    status = await show(session, await _status_of(session, slip))
    with reading():
        checks.require_transfers(_require_text(status).limits, ledger_limits.transfers(status.state) + 1)
    return await act(session, status, "prescription.transfer", contract.Transfer(*status.names(), to))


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
    status, time_ms = await _status_of(session, slip), await session.tip_ms()
    trial_operation = operation("prescription.reverse", contract.Reverse(*status.names(), bytes(32)))
    await dry_run(session, status.known, [trial_operation], time_ms)
    status = await show(session, status, others=others)
    entries = (status.note or Note()).entries
    note = _with_entry(session, status, "reverse", entries[-1].amount if entries else Decimal(0), (), time_ms)
    encrypted_note = _encrypt_note(status, note)
    reverse_operation = operation(
        "prescription.reverse", contract.Reverse(*status.names(), letter_digest(encrypted_note))
    )
    private_texts = {contract.NOTE_LETTER: encrypted_note}
    return await submit_operations(
        session, replace(status, note=note), [reverse_operation], private_texts, others, keep
    )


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
    status = await show(session, await _status_of(session, slip), others=others)
    time_ms, prescription_text, previous_note = await session.tip_ms(), status.text, status.note or Note()
    if prescription_text is None:  # the patient has since deleted it, so the prescribed total is unknown
        quantity = (
            sum((dispense.amount or Decimal(0) for dispense in dispenses), Decimal(0))
            if amount is None
            else amount
        )
    else:
        with reading():
            checks.require_dispenses(prescription_text, previous_note, dispenses)
            dispense_checks.require_patient_and_product(
                prescription_text, dispenses, tables or terminology.Tables()
            )
            quantity = amount or checks.amount_of(
                prescription_text, previous_note, dispenses, time_ms, is_emergency=True
            )
    await suspensions.warn(session, status)  # The medicine has been handed over, so it must be recorded.
    note = _with_entry(session, status, "supply", amounts.require_amount(quantity), dispenses, time_ms)
    encrypted_note = _encrypt_note(status, note)
    ledger_parts = contract.WHOLE if prescription_text is None else _to_ledger_parts(status, quantity)
    body_fields = (contract.NO_NAME, contract.NO_NAME, ledger_parts, letter_digest(encrypted_note))
    unsigned_body = contract.Supply(*body_fields, carried.UNSIGNED)
    signed_body = signed_for(session, status.slip, "prescription.supply", unsigned_body, time_ms)
    slip_name, next_key = status.names()
    supply_operation = operation(
        "prescription.supply", msgspec.structs.replace(signed_body, name=slip_name, next=next_key)
    )
    await dry_run(session, status.known, [supply_operation], time_ms)
    private_texts = {contract.NOTE_LETTER: encrypted_note}
    return await submit_operations(
        session, replace(status, note=note), [supply_operation], private_texts, others, keep
    )


async def clear(session: Session, ended: Sequence[View | SlipStatus]) -> Committed:
    """Remove prescriptions that expired at least 30 days ago from the ledger, as any member. Others are skipped.

    Args:
        ended: The prescriptions, as views or statuses.

    Returns:
        The committed transaction.

    Raises:
        Refused: `prescription.nothing_to_clear`, and as `Session.submit`.
    """
    statuses = [await _status_of(session, slip) for slip in ended]
    body = contract.Clear([status.names()[0] for status in statuses])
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


async def _status_of(session: Session, slip: View | SlipStatus) -> SlipStatus:
    return await look(session, slip) if isinstance(slip, View) else slip


def _claim_operation(session: Session, status: SlipStatus, time_ms: int) -> Operation:
    """Build the claim operation for this pharmacy, signed with the slip. Raises Refused `prescription.look_only`."""
    unsigned_claim = contract.Claim(*status.names(), carried.UNSIGNED)
    return operation(
        "prescription.claim", signed_for(session, status.slip, "prescription.claim", unsigned_claim, time_ms)
    )


def _require_text(status: SlipStatus) -> Text:
    """Return the decrypted prescription.

    Raises Refused `prescription.not_the_holder` if the caller may not read it.
    """
    if status.text is None:
        raise contract.NOT_THE_HOLDER()
    return status.text


async def _require_not_erased(session: Session, prescription_text: Text) -> None:
    if (patient := document.account_of(prescription_text.prescription.patient)) is not None:
        await require_not_erased(session, patient)


async def _require_patient_and_prescriber(
    session: Session, status: SlipStatus, *, allows_unknown: bool
) -> None:
    """Check that the patient has not erased her data, and that the prescriber was not suspended at the issue."""
    await _require_not_erased(session, _require_text(status))
    await suspensions.require_none(session, status, allows_unknown=allows_unknown)


def _require_fillable(status: SlipStatus, time_ms: int) -> None:
    with reading():
        # Earlier releases issued requests that are not orders, and their tokens are still on the ledger.
        fhir.require_dispensable(_require_text(status).prescription)
        checks.require_time(_require_text(status).limits, status.note or Note(), time_ms)


def _checked_dispensing(
    session: Session,
    status: SlipStatus,
    dispenses: Sequence[Dispense],
    amount: Decimal | None,
    time_ms: int,
    tables: terminology.Tables | None,
) -> tuple[Note, Decimal]:
    """Validate a dispensing, and return the updated dispensing record and the quantity. Raises RefusedByReader."""
    _require_fillable(status, time_ms)
    prescription_text, previous_note = _require_text(status), status.note or Note()
    with reading():
        checks.require_transfers(prescription_text.limits, ledger_limits.transfers(status.state))
        checks.require_dispenses(prescription_text, previous_note, dispenses)
        dispense_checks.require_matching(prescription_text, dispenses, tables or terminology.Tables())
        try:
            quantity = (
                checks.amount_of(prescription_text, previous_note, dispenses, time_ms)
                if amount is None
                else amount
            )
            checks.require_amount_left(prescription_text.limits, previous_note, quantity, time_ms)
        except Refused as refusal:
            if refusal.code == contract.TOO_EARLY.code:
                refusal.detail = dispense_checks.next_fill(prescription_text, previous_note, time_ms)
            raise
    return _with_entry(session, status, "fill", quantity, dispenses, time_ms), quantity


def _with_entry(
    session: Session,
    status: SlipStatus,
    entry_kind: Literal["fill", "reverse", "supply"],
    amount: Decimal,
    dispenses: Sequence[Dispense],
    time_ms: int,
) -> Note:
    return document.with_signed_entry(
        status.note or Note(),
        session.wallet,
        session.chain_id,
        pharmacy=session.identity,
        key=status.state.key,
        entry_kind=entry_kind,
        amount=amount,
        dispenses=dispenses,
        time_ms=time_ms,
    )


def _encrypt_note(status: SlipStatus, note: Note) -> bytes:
    encrypted_note = document.seal_note(status.slip.document_key, note)
    status.slip.remember(letter_digest(encrypted_note), note)
    return encrypted_note


def _to_ledger_parts(status: SlipStatus, amount: Decimal) -> int:
    """Convert a dispensed quantity to the ledger's unit, in which a whole prescription has `contract.WHOLE` parts.
    Raises Refused `prescription.no_amount`.
    """
    limits, noted_quantity = _require_text(status).limits, status.noted
    ledger_parts = amounts.parts_of(amount, limits.total)
    if not ledger_parts:
        raise NO_AMOUNT(f"{amounts.format_quantity(amount)} of {amounts.format_quantity(limits.total)}")
    total_dispensed = (status.given or Fraction(0)) + Fraction(amount)
    # the remainder is less than one part
    if Fraction(limits.total) - total_dispensed < amounts.quantity_of(1, limits.total):
        ledger_parts = (
            amounts.parts_of(max(total_dispensed, Fraction(limits.total)), limits.total) - status.parts
        )
    elif noted_quantity is not None:
        ledger_parts = amounts.blurred_parts(total_dispensed, limits, status.slip.document_key) - status.parts
    return min(max(ledger_parts, 1), contract.WHOLE)
