"""Read vaccinations from HL7 v2 VXU messages, which clinics send to immunisation registries.

Each RXA segment is one entry. Its dose number comes from the OBX segments that follow it, because RXA-2 is only a
counter.

Source: HL7 v2.5.1 chapter 4.17, and CDC's implementation guide for immunization messaging, release 1.5.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import date
from typing import Any, Final, TypeVar

from consilium.applications.vaccination.errors import BAD_ENTRY, BAD_FILE
from consilium.applications.vaccination.formats import cells, products, validity
from consilium.applications.vaccination.formats.tables import ROWS_MAX, ParsedEntry
from consilium.applications.vaccination.model import vaccines
from consilium.applications.vaccination.model.entry import PersonName, Vaccination, identity_digest
from consilium.formats import strict, terminology, text_files

MESSAGE_CHARS_MAX: Final = 64 * 1024
"""The parser builds an object for each delimiter, so this limit bounds its memory."""
DOSES_PER_MESSAGE_MAX: Final = 100
IDENTIFIERS_MAX: Final = 10
DOSE_NUMBER: Final = "30973-2"
SERIES_DOSES: Final = "59782-3"
DOSE_VALIDITY: Final = "59781-5"
VACCINE_TYPES: Final = ("30956-7", "38890-0")
HARMLESS: Final = (
    *("MSH-*", "PD1-*", "NK1-*", "PV1-*", "IN1-*", "IN2-*", "GT1-*", "ORC-*", "RXR-*"),
    *(f"PID-{number}" for number in (1, 2, 3, 4, 6, *range(8, 29))),
    *("RXA-1", "RXA-2", "RXA-4", "RXA-7", "RXA-10", "RXA-22"),
)
"""Routing, demographics, insurance, staff and injection details, none of which a certificate states."""
CHECKS: Final = (
    (21, validity.require_current),
    (20, validity.require_given),
    (18, validity.require_not_refused),
    (9, validity.require_own),
    (6, validity.require_amount),
)
"""The fields of RXA that decide whether the dose counts."""

_RESULT_STATUSES: Final = ("", "F", "C")
_NOT_PRODUCTION: Final = ("T", "D")
_NO_ORDER: Final = "9999"
_RECORD_NUMBERS: Final = ("", "MR", "MRN", "PI", "PT")
_URI_PREFIXES: Final = {"ISO": "urn:oid:", "UUID": "urn:uuid:"}
_BATCH_SEGMENTS: Final = ("FHS", "BHS", "BTS", "FTS")
_DATE: Final = re.compile(
    r"([0-9]{4})(?:([0-9]{2})(?:([0-9]{2})(?:[0-9]{2}){0,3}(?:\.[0-9]+)?)?)?(?:[+-][0-9]{4})?"
)
_T = TypeVar("_T")


class _Segment:
    """A parsed segment that remembers which of its fields were read."""

    def __init__(self, parsed: Any, message: Any) -> None:
        self.name = str(parsed[0])
        self._message = message
        self.fields = strict.track({f"{self.name}-{at}": str(one) for at, one in enumerate(parsed) if at})

    def repetitions(self, number: int) -> list[list[str]]:
        """Return the components of each repetition of a field. A component gives only its first subcomponent."""
        _, _, repetition, component, subcomponent = self._message.separators
        return [
            [self._text(part.partition(subcomponent)[0]) for part in one.split(component)]
            for one in self.fields.get(f"{self.name}-{number}", "").split(repetition)
        ]

    def subcomponents(self, number: int, position: int) -> list[list[str]]:
        """Return the subcomponents of one component in each repetition of a field."""
        _, _, repetition, component, subcomponent = self._message.separators
        return [
            [self._text(part) for part in _at(one.split(component), position).split(subcomponent)]
            for one in self.fields.get(f"{self.name}-{number}", "").split(repetition)
        ]

    def text(self, number: int, component: int = 1) -> str:
        """Return a component of a field's first repetition."""
        return _at(self.repetitions(number)[0], component)

    def parse(self, number: int, parser: Callable[[str], _T]) -> _T:
        """Apply a function to a field's first component, and name the field in its ValueError."""
        try:
            return parser(self.text(number))
        except ValueError as error:
            raise ValueError(f"{self.name}-{number}: {error}") from None

    def _text(self, source: str) -> str:
        # The library drops the text after an escape character that has no partner.
        text = source if source.count(self._message.esc) % 2 else self._message.unescape(source)
        return "" if text == '""' else " ".join(text.split())


