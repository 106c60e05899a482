"""The handlers of the team inbox."""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Mapping, Sequence
from functools import partial
from typing import Any, Final

from msgspec.structs import replace

from consilium.appkit import Context, JobContext, PendingWork, Request, Response, RouteError, deaths
from consilium.applications.messages.database import files, teams, threads
from consilium.applications.messages.errors import CHANGED, NOT_REGISTERED, UNKNOWN_TEAM, UNKNOWN_THREAD
from consilium.applications.messages.formats import filing
from consilium.applications.messages.model import Draft, Message, Team, Thread, reference_to
from consilium.applications.messages.routes import views
from consilium.applications.messages.routes.access import (
    is_confidential,
    open_thread,
    own_teams,
    store_of,
    teams_of,
    writer_of,
)
from consilium.database import DatabaseTransaction

THREADS_LISTED_MAX: Final = 500
DOWNLOAD_HEADERS: Final = {
    "Content-Disposition": "attachment",
    "Content-Security-Policy": "sandbox; default-src 'none'",
    "X-Content-Type-Options": "nosniff",
}


async def list_threads(context: Context, request: Request) -> Response:
    """List the threads of the caller's teams."""
    caller_teams, is_done = await own_teams(context), request.parameters.status == "done"
    team_threads = await store_of(context).run(
        lambda transaction: threads.of_teams(
            transaction, list(caller_teams), THREADS_LISTED_MAX, is_done=is_done
        )
    )
    rows = await _visible_rows(context, team_threads, caller_teams)
    inbox = views.Inbox(rows, len(team_threads) - len(rows), len(team_threads) == THREADS_LISTED_MAX)
    return Response(inbox, patients=sorted({bytes.fromhex(row.thread.patient) for row in rows}))


async def awaiting_reply(context: JobContext, person: bytes) -> list[PendingWork]:
    """Return the threads of a staff member's teams in which the patient has written last."""
    team_ids = list(await teams_of(context, person))
    open_threads = await store_of(context).run(
        lambda transaction: threads.of_teams(transaction, team_ids, THREADS_LISTED_MAX, is_done=False)
    )
    return [
        PendingWork(
            thread.id,
            bytes.fromhex(thread.patient),
            thread.subject,
            thread.updated_ms,
            f"#/inbox/{thread.id}",
        )
        for thread in open_threads
        if thread.last_reply < thread.count
    ]


async def search(context: Context, request: Request) -> Response:
    """Find one of the institution's patients, and list their threads."""
    patient = await context.account(request.value.patient.strip())
    if patient is None or not (name := await _visible_patient_name(context, patient)):
        raise RouteError(NOT_REGISTERED("no patient has this record number"), 404, field="patient")
    caller_teams = await own_teams(context)
    accounts = [
        account
        for account in (await context.person(patient)).merged
        if account == patient or await context.visible([account], completely=True)
    ]
    patient_threads = await store_of(context).run(
        lambda transaction: [
            thread for account in accounts for thread in threads.of_patient(transaction, account)
        ]
    )
    death = (await deaths.stages(context.session, context.database, [patient])).get(patient)
    rows = [
        views.Row(thread, name, caller_teams[thread.team].name, death)
        for thread in patient_threads
        if thread.team in caller_teams
    ]
    return Response(
        views.PatientInbox(patient.hex(), name, rows, _open_team_names(caller_teams.values())),
        patients=accounts,
    )


async def read(context: Context, request: Request) -> Response:
    """Return a thread with its messages."""
    thread, team = await open_thread(context, request.path["id"])
    patient, store = bytes.fromhex(thread.patient), store_of(context)
    messages = await _messages(context, thread, thread.count)
    death = (await deaths.stages(context.session, context.database, [patient])).get(patient)
    row = views.Row(thread, await _visible_patient_name(context, patient), team.name, death)
    categories = await _required_categories(context, thread, messages)
    teams_by_id = await store.run(teams.by_id)
    return Response(
        views.Detail(row, messages, _open_team_names(teams_by_id.values()), categories), patients=[patient]
    )


async def change(context: Context, request: Request) -> Response:
    """Change a thread's handler, team, status or confidentiality."""
    original_thread, _ = await open_thread(context, request.path["id"])
    changes: views.Change = request.value
    handler = writer_of(context) if changes.handler == "me" else None

    def apply(transaction: DatabaseTransaction) -> None:
        thread = threads.get(transaction, original_thread.id)
        if changes.is_done and changes.seen != thread.count:
            raise CHANGED(
                f"the conversation has {thread.count} messages, of which you have seen {changes.seen}"
            )
        if changes.team not in (None, thread.team):
            teams.require_open(transaction, changes.team or "")
            thread = replace(thread, team=changes.team, handler=None)
        if changes.handler is not None:
            thread = replace(thread, handler=handler)
        if changes.is_done is not None:
            thread = replace(thread, is_done=changes.is_done)
        if changes.is_confidential:
            threads.hide(transaction, thread)
        else:
            threads.save(transaction, thread)

    await store_of(context).run(apply, write=True)
    return Response(patients=[bytes.fromhex(original_thread.patient)])


