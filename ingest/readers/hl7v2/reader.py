"""Read a file of HL7 v2 messages into FHIR resources, keeping each original message.

The file is read twice, because later messages affect the conversion of earlier ones (`survey.py`).
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import IO, Final

from consilium.ingest.readers.content import Content
from consilium.ingest.readers.converted import Json, references, resource, resource_urn, valid_resources
from consilium.ingest.readers.hl7v2 import patients
from consilium.ingest.readers.hl7v2.framing import Message, messages
from consilium.ingest.readers.hl7v2.merge_assertions import EVENTS
from consilium.ingest.readers.hl7v2.messages import ParsedMessage, ResourceBuilder, read
from consilium.ingest.readers.hl7v2.profiles import NO_PROFILES, SenderProfiles
from consilium.ingest.readers.hl7v2.survey import Key, Survey, surveyed
from consilium.ingest.readers.original import original_document
from consilium.ingest.readers.reader import Document, Resource
from consilium.ingest.validation.problems import LISTED_MAX, Problem
from consilium.ledger.errors import Refused

MEDIA_TYPE: Final = "x-application/hl7-v2+er7"
_BEGINNINGS: Final = ("MSH", "FHS", "BHS")
_NOBODYS: Final = frozenset({"ACK", "MFN", "MFK", "MFQ", "NMD", "QCN"})
"""System message types that have no patient."""


class Hl7v2:
    """The reader for HL7 v2."""

    name: Final = "HL7 v2"

    def __init__(self, senders: SenderProfiles = NO_PROFILES) -> None:
        self._senders = senders

    def is_form_of(self, content: Content) -> bool:
        """Return whether the content starts with an MSH, BHS or FHS segment."""
        begins = content.beginning.lstrip("\x0b\ufeff \r\n")
        return (
            begins.startswith(_BEGINNINGS)
            and len(begins) > 3
            and not (begins[3].isalnum() or begins[3].isspace())
        )

    def read(self, content: Content) -> Iterator[Document]:
        """Yield one document with all of the file's patients."""
        remarks: list[Problem] = []
        survey = surveyed(_text(content), content.encoding, self._senders)
        yield Document(
            _items(_text(content), content, survey, remarks, self._senders),
            remarks=remarks,
            claims=survey.claims,
        )


def _text(content: Content) -> IO[bytes]:
    """Return the text from byte 0, because the byte order mark is part of the original."""
    text = content.text()
    text.seek(0)
    return text


def _items(
    text: IO[bytes], content: Content, survey: Survey, remarks: list[Problem], senders: SenderProfiles
) -> Iterator[Resource | Problem]:
    yield from survey.faults
    met: dict[Key, str] = {}
    for number, message in enumerate(messages(text)):
        place = f"line {message.line}"
        if not message.segments:
            continue
        try:
            if message.is_cut or number == survey.cut:
                raise Refused(
                    "bundle.bad_message",
                    "the message has no end: it is cut off. If nothing is missing, end its last line",
                )
            found = read(message, content.encoding, senders=senders)
            _remark(message, found, place, remarks)
            if _is_somebodys(found, place, remarks):
                raw = _original(message, content, is_first=not number)
                yield from _made(found, raw, number, place, survey, met, remarks)
        except Refused as refusal:
            yield Problem(refusal.code, "", refusal.detail, place=place)


def _original(message: Message, content: Content, *, is_first: bool) -> bytes:
    """Return a message's bytes in the file's original encoding."""
    if content.encoding == "utf-8":
        return message.raw
    return (content.mark if is_first else b"") + message.raw.decode().encode(content.encoding)


def _is_somebodys(found: ParsedMessage, place: str, remarks: list[Problem]) -> bool:
    """Return whether to import a message. Raises Refused if it should have exactly one patient and does not."""
    count = len(found.all("PID"))
    if not count and found.kind in _NOBODYS:
        told = f"{found.kind} has no patient, and is skipped"
        _add(remarks, Problem("bundle.no_patient", "MSH-9", told, place=place))
        return False
    if count > 1 and found.kind == "ADT":
        if found.event not in EVENTS:
            told = f"ADT^{found.event} is about {count} patients, and is not added to any chart"
            _add(remarks, Problem("bundle.several_patients", "PID", told, place=place))
        return False
    if count != 1:
        code = "bundle.several_patients" if count else "bundle.no_patient"
        raise Refused(
            code, f"{found.kind}^{found.event} has {count} patients (PID), and is not added to any chart"
        )
    return True


def _made(
    found: ParsedMessage,
    raw: bytes,
    number: int,
    place: str,
    survey: Survey,
    met: dict[Key, str],
    remarks: list[Problem],
) -> Iterator[Resource | Problem]:
    """Yield a message's Patient (on first occurrence), its converted resources, and the original."""
    (pid,) = found.all("PID")
    numbers = patients.numbers(pid, found.authority)
    key = patients.key(numbers)
    if key in survey.doubtful:
        told = (
            "its record number is used by patients with different names, birth dates or sexes in this file: "
            "import them separately"
        )
        raise Refused("bundle.person_differs", told)
    patient, is_new = (
        (resource_urn(survey.base, "patient of", number), patients.patient(pid, numbers))
        if key is None
        else _patient(key, survey, met)
    )
    if is_new is not None:
        yield from valid_resources([resource(is_new, place, patient)], remarks)

    def stands(name: str) -> bool:
        return key is None or survey.has_last_word(key, found, number, name)

    made = list(valid_resources(ResourceBuilder(found, patient, survey.base, place).made(stands), remarks))
    original = original_document(raw, MEDIA_TYPE, place, patient, references(made))
    if isinstance(original, Resource):
        yield from made
    yield original


def _patient(key: Key, survey: Survey, met: dict[Key, str]) -> tuple[str, Json | None]:
    """Return the patient's reference in this document, and the Patient resource on its first occurrence."""
    if key in met:
        return met[key], None
    met[key] = resource_urn(survey.base, "patient", len(met))
    return met[key], survey.patients[key]


def _remark(message: Message, found: ParsedMessage, place: str, remarks: list[Problem]) -> None:
    if found.is_guessed:
        told = "it names no character set and is not UTF-8, so it is read as Windows-1252"
        _add(remarks, Problem("bundle.not_utf8", "MSH-18", told, place=place))
    if message.joined:
        told = "lines that are not segments are read as a continuation of the previous segment"
        _add(remarks, Problem("bundle.bad_message", "", told, place=place))
    if not message.ends:
        told = "its last segment has no end: check whether the file is complete"
        _add(remarks, Problem("bundle.bad_message", "", told, place=place))


def _add(remarks: list[Problem], problem: Problem) -> None:
    if len(remarks) < LISTED_MAX:
        remarks.append(problem)
