"""The calls with which patients and their representatives read and write messages at an institution's node."""

from __future__ import annotations

from typing import Final

from msgspec.structs import replace

from consilium.appkit import PatientCall, PatientRequest
from consilium.applications.messages.database import files, teams, threads, tips
from consilium.applications.messages.errors import BAD_FILE, NOT_REGISTERED, UNKNOWN_THREAD
from consilium.applications.messages.model import (
    FILES_BYTES_MAX,
    Conversation,
    Count,
    Draft,
    FileReference,
    Id,
    Overview,
    Sha256,
    Strict,
    Subscription,
    Summary,
    Team,
    Thread,
    Writer,
)
from consilium.database import DatabaseTransaction


class Position(Strict, frozen=True):
    """The last message of a thread that the caller has read."""

    thread: Id
    number: Count


class Part(Strict, frozen=True):
    """The parameters of an upload call: the hash of the file, and the offset of the uploaded bytes in it."""

    sha256: Sha256
    start: Count


class Piece(Strict, frozen=True):
    """The parameters of a download call: the thread, the attachment's hash, and the number of the piece to return."""

    thread: Id
    sha256: Sha256
    number: Count


def overview(transaction: DatabaseTransaction, request: PatientRequest) -> Overview:
    """Return the teams, the threads that the caller may read, and the patient's tips."""
    teams_by_id = teams.by_id(transaction)
    readable_threads = [
        thread for thread in threads.of_patient(transaction, request.patient) if _may_read(request, thread)
    ]
    can_write = request.is_registered or bool(readable_threads)
    return Overview(
        {team.id: team.name for team in teams_by_id.values() if team.is_open and can_write},
        [_summary(thread, teams_by_id, request) for thread in readable_threads],
        tips.subscription_of(transaction, request.patient),
        [
            replace(tip, recipients=0)
            for tip in tips.received_by(transaction, request.patient)
            if request.death_ms is None or tip.sent_ms < request.death_ms
        ],
    )


def read(transaction: DatabaseTransaction, request: PatientRequest) -> Conversation:
    """Return a thread with its messages."""
    thread = _require_readable(transaction, request, request.value)
    summary = _summary(thread, teams.by_id(transaction), request)
    return Conversation(summary, threads.messages_of(transaction, thread))


def mark_read(transaction: DatabaseTransaction, request: PatientRequest) -> None:
    """Record how far the caller has read a thread."""
    thread, reader_id = _require_readable(transaction, request, request.value.thread), request.signer.hex()
    if (message_number := min(request.value.number, thread.count)) > thread.read.get(reader_id, 0):
        threads.save(transaction, replace(thread, read=thread.read | {reader_id: message_number}))


def hide(transaction: DatabaseTransaction, request: PatientRequest) -> None:
    """Hide a thread from all representatives. Only the patient may do this."""
    thread = _require_readable(transaction, request, request.value)
    if request.signer != request.patient:
        raise UNKNOWN_THREAD("only the patient can hide a conversation")
    threads.hide(transaction, thread)


def send(transaction: DatabaseTransaction, request: PatientRequest) -> str:
    """Store a message whose attachments are uploaded, and return the id of its thread."""
    draft: Draft = request.value
    if draft.thread is None:
        _require_registered(transaction, request)
    else:
        _require_readable(transaction, request, draft.thread)

    def content_of(file: FileReference) -> bytes:
        return files.Upload(transaction, request.patient, request.signer, file.sha256).assemble(file)

    name = "" if request.signer == request.patient else draft.name.strip()
    writer = Writer(request.signer.hex(), request.capacity, name)
    return threads.send(transaction, request.patient, writer, draft, content_of, request.time_ms).id


def upload(transaction: DatabaseTransaction, request: PatientRequest) -> None:
    """Store a part of an attachment."""
    _require_registered(transaction, request)
    part: Part = request.value
    if not request.data or part.start + len(request.data) > FILES_BYTES_MAX:
        raise BAD_FILE(f"the part has {len(request.data)} bytes, and starts at {part.start}")
    files.Upload(transaction, request.patient, request.signer, part.sha256).add(
        part.start, request.data, request.time_ms
    )


def received(transaction: DatabaseTransaction, request: PatientRequest) -> int:
    """Return the offset from which an interrupted upload continues."""
    return files.Upload(transaction, request.patient, request.signer, request.value).received_bytes()


def download(transaction: DatabaseTransaction, request: PatientRequest) -> bytes:
    """Return a piece of an attachment."""
    piece: Piece = request.value
    return files.piece(
        transaction, _require_readable(transaction, request, piece.thread), piece.sha256, piece.number
    )


def subscribe(transaction: DatabaseTransaction, request: PatientRequest) -> Subscription:
    """Opt the patient in to health tips, or out of them."""
    if request.value.is_on:
        _require_registered(transaction, request)
    return tips.subscribe(transaction, request.patient, request.value)


def _may_read(request: PatientRequest, thread: Thread) -> bool:
    if thread.patient != request.patient.hex():
        return False
    return request.signer == request.patient or thread.is_open_to(request.signer, request.capacity)


def _require_readable(transaction: DatabaseTransaction, request: PatientRequest, thread_id: str) -> Thread:
    stored_thread = threads.get(transaction, thread_id)
    if not _may_read(request, stored_thread):
        raise UNKNOWN_THREAD(thread_id)
    return stored_thread


def _require_registered(transaction: DatabaseTransaction, request: PatientRequest) -> None:
    """Raise Refused unless the institution has a team, and the patient is registered there or already has a thread
    there.
    """
    is_known = request.is_registered or any(
        _may_read(request, thread) for thread in threads.of_patient(transaction, request.patient)
    )
    if not is_known or not teams.by_id(transaction):
        raise NOT_REGISTERED(request.patient.hex())


def _summary(thread: Thread, teams_by_id: dict[str, Team], request: PatientRequest) -> Summary:
    return Summary(
        id=thread.id,
        team=teams_by_id[thread.team].name,
        subject=thread.subject,
        medication=thread.medication,
        is_shared=thread.is_shared,
        representative=thread.representative,
        count=thread.count,
        updated_ms=thread.updated_ms,
        is_answered=thread.last_reply == thread.count,
        is_unread=thread.last_reply > thread.read.get(request.signer.hex(), 0),
        is_done=thread.is_done,
    )


CALLS: Final = {
    "overview": PatientCall(overview, has_patient_data=lambda result: bool(result.threads or result.tips)),
    "read": PatientCall(read, Id),
    "mark_read": PatientCall(mark_read, Position, is_write=True),
    "hide": PatientCall(hide, Id, is_write=True),
    "send": PatientCall(send, Draft, is_write=True),
    "upload": PatientCall(upload, Part, is_write=True),
    "received": PatientCall(received, Sha256, has_patient_data=lambda _: False),
    "download": PatientCall(download, Piece),
    "subscribe": PatientCall(subscribe, Subscription, is_write=True),
}
