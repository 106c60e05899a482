"""The capture interface of the EPCIS 2.0 REST bindings.

The server records a document before it answers 202, so a capture job is always finished and nothing that was
acknowledged can be lost. If the ledger is unavailable, the client gets 503 and can safely send the document again.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import Annotated, Any, Final

import msgspec

from consilium.appkit import Problem, Response, RouteError, wall_ms
from consilium.applications.supply.database import capture_jobs, event_search
from consilium.applications.supply.database.records import CaptureJob
from consilium.applications.supply.errors import (
    BAD_DOCUMENT,
    BAD_HEADER,
    ID_CONFLICT,
    NOT_FOUND,
    REPEATED_EVENT,
)
from consilium.applications.supply.formats import epcis_writer
from consilium.applications.supply.formats.event_bodies import encode
from consilium.applications.supply.formats.problems import quote_value
from consilium.applications.supply.model.events import ErrorDeclaration, subject_of
from consilium.applications.supply.routes import protocol
from consilium.applications.supply.routes.protocol import CAPTURE_EVENTS_MAX, Call, route
from consilium.applications.supply.workflows import capture
from consilium.applications.supply.workflows.capture import Outcome, ParsedDocument, Recorder
from consilium.formats import dates, strict
from consilium.ledger.api import Refused

BEHAVIOUR: Final = "GS1-Capture-Error-Behaviour"
CAPTURE_TIMEOUT_S: Final = 600.0
ERRORS_MAX: Final = 1_000
"""The maximum number of problem documents in a job. `rejected` counts all rejected events."""

_BODY: Final[dict[str, Any]] = {
    "accepts": ("application/json", protocol.JSON_LD, "application/xml", "text/xml"),
    "bytes_max": protocol.CAPTURE_BYTES_MAX,
    "timeout_s": CAPTURE_TIMEOUT_S,
}


async def _capture_document(call: Call) -> Response:
    behaviour = call.request.headers.get(BEHAVIOUR.lower(), "rollback").strip()
    if behaviour not in ("rollback", "proceed"):
        raise BAD_HEADER(f"{BEHAVIOUR}: {quote_value(behaviour)} is neither rollback nor proceed")
    job_id, created_ms = call.context.idempotency_key, wall_ms()
    with strict.collect() as notes:
        document = await _parse_document(call)
        recorder = Recorder(call.context.session, call.inventory)
        outcomes, is_dry_run = await recorder.capture_parsed(document, all_or_none=behaviour == "rollback")
    report = {
        "captureID": job_id,
        "createdAt": dates.format_instant(created_ms),
        "finishedAt": dates.format_instant(wall_ms()),
        "running": False,
        "captureErrorBehaviour": behaviour,
        **_results(outcomes, is_dry_run),
        "notes": notes.lines,
    }
    job = CaptureJob(job_id, created_ms, encode(report))
    await call.run(capture_jobs.save, job)
    return call.reply(job.report, 202, {"Location": call.url("capture", job_id), BEHAVIOUR: behaviour})


async def _capture_event(call: Call) -> Response:
    with strict.collect():
        document = await _parse_document(call)
        if len(document.events) != 1:
            error = BAD_DOCUMENT(
                f"the document has {len(document.events)} events: send one, or use the capture interface"
            )
            raise RouteError(error, 400, field="eventList")
        recorder = Recorder(call.context.session, call.inventory)
        (outcome,), _ = await recorder.capture_parsed(document, all_or_none=False)
    if outcome.refusal is not None:
        return protocol.problem_response(_problem(outcome, outcome.refusal, "event"))
    event = subject_of(outcome.event)
    stored = await call.inventory.ask(
        lambda store: event_search.read_logged_event(store, event, event is not outcome.event)
    )
    location = call.url("events", stored.fields["eventID"])
    return call.reply(epcis_writer.single_event(stored.fields), 201, {"Location": location})


async def _list_jobs(call: Call) -> Response:
    position_type: Any = Annotated[int, msgspec.Meta(ge=0, le=2**62)]
    reports, position = await call.run(capture_jobs.page, call.position(position_type), call.page_size())
    return call.reply([msgspec.Raw(report) for report in reports], headers=call.next_link(position))


async def _read_job(call: Call) -> Response:
    job_id = call.request.path["capture_id"]
    if not job_id.isalnum() or (report := await call.run(capture_jobs.find, job_id)) is None:
        raise NOT_FOUND(f"there is no capture job {quote_value(job_id)}")
    return call.reply(report, headers={BEHAVIOUR: msgspec.json.decode(report)["captureErrorBehaviour"]})


async def _parse_document(call: Call) -> ParsedDocument:
    document = await asyncio.to_thread(capture.parse, call.request.body)
    if len(document.events) > CAPTURE_EVENTS_MAX:
        error = BAD_DOCUMENT(f"it has {len(document.events)} events, and the limit is {CAPTURE_EVENTS_MAX}")
        raise RouteError(error, 413, field="eventList")
    return document


def _results(outcomes: Sequence[Outcome], is_dry_run: bool) -> dict[str, Any]:
    """Return a job's success flag, errors and event counts. A repeated event counts as a duplicate, not an error."""
    failures = [
        (outcome, outcome.refusal)
        for outcome in outcomes
        if outcome.refusal and outcome.refusal.code != REPEATED_EVENT.code
    ]
    captured_count = (
        0 if is_dry_run else sum(outcome.refusal is None and not outcome.is_known for outcome in outcomes)
    )
    rejected_count = len(outcomes) if is_dry_run else len(failures)
    errors = [
        protocol.problem_document(_problem(outcome, refusal, f"eventList[{outcome.event.number}]"))
        | {"instance": subject_of(outcome.event).id}
        for outcome, refusal in failures[:ERRORS_MAX]
    ]
    counts = {
        "captured": captured_count,
        "known": len(outcomes) - captured_count - rejected_count,
        "rejected": rejected_count,
    }
    return {"success": not failures, "errors": errors, **counts}


def _problem(outcome: Outcome, refusal: Refused, event_path: str) -> Problem:
    """Describe a rejected event, and name the field that the rejection most likely concerns."""
    event = outcome.event
    if refusal.code == ID_CONFLICT.code:
        field = ".eventID"
    elif isinstance(event, ErrorDeclaration):
        field = ".errorDeclaration"
    elif refusal.code == "supply.not_an_institution":
        field = ".destinationList"
    elif (
        hasattr(event, "case") or hasattr(event, "made") or event.contents or (event.items and event.amounts)
    ):
        field = ""  # The event has several lists of goods.
    else:
        field = ".quantityList" if event.amounts else ".epcList"
    detail = f"{event_path}{field}: {refusal.entry.cause} {refusal.detail}".strip()
    status = 409 if refusal.code == ID_CONFLICT.code else 400
    return Problem(status, refusal.code, detail, refusal.entry.remedy, event_path + field)


ROUTES: Final = (
    route("POST", "capture", _capture_document, "capture", "Capture an EPCIS document.", status=202, **_BODY),
    route("GET", "capture", _list_jobs, "capture", "List the capture jobs, newest first.", protocol.PAGING),
    route("GET", "capture/{capture_id}", _read_job, "capture", "Read a capture job."),
    route("POST", "events", _capture_event, "capture", "Capture one EPCIS event.", status=201, **_BODY),
)
