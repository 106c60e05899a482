"""Apply a change of a referral to the inbox and to the care relationship. The functions here block."""

from __future__ import annotations

from typing import Final

from msgspec.structs import replace

from consilium.contracts.kernel.calendar import DAY_MS
from consilium.database import (
    DatabaseTransaction,
    addressed_letters,
    care_relationships,
    following,
    inbox,
    referrals,
)
from consilium.database.addressed_letters import AddressedLetter
from consilium.database.care_relationships import Care
from consilium.database.exchange import registrations
from consilium.database.referrals import Referral
from consilium.formats import strict
from consilium.formats.fhir.referrals import DOCUMENT_TYPES, OPEN_STATES, WITHDRAWN, Progress, Version
from consilium.ingest.matching.following_events import ANCHORING_MS, OPEN_ORDER_MS
from consilium.ingest.validation.periods import moment

REPLY_MS: Final = 14 * DAY_MS
"""How long after its acceptance, or after its appointment, a referral may stay without a reply."""
RECENT_REPLY_MS: Final = 30 * DAY_MS
"""The author of an older reply is no longer asked to shorten it."""


def apply(
    transaction: DatabaseTransaction,
    referral: Referral,
    stored: Referral,
    institution: bytes,
    now_ms: int,
) -> None:
    """Act on the difference between a referral's stored and present progress."""
    earlier, progress = stored.progress, referral.progress
    if referral.role == "sender":
        known_ids = {version.record for version in stored.versions}
        for version in referral.versions:
            is_answer = version.kind == "reply" or (
                version.kind == "task" and (version.letters or version.status == "revoked")
            )
            if is_answer and version.record not in known_ids:
                check_answer(transaction, version.account or referral.patient, version.record, now_ms)
    if progress is not None and referral.peer != institution:
        _address_letters(transaction, referral, earlier, progress, now_ms)
    if progress is None or progress == earlier:
        return
    if referral.role == "sender":
        _tell_sender(transaction, referral, earlier, progress, now_ms)
        return
    _tell_recipient(transaction, referral, earlier, progress, now_ms)
    # An institution's own order already counts, and must not cover the clinician who placed it.
    if referral.peer != institution:
        _note_care(transaction, referral, earlier, progress, now_ms)


def letters_to_peer(referral: Referral, progress: Progress) -> list[Version]:
    """Return the newest versions of the sender's letters, or of the documents with which the recipient replies."""
    if referral.role == "sender":
        return progress.letters
    replies = (version for version in referral.versions if version.kind == "reply")
    newest = {version.resource: version for version in sorted(replies, key=lambda version: version.number)}
    return [
        version
        for version in newest.values()
        if version.resource_type in DOCUMENT_TYPES and version.status not in (WITHDRAWN, "superseded")
    ]


def _address_letters(
    transaction: DatabaseTransaction,
    referral: Referral,
    earlier: Progress | None,
    progress: Progress,
    now_ms: int,
) -> None:
    """Make the gateway check whether the other party can read the sensitive letters of a general referral."""
    for version in (version for version in letters_to_peer(referral, progress) if version.is_sensitive):
        is_wanted = not progress.request.is_sensitive and (
            progress.state in OPEN_STATES
            if referral.role == "sender"
            else version.time_ms > now_ms - RECENT_REPLY_MS
            and progress.state not in ("cancelled", "declined")
        )
        letter = AddressedLetter(
            referral.patient,
            version.resource,
            referral.peer,
            referral.peer,
            version.time_ms,
            is_referral=True,
        )
        is_known = addressed_letters.current(transaction, letter) is not None
        if (earlier is None or earlier.state != progress.state) if is_known else is_wanted:
            addressed_letters.wake(transaction, letter)


def _name(referral: Referral) -> str:
    return f"{referral.role} of {referral.request.hex()} with {referral.peer.hex()}"


def _item(
    transaction: DatabaseTransaction, referral: Referral, kind: inbox.Kind, *parts: inbox.Part
) -> inbox.Item:
    return inbox.Item(
        referral.patient,
        _name(referral),
        kind,
        parts,
        source=referral.peer,
        is_responsible=True,
        link=f"#/referrals/{referrals.id_of(transaction, referral).hex()}",
        patient_name=referral.patient_name,
    )


