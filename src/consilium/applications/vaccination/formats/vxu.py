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
from typing import Any, Final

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
IGNORED_FIELDS: Final = (
    *("MSH-*", "PD1-*", "NK1-*", "PV1-*", "IN1-*", "IN2-*", "GT1-*", "ORC-*", "RXR-*"),
    *(f"PID-{number}" for number in (1, 2, 3, 4, 6, *range(8, 29))),
    *("RXA-1", "RXA-2", "RXA-4", "RXA-7", "RXA-10", "RXA-22"),
)
"""The HL7 fields that are ignored because a certificate does not state them: routing, demographics, insurance, staff
and injection details.
"""
CHECKS: Final = (
    (21, validity.require_current),
    (20, validity.require_given),
    (18, validity.require_not_refused),
    (9, validity.require_own),
    (6, validity.require_amount),
)
"""The RXA fields that decide whether a dose can be certified, each with its check."""

_RESULT_STATUSES: Final = ("", "F", "C")
_NOT_PRODUCTION: Final = ("T", "D")
_NO_ORDER: Final = "9999"
_RECORD_NUMBERS: Final = ("", "MR", "MRN", "PI", "PT")
_URI_PREFIXES: Final = {"ISO": "urn:oid:", "UUID": "urn:uuid:"}
_BATCH_SEGMENTS: Final = ("FHS", "BHS", "BTS", "FTS")
_DATE: Final = re.compile(
    r"([0-9]{4})(?:([0-9]{2})(?:([0-9]{2})(?:[0-9]{2}){0,3}(?:\.[0-9]+)?)?)?(?:[+-][0-9]{4})?"
)


class _Segment:
    """A parsed segment that remembers which of its fields were read."""

    def __init__(self, parsed_segment: Any, message: Any) -> None:
        self.name = str(parsed_segment[0])
        self._message = message
        self.fields = strict.track(
            {
                f"{self.name}-{number}": str(raw_field)
                for number, raw_field in enumerate(parsed_segment)
                if number
            }
        )

    def repetitions(self, number: int) -> list[list[str]]:
        """Return the components of each repetition of a field. Each component is reduced to its first subcomponent."""
        _, _, repetition_sep, component_sep, subcomponent_sep = self._message.separators
        return [
            [
                self._text(component.partition(subcomponent_sep)[0])
                for component in occurrence.split(component_sep)
            ]
            for occurrence in self.fields.get(f"{self.name}-{number}", "").split(repetition_sep)
        ]

    def subcomponents(self, number: int, position: int) -> list[list[str]]:
        """Return the subcomponents of one component in each repetition of a field."""
        _, _, repetition_sep, component_sep, subcomponent_sep = self._message.separators
        return [
            [
                self._text(subcomponent)
                for subcomponent in _component(occurrence.split(component_sep), position).split(
                    subcomponent_sep
                )
            ]
            for occurrence in self.fields.get(f"{self.name}-{number}", "").split(repetition_sep)
        ]

    def text(self, field_number: int, component: int = 1) -> str:
        """Return a component of a field's first repetition."""
        return _component(self.repetitions(field_number)[0], component)

    def parse[T](self, field_number: int, parser: Callable[[str], T]) -> T:
        """Apply `parser` to a field's first component. If it raises ValueError, add the field's name to the message."""
        try:
            return parser(self.text(field_number))
        except ValueError as error:
            raise ValueError(f"{self.name}-{field_number}: {error}") from None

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
    """Parse one of the messages that `messages` returns.

    Raises `vaccination.bad_file`, which names the segment or field.
    """
    segments = _segments(text, "the message")
    if segments[0].text(11) in _NOT_PRODUCTION:
        raise BAD_FILE("MSH-11: the message is for training or debugging, not production")
    if not segments[0].text(10):
        raise BAD_FILE("MSH-10: missing")
    patients = [segment for segment in segments if segment.name == "PID"]
    doses = _doses(segments, "the message", drugs)
    if len(patients) != 1 or (doses and doses[0].patient is None):
        raise BAD_FILE("PID: the message needs exactly one PID segment, before its doses")
    if not 0 < len(doses) <= DOSES_PER_MESSAGE_MAX:
        raise BAD_FILE(f"RXA: the message needs from 1 to {DOSES_PER_MESSAGE_MAX} RXA segments")
    message = Message(_identifiers(patients[0]), _name(patients[0]), [_reported_dose(dose) for dose in doses])
    if not any(dose.problem for dose in message.doses):
        _report_unread(segments)
    return message


def _report_unread(segments: list[_Segment]) -> None:
    for segment in segments:
        if segment.name != "OBX":
            strict.report_unread(segment.fields, "", IGNORED_FIELDS)


def _reported_dose(dose: _Dose) -> ReportedDose:
    refusal, vaccination = _parse_dose(dose).refusal, None
    with suppress(ValueError):
        vaccination = _vaccination(dose)
    order_number = "" if dose.order is None else dose.order.text(3)
    order = (
        ""
        if dose.order is None or order_number in ("", _NO_ORDER)
        else f"{dose.order.text(3, 2)}|{order_number}"
    )
    return ReportedDose(
        vaccination, "" if refusal is None else refusal.detail, dose.rxa.text(21).upper()[:1], order
    )


