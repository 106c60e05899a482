"""Decide whether the results and letters that name an order have answered it.

For example, a final Gram stain does not answer an order for a culture while the culture's report is partial. The
outcome depends only on the current versions of the answers, and not on the sequence in which they arrived.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping
from typing import Any, Final, Literal

import msgspec

from consilium.formats.fhir.display import concept_text, mapping
from consilium.formats.fhir.values import parts, text

Outcome = Literal["", "started", "replied", "declined"]

OUTCOME_OF_STATUS: Final[Mapping[str, Outcome]] = {
    **dict.fromkeys(("current", "final", "amended", "corrected", "appended", "unknown"), "replied"),
    **dict.fromkeys(("registered", "partial", "preliminary"), "started"),
    "cancelled": "declined",
}
"""What an answer says by itself. Any other status withdraws the answer."""
OUTPUTS_MAX: Final = 16
_PENDING: Final = re.compile(r"pend|follow|progress|await|folgt|ausstehend|in arbeit", re.IGNORECASE)
_REPORT_CONTENT: Final = ("result", "conclusion", "conclusionCode", "presentedForm", "media", "imagingStudy")


class Answer(msgspec.Struct, frozen=True):
    """The current version of a result or a letter that answers an order."""

    record: bytes
    resource_type: str
    title: str
    status: str


def status_of(resource: Mapping[str, Any]) -> str:
    """Return a resource's status. A current document has the status of its content.

    A report that has neither a status nor content only says that the performer has registered the order.
    """
    status = text(resource.get("status"))
    if (resource.get("resourceType"), status) == ("DiagnosticReport", "unknown"):
        return status if any(map(resource.get, _REPORT_CONTENT)) else "registered"
    if (resource.get("resourceType"), status) == ("Observation", "registered") and any(
        name.startswith("value") and not _is_placeholder(resource[name]) for name in resource
    ):
        return "preliminary"  # It repeats a detail of the order, and no later version follows.
    return (text(resource.get("docStatus")) or status) if status == "current" else status


def _is_placeholder(value: Any) -> bool:
    return _PENDING.search(text(value) or concept_text(value)) is not None


def title_of(resource: Mapping[str, Any]) -> str:
    """Return the name of a test, a request or a type of letter."""
    return concept_text(resource.get("code") or resource.get("type"))


def outputs_of(task: Mapping[str, Any]) -> tuple[str, ...]:
    """Return the references to what a Task has produced, without their versions."""
    references = (
        text(mapping(output.get("valueReference")).get("reference")) for output in parts(task.get("output"))
    )
    return tuple(reference.partition("/_history/")[0] for reference in references if reference)[:OUTPUTS_MAX]


def outcome_of(answers: Collection[Answer]) -> Outcome:
    """Return `started` while any answer is unfinished, and `declined` if the performer has cancelled all of them."""
    # If a report has no status, the statuses of its results decide.
    has_results = any(answer.resource_type == "Observation" for answer in answers)
    outcomes = {
        answer: OUTCOME_OF_STATUS.get(answer.status, "")
        for answer in answers
        if not (has_results and (answer.resource_type, answer.status) == ("DiagnosticReport", "unknown"))
    }
    ended_answers = [answer for answer, outcome in outcomes.items() if outcome in ("replied", "declined")]
    if any(
        outcome == "started" and not any(_finishes(ended, answer) for ended in ended_answers)
        for answer, outcome in outcomes.items()
    ):
        return "started"
    return "replied" if "replied" in outcomes.values() else "declined" if ended_answers else ""


def _finishes(ended: Answer, unfinished: Answer) -> bool:
    """Return whether an ended answer makes an unfinished one obsolete. Some senders write it as another resource."""
    if ended.resource_type == unfinished.resource_type:
        return ended.title == unfinished.title
    # A final report can list a culture that has no result yet.
    is_awaited = unfinished.status == "registered" and ended.status != "cancelled"
    return not is_awaited and (ended.resource_type, unfinished.resource_type) == (
        "DiagnosticReport",
        "Observation",
    )