def _request_part(progress: Progress) -> inbox.Part:
    request = progress.request
    return inbox.Part(
        request.title or request.service or request.resource_type,
        request.record,
        request.resource_type,
        time_ms=progress.steps[0].version.time_ms,
        is_sensitive=request.is_sensitive,
    )


def _tell_recipient(
    transaction: DatabaseTransaction,
    referral: Referral,
    earlier: Progress | None,
    progress: Progress,
    now_ms: int,
) -> None:
    """Keep an item open until the recipient answers. A change or a cancellation by the sender opens it again."""
    patient, name, request = referral.patient, _name(referral), progress.request
    known_steps = {(step.name, step.version.record) for step in earlier.steps} if earlier else set()
    has_sender_acted = any(
        step.version.kind in ("request", "cancellation")
        and step.name != "completed"
        and (step.name, step.version.record) not in known_steps
        for step in progress.steps
    )
    part = replace(_request_part(progress), value="" if request.priority == "routine" else request.priority)
    if earlier is None and progress.state in ("sent", "on-hold"):
        _drop_informative_item(transaction, referral)
        item = _item(transaction, referral, "referral" if request.is_referral else "order", part)
        inbox.add(transaction, item, now_ms)
    elif earlier and has_sender_acted and (earlier.state in OPEN_STATES or progress.state in OPEN_STATES):
        part = replace(part, change="withdrawn" if progress.state == "cancelled" else "corrected")
        if not inbox.add(
            transaction,
            _item(transaction, referral, "referral" if request.is_referral else "order", part),
            now_ms,
        ):
            inbox.change(transaction, patient, name, (part,), now_ms)
    elif earlier and progress.state not in (earlier.state, "sent", "cancelled"):
        inbox.close(transaction, patient, name, now_ms)


def report_unread_ending(transaction: DatabaseTransaction, referral: Referral, now_ms: int) -> None:
    """Tell staff that the other party has cancelled or declined an open referral, in a record that they may not read.

    The worklist keeps its state, which only records decide. A recipient's item has nothing from the sender's records
    but the patient and the date, because the consent no longer covers them.
    """
    if (progress := referral.progress) is None or progress.state not in OPEN_STATES:
        return
    part = _request_part(progress)
    if referral.role == "sender":
        follower = _follower_of(transaction, referral, now_ms)
        item = replace(
            _item(transaction, referral, "declined", part), clinician=follower.clinician if follower else b""
        )
    else:
        part = replace(part.without_content(), change="withdrawn")
        kind: inbox.Kind = "referral" if progress.request.is_referral else "order"
        # The recipient's next answer closes the referral's own item, so this one has another name.
        item = replace(_item(transaction, referral, kind, part), name=f"end for {_name(referral)}", link="")
    if not inbox.add(transaction, item, now_ms):
        inbox.change(transaction, item.patient, item.name, item.parts, now_ms)


def _drop_informative_item(transaction: DatabaseTransaction, referral: Referral) -> None:
    """Delete the notice of the same referral that a recipient has got because it also follows the whole chart."""
    for item in inbox.of_patient(transaction, referral.patient):
        is_same = all(part.record in referral.records for part in item.parts)
        if item.audience and item.kind == "referral" and is_same:
            inbox.save(transaction, replace(item, parts=()))


def _note_care(
    transaction: DatabaseTransaction,
    referral: Referral,
    earlier: Progress | None,
    progress: Progress,
    now_ms: int,
) -> None:
    patient, name, request = referral.patient, _name(referral), progress.request
    is_ended = progress.state in ("cancelled", "declined")
    if earlier is None or earlier.state != progress.state:
        care = Care(
            "referral" if request.is_referral else "order",
            now_ms,
            is_finished=progress.state not in OPEN_STATES,
        )
        care_relationships.note(transaction, patient, name, None if is_ended else care, now_ms)
        registrations.note_care(transaction, patient, now_ms, is_sensitive=request.is_sensitive)
    care_relationships.link_record(
        transaction, patient, name, request.record, is_sensitive=request.is_sensitive
    )
    if is_ended:
        following.end(transaction, patient, name)
        return
    # The orderer, and not the laboratory's own clinicians, then answers for a critical result.
    follower = following.Follower(
        patient,
        name,
        "received-order",
        progress.steps[0].version.time_ms,
        now_ms + OPEN_ORDER_MS,
        records=(request.record,),
        references=referral.references,
        order_numbers=request.order_numbers,
        is_sensitive=request.is_sensitive,
        orderer=referral.peer,
    )
    following.start(transaction, follower)