@dataclass(slots=True)
class _Dose:
    """An RXA segment with its message header, patient and observations."""

    where: str
    header: _Segment
    patient: _Segment | None
    rxa: _Segment
    drugs: terminology.Tables | None
    order: _Segment | None = None
    observations: list[_Segment] = field(default_factory=list)


@dataclass(frozen=True, slots=True)
class ReportedDose:
    """An RXA segment. `vaccination` is None if it cannot be read, and `problem` says why it cannot be certified."""

    vaccination: Vaccination | None
    problem: str
    action: str
    order: str


@dataclass(frozen=True, slots=True)
class Message:
    """One patient's VXU message. Each of the `identifiers` of PID-3 is `SYSTEM|VALUE` or a bare record number."""

    identifiers: list[str]
    name: PersonName
    doses: list[ReportedDose]


def read_message(text: str, drugs: terminology.Tables | None = None) -> Message:
    """Read one result of `messages`. Raises `vaccination.bad_file`, which names the segment or field."""
    segments = _segments(text, "the message")
    if segments[0].text(11) in _NOT_PRODUCTION:
        raise BAD_FILE("MSH-11: the message is for training or debugging, not production")
    if not segments[0].text(10):
        raise BAD_FILE("MSH-10: missing")
    patients = [one for one in segments if one.name == "PID"]
    doses = _doses(segments, "the message", drugs)
    if len(patients) != 1 or (doses and doses[0].patient is None):
        raise BAD_FILE("PID: the message needs exactly one PID segment, before its doses")
    if not 0 < len(doses) <= DOSES_PER_MESSAGE_MAX:
        raise BAD_FILE(f"RXA: the message needs from 1 to {DOSES_PER_MESSAGE_MAX} RXA segments")
    message = Message(_identifiers(patients[0]), _name(patients[0]), [_reported(one) for one in doses])
    if not any(one.problem for one in message.doses):
        _report_unread(segments)
    return message


def _report_unread(segments: list[_Segment]) -> None:
    for segment in segments:
        if segment.name != "OBX":
            strict.report_unread(segment.fields, "", HARMLESS)


def _reported(dose: _Dose) -> ReportedDose:
    refusal, found = _entry(dose).refusal, None
    with suppress(ValueError):
        found = _vaccination(dose)
    number = "" if dose.order is None else dose.order.text(3)
    order = "" if dose.order is None or number in ("", _NO_ORDER) else f"{dose.order.text(3, 2)}|{number}"
    return ReportedDose(
        found, "" if refusal is None else refusal.detail, dose.rxa.text(21).upper()[:1], order
    )


def _identifiers(patient: _Segment) -> list[str]:
    """Return the patient's identifiers. Only a record number can stand without a universal assigning authority."""
    found = []
    for components, authority in zip(patient.repetitions(3), patient.subcomponents(3, 4), strict=True):
        value, universal = components[0], _at(authority, 2)
        if value and universal:
            found.append(f"{_URI_PREFIXES.get(_at(authority, 3).upper(), '')}{universal}|{value}")
        elif value and "|" not in value and _at(components, 5).upper() in _RECORD_NUMBERS:
            found.append(value)
    return found[:IDENTIFIERS_MAX]


def read(raw: bytes, drugs: terminology.Tables | None = None) -> list[ParsedEntry]:
    """Read all doses in a file of one or more messages. Raises `vaccination.bad_file`."""
    entries: list[ParsedEntry] = []
    positions: dict[bytes, list[int]] = {}
    for number, text in enumerate(messages(raw), start=1):
        segments, start = _segments(text, f"message {number}"), len(entries)
        for dose in _doses(segments, f"message {number}", drugs):
            if len(entries) >= ROWS_MAX:
                raise BAD_FILE(f"it has more than {ROWS_MAX} doses: split the file")
            entry = _entry(dose)
            if entry.found is not None and entry.found.codes:
                positions.setdefault(identity_digest(entry.found), []).append(len(entries))
            for position in positions.pop(_retracted(dose), ()) if entry.refusal else ():
                verb = "deletes" if dose.rxa.text(21).upper() == "D" else "invalidates"
                refusal = BAD_ENTRY(f"{dose.where} {verb} this record")
                entries[position] = ParsedEntry(entries[position].where, None, refusal)
            entries.append(entry)
        if all(one.found for one in entries[start:]):
            _report_unread(segments)
    if not entries:
        raise BAD_FILE("its messages have no RXA segment, so they report no vaccination")
    return entries