def _identifiers(patient: _Segment) -> list[str]:
    """Return the patient's identifiers. Those without a universal assigning authority must be record numbers."""
    identifiers = []
    for components, authority in zip(patient.repetitions(3), patient.subcomponents(3, 4), strict=True):
        identifier, universal_id = components[0], _component(authority, 2)
        if identifier and universal_id:
            identifiers.append(
                f"{_URI_PREFIXES.get(_component(authority, 3).upper(), '')}{universal_id}|{identifier}"
            )
        elif identifier and "|" not in identifier and _component(components, 5).upper() in _RECORD_NUMBERS:
            identifiers.append(identifier)
    return identifiers[:IDENTIFIERS_MAX]


def read(raw: bytes, drugs: terminology.Tables | None = None) -> list[ParsedEntry]:
    """Read all doses in a file of one or more messages. Raises `vaccination.bad_file`."""
    entries: list[ParsedEntry] = []
    positions_by_digest: dict[bytes, list[int]] = {}
    for number, text in enumerate(messages(raw), start=1):
        segments, first_position = _segments(text, f"message {number}"), len(entries)
        for dose in _doses(segments, f"message {number}", drugs):
            if len(entries) >= ROWS_MAX:
                raise BAD_FILE(f"it has more than {ROWS_MAX} doses: split the file")
            parsed_entry = _parse_dose(dose)
            if parsed_entry.vaccination is not None and parsed_entry.vaccination.codes:
                positions_by_digest.setdefault(identity_digest(parsed_entry.vaccination), []).append(
                    len(entries)
                )
            for position in (
                positions_by_digest.pop(_retracted_digest(dose), ()) if parsed_entry.refusal else ()
            ):
                verb = "deletes" if dose.rxa.text(21).upper() == "D" else "invalidates"
                refusal = BAD_ENTRY(f"{dose.where} {verb} this record")
                entries[position] = ParsedEntry(entries[position].location, None, refusal)
            entries.append(parsed_entry)
        if all(message_entry.vaccination for message_entry in entries[first_position:]):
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
    message_lines: list[list[str]] = []
    for line in filter(None, map(str.strip, lines)):
        if line.startswith("MSH"):
            message_lines.append([line])
        elif message_lines and not line.startswith(_BATCH_SEGMENTS):
            message_lines[-1].append(line)
        if len(message_lines) > ROWS_MAX:
            raise BAD_FILE(f"it has more than {ROWS_MAX} messages: split the file")
    return ["\r".join(segment_lines) for segment_lines in message_lines]


def _segments(text: str, location: str) -> list[_Segment]:
    import hl7

    if len(text) > MESSAGE_CHARS_MAX:
        raise BAD_FILE(f"{location} has more than {MESSAGE_CHARS_MAX} characters")
    delimiters = text[3:8]
    if (
        len(set(delimiters)) < 5
        or not re.fullmatch(r"[!-/:-@\[-`{-~]+", delimiters)
        or text[8:9] not in (delimiters[0], "#")
    ):
        raise BAD_FILE(f"{location}, MSH-2: expected four encoding characters, such as ^~\\&")
    for number, line in enumerate(text.split("\r"), start=1):
        if not re.match(rf"[A-Z][A-Z0-9]{{2}}(?:{re.escape(delimiters[0])}|$)", line):
            raise BAD_FILE(f"{location}: line {number} is not a segment; a field may contain a line break")
    message = hl7.parse(text)
    segments = [_Segment(parsed_segment, message) for parsed_segment in message]
    if (message_type := segments[0].text(9)) != "VXU":
        raise BAD_FILE(
            f"{location}, MSH-9: it is an HL7 v2 message of type {message_type[:10]!r}; export VXU messages"
        )
    return segments


def _doses(segments: list[_Segment], location: str, drugs: terminology.Tables | None) -> list[_Dose]:
    patient = current_dose = order = None
    doses: list[_Dose] = []
    for segment in segments:
        if segment.name == "PID":
            patient, current_dose, order = segment, None, None
        elif segment.name == "ORC":
            current_dose, order = None, segment
        elif segment.name == "RXA":
            current_dose = _Dose(
                f"{location}, RXA {len(doses) + 1}", segments[0], patient, segment, drugs, order
            )
            doses.append(current_dose)
        elif segment.name == "OBX" and current_dose is not None:
            current_dose.observations.append(segment)
        elif segment.name == "OBX":
            strict.skipped(f"OBX {segment.text(3)}")
    return doses


def _parse_dose(dose: _Dose) -> ParsedEntry:
    try:
        if dose.header.text(11) in _NOT_PRODUCTION:
            raise ValueError("MSH-11: the message is for training or debugging, not production")
        for number, check in CHECKS:
            dose.rxa.parse(number, check)
        vaccination = _vaccination(dose)
        dose.rxa.parse(16, lambda text: validity.require_unexpired(_last_day(text), vaccination.day))
        if dose.patient is not None:
            dose.patient.parse(29, lambda text: validity.require_alive(_last_day(text), vaccination.day))
    except ValueError as error:
        return ParsedEntry(dose.where, None, BAD_ENTRY(str(error)))
    return ParsedEntry(dose.where, vaccination)


