"""The HTTP interface of the team inbox and of health tips."""

from __future__ import annotations

from typing import Final

from consilium.appkit import InboxFeed, Job, Role, Route, Routes
from consilium.applications.messages.model import FILES_BYTES_MAX, Tip
from consilium.applications.messages.routes import filed_copies, inbox, notifier, tips, views

MESSAGE_BYTES_MAX: Final = FILES_BYTES_MAX * 4 // 3 + 64 * 1024
"""The request size limit for a message. It allows for attachments encoded in base64."""

ROUTES: Final = Routes(
    permissions={
        "answer": "Read and answer the messages of patients.",
        "file": "File messages in patients' charts.",
        "tips": "Send health tips to the patients who have opted in.",
    },
    roles={
        "care-team": Role("Care team", ("answer", "file")),
        "health-educator": Role("Health educator", ("tips",)),
    },
    statuses={
        "messages.already_sent": 409,
        "messages.changed": 409,
        "messages.not_registered": 404,
        "messages.rate_limited": 429,
        "messages.unknown_thread": 404,
    },
    inbox=InboxFeed("answer", "message", inbox.awaiting_reply),
    jobs=(
        Job("notify", 3.0, notifier.notify_patients, notifier.has_due_notification),
        Job("expire", 3_600.0, notifier.expire_uploads),
        Job("restrict", 3.0, filed_copies.restrict_hidden, filed_copies.has_hidden_thread),
    ),
    routes=(
        Route(
            "GET",
            "threads",
            inbox.list_threads,
            "answer",
            "List the open or the finished threads of the caller's teams.",
            query=views.Filter,
            returns=views.Inbox,
        ),
        Route(
            "POST",
            "threads/search",
            inbox.search,
            "answer",
            "Find a patient by record number, and list their threads.",
            body=views.Search,
            returns=views.PatientInbox,
            is_read=True,
        ),
        Route("GET", "threads/{id}", inbox.read, "answer", "Read a thread.", returns=views.Detail),
        Route(
            "PATCH",
            "threads/{id}",
            inbox.change,
            "answer",
            "Change a thread's handler, team, status or readers.",
            body=views.Change,
            status=204,
        ),
        Route(
            "GET",
            "threads/{id}/files/{digest}",
            inbox.download,
            "answer",
            "Download an attachment.",
            produces="application/octet-stream",
        ),
        Route(
            "POST",
            "threads/{id}/filings",
            inbox.file,
            "file",
            "File a thread's new messages in the chart.",
            body=views.Filing,
            returns=list[str],
            timeout_s=120,
        ),
        Route(
            "POST",
            "messages",
            inbox.send,
            "answer",
            "Answer a thread, or start one.",
            body=views.Outgoing,
            returns=views.Sent,
            status=201,
            bytes_max=MESSAGE_BYTES_MAX,
        ),
        Route(
            "GET",
            "draft-key",
            inbox.draft_key,
            ("answer", "tips"),
            "Return the key that encrypts the caller's drafts in their browser.",
            returns=views.DraftKey,
        ),
        Route("GET", "tips", tips.list_tips, "tips", "List the newest tips.", returns=tips.Tips),
        Route("POST", "tips", tips.send, "tips", "Send a tip.", body=tips.NewTip, returns=Tip, status=201),
    ),
)
