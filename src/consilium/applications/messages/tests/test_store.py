"""The patient's calls on a database: idempotency, limits, attachments, representatives, tips and erasure."""

import base64
import hashlib
from dataclasses import dataclass
from types import SimpleNamespace
from unittest.mock import AsyncMock

import msgspec
import pytest
import sqlalchemy as sa

from consilium.appkit import PatientRequest
from consilium.applications.messages import privacy
from consilium.applications.messages.database import files, notifications, teams, threads, tips
from consilium.applications.messages.database.schema import SCHEMA
from consilium.applications.messages.model import (
    FILES_BYTES_MAX,
    PIECE_BYTES,
    Draft,
    Subscription,
    Tip,
    Writer,
)
from consilium.applications.messages.routes import notifier
from consilium.applications.messages.workflows import calls
from consilium.client import new_id
from consilium.contracts.api import DAY_MS
from consilium.ledger.errors import Refused

ADA, BOB, MOTHER, FATHER, CARER, NURSE = (bytes([number]) * 16 for number in range(1, 7))
CAPACITIES = {MOTHER: "guardian", FATHER: "guardian", CARER: "delegate"}
PDF = b"%PDF-1.7\n" + bytes(range(256)) * 100


@dataclass
class Clinic:
    database: object
    team: str
    time_ms: int = 1_800_000_000_000

    def call(self, name, value=None, data=b"", *, by=ADA, patient=None, is_registered=True, death_ms=None):
        declared = calls.CALLS[name]
        request = PatientRequest(
            patient=patient or (ADA if by in CAPACITIES else by),
            signer=by,
            capacity=CAPACITIES.get(by, "patient"),
            is_registered=is_registered,
            time_ms=self.time_ms,
            value=msgspec.json.decode(msgspec.json.encode(value), type=declared.arguments),
            data=data,
            death_ms=death_ms,
        )
        with self.database.write() if declared.is_write else self.database.read() as transaction:
            return declared.handler(transaction, request)

    def draft(self, text="Hello", *, is_shared=False, **fields):
        opening = {"team": self.team, "subject": "A question", "is_shared": is_shared}
        return {
            "id": new_id().hex(),
            "text": text,
            **({} if "thread" in fields else {"opening": opening}),
            **fields,
        }

    def upload(self, content, name="scan.pdf", size=10_000):
        sha256 = hashlib.sha256(content).hexdigest()
        for start in reversed(range(0, len(content), size)):
            self.call("upload", {"sha256": sha256, "start": start}, content[start : start + size])
        return {"name": name, "size": len(content), "sha256": sha256}

    def reply(self, thread):
        with self.database.write() as transaction:
            draft = Draft(new_id().hex(), "An answer", thread=thread)
            threads.send(transaction, ADA, Writer(NURSE.hex(), "staff", "Noor"), draft, bytes, self.time_ms)

    def run(self, function, *arguments, **options):
        with self.database.write() as transaction:
            return function(transaction, *arguments, **options)

    def threads_of(self, who):
        return {one.id for one in self.call("overview", by=who).threads}


@pytest.fixture
def clinic(database):
    database.prepare(SCHEMA)
    with database.write() as transaction:
        return Clinic(database, teams.put(transaction, "Family practice").id)


def refused(code):
    return pytest.raises(Refused, match=f"messages.{code}")


def test_erasing_a_filed_message_erases_the_copy_in_the_inbox(clinic):
    thread_id = clinic.call("send", clinic.draft("Is it positive?", files=[clinic.upload(PDF)]))
    clinic.reply(thread_id)
    thread = clinic.run(threads.get, thread_id)
    question, answer = clinic.run(threads.messages_of, thread)
    record_ids = [new_id(), new_id()]
    clinic.run(threads.mark_filed, thread, question, f"Communication/{record_ids[0].hex()}")

    clinic.run(privacy.PRIVACY.erase_copies, ADA, lambda record_id: False)
    assert clinic.call("read", thread_id).messages[0].text == "Is it positive?"
    clinic.run(privacy.PRIVACY.erase_copies, ADA, record_ids.__contains__)
    conversation = clinic.call("read", thread_id)
    assert conversation.thread.subject == "[Erased]"
    assert [message.text for message in conversation.messages] == ["[Erased]", "An answer"]
    with refused("unknown_thread"):
        clinic.run(files.content_of, thread, question.attachments[0])

    clinic.run(threads.mark_filed, thread, answer, f"Communication/{record_ids[1].hex()}")
    clinic.run(privacy.PRIVACY.erase_copies, ADA, record_ids.__contains__)
    assert clinic.threads_of(ADA) == set()