def messages(raw: bytes) -> list[str]:
    """Split a file into messages, without MLLP framing and batch segments."""
    try:
        lines = re.split(r"[\n\x0b\x1c\ufeff]", text_files.decode_lines(raw))
    except ValueError as error:
        raise BAD_FILE(str(error)) from None
    found: list[list[str]] = []
    for line in filter(None, map(str.strip, lines)):
        if line.startswith("MSH"):
            found.append([line])
        elif found and not line.startswith(_BATCH_SEGMENTS):
            found[-1].append(line)
        if len(found) > ROWS_MAX:
            raise BAD_FILE(f"it has more than {ROWS_MAX} messages: split the file")
    return ["\r".join(one) for one in found]


def _segments(text: str, where: str) -> list[_Segment]:
    import hl7

    if len(text) > MESSAGE_CHARS_MAX:
        raise BAD_FILE(f"{where} has more than {MESSAGE_CHARS_MAX} characters")
    marks = text[3:8]
    if (
        len(set(marks)) < 5
        or not re.fullmatch(r"[!-/:-@\[-`{-~]+", marks)
        or text[8:9] not in (marks[0], "#")
    ):
        raise BAD_FILE(f"{where}, MSH-2: expected four encoding characters, such as ^~\\&")
    for number, line in enumerate(text.split("\r"), start=1):
        if not re.match(rf"[A-Z][A-Z0-9]{{2}}(?:{re.escape(marks[0])}|$)", line):
            raise BAD_FILE(f"{where}: line {number} is not a segment; a field may contain a line break")
    message = hl7.parse(text)
    segments = [_Segment(one, message) for one in message]
    if (kind := segments[0].text(9)) != "VXU":
        raise BAD_FILE(f"{where}, MSH-9: it is an HL7 v2 message of type {kind[:10]!r}; export VXU messages")
    return segments


def _doses(segments: list[_Segment], where: str, drugs: terminology.Tables | None) -> list[_Dose]:
    patient = current = order = None
    doses: list[_Dose] = []
    for segment in segments:
        if segment.name == "PID":
            patient, current, order = segment, None, None
        elif segment.name == "ORC":
            current, order = None, segment
        elif segment.name == "RXA":
            current = _Dose(f"{where}, RXA {len(doses) + 1}", segments[0], patient, segment, drugs, order)
            doses.append(current)
        elif segment.name == "OBX" and current is not None:
            current.observations.append(segment)
        elif segment.name == "OBX":
            strict.skipped(f"OBX {segment.text(3)}")
    return doses


def _entry(dose: _Dose) -> ParsedEntry:
    try:
        if dose.header.text(11) in _NOT_PRODUCTION:
            raise ValueError("MSH-11: the message is for training or debugging, not production")
        for number, check in CHECKS:
            dose.rxa.parse(number, check)
        found = _vaccination(dose)
        dose.rxa.parse(16, lambda text: validity.require_unexpired(_last_day(text), found.day))
        if dose.patient is not None:
            dose.patient.parse(29, lambda text: validity.require_alive(_last_day(text), found.day))
    except ValueError as error:
        return ParsedEntry(dose.where, None, BAD_ENTRY(str(error)))
    return ParsedEntry(dose.where, found)


def _retracted(dose: _Dose) -> bytes:
    """Return the identity of the vaccination that a rejected RXA deletes or updates, or else empty bytes."""
    if dose.rxa.text(21).upper() in ("D", "U") and dose.header.text(11) not in _NOT_PRODUCTION:
        with suppress(ValueError):
            found = _vaccination(dose)
            return identity_digest(found) if found.codes else b""
    return b""


