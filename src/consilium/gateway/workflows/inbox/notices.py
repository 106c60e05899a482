"""Describe a record as the notices that it gives, such as an admission or a result."""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final

import msgspec

from consilium.contracts.kernel.calendar import DAY_MS
from consilium.database.inbox import Kind, Part
from consilium.formats import strict
from consilium.formats.fhir import display, orders
from consilium.formats.fhir.referrals import RESULT_TYPES
from consilium.formats.fhir.values import code, codes, parts, text
from consilium.formats.file_types import has_markup, without_markup
from consilium.formats.results.flags import is_abnormal
from consilium.formats.results.ranking import Rank, rank
from consilium.gateway.protocols.bulk.summary.results import value_text
from consilium.gateway.shared.charts.chart import Entry
from consilium.ingest.matching.care_events import INPATIENT_CLASSES
from consilium.ingest.matching.fingerprints import Stage, original_bytes, stage_of
from consilium.ingest.validation.periods import data_period

Resource = Mapping[str, Any]
Ranking = Callable[[Resource], Rank]
"""`rank` with the institution's rules and the patient's date of birth."""

TEXT_CHARS_MAX: Final = 200
FINDINGS_CHARS_MAX: Final = 4_000
DIGEST_BYTES: Final = 16
ANALYSIS_MS_MAX: Final = 90 * DAY_MS
"""A culture or a genetic test is reported weeks after its specimen was taken. A later report only repeats history."""
STAY_KINDS: Final = ("admission", "discharge", "emergency-visit")
_NO_NEWS_STATUSES: Final = ("planned", "draft", "registered", "cancelled", "revoked", "entered-in-error")
_BEDSIDE_CATEGORIES: Final = {"vital-signs", "social-history", "survey", "activity", "exam", "therapy"}
_DISCHARGE_SUMMARIES: Final = {"18842-5", "11490-0", "28655-9", "34105-7"}
_HEALTH_CARD: Final = "application/smart-health-card"
_HL7_HEADERS: Final = (b"MSH", b"FHS", b"BHS")


def notices_of(entry: Entry, *, is_sensitive: bool, ranking: Ranking = rank) -> dict[Kind, Part]:
    """Return a record's notices, whatever its age. A withdrawn record has none, and a finished stay has two."""
    resource = entry.resource
    if entry.deleted or stage_of(resource) is Stage.RETRACTED:
        return {}
    result_rank = ranking(resource) if entry.type in RESULT_TYPES else Rank()
    # A laboratory may report a critical value while its status still says that the result is pending.
    is_pending_result = resource.get("status") == "registered" and result_rank.needs_person
    if resource.get("status") in _NO_NEWS_STATUSES and not is_pending_result:
        return {}
    period = data_period(resource, strict.date_zone())
    start_ms = (period and period.start_ms) or 0

    def part(title: str, *content: object, value: str = "", end_ms: int = 0) -> Part:
        is_critical = result_rank.level == "critical"
        identity = (entry.author, entry.type, start_ms, result_rank.flag if is_critical else "", *content)
        return Part(
            title[:TEXT_CHARS_MAX] or entry.type,
            entry.record,
            entry.type,
            _shortened(without_markup(value), resource, ranking),
            start_ms,
            end_ms,
            result_rank.flag[:TEXT_CHARS_MAX],
            is_critical=is_critical,
            is_unclear=result_rank.level == "unclear",
            is_sensitive=is_sensitive,
            change="corrected" if stage_of(resource) is Stage.CORRECTED else "",
            digest=hashlib.sha256(msgspec.json.encode(identity)).digest()[:DIGEST_BYTES],
            needs_reading=entry.type in RESULT_TYPES and (_needs_reading(resource) or has_markup(value)),
        )

    title = _title(resource)
    if entry.type == "Encounter":
        end_ms = _start_ms(next(iter(parts(resource.get("period"))), {}).get("end"))
        classes = {coding.get("code") for coding in parts(resource.get("class"))}
        kinds: list[Kind] = ["emergency-visit"] if "EMER" in classes else []
        if not classes.isdisjoint(INPATIENT_CLASSES):
            kinds = ["admission", "discharge"] if resource.get("status") == "finished" else ["admission"]
        return {
            kind: part(title, kind, end_ms if kind == "discharge" else 0, end_ms=end_ms) for kind in kinds
        }
    subject = sorted(codes(resource.get("code") or resource.get("type"))) or title
    if entry.type == "Observation":
        value = _value(resource)
        return {"result": part(title, subject, value, value=value)}
    if entry.type == "DiagnosticReport":
        conclusion = text(resource.get("conclusion"))
        files = _files(parts(resource.get("presentedForm")))
        return {"result": part(title, subject, stage_of(resource), conclusion, files, value=conclusion)}
    if entry.type == "Composition":
        return {
            "letter": part(
                title, subject, [section.get("text") for section in parts(resource.get("section"))]
            )
        }
    if entry.type == "DocumentReference" and _is_letter(resource):
        return {"letter": part(title, subject, _files(attachments(resource)))}
    if entry.type == "ServiceRequest" and orders.is_referral(resource):
        priority = text(resource.get("priority"))
        return {"referral": part(title, subject, priority, value=priority)}
    return {}