async def download(context: Context, request: Request) -> Response:
    """Return an attachment in a form that no browser displays or runs."""
    thread, _ = await open_thread(context, request.path["id"])
    attachments = (
        candidate_attachment
        for message in await _messages(context, thread, thread.count)
        for candidate_attachment in message.attachments
    )
    attachment = next(
        (
            candidate_attachment
            for candidate_attachment in attachments
            if candidate_attachment.sha256 == request.path["digest"]
        ),
        None,
    )
    if attachment is None:
        raise UNKNOWN_THREAD("the conversation has no such attachment")
    content = await store_of(context).run(
        lambda transaction: files.content_of(transaction, thread, attachment)
    )
    return Response(content, headers=DOWNLOAD_HEADERS, patients=[bytes.fromhex(thread.patient)])


async def send(context: Context, request: Request) -> Response:
    """Store a staff member's message, and queue the patient's notification."""
    outgoing: views.Outgoing = request.value
    if outgoing.opening is None:
        patient = bytes.fromhex((await open_thread(context, outgoing.thread or ""))[0].patient)
    elif outgoing.opening.team not in await own_teams(context):
        raise UNKNOWN_TEAM(outgoing.opening.team)
    elif not await _visible_patient_name(context, patient := bytes.fromhex(outgoing.patient or "")):
        raise NOT_REGISTERED(patient.hex())
    writer, time_ms = writer_of(context), context.session.clock_ms

    def store(transaction: DatabaseTransaction) -> Thread:
        contents = {
            reference_to(attached_file.name, attached_file.content): attached_file.content
            for attached_file in outgoing.files
        }
        draft = Draft(outgoing.id, outgoing.text, outgoing.opening, outgoing.thread, tuple(contents))
        return threads.send(transaction, patient, writer, draft, contents.__getitem__, time_ms)

    return Response(views.Sent((await store_of(context).run(store, write=True)).id), patients=[patient])


async def file(context: Context, request: Request) -> Response:
    """Copy the messages that the caller has seen into the patient's chart, skipping those that are already there.
    Return the chart references of all of them.
    """
    thread, team = await open_thread(context, request.path["id"])
    messages, store = await _messages(context, thread, request.value.seen), store_of(context)
    categories = {request.value.category, *await _required_categories(context, thread, messages)}

    def convert(message: Message, transaction: DatabaseTransaction) -> dict[str, Any]:
        contents = [files.content_of(transaction, thread, attachment) for attachment in message.attachments]
        return filing.communication(thread, team.name, message, contents, categories)

    references = []
    for message in messages:
        if not (reference := message.filed_as):
            (reference,) = await context.file(await store.run(partial(convert, message)))
            mark_filed = partial(threads.mark_filed, thread=thread, message=message, reference=reference)
            await store.run(mark_filed, write=True)
        references.append(reference)
    return Response(references, patients=[bytes.fromhex(thread.patient)])


async def draft_key(context: Context, _: Request) -> views.DraftKey:
    """Return the key that encrypts the caller's drafts. It is derived from the database's key, so no row has to store
    it.
    """
    lookup = partial(context.database.lookup, "messages.draft-key", context.caller.person)
    return views.DraftKey(await store_of(context).run(lambda _: lookup(0) + lookup(1)))


async def _required_categories(context: Context, thread: Thread, messages: Sequence[Message]) -> list[str]:
    """Return the categories in which a thread is filed, in addition to the one that the caller chooses."""
    categories = await asyncio.to_thread(filing.categories_in, thread, messages)
    if await is_confidential(context, thread):
        categories.append("restricted")
    return list(dict.fromkeys(categories))


async def _messages(context: Context, thread: Thread, count: int) -> list[Message]:
    return (await store_of(context).run(lambda transaction: threads.messages_of(transaction, thread)))[:count]


async def _visible_patient_name(context: Context, patient: bytes) -> str:
    return (await context.names(await context.visible([patient], completely=True))).get(patient, "")


async def _visible_rows(
    context: Context, candidate_threads: Sequence[Thread], caller_teams: Mapping[str, Team]
) -> list[views.Row]:
    visible_patients = await context.visible(
        {bytes.fromhex(thread.patient) for thread in candidate_threads}, completely=True
    )
    names_by_patient = await context.names(visible_patients)
    death_stages = await deaths.stages(context.session, context.database, visible_patients)
    return [
        views.Row(
            thread,
            names_by_patient.get(patient, ""),
            caller_teams[thread.team].name,
            death_stages.get(patient),
        )
        for thread in candidate_threads
        if (patient := bytes.fromhex(thread.patient)) in visible_patients
    ]


def _open_team_names(all_teams: Collection[Team]) -> dict[str, str]:
    return {team.id: team.name for team in all_teams if team.is_open}
