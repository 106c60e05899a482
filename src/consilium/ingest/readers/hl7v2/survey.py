"""The first pass over a file of HL7 v2 messages, which finds its patients and checks its completeness.

A patient's last ADT message supplies their demographics. ADT messages also repeat visits, diagnoses and allergies
as snapshots, of which only the latest from each sender is imported.
"""

from __future__ import annotations

import hashlib
import uuid
from dataclasses import dataclass, field
from typing import IO, Final

from consilium.ingest.readers.converted import Json, names
from consilium.ingest.readers.hl7v2 import identity, patients as people
from consilium.ingest.readers.hl7v2.framing import Message, messages
from consilium.ingest.readers.hl7v2.merge_assertions import charted_parts, claims, is_about_merge
from consilium.ingest.readers.hl7v2.messages import ParsedMessage, read
from consilium.ingest.readers.hl7v2.profiles import SenderProfiles
from consilium.ingest.readers.hl7v2.versions import patient_version
from consilium.ingest.readers.reader import MergeAssertion
from consilium.ingest.validation.demographics import (
    SALT_BYTES,
    Traits,
    differences,
    is_another_name,
    joined,
    read_traits,
)
from consilium.ingest.validation.problems import LISTED_MAX, Problem
from consilium.ingest.validation.source_versions import SourceVersion
from consilium.ledger.errors import Refused

MESSAGES_MAX: Final = 1_000_000
"""The limit per file, because a summary of each message stays in memory."""
PATIENTS_MAX: Final = 100_000

DIFFERENCES_MAX: Final = 1
"""The number of demographic fields that may differ under one record number, to allow for name changes and typos."""
_SALT: Final = bytes(SALT_BYTES)
"""A fixed salt is safe, because these hashes never leave memory."""
_SURVEYED: Final = frozenset({"MSH", "EVN", "PID", "ARV", "PV1", "MRG", "AL1", "DG1"})
_SNAPSHOTS: Final = {"AL1": False, "DG1": True, "PV1": True}
"""The segments that ADT messages repeat as snapshots, and whether each is per visit."""

Key = tuple[str, str]


@dataclass(slots=True)
class Survey:
    """The results of the first pass over a file."""

    base: uuid.UUID
    patients: dict[Key, Json] = field(default_factory=dict)
    versions: dict[Key, SourceVersion] = field(default_factory=dict)
    """The version of each patient's demographics."""
    last: dict[int, tuple[int, int]] = field(default_factory=dict)
    """The time and index of the latest snapshot, by the hash of patient, sender, visit and segment type."""
    faults: list[Problem] = field(default_factory=list)
    """Problems that show that the file is incomplete."""
    cut: int | None = None
    """The index of the message at which the file is truncated, if any."""
    said: set[int] = field(default_factory=set)
    """The hashes of the PID segments seen, so that each is parsed only once."""
    traits: dict[Key, Traits] = field(default_factory=dict)
    doubtful: set[Key] = field(default_factory=set)
    """The record numbers that appear to belong to two different people."""
    claims: list[MergeAssertion] = field(default_factory=list)

    def has_last_word(self, key: Key, message: ParsedMessage, number: int, name: str) -> bool:
        """Return whether this message is the last snapshot of a segment type for its patient or visit."""
        return self.last.get(_snapshot(key, message, name), (0, number))[1] == number


def surveyed(text: IO[bytes], encoding: str, senders: SenderProfiles) -> Survey:
    """Run the first pass over a file. Raises Refused `bundle.oversized`."""
    digest = hashlib.sha256()
    survey = Survey(uuid.UUID(int=0))
    trailers = Trailers()
    for number, message in enumerate(messages(text)):
        if number == MESSAGES_MAX:
            raise Refused(
                "bundle.oversized", f"more than {MESSAGES_MAX} messages: export them in several files"
            )
        digest.update(message.raw)
        trailers.add(message)
        if _is_known(survey, message):
            continue
        try:
            found = read(message, encoding, _SURVEYED, senders) if message.segments else None
            parts = [] if found is None else charted_parts(found)
        except Refused:
            continue  # The second pass reports the error.
        if found is not None:
            for part in parts:
                _learn(survey, part, number)
            if len(survey.claims) < LISTED_MAX:
                survey.claims += claims(found, f"line {message.line}")
    survey.base = names(digest.digest())
    survey.faults += trailers.faults()
    survey.cut = trailers.cut()
    return survey


