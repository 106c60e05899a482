"""Find the results in a review item's original that are critical or could be, even if the original is invalid."""

from __future__ import annotations

import io
import json
import re
from collections.abc import Iterator, Sequence
from contextlib import closing, suppress
from decimal import Decimal
from typing import Any, Final

from consilium.config.result_rules import result_rules_of
from consilium.config.sections import Config
from consilium.formats import strict
from consilium.formats.fhir import display
from consilium.formats.fhir.patient_details import name_of
from consilium.formats.fhir.values import Resource, named_objects, text
from consilium.formats.file_types import without_markup
from consilium.formats.results.ranking import RESULT_TYPES, ResultRules, measurements_of, rank
from consilium.ingest.matching.following_events import LATE_MS_MAX, is_history_load
from consilium.ingest.readers import converted
from consilium.ingest.readers.content import in_memory
from consilium.ingest.readers.hl7v2 import patients
from consilium.ingest.readers.hl7v2.framing import Message, messages
from consilium.ingest.readers.hl7v2.messages import read
from consilium.ingest.readers.hl7v2.profiles import SenderProfiles
from consilium.ingest.readers.hl7v2.resources import observations
from consilium.ingest.readers.hl7v2.syntax.times import moment
from consilium.ingest.readers.input_files import Reader
from consilium.ingest.review.items import FILE, PARTLY_CONVERTED, HeldResult
from consilium.ingest.validation.periods import data_period
from consilium.ledger.errors import Refused

RESULTS_MAX: Final = 100
TEXT_CHARS_MAX: Final = 200
_VOID_STATUSES: Final = ("cancelled", "entered-in-error")
_HL7_START: Final = re.compile(rb"(?:\xef\xbb\xbf)?\s*(?:MSH|BHS|FHS)")
_XML_START: Final = re.compile(rb"(?:\xef\xbb\xbf)?\s*<|\xff\xfe|\xfe\xff")
_FLAG_IN_TEXT: Final = re.compile(
    rb"""(</?(?:\w{1,16}:)?observationRange\b)"""
    rb"""|interpretationCode\b[^<>]{0,300}?\bcode=["']([^"']{1,64})"""
    rb"""|<interpretation\b.{0,300}?<(?:code|text)\s+value=["']([^"']{1,64})"""
    rb"""|"interpretation".{0,300}?"(?:code|text)"\s*:\s*"([^"]{1,64})""",
    re.DOTALL,
)


def held_results(
    original: bytes, original_format: str, kind: str, config: Config | None, held_ms: int
) -> tuple[HeldResult, ...]:
    """Return the results that need a person and are in no chart, the critical ones first. This blocks."""
    senders, rules, is_xml = SenderProfiles.of(config), result_rules_of(config), _XML_START.match(original)
    resources = _hl7_resources(original, senders) if _HL7_START.match(original) else _json_resources(original)
    results = list(_results_in(list(resources), rules))
    if (results and kind == PARTLY_CONVERTED) or (is_xml and (results or rules.limits)):
        recorded = list(_results_in(list(_converted_resources(original, senders)), rules))
        converted_values = {(result.title, result.value) for result in recorded}
        missing = [result for result in results if (result.title, result.value) not in converted_values]
        # A search in XML finds only flags, so their number decides.
        if is_xml or len(results) <= len(recorded):
            missing = missing[: max(0, len(results) - len(recorded))]
        results = missing if kind == PARTLY_CONVERTED else recorded + missing
    old_times_ms = {result.time_ms for result in results if result.time_ms < held_ms - LATE_MS_MAX} - {0}
    if original_format == FILE or is_history_load(list(old_times_ms)):
        results = [result for result in results if result.time_ms not in old_times_ms]
    results.sort(key=lambda result: not result.is_critical)
    if unlisted := results[RESULTS_MAX:]:
        title = f"{len(unlisted)} further results, which the review item shows"
        results[RESULTS_MAX:] = [HeldResult(title, is_critical=unlisted[0].is_critical)]
    return tuple(results)


