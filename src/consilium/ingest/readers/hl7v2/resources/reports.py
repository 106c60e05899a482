"""Convert the header of a result (OBR) and its text and files to a DiagnosticReport."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from consilium.formats.results.comments import announces_critical_result
from consilium.formats.results.flags import SENDERS_FLAG
from consilium.formats.results.ranking import IN_COMMENT, rank
from consilium.ingest.classification.file_text import plain_text
from consilium.ingest.readers.converted import Json
from consilium.ingest.readers.hl7v2.resources.attachments import attachments, text_attachment
from consilium.ingest.readers.hl7v2.resources.categories import SECTIONS
from consilium.ingest.readers.hl7v2.resources.observations import (
    IN_ERROR,
    STATUSES,
    interpretations,
    status_of,
)
from consilium.ingest.readers.hl7v2.resources.orders import order_numbers, parent_orders, study_references
from consilium.ingest.readers.hl7v2.resources.values import NARRATIVE, as_text, kind_of
from consilium.ingest.readers.hl7v2.syntax.datatypes import (
    UNKNOWN,
    coded,
    concept,
    each,
    joined,
    lookup,
    notes_of,
    present,
    without_empty,
    wording,
)
from consilium.ingest.readers.hl7v2.syntax.groups import Order
from consilium.ingest.readers.hl7v2.syntax.segments import Segment
from consilium.ingest.readers.hl7v2.syntax.times import instant, moment

_STATUSES: Final = {
    "F": "final",
    "C": "corrected",
    **dict.fromkeys("PM", "preliminary"),
    **dict.fromkeys("AR", "partial"),
    **dict.fromkeys("SION", "registered"),
    "X": "cancelled",
}
_SUFFIXES: Final = frozenset({"GDT", "IMP", "ADT", "REC", "TCM", "MDT", "ANT", "DEV"})
"""The suffixes of OBX-3 that mark the sections of a narrative report (HL7 v2.5.1 chapter 7.2.3)."""
_IMPRESSION: Final = "IMP"


def is_report_content(obx: Segment) -> bool:
    """Return whether an OBX is a file or a line of the report itself, instead of a result."""
    data_type = kind_of(obx)
    is_unnamed = not obx.has_content(obx.source(3))
    return data_type == "ED" or (
        data_type in NARRATIVE | {"ST", ""} and (is_unnamed or _suffix(obx) in _SUFFIXES)
    )


def report_times(order: Order) -> Json:
    """Return the times that a report shares with its results."""
    obr = order.request
    start = None if obr is None else moment(obr, 7)
    end = None if obr is None else moment(obr, 8)
    if start is None and order.specimens:
        start = moment(order.specimens[0], 17)
    is_period = end not in (None, start)
    return without_empty(
        effectiveDateTime=None if is_period else start,
        effectivePeriod=without_empty(start=start, end=end) if is_period else None,
        issued=None if obr is None else instant(obr, 22),
    )


def report(
    order: Order, obr: Segment, content_segments: Sequence[Segment], result_references: Sequence[str]
) -> Json:
    """Convert an order's OBR.

    `content_segments` are its text and files, and `result_references` are its observations' references.
    """
    active_segments = [obx for obx in content_segments if status_of(obx) != IN_ERROR]
    for obx in content_segments:
        lookup(obx, 11, STATUSES)
        if status_of(obx) == IN_ERROR:
            obx.drop("the sender withdrew it", is_clinical=False)
    lines = [(_suffix(obx), as_text(obx)) for obx in active_segments if kind_of(obx) != "ED"]
    for obx in active_segments:
        if kind_of(obx) != "ED":
            obx.use(2)
            obx.use(3, 1, 1, 2)
    status = lookup(obr, 25, _STATUSES) or _implied_status(order)
    if obr.peek(25).upper() in ("D", "W"):
        obr.report(25, "it may retract the report, but only OBX-11 can retract a result")
    comments = [note["text"] for note in notes_of(order.common, obr, *active_segments)]
    section, report_text = obr.peek(24).upper(), "\n".join(text for _, text in lines).strip("\n")
    conclusion = joined(
        map(plain_text, (*(text for suffix, text in lines if suffix == _IMPRESSION), *comments))
    )
    conclusion_codes = [_conclusion_code(flag) for flag in interpretations(active_segments)]
    # The ranking reads no attachment, so the report must say what its text announces.
    if announces_critical_result(plain_text(report_text)) and not announces_critical_result(conclusion or ""):
        conclusion_codes.append({"coding": [{"system": SENDERS_FLAG, "code": IN_COMMENT}]})
    return without_empty(
        resourceType="DiagnosticReport",
        identifier=order_numbers(order),
        status=IN_ERROR if content_segments and not (active_segments or result_references) else status,
        category=present(coded("v2-0074", obr.text(24).upper()) if section in SECTIONS else concept(obr, 24)),
        code=concept(obr, 4) or UNKNOWN,
        **report_times(order),
        resultsInterpreter=each(_interpreter, obr, 32),
        result=[{"reference": reference} for reference in result_references],
        imagingStudy=study_references(order, obr),
        conclusion=conclusion,
        conclusionCode=conclusion_codes,
        presentedForm=present(
            text_attachment(report_text),
            *attachments([obx for obx in active_segments if kind_of(obx) == "ED"]),
        ),
    )


def order_details(order: Order, obr: Segment, comments: Sequence[Json]) -> Json | None:
    """Return the ServiceRequest to contain in a report, if it has clinical information, a reason or a parent.

    `comments` are the message's comments about the patient.
    """
    reasons, information = each(concept, obr, 31), joined(each(wording, obr, 13, 12, 39))
    parents = parent_orders(order)
    if not (reasons or information or comments or parents):
        return None
    return without_empty(
        resourceType="ServiceRequest",
        id="order",
        identifier=order_numbers(order),
        basedOn=parents,
        status="unknown",
        intent="order",
        reasonCode=reasons,
        note=present(without_empty(text=information), *comments),
    )


def _implied_status(order: Order) -> str:
    """Return the status of a report that states none, if its results are unfinished or cancelled."""
    statuses, orc = set(map(status_of, order.results)), order.common
    if not statuses.isdisjoint(("registered", "preliminary")):
        return "preliminary"
    is_order_cancelled = orc is not None and (orc.peek(1).upper() == "OC" or orc.peek(5).upper() == "CA")
    return "cancelled" if statuses == {"cancelled"} or (is_order_cancelled and not statuses) else "unknown"


def _conclusion_code(flag: Json) -> Json:
    """Return a flag of the report's text or file, such as a radiologist's `AA`, and mark it if it is unknown."""
    flag_rank = rank({"interpretation": [flag]})
    if flag_rank.level != "unclear":
        return flag
    marker = {"system": SENDERS_FLAG, "code": " ".join(flag_rank.flag.split())}
    return flag | {"coding": [*flag.get("coding", ()), marker]}


def _suffix(obx: Segment) -> str:
    return obx.peek(3, 1, 1, 2).upper()


def _interpreter(obr: Segment, field: int, repetition: int) -> Json | None:
    name = joined((obr.text(field, 1, repetition, part) for part in (6, 3, 4, 2, 5)), " ")
    return without_empty(display=name) or None