def _is_known(survey: Survey, message: Message) -> bool:
    """Return whether a message can be skipped because it is not ADT and repeats an earlier PID."""
    persons = [one for one in message.segments if one[:3] in (b"PID", b"ARV")]
    if not persons or b"ADT" in message.segments[0]:
        return False
    fields = message.segments[0].split(message.segments[0][3:4] or b"|", 18)
    said = hash((*persons, *fields[1:4], *fields[17:18]))
    if said in survey.said:
        return True
    survey.said.add(said)
    return False


def _learn(survey: Survey, message: ParsedMessage, number: int) -> None:
    numbers = people.numbers(message.all("PID")[0], message.authority)
    key = people.key(numbers)
    if key is None:
        return
    if key not in survey.patients and len(survey.patients) == PATIENTS_MAX:
        raise Refused("bundle.oversized", f"more than {PATIENTS_MAX} patients: export them in several files")
    # A merge message has little more than identifiers.
    is_admission = message.kind == "ADT" and not is_about_merge(message)
    patient = message.patient(numbers)
    told = read_traits(patient, _SALT)
    known = survey.traits.setdefault(key, told)
    if len(differences(known, told)) > DIFFERENCES_MAX or is_another_name(known, told):
        survey.doubtful.add(key)
    survey.traits[key] = joined(known, told)
    new = patient_version(message, key)
    old = survey.versions.get(key, new)
    if not new.sent_ms or (old.sent_ms and (new.sent_ms, new.message_ms) >= (old.sent_ms, old.message_ms)):
        survey.patients[key], survey.versions[key] = patient, new
    if is_admission:
        for name in _SNAPSHOTS.keys() & {one.name for one in message.segments}:
            snapshot, version = _snapshot(key, message, name), (message.issued_ms or 0, number)
            survey.last[snapshot] = max(survey.last.get(snapshot, version), version)


def _snapshot(key: Key, message: ParsedMessage, name: str) -> int:
    stay = identity.visit(message.segments) if _SNAPSHOTS[name] else ()
    return hash((key, name, message.sender, "" if name == "PV1" else message.application, stay))


class Trailers:
    """Checks that every batch has a trailer with the right message count, and that the last message is complete."""

    def __init__(self) -> None:
        self._open: list[tuple[bytes, int]] = []
        """The unclosed headers, each with the number of messages before it."""
        self._count = 0
        self._last: Message | None = None
        self._faults: list[Problem] = []

    def add(self, message: Message) -> None:
        """Process the next message and its batch headers and trailers."""
        self._last = message
        for one in message.around:
            name = one[:3]
            if name == b"MSH":
                self._count += 1
            elif name in (b"FHS", b"BHS"):
                self._open.append((name, self._count))
            else:
                self._end(one, name[:1] + b"HS", message.line)

    def _end(self, trailer: bytes, begins: bytes, line: int) -> None:
        while self._open:
            name, before = self._open.pop()
            if name != begins:
                continue
            said = trailer[4:].split(trailer[3:4] or b"|")[0].strip()
            if name == b"BHS" and said.isdigit() and int(said) != self._count - before:
                told = (
                    f"the batch says that it has {int(said)} messages, and {self._count - before} are there"
                )
                self._faults.append(Problem("bundle.bad_message", "", told, place=f"line {line}"))
            return

    def faults(self) -> list[Problem]:
        """Return the problems found, including missing trailers."""
        if self._open:
            told = f"{self._open[-1][0].decode()} has no trailer: the file is cut off"
            self._faults.append(Problem("bundle.bad_message", "", told, place="the end of the file"))
        return self._faults

    def cut(self) -> int | None:
        """Return the index of the last message if it is truncated, or None."""
        is_cut = self._last is not None and (
            self._last.breaks_off or (bool(self._open) and not self._last.ends)
        )
        return self._count - 1 if is_cut else None