def is_bedside_measurement(resource: Resource) -> bool:
    """Return whether an Observation is a vital sign or the like, which is news only if it is critical or ordered."""
    return not _BEDSIDE_CATEGORIES.isdisjoint(code(resource.get("category") or []))


def is_discharge_summary(resource: Resource) -> bool:
    """Return whether a letter is the summary of a stay."""
    return not _DISCHARGE_SUMMARIES.isdisjoint(code(resource.get("type") or []))


def clinical_time_ms(entries: Sequence[Entry], kind: Kind, part: Part) -> int:
    """Return the time by which a notice's age is judged, or 0. `entries` are its record and that record's reports."""
    if kind in ("discharge", "emergency-visit"):
        return part.end_ms or part.time_ms
    issued_ms = next(filter(None, (_start_ms(entry.resource.get("issued")) for entry in entries)), 0)
    return issued_ms if 0 < issued_ms - part.time_ms <= ANALYSIS_MS_MAX else part.time_ms


def _start_ms(value: Any) -> int:
    period = data_period({"date": value}, strict.date_zone())
    return (period and period.start_ms) or 0


def _title(resource: Resource) -> str:
    concepts = parts([resource.get("code"), *parts(resource.get("type")), *parts(resource.get("reasonCode"))])
    titles = (
        *map(display.concept_text, concepts),
        *(text(element.get("title")) for element in (resource, *attachments(resource))),
        *(text(coding.get("display")) for coding in parts(resource.get("class"))),
    )
    return next(filter(None, titles), "")


def _value(observation: Resource) -> str:
    """Return a result's value and those of its components. A critical component comes first."""
    components = sorted(parts(observation.get("component")), key=lambda part: not rank(part).needs_person)
    return display.join([value_text(observation), *map(_labelled_value, components)])


def _labelled_value(measurement: Resource) -> str:
    return display.join([display.concept_text(measurement.get("code")), _value(measurement)], " ")


def _shortened(value: str, resource: Resource, ranking: Ranking) -> str:
    """Shorten a value visibly, and put first the abnormal components and contained results that it then lacks."""
    beginning = value if len(value) <= TEXT_CHARS_MAX else f"{value[: TEXT_CHARS_MAX - 1]}…"
    members = (*parts(resource.get("component")), *parts(resource.get("contained")))
    findings = (
        without_markup(_labelled_value(member)) for member in members if is_abnormal(ranking(member).flag)
    )
    shown = display.join([*(finding for finding in findings if finding not in beginning), beginning])
    return shown if len(shown) <= FINDINGS_CHARS_MAX else f"{shown[: FINDINGS_CHARS_MAX - 1]}…"


def attachments(document: Resource) -> list[dict[str, Any]]:
    """Return the attachments of a DocumentReference."""
    return [file for content in parts(document.get("content")) for file in parts(content.get("attachment"))]


def _files(files: list[dict[str, Any]]) -> list[object]:
    return [file.get("data") or file.get("hash") or file.get("url") for file in files]


def _is_letter(document: Resource) -> bool:
    """Return False for the copy of an HL7 v2 message, a health card, and a picture that has no coded type."""
    media_types = {text(file.get("contentType")) for file in attachments(document)}
    is_picture = all(media_type.startswith("image/") for media_type in media_types)
    is_message = original_bytes(document).lstrip(b"\xef\xbb\xbf\x0b\r\n ").startswith(_HL7_HEADERS)
    return not (is_message or _HEALTH_CARD in media_types or (is_picture and not codes(document.get("type"))))


def _needs_reading(result: Resource) -> bool:
    has_own_content = any(result.get(name) for name in ("note", "presentedForm", "media"))
    return has_own_content or stage_of(result) is Stage.PRELIMINARY