def _retracted_digest(dose: _Dose) -> bytes:
    """Return the identity digest of the vaccination that an uncertifiable RXA segment deletes or updates, or else empty
    bytes.
    """
    if dose.rxa.text(21).upper() in ("D", "U") and dose.header.text(11) not in _NOT_PRODUCTION:
        with suppress(ValueError):
            vaccination = _vaccination(dose)
            return identity_digest(vaccination) if vaccination.codes else b""
    return b""


def _vaccination(dose: _Dose) -> Vaccination:
    patient, rxa = dose.patient, dose.rxa
    if patient is None:
        raise ValueError("no PID segment names the patient")
    born = patient.parse(7, _timestamp)
    codes = rxa.parse(5, lambda _: _codes(dose))
    dose_number, series_doses = _series(dose.observations)
    name = _name(patient)
    return Vaccination(
        name=" ".join(filter(None, (*name.given, name.family))),
        born=born.first,
        born_precision=born.precision,
        day=rxa.parse(3, _full_day),
        vaccine=rxa.text(5, 2) or rxa.text(5, 5),
        codes=tuple(dict.fromkeys(codes)),
        dose=dose_number,
        doses=series_doses,
        product=rxa.text(17, 2) or rxa.text(17),
        lot=", ".join(repetition[0] for repetition in rxa.repetitions(15) if repetition[0]),
        place=rxa.text(11, 4),
    )


def _codes(dose: _Dose) -> list[vaccines.Code]:
    """Return the dose's vaccine codes from RXA-5.

    If RXA-5 has none, look up its product in the drug tables. As a last resort, use the vaccine type in the OBX
    segments, provided that there is exactly one.
    """
    rxa = dose.rxa
    codings = [
        (rxa.text(5, position + 2), rxa.text(5, position)) for position in (1, 4) if rxa.text(5, position)
    ]
    stated_codes = [code for coding in codings if (code := vaccines.code_of(*coding))]
    if codes := stated_codes or products.vaccine_codes(codings, dose.drugs):
        return codes
    vaccine_types = {
        vaccines.code_of(observation.text(5, 3), observation.text(5))
        for observation in dose.observations
        if observation.text(3) in VACCINE_TYPES and observation.text(11) in _RESULT_STATUSES
    }
    # The types of a combination vaccine's components do not identify the vaccine.
    if len(vaccine_types) == 1 and (vaccine_type := vaccine_types.pop()):
        strict.note("Vaccine codes that are missing from RXA-5 were taken from the vaccine type in OBX.")
        return [vaccine_type]
    if codings:
        raise ValueError(
            f"{' '.join(codings[0])[: cells.SHOWN_CHARS]!r} is not a CVX code: send one too, or load a drug table "
            "that gives the product's CVX or ATC code with `consilium terminology load`"
        )
    return []


def _series(observations: list[_Segment]) -> tuple[int | None, int | None]:
    """Return the dose number and series length. Observations that share OBX-4 describe one vaccine component."""
    components: dict[str, dict[str, int | None]] = {}
    for observation in observations:
        code = observation.text(3)
        if (
            code not in (DOSE_NUMBER, SERIES_DOSES, DOSE_VALIDITY)
            or observation.text(11) not in _RESULT_STATUSES
        ):
            if "OBX-5" not in observation.fields.used:
                strict.skipped(f"OBX {code}")
        elif code != DOSE_VALIDITY:
            components.setdefault(observation.text(4), {})[code] = observation.parse(5, cells.dose_of)[0]
        elif validity.parse_yes_no(observation.text(5)) is False:
            raise ValueError(f"OBX {DOSE_VALIDITY}: {validity.NOT_VALID}")
    series = [(component.get(DOSE_NUMBER), component.get(SERIES_DOSES)) for component in components.values()]
    if len(series) == 2 and series[0][1] is None and series[1][0] is None:
        return series[0][0], series[1][1]  # Some senders give every observation its own OBX-4.
    return cells.least_complete(series)


def _name(patient: _Segment) -> PersonName:
    """Return the legal name, or else the first one."""
    names = patient.repetitions(5)
    name = next((components for components in names if _component(components, 7) == "L"), names[0])
    return PersonName(_component(name, 1), tuple(filter(None, (_component(name, 2), _component(name, 3)))))


def _component(components: list[str], number: int) -> str:
    return components[number - 1] if number <= len(components) else ""


def _timestamp(text: str) -> cells.Span:
    if match := _DATE.fullmatch(text):
        with suppress(ValueError):
            return cells.span_of("-".join(filter(None, match.groups())))
    raise ValueError(f"{text[: cells.SHOWN_CHARS]!r} is not a date such as 20260302" if text else "missing")


def _full_day(text: str) -> date:
    span = _timestamp(text)
    if span.precision != "day":
        raise ValueError(f"{text!r} is not a full date")
    return span.last


def _last_day(text: str) -> date | None:
    return _timestamp(text).last if text else None