def test_a_repeated_message_has_no_second_effect(clinic):
    draft = clinic.draft(files=[clinic.upload(PDF)])
    thread = clinic.call("send", draft)
    assert clinic.call("send", draft) == thread
    with refused("already_sent"):
        clinic.call("send", draft | {"text": "Changed"})
    assert [one.text for one in clinic.call("read", thread).messages] == ["Hello"]
    assert clinic.call("send", draft | {"files": []}, by=BOB) != thread


def test_messages_are_rate_limited_by_the_hour_and_by_the_day(clinic):
    for _ in range(3):
        drafts = [clinic.draft() for _ in range(10)]
        for draft in drafts:
            clinic.call("send", draft)
        with refused("rate_limited"):
            clinic.call("send", clinic.draft())
        clinic.call("send", drafts[-1])  # A retry is still confirmed.
        clinic.time_ms += threads.HOUR_MS
    with refused("rate_limited"):
        clinic.call("send", clinic.draft())
    clinic.call("send", clinic.draft(), by=MOTHER)
    clinic.time_ms += DAY_MS
    clinic.call("send", clinic.draft())
    assert len(clinic.threads_of(ADA)) == 32


def test_an_attachment_is_assembled_from_parts_and_named_after_its_content(clinic):
    content = b"\x89PNG\r\n\x1a\n" + bytes(PIECE_BYTES)
    file = clinic.upload(content, "../rash\u202e.html", 250_000)
    clinic.call("upload", {"sha256": file["sha256"], "start": 100}, content[100:300_000])
    assert clinic.call("received", file["sha256"]) == len(content)
    thread = clinic.call("send", clinic.draft(files=[file]))
    (attachment,) = clinic.call("read", thread).messages[0].attachments
    assert (attachment.name, attachment.media_type) == ("_rash_.html.png", "image/png")
    piece = {"thread": thread, "sha256": file["sha256"]}
    assert b"".join(clinic.call("download", piece | {"number": one}) for one in (0, 1)) == content
    assert clinic.call("received", file["sha256"]) == 0
    with refused("unknown_thread"):
        clinic.call("download", piece | {"number": 0}, by=BOB)


@pytest.mark.parametrize(
    "content", [b"<html><script>alert(1)</script>", b"<svg onload='x()'/>", b"MZ\x90\x00"]
)
def test_an_executable_attachment_is_rejected_whatever_its_file_name(clinic, content):
    with refused("bad_file"):
        clinic.call("send", clinic.draft(files=[clinic.upload(content, "harmless.pdf")]))
    assert clinic.threads_of(ADA) == set()


def test_incomplete_and_oversized_uploads_are_rejected_and_abandoned_ones_expire(clinic, monkeypatch):
    sha256 = hashlib.sha256(PDF).hexdigest()
    file = {"name": "scan.pdf", "size": len(PDF), "sha256": sha256}
    clinic.call("upload", {"sha256": sha256, "start": 0}, PDF[:100])
    clinic.call("upload", {"sha256": sha256, "start": 200}, PDF[200:])
    assert clinic.call("received", sha256) == 100
    with refused("missing_file"):
        clinic.call("send", clinic.draft(files=[file]))
    for announced in ([file | {"size": FILES_BYTES_MAX + 1}], [file] * 4, [file | {"size": 0}]):
        with refused("bad_file"):
            clinic.call("send", clinic.draft(files=announced))
    with refused("bad_file"):
        clinic.call("upload", {"sha256": sha256, "start": FILES_BYTES_MAX}, b"x")
    monkeypatch.setattr(files, "UPLOADS_BYTES_MAX", len(PDF))
    with refused("rate_limited"):
        clinic.upload(b"%PDF-" + bytes(200))
    clinic.run(files.expire_uploads, clinic.time_ms + DAY_MS + 1)
    assert clinic.call("received", sha256) == 0


@pytest.mark.parametrize(
    "change", [{"text": " \n"}, {"text": "x" * 2_001}, {"text": "\x1b[2J"}, {"urgent": True}]
)
def test_a_malformed_message_is_rejected(clinic, change):
    with pytest.raises(msgspec.ValidationError):
        clinic.call("send", clinic.draft() | change)


def test_only_registered_patients_start_threads_and_only_with_open_teams(clinic):
    assert clinic.call("overview", is_registered=False).teams == {}
    with refused("not_registered"):
        clinic.call("send", clinic.draft(), is_registered=False)
    thread = clinic.call("send", clinic.draft())
    clinic.run(teams.put, "family practice", is_open=False)
    with refused("unknown_team"):
        clinic.call("send", clinic.draft())
    clinic.call("send", clinic.draft(thread=thread), is_registered=False)
    with refused("unknown_thread"):
        clinic.call("send", clinic.draft(thread=thread), by=BOB)