def _results_in(resources: Sequence[Resource], rules: ResultRules) -> Iterator[HeldResult]:
    """Yield each serious measurement. A result belongs to the Patient that it names, or else to the only Patient."""
    all_patients = [resource for resource in resources if resource.get("resourceType") == "Patient"]
    patients_by_id = {text(patient.get("id")): patient for patient in all_patients if patient.get("id")}
    for resource in resources:
        if resource.get("resourceType") not in RESULT_TYPES or resource.get("status") in _VOID_STATUSES:
            continue
        subject_id = re.split("[/:]", text(display.mapping(resource.get("subject")).get("reference")))[-1]
        patient = patients_by_id.get(subject_id, all_patients[0] if len(all_patients) == 1 else {})
        for measurement in measurements_of(resource):
            if (own_rank := rank(measurement, rules, text(patient.get("birthDate")))).needs_person:
                values = (
                    without_markup(display.value_text(name, value))
                    for name, value in measurement.items()
                    if name[:5] == "value"
                )
                period = data_period(resource, strict.date_zone())
                texts = (
                    display.concept_text(measurement.get("code")),
                    display.join(values),
                    own_rank.flag,
                    _label(patient),
                )
                title, value, flag, label = (
                    words[:TEXT_CHARS_MAX].encode(errors="replace").decode() for words in texts
                )
                yield HeldResult(
                    title, value, flag, label, (period and period.start_ms) or 0, own_rank.level == "critical"
                )


def _label(patient: Resource) -> str:
    try:
        return display.join([name_of(patient), text(patient.get("birthDate"))])
    except TypeError:  # The name is malformed.
        return text(patient.get("birthDate"))


def _hl7_resources(original: bytes, senders: SenderProfiles) -> Iterator[Resource]:
    with suppress(Refused):  # The sender of an oversized message has been told.
        for number, message in enumerate(messages(io.BytesIO(original))):
            try:
                yield from list(_message_resources(message, number, senders)) if message.segments else ()
            except Refused:
                fields = (line.decode(errors="replace").split("|") + [""] * 8 for line in message.segments)
                yield from (_flagged(obx[8], obx[3], obx[5]) for obx in fields if obx[0] == "OBX")


def _message_resources(message: Message, message_number: int, senders: SenderProfiles) -> Iterator[Resource]:
    """Convert each OBX by itself, so that no other fault of the message hides it."""
    patient_id, order_time, previous_obx = "", None, None
    for segment in read(message, "utf-8", senders=senders).segments:
        if segment.name == "PID":
            patient_id = f"{message_number}-{segment.number}"
            yield patients.patient(segment, ()) | {"id": patient_id}
        elif segment.name == "OBR":
            order_time, previous_obx = moment(segment, 7), None
        elif segment.name == "OBX":
            is_continuation = (
                previous_obx is not None
                and observations.continues(previous_obx, segment, is_culture=False)
                and previous_obx.source(8) == segment.source(8)
            )
            previous_obx = segment
            if not is_continuation:
                result = observations.observation([segment]) or {
                    "resourceType": "Observation",
                    "valueString": segment.peek(5),
                    "interpretation": observations.interpretations([segment]),
                }
                result = {"effectiveDateTime": order_time, **result, "subject": {"reference": patient_id}}
                yield from _json_resources(converted.resource(result, "", "").raw)


def _json_resources(original: bytes) -> Iterator[Resource]:
    """Yield the resources of a JSON or NDJSON text. Of anything else, yield only the flags that a search finds."""
    is_ndjson = re.match(rb"\s*\{[^\n]*\}\s*\n\s*\{", original)
    for document in original.splitlines() if is_ndjson else [original]:
        try:
            objects = list(named_objects(json.loads(document, parse_float=Decimal)))
        except ValueError, ArithmeticError, RecursionError:
            yield from _flags_in_text(document)
        else:
            yield from (element for _, element in objects if "resourceType" in element)


def _flags_in_text(document: bytes) -> Iterator[Resource]:
    if document.startswith((b"\xff\xfe", b"\xfe\xff")):
        document = document.decode("utf-16", "replace").encode()
    is_in_range = False  # In C-CDA, a flag may also describe a reference range.
    for range_tag, *flags in _FLAG_IN_TEXT.findall(document):
        if range_tag:
            is_in_range = not range_tag.startswith(b"</")
        elif not is_in_range:
            yield _flagged(b"".join(flags).decode(errors="replace"))


def _flagged(flag: str, title: str = "", value: str = "") -> Resource:
    interpretation = [{"coding": [{"code": flag}]}]
    return {
        "resourceType": "Observation",
        "code": {"text": title},
        "valueString": value,
        "interpretation": interpretation,
    }


def _converted_resources(original: bytes, senders: SenderProfiles) -> Iterator[Any]:
    with closing(Reader(senders=senders)) as reader:
        for part in reader.read_content(in_memory(original)).parts:
            entries = (*filter(None, [part.bundle.beside]), *part.bundle.entries)
            yield from (resource for entry in entries for resource in _json_resources(entry.raw))
            part.release()
