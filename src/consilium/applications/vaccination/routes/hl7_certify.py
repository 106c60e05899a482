"""Certify the doses of an HL7 v2 VXU message, and answer with an acknowledgment."""

from __future__ import annotations

import asyncio
import re
from typing import Final

from consilium.appkit import Context, Problem, Request, Response, Route, terminology_of
from consilium.applications.vaccination.database import doses
from consilium.applications.vaccination.errors import BAD_FILE, UNKNOWN_PATIENT
from consilium.applications.vaccination.formats import acknowledgments as ack, vxu
from consilium.applications.vaccination.formats.acknowledgments import Issue
from consilium.applications.vaccination.model.dose import Dose
from consilium.applications.vaccination.workflows import submissions
from consilium.applications.vaccination.workflows.registry import DoseRegistry
from consilium.formats import strict
from consilium.ledger.api import Refused

BODY_BYTES_MAX: Final = 4 * vxu.MESSAGE_CHARS_MAX
TIMEOUT_S: Final = 300.0

_PLACE: Final = re.compile(r"(?:the message, )?([A-Z][A-Z0-9]{2}(?:-[0-9]+)?)[: ]")
_FIELDS_BY_REASON: Final = {
    "the name": "PID-5",
    "birth date": "PID-7",
    "person born": "PID-7",
    "in the future": "RXA-3",
    "too long ago": "RXA-3",
    "no code": "RXA-5",
    "the lot": "RXA-15",
    "retracts": "RXA-21",
    "send a correction": "RXA-21",
}
"""The field at fault for the reasons that do not begin with one."""
_UNSUPPORTED: Final = {"MSH-9": ack.UNSUPPORTED_TYPE, "MSH-11": ack.UNSUPPORTED_PROCESSING}


async def certify(context: Context, request: Request) -> Response:
    """Process one message. The status is 200 whenever the acknowledgment is final, as in HL7 over HTTP."""
    text = ""
    try:
        text, *others = vxu.messages(request.body) or [""]
        if not text or others:
            raise BAD_FILE("MSH: send exactly one message in each request")
        drugs = await terminology_of(context.database)
        with strict.collect() as notes:
            message = await asyncio.to_thread(vxu.read_message, text, drugs)
        return await _process(DoseRegistry(context), text, message, notes.lines)
    except Refused as error:
        if (issue := _message_issue(error)) is None:
            raise
        code: ack.Code = (
            "AE" if issue.number < ack.UNSUPPORTED_TYPE or issue.place.startswith("PID") else "AR"
        )
        return Response(ack.write(text, code, [issue]).encode())


async def _process(registry: DoseRegistry, text: str, message: vxu.Message, notes: list[str]) -> Response:
    account = await _account(registry, message)
    items = [_item(account, message, one) for one in message.doses]
    if element := await submissions.mismatch(registry, account, items):
        field = "PID-5" if element == "name" else "PID-7"
        raise UNKNOWN_PATIENT(f"{field}: it does not match the patient whom PID-3 identifies")
    async with registry.locked(account):
        answer = await registry.store.run(lambda transaction: doses.acknowledgment(transaction, text))
        if answer is None:
            results = await submissions.process(registry, account, items)
            is_plain = all(one.outcome in ("certified", "unchanged") for one in results)
            issues = [
                *map(_dose_issue, () if is_plain else results),
                *(Issue("I", 0, "", "note", one) for one in notes),
            ]
            new = ack.write(text, "AA" if all(one.severity == "I" for one in issues) else "AE", issues)
            if not any(one.outcome == "failed" for one in results):
                await registry.store.run(
                    lambda transaction: doses.put_acknowledgment(transaction, account, text, new), write=True
                )
            answer = new
    return Response(answer.encode(), patients=[account])


async def _account(registry: DoseRegistry, message: vxu.Message) -> bytes:
    accounts = {found for one in message.identifiers if (found := await registry.context.account(one))}
    if len(accounts) != 1:
        raise UNKNOWN_PATIENT("PID-3: the identifiers match no patient, or several; file the message first")
    return accounts.pop()


def _item(account: bytes, message: vxu.Message, reported: vxu.ReportedDose) -> submissions.Item:
    found = reported.vaccination
    return submissions.Item(
        dose=None if found is None else Dose(account, found, message.name, order=reported.order),
        problem=reported.problem,
        action="correct" if reported.action == "U" else "add",
        retracts=bool(reported.problem) and reported.action in ("D", "U"),
    )


def _place(text: str, default: str) -> str:
    if named := _PLACE.match(text):
        return named[1]
    return next((field for reason, field in _FIELDS_BY_REASON.items() if reason in text), default)


def _dose_issue(result: submissions.Result) -> Issue:
    if not result.code:
        return Issue("I", 0, "RXA", result.outcome, result.text, result.index + 1)
    place = _place(result.text, "RXA")
    if place.startswith("OBX"):  # The text names the observation, whose position is unknown here.
        place = "RXA"
    sequence = result.index + 1 if place.startswith("RXA") else 1
    if result.outcome == "skipped":
        return Issue("W", 0, place, result.code, f"Not certified. {result.text}", sequence)
    number = ack.MISSING if result.text.endswith("missing") else ack.DATA_TYPE
    number = number if result.code == "vaccination.bad_entry" else ack.DUPLICATE_KEY
    return Issue("E", number, place, result.code, result.text, sequence)


def _message_issue(error: Refused) -> Issue | None:
    """Describe an error that rejects the whole message. Return None if the sender should retry."""
    if error.code in (UNKNOWN_PATIENT.code, "erasure.erased"):
        return Issue("E", ack.UNKNOWN_KEY, _place(error.detail, "PID-3"), error.code, error.words)
    if error.code == "vaccination.not_permitted":
        return Issue("E", ack.APPLICATION_ERROR, "MSH", error.code, error.entry.cause)
    if error.code != BAD_FILE.code:
        return None
    named = _PLACE.match(error.detail)
    place = named[1] if named else "MSH"
    usual = ack.MISSING if place == "MSH-10" else ack.DATA_TYPE if "-" in place else ack.SEGMENT_SEQUENCE
    return Issue("E", _UNSUPPORTED.get(place, usual), place, error.code, error.detail)


def _rejection(problem: Problem) -> Response:
    issue = Issue("E", ack.APPLICATION_ERROR, "", problem.code, problem.message)
    return Response(ack.write("", "AR", [issue]).encode(), problem.status, content_type=ack.MEDIA_TYPE)


ROUTES: Final = (
    Route(
        "POST",
        "vxu",
        certify,
        "certify",
        "Certify the doses of one HL7 v2 VXU message, and answer with an ACK.",
        accepts=("*/*",),
        produces=ack.MEDIA_TYPE,
        render_error=_rejection,
        bytes_max=BODY_BYTES_MAX,
        timeout_s=TIMEOUT_S,
    ),
)