def test_a_representative_reads_what_they_started_and_a_guardian_what_is_shared(clinic):
    private, shared = (clinic.call("send", clinic.draft(is_shared=one)) for one in (False, True))
    mothers = clinic.call("send", clinic.draft(name="Eve Example"), by=MOTHER)
    carers = clinic.call("send", clinic.draft(name="Cal"), by=CARER)
    assert clinic.threads_of(ADA) == {private, shared, mothers, carers}
    assert [clinic.threads_of(one) for one in (MOTHER, FATHER, CARER)] == [
        {shared, mothers},
        {shared},
        {carers},
    ]
    assert clinic.call("read", mothers).messages[0].writer == Writer(MOTHER.hex(), "guardian", "Eve Example")
    for name, value in (("read", private), ("send", clinic.draft(thread=private)), ("hide", shared)):
        with refused("unknown_thread"):
            clinic.call(name, value, by=MOTHER)
    for thread in (shared, mothers):
        clinic.call("hide", thread)
    assert clinic.threads_of(MOTHER) == set()


def test_a_reply_is_unread_for_each_reader_and_its_notification_is_retried(clinic):
    thread = clinic.call("send", clinic.draft(is_shared=True))
    clinic.reply(thread)
    clinic.call("mark_read", {"thread": thread, "number": 2}, by=MOTHER)
    assert [clinic.call("read", thread, by=one).thread.is_unread for one in (ADA, MOTHER)] == [True, False]

    (pending,) = clinic.run(notifications.due, clinic.time_ms, 9)
    half_sent = pending._replace(notified=(ADA,))
    clinic.run(notifications.finish, half_sent, is_sent=False)
    clinic.time_ms += 60_000
    assert clinic.run(notifications.due, clinic.time_ms, 9) == [half_sent]
    clinic.reply(thread)  # It arrives while the retry runs, and must not be lost.
    clinic.run(notifications.finish, half_sent, is_sent=True)
    assert clinic.run(notifications.due, clinic.time_ms, 9) == [(ADA, thread, clinic.time_ms, ())]


async def test_the_notifier_raises_an_outage_unwrapped_and_keeps_the_notification(clinic):
    clinic.reply(clinic.call("send", clinic.draft(is_shared=True)))
    rpc = SimpleNamespace(state=AsyncMock(side_effect=Refused("rpc.unreachable")))
    session = SimpleNamespace(clock_ms=clinic.time_ms, rpc=rpc)
    with pytest.raises(Refused, match=r"rpc\.unreachable"):
        await notifier.notify_patients(SimpleNamespace(database=clinic.database, session=session))
    assert len(clinic.run(notifications.due, clinic.time_ms, 9)) == 1


def test_tips_reach_only_those_who_have_opted_in(clinic):
    def send(title, identifier=None):
        return clinic.run(
            tips.send, Tip(identifier or new_id().hex(), title, "Text", clinic.time_ms, "Noor", 0)
        )

    assert send("Before").recipients == 0
    opt_in = {"is_on": True, "version": 0}
    clinic.call("subscribe", opt_in)
    sent = send("During")
    assert send("During", sent.id) == sent
    assert [[one.title for one in clinic.call("overview", by=who).tips] for who in (ADA, BOB)] == [
        ["During"],
        [],
    ]
    assert [one.patient for one in clinic.run(notifications.due, clinic.time_ms, 9)] == [ADA]
    assert clinic.call("overview", death_ms=clinic.time_ms).tips == []  # Tips stop with a death.
    assert len(clinic.call("overview", death_ms=clinic.time_ms + 1).tips) == 1
    clinic.call("subscribe", {"is_on": False, "version": 1})
    assert clinic.call("subscribe", opt_in) == Subscription(False, 2)  # A replay does not opt her in again.
    assert (sent.recipients, send("After").recipients, clinic.call("overview").tips) == (1, 0, [])
    assert clinic.run(notifications.due, clinic.time_ms, 9) == []
    with refused("rate_limited"):
        send("A fourth")


def test_the_export_is_complete_and_an_erasure_leaves_no_row(clinic):
    clinic.reply(thread_id := clinic.call("send", clinic.draft(files=[clinic.upload(PDF)])))
    clinic.call("hide", thread_id)
    clinic.upload(b"%PDF- never sent")
    clinic.call("subscribe", {"is_on": True})
    exported = clinic.run(lambda transaction: list(privacy.export(transaction, ADA)))
    assert [section for section, _ in exported] == [
        "threads",
        "messages",
        "messages",
        "attachments",
        "health tips",
    ]
    assert base64.b64decode(exported[3][1]["base64"]) == PDF

    def filled(transaction):
        count = sa.select(sa.func.count())
        return {one.name for one in SCHEMA.tables if transaction.execute(count.select_from(one)).scalar()}

    assert clinic.run(filled) == {one.name for one in SCHEMA.tables} - {"mailbox_tips"}
    clinic.database.erase(ADA, [SCHEMA])
    assert clinic.run(filled) == {"mailbox_teams"}
