"""Certify the doses of an HL7 v2 VXU message, and answer with an acknowledgment."""

from __future__ import annotations

import asyncio
import re
from typing import Final

import msgspec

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

_LOCATION: Final = re.compile(r"(?:the message, )?([A-Z][A-Z0-9]{2}(?:-[0-9]+)?)[: ]")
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
"""The HL7 field to report for each error message that does not itself begin with a field name."""
_UNSUPPORTED: Final = {"MSH-9": ack.UNSUPPORTED_TYPE, "MSH-11": ack.UNSUPPORTED_PROCESSING}


class Query(msgspec.Struct, frozen=True):
    """`chart` also files the certified doses in the patient's chart."""

    chart: bool = False


async def certify(context: Context, request: Request) -> Response:
    """Process one message. The status is 200 whenever the acknowledgment is final, as in HL7 over HTTP."""
    message_text, in_chart = "", request.parameters.chart
    try:
        message_text, *extra_messages = vxu.messages(request.body) or [""]
        if not message_text or extra_messages:
            raise BAD_FILE("MSH: send exactly one message in each request")
        drugs = await terminology_of(context.database)
        with strict.collect() as notes:
            message = await asyncio.to_thread(vxu.read_message, message_text, drugs)
        return await _process(DoseRegistry(context), message_text, message, notes.lines, in_chart)
    except Refused as error:
        if (issue := _message_issue(error)) is None:
            raise
        code: ack.Code = (
            "AE" if issue.number < ack.UNSUPPORTED_TYPE or issue.location.startswith("PID") else "AR"
        )
        return Response(ack.write(message_text, code, [issue]).encode())


async def _process(
    registry: DoseRegistry, message_text: str, message: vxu.Message, notes: list[str], in_chart: bool
) -> Response:
    account = await _resolve_account(registry, message)
    submitted_doses = [_submitted_dose(account, message, dose) for dose in message.doses]
    if element := await submissions.find_mismatch(registry, account, submitted_doses):
        field = "PID-5" if element == "name" else "PID-7"
        raise UNKNOWN_PATIENT(f"{field}: it does not match the patient whom PID-3 identifies")
    async with registry.locked(account):
        acknowledgment = await registry.store.run(
            lambda transaction: doses.acknowledgment(transaction, message_text)
        )
        if acknowledgment is None:
            results = await submissions.process(registry, account, submitted_doses, in_chart=in_chart)
            all_accepted = all(dose_result.outcome in ("certified", "unchanged") for dose_result in results)
            issues = [
                *map(_dose_issue, () if all_accepted else results),
                *(Issue("I", 0, "", "note", note) for note in notes),
            ]
            new_acknowledgment = ack.write(
                message_text, "AA" if all(issue.severity == "I" for issue in issues) else "AE", issues
            )
            if not any(dose_result.outcome == "failed" for dose_result in results):
                await registry.store.run(
                    lambda transaction: doses.put_acknowledgment(
                        transaction, account, message_text, new_acknowledgment
                    ),
                    write=True,
                )
            acknowledgment = new_acknowledgment
        elif in_chart:
            await submissions.file_repeated(registry, submitted_doses)
    return Response(acknowledgment.encode(), patients=[account])


async def _resolve_account(registry: DoseRegistry, message: vxu.Message) -> bytes:
    accounts = {
        account
        for identifier in message.identifiers
        if (account := await registry.context.account(identifier))
    }
    if len(accounts) != 1:
        raise UNKNOWN_PATIENT("PID-3: the identifiers match no patient, or several; file the message first")
    return accounts.pop()


def _submitted_dose(
    account: bytes, message: vxu.Message, reported_dose: vxu.ReportedDose
) -> submissions.SubmittedDose:
    vaccination = reported_dose.vaccination
    return submissions.SubmittedDose(
        dose=None
        if vaccination is None
        else Dose(account, vaccination, message.name, order=reported_dose.order),
        problem=reported_dose.problem,
        action="correct" if reported_dose.action == "U" else "add",
        retracts=bool(reported_dose.problem) and reported_dose.action in ("D", "U"),
    )


def _error_location(error_text: str, default_location: str) -> str:
    if match := _LOCATION.match(error_text):
        return match[1]
    return next(
        (field for reason, field in _FIELDS_BY_REASON.items() if reason in error_text), default_location
    )


def _dose_issue(dose_result: submissions.DoseResult) -> Issue:
    if not dose_result.code:
        return Issue("I", 0, "RXA", dose_result.outcome, dose_result.text, dose_result.index + 1)
    location = _error_location(dose_result.text, "RXA")
    if location.startswith("OBX"):  # The text names the observation, whose position is unknown here.
        location = "RXA"
    sequence = dose_result.index + 1 if location.startswith("RXA") else 1
    if dose_result.outcome == "skipped":
        return Issue("W", 0, location, dose_result.code, f"Not certified. {dose_result.text}", sequence)
    error_number = ack.MISSING if dose_result.text.endswith("missing") else ack.DATA_TYPE
    error_number = error_number if dose_result.code == "vaccination.bad_entry" else ack.DUPLICATE_KEY
    return Issue("E", error_number, location, dose_result.code, dose_result.text, sequence)


def _message_issue(error: Refused) -> Issue | None:
    """Describe an error that rejects the whole message. Return None if the sender should retry."""
    if error.code in (UNKNOWN_PATIENT.code, "erasure.erased"):
        return Issue("E", ack.UNKNOWN_KEY, _error_location(error.detail, "PID-3"), error.code, error.words)
    if error.code == "vaccination.not_permitted":
        return Issue("E", ack.APPLICATION_ERROR, "MSH", error.code, error.entry.cause)
    if error.code != BAD_FILE.code:
        return None
    match = _LOCATION.match(error.detail)
    location = match[1] if match else "MSH"
    default_number = (
        ack.MISSING if location == "MSH-10" else ack.DATA_TYPE if "-" in location else ack.SEGMENT_SEQUENCE
    )
    return Issue("E", _UNSUPPORTED.get(location, default_number), location, error.code, error.detail)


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
        query=Query,
        accepts=("*/*",),
        produces=ack.MEDIA_TYPE,
        render_error=_rejection,
        bytes_max=BODY_BYTES_MAX,
        timeout_s=TIMEOUT_S,
    ),
)