def _tell_sender(
    transaction: DatabaseTransaction,
    referral: Referral,
    earlier: Progress | None,
    progress: Progress,
    now_ms: int,
) -> None:
    """Move the time at which the referral comes back, and tell its clinician if it is declined.

    The inbox delivers the replies and ends the wait, because the clinician follows the order.
    """
    patient, state = referral.patient, progress.state
    if earlier is not None and (earlier.state, earlier.booking) == (state, progress.booking):
        return
    follower = _follower_of(transaction, referral, now_ms)
    refusals = [  # The inbox itself reports a cancelled result or copy of the order.
        step.version
        for step in progress.steps
        if (step.name, step.version.resource_type) == ("declined", "Task")
    ]
    declined = refusals[-1] if refusals and state == "declined" else None
    if declined is not None:
        part = replace(
            _request_part(progress),
            record=declined.record,
            title_record=progress.request.record,
            resource_type=declined.resource_type,
            value=declined.reason,
            time_ms=declined.time_ms,
            is_sensitive=declined.is_sensitive or progress.request.is_sensitive,
        )
        item = replace(
            _item(transaction, referral, "declined", part), clinician=follower.clinician if follower else b""
        )
        if not inbox.add(transaction, item, now_ms):
            inbox.change(transaction, patient, item.name, (part,), now_ms)
    if follower is None or follower.is_answered:
        return
    due_name = following.due_name(follower.name)
    # A request that now names another performer is cancelled only for this one.
    is_cancelled = state == "cancelled" and progress.steps[-1].version.kind == "cancellation"
    if declined is not None or is_cancelled:
        inbox.close(transaction, patient, due_name, now_ms)
    elif (due_ms := _reply_due_ms(earlier, progress, now_ms)) is not None:
        inbox.set_due(transaction, patient, due_name, due_ms)
        until_ms = max(follower.until_ms or 0, due_ms + OPEN_ORDER_MS)
        following.start(transaction, replace(follower, until_ms=until_ms))


def _follower_of(
    transaction: DatabaseTransaction, referral: Referral, now_ms: int
) -> following.Follower | None:
    return next(
        (
            follower
            for follower in following.stored(transaction, [referral.patient], now_ms)
            if follower.reason in ("order", "referral") and referral.references[0] in follower.references
        ),
        None,
    )


def check_answer(transaction: DatabaseTransaction, patient: bytes, record_id: bytes, now_ms: int) -> None:
    """Make the inbox read an answer that may have come before its order, a consent or a link."""
    check = inbox.Check(patient, f"answer {record_id.hex()}", now_ms, record=record_id)
    inbox.queue_check(transaction, check, now_ms + ANCHORING_MS)


def _reply_due_ms(earlier: Progress | None, progress: Progress, now_ms: int) -> int | None:
    """Return when an open referral now comes back, or None if its time stays. An accepted test keeps its time."""
    if progress.state == "booked" and progress.booking and progress.booking.start:
        try:
            start_ms = moment(progress.booking.start, strict.date_zone()).start_ms
            return max(now_ms, start_ms or now_ms) + REPLY_MS
        except ValueError, OverflowError:
            return None
    was_put_off = earlier is not None and earlier.state in ("booked", "declined")
    is_accepted = progress.state == "accepted" and progress.request.is_referral
    # The request was sent to another member after a refusal, which has ended the wait.
    is_redirected = earlier is None and progress.request.number > 0
    return (
        now_ms + REPLY_MS
        if progress.state in OPEN_STATES and (was_put_off or is_accepted or is_redirected)
        else None
    )
