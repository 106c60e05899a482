"""HL7 v2 as a form of health records: a chart for each patient of the file, and each message whole beside it.

The file is read twice: what is made of a message depends on the later ones (`survey.py`).
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import IO, Final

from consilium.ingest.readers.content import Content
from consilium.ingest.readers.converted import Json, named, references, resource, sound
from consilium.ingest.readers.hl7v2 import patients
from consilium.ingest.readers.hl7v2.framing import Message, messages
from consilium.ingest.readers.hl7v2.merge_assertions import EVENTS
from consilium.ingest.readers.hl7v2.messages import Maker, Read, read
from consilium.ingest.readers.hl7v2.survey import Key, Survey, surveyed
from consilium.ingest.readers.original import kept
from consilium.ingest.readers.reader import Document, Resource
from consilium.ingest.validation.problems import LISTED_MAX, Problem
from consilium.ledger.errors import Refused

MEDIA_TYPE: Final = "x-application/hl7-v2+er7"
_BEGINNINGS: Final = ("MSH", "FHS", "BHS")
_NOBODYS: Final = frozenset({"ACK", "MFN", "MFK", "MFQ", "NMD", "QCN"})
"""Messages between systems, about no patient."""


class Hl7v2:
    """See the module."""

    name: Final = "HL7 v2"

    def is_form_of(self, content: Content) -> bool:
        """Whether it begins with the header of a message, a batch or a file."""
        begins = content.beginning.lstrip("\x0b\ufeff \r\n")
        return (
            begins.startswith(_BEGINNINGS)
            and len(begins) > 3
            and not (begins[3].isalnum() or begins[3].isspace())
        )

    def read(self, content: Content) -> Iterator[Document]:
        """The one document: all patients of a file together."""
        remarks: list[Problem] = []
        survey = surveyed(_text(content), content.encoding)
        yield Document(
            _items(_text(content), content, survey, remarks), remarks=remarks, claims=survey.claims
        )


def _text(content: Content) -> IO[bytes]:
    """From its very first byte: the mark of its encoding belongs to the original."""
    text = content.text()
    text.seek(0)
    return text


def _items(
    text: IO[bytes], content: Content, survey: Survey, remarks: list[Problem]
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
            found = read(message, content.encoding)
            _remark(message, found, place, remarks)
            if _is_somebodys(found, place, remarks):
                raw = _original(message, content, is_first=not number)
                yield from _made(found, raw, number, place, survey, met, remarks)
        except Refused as refusal:
            yield Problem(refusal.code, "", refusal.detail, place=place)


def _original(message: Message, content: Content, *, is_first: bool) -> bytes:
    """The bytes that the file has."""
    if content.encoding == "utf-8":
        return message.raw
    return (content.mark if is_first else b"") + message.raw.decode().encode(content.encoding)


def _is_somebodys(found: Read, place: str, remarks: list[Problem]) -> bool:
    """Whether a message is about a patient. Raises Refused where it is about several, or should be about one."""
    count = len(found.all("PID"))
    if not count and found.kind in _NOBODYS:
        told = f"{found.kind} is about no patient, and is skipped"
        _add(remarks, Problem("bundle.no_patient", "MSH-9", told, place=place))
        return False
    if count > 1 and found.kind == "ADT":
        if found.event not in EVENTS:
            told = f"ADT^{found.event} is about {count} patients, and is in nobody's chart"
            _add(remarks, Problem("bundle.several_patients", "PID", told, place=place))
        return False
    if count != 1:
        code = "bundle.several_patients" if count else "bundle.no_patient"
        raise Refused(
            code, f"{found.kind}^{found.event} has {count} patients (PID), and is in nobody's chart"
        )
    return True


def _made(
    found: Read,
    raw: bytes,
    number: int,
    place: str,
    survey: Survey,
    met: dict[Key, str],
    remarks: list[Problem],
) -> Iterator[Resource | Problem]:
    """The patient, where this is the first message about them; what is made of it; and the message."""
    (pid,) = found.all("PID")
    numbers = patients.numbers(pid, found.sender)
    key = patients.key(numbers)
    if key in survey.doubtful:
        told = "its record number has patients of different names, birth dates or sexes in this file: import them apart"
        raise Refused("bundle.person_differs", told)
    patient, is_new = (
        (named(survey.base, "patient of", number), patients.patient(pid, numbers))
        if key is None
        else _patient(key, survey, met)
    )
    if is_new is not None:
        yield from sound([resource(is_new, place, patient)], remarks)

    def stands(name: str) -> bool:
        return key is None or survey.has_last_word(key, found, number, name)

    made = list(sound(Maker(found, patient, survey.base, place).made(stands), remarks))
    original = kept(raw, MEDIA_TYPE, place, patient, references(made))
    if isinstance(original, Resource):
        yield from made
    yield original


def _patient(key: Key, survey: Survey, met: dict[Key, str]) -> tuple[str, Json | None]:
    """What the patient is called in this document, and the resource where it is met for the first time."""
    if key in met:
        return met[key], None
    met[key] = named(survey.base, "patient", len(met))
    return met[key], survey.patients[key]


def _remark(message: Message, found: Read, place: str, remarks: list[Problem]) -> None:
    if found.is_guessed:
        told = "it names no character set and is not UTF-8, so it is read as Windows-1252"
        _add(remarks, Problem("bundle.not_utf8", "MSH-18", told, place=place))
    if message.joined:
        told = "lines that are no segments are read as the rest of the segment before"
        _add(remarks, Problem("bundle.bad_message", "", told, place=place))
    if not message.ends:
        told = "its last segment has no end: look whether something is missing"
        _add(remarks, Problem("bundle.bad_message", "", told, place=place))


def _add(remarks: list[Problem], problem: Problem) -> None:
    if len(remarks) < LISTED_MAX:
        remarks.append(problem)