def _vaccination(dose: _Dose) -> Vaccination:
    patient, rxa = dose.patient, dose.rxa
    if patient is None:
        raise ValueError("no PID segment names the patient")
    born = patient.parse(7, _timestamp)
    codes = rxa.parse(5, lambda _: _codes(dose))
    number, total = _series(dose.observations)
    name = _name(patient)
    return Vaccination(
        name=" ".join(filter(None, (*name.given, name.family))),
        born=born.first,
        born_precision=born.precision,
        day=rxa.parse(3, _full_day),
        vaccine=rxa.text(5, 2) or rxa.text(5, 5),
        codes=tuple(dict.fromkeys(codes)),
        dose=number,
        doses=total,
        product=rxa.text(17, 2) or rxa.text(17),
        lot=", ".join(one[0] for one in rxa.repetitions(15) if one[0]),
        place=rxa.text(11, 4),
    )


def _codes(dose: _Dose) -> list[vaccines.Code]:
    """Return the vaccine codes of RXA-5, or else of its product in a drug table, or else of its only vaccine type."""
    rxa = dose.rxa
    codings = [(rxa.text(5, first + 2), rxa.text(5, first)) for first in (1, 4) if rxa.text(5, first)]
    stated = [code for one in codings if (code := vaccines.code_of(*one))]
    if codes := stated or products.vaccine_codes(codings, dose.drugs):
        return codes
    types = {
        vaccines.code_of(one.text(5, 3), one.text(5))
        for one in dose.observations
        if one.text(3) in VACCINE_TYPES and one.text(11) in _RESULT_STATUSES
    }
    # The types of a combination vaccine's components do not identify the vaccine.
    if len(types) == 1 and (only := types.pop()):
        strict.note("Doses without a vaccine code in RXA-5 got theirs from the vaccine type in OBX.")
        return [only]
    if codings:
        raise ValueError(
            f"{' '.join(codings[0])[: cells.SHOWN_CHARS]!r} is not a CVX code: send one too, or load a drug table "
            "that gives the product's CVX or ATC code with `consilium terminology load`"
        )
    return []


def _series(observations: list[_Segment]) -> tuple[int | None, int | None]:
    """Return the dose number and series length. Observations that share OBX-4 describe one vaccine component."""
    components: dict[str, dict[str, int | None]] = {}
    for one in observations:
        code = one.text(3)
        if code not in (DOSE_NUMBER, SERIES_DOSES, DOSE_VALIDITY) or one.text(11) not in _RESULT_STATUSES:
            if "OBX-5" not in one.fields.used:
                strict.skipped(f"OBX {code}")
        elif code != DOSE_VALIDITY:
            components.setdefault(one.text(4), {})[code] = one.parse(5, cells.dose_of)[0]
        elif validity.truth(one.text(5)) is False:
            raise ValueError(f"OBX {DOSE_VALIDITY}: {validity.NOT_VALID}")
    series = [(one.get(DOSE_NUMBER), one.get(SERIES_DOSES)) for one in components.values()]
    if len(series) == 2 and series[0][1] is None and series[1][0] is None:
        return series[0][0], series[1][1]  # Some senders give every observation its own OBX-4.
    return cells.least_complete(series)


def _name(patient: _Segment) -> PersonName:
    """Return the legal name, or else the first one."""
    names = patient.repetitions(5)
    name = next((one for one in names if _at(one, 7) == "L"), names[0])
    return PersonName(_at(name, 1), tuple(filter(None, (_at(name, 2), _at(name, 3)))))


def _at(components: list[str], number: int) -> str:
    return components[number - 1] if number <= len(components) else ""


def _timestamp(text: str) -> cells.Span:
    if match := _DATE.fullmatch(text):
        with suppress(ValueError):
            return cells.span_of("-".join(filter(None, match.groups())))
    raise ValueError(f"{text[: cells.SHOWN_CHARS]!r} is not a date such as 20260302" if text else "missing")


def _full_day(text: str) -> date:
    found = _timestamp(text)
    if found.precision != "day":
        raise ValueError(f"{text!r} is not a full date")
    return found.last


def _last_day(text: str) -> date | None:
    return _timestamp(text).last if text else None
