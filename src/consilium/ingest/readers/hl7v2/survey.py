"""The first pass over a file of HL7 v2 messages, which finds its patients and checks its completeness.

A patient's last ADT message supplies their demographics, and earlier messages fill its empty fields. ADT messages also
repeat visits, diagnoses and allergies as snapshots, of which only the latest from each sender is imported.
"""

from __future__ import annotations

import hashlib
import json
import uuid
from dataclasses import dataclass, field
from typing import IO, Final

from consilium.formats.person_matching.check import Source, check_identity, updated_traits
from consilium.formats.person_matching.traits import SALT_BYTES, Traits, joined, read_traits
from consilium.ingest.readers.converted import Json, document_namespace
from consilium.ingest.readers.hl7v2 import identity, patients as people
from consilium.ingest.readers.hl7v2.framing import Message, messages
from consilium.ingest.readers.hl7v2.merge_assertions import charted_parts, is_about_merge, merge_assertions
from consilium.ingest.readers.hl7v2.messages import ParsedMessage, read
from consilium.ingest.readers.hl7v2.profiles import SenderProfiles
from consilium.ingest.readers.hl7v2.versions import patient_version
from consilium.ingest.readers.reader import MergeAssertion
from consilium.ingest.validation.partial_updates import DEATH, completed, has_element, kept_elements
from consilium.ingest.validation.problems import LISTED_MAX, Problem
from consilium.ingest.validation.source_versions import BEFORE_ANY_ADT_MS, SourceVersion
from consilium.ledger.errors import Refused

MESSAGES_MAX: Final = 1_000_000
"""The limit per file, because a summary of each message stays in memory."""
PATIENTS_MAX: Final = 100_000
PEOPLE_PER_NUMBER_MAX: Final = 4
"""The most people under one record number that a file can hold. With more, all their messages are rejected."""

_SALT: Final = bytes(SALT_BYTES)
"""A fixed salt is safe, because these hashes never leave memory."""
_SURVEYED: Final = frozenset({"MSH", "EVN", "PID", "NK1", "ARV", "PV1", "MRG", "AL1", "DG1"})
_SNAPSHOTS: Final = {"AL1": False, "DG1": True, "PV1": True}
"""The segments that ADT messages repeat as snapshots, and whether each is per visit."""

_IDENTITY_ELEMENTS: Final = ("name", "birthDate", "gender", "multipleBirthBoolean", "multipleBirthInteger")

RecordNumber = tuple[str, str]
Key = tuple[RecordNumber, int]
"""A record number, and the position of a person among those who appear under it, such as twins."""


@dataclass(slots=True)
class Survey:
    """The results of the first pass over a file."""

    namespace: uuid.UUID
    patients: dict[Key, Json] = field(default_factory=dict)
    versions: dict[Key, SourceVersion] = field(default_factory=dict)
    """The version of each patient's demographics."""
    latest_snapshots: dict[int, tuple[int, int]] = field(default_factory=dict)
    """The time and index of the latest snapshot, by the hash of patient, sender, visit and segment type."""
    faults: list[Problem] = field(default_factory=list)
    """Problems that show that the file is incomplete."""
    truncated_index: int | None = None
    """The index of the message at which the file is truncated, if any."""
    seen_pid_hashes: set[int] = field(default_factory=set)
    """The hashes of the PID segments seen, so that each is parsed only once."""
    traits: dict[Key, Traits] = field(default_factory=dict)
    other_people: dict[tuple[RecordNumber, str], int] = field(default_factory=dict)
    """The position of each person but the first under a record number, by the number and their demographics."""
    ambiguous_numbers: set[RecordNumber] = field(default_factory=set)
    """The record numbers that appear to belong to too many people."""
    claims: list[MergeAssertion] = field(default_factory=list)

    def key_of(self, number: RecordNumber, patient: Json) -> Key:
        """Return the key of the person whom a message describes."""
        return number, self.other_people.get((number, _demographics(patient)), 0) if self.other_people else 0

    def is_latest_snapshot(
        self, patient_key: Key, message: ParsedMessage, message_index: int, segment_name: str
    ) -> bool:
        """Return whether this message is the last snapshot of a segment type for its patient or visit.

        Diagnoses that may be only changes yield only to a list of the same time, so that staff learn of omissions.
        """
        is_doubtful = segment_name == "DG1" and message.may_omit_diagnoses
        snapshot_hash = _snapshot(patient_key, message, segment_name, is_per_time=is_doubtful)
        return self.latest_snapshots.get(snapshot_hash, (0, message_index))[1] == message_index


def survey_file(stream: IO[bytes], encoding: str, senders: SenderProfiles) -> Survey:
    """Run the first pass over a file. Raises Refused `bundle.oversized`."""
    digest = hashlib.sha256()
    survey = Survey(uuid.UUID(int=0))
    trailers = Trailers()
    for message_index, message in enumerate(messages(stream)):
        if message_index == MESSAGES_MAX:
            raise Refused(
                "bundle.oversized", f"more than {MESSAGES_MAX} messages: export them in several files"
            )
        digest.update(message.raw)
        trailers.add(message)
        if _is_known(survey, message):
            continue
        try:
            parsed_message = read(message, encoding, _SURVEYED, senders) if message.segments else None
            parts = [] if parsed_message is None else charted_parts(parsed_message)
        except Refused:
            continue  # The second pass reports the error.
        if parsed_message is not None:
            for part in parts:
                _record_patient(survey, part, message_index)
            if len(survey.claims) < LISTED_MAX:
                survey.claims += merge_assertions(parsed_message, f"line {message.line}")
    survey.namespace = document_namespace(digest.digest())
    survey.faults += trailers.faults()
    survey.truncated_index = trailers.truncated_index()
    return survey


def _is_known(survey: Survey, message: Message) -> bool:
    """Return whether a message can be skipped because it is not ADT and repeats an earlier PID."""
    patient_segments = [segment for segment in message.segments if segment[:3] in (b"PID", b"NK1", b"ARV")]
    if not patient_segments or b"ADT" in message.segments[0]:
        return False
    fields = message.segments[0].split(message.segments[0][3:4] or b"|", 18)
    pid_hash = hash((*patient_segments, *fields[1:4], *fields[17:18]))
    if pid_hash in survey.seen_pid_hashes:
        return True
    survey.seen_pid_hashes.add(pid_hash)
    return False


def _record_patient(survey: Survey, message: ParsedMessage, message_index: int) -> None:
    numbers = people.numbers(message.all("PID")[0], message.authority)
    number = people.key(numbers)
    if number is None:
        return
    # A merge message has little more than identifiers.
    is_admission = message.kind == "ADT" and not is_about_merge(message)
    patient = message.patient(numbers)
    new_version = patient_version(message, number)
    source: Source = "correction" if new_version.is_update else "admission" if is_admission else "record"
    patient_key = _assign_person(survey, number, patient, source)
    if patient_key not in survey.patients and len(survey.patients) == PATIENTS_MAX:
        raise Refused("bundle.oversized", f"more than {PATIENTS_MAX} patients: export them in several files")
    message_traits = read_traits(patient, _SALT)
    earlier_traits = survey.traits.get(patient_key, message_traits)
    survey.traits[patient_key] = (
        updated_traits(earlier_traits, patient, source, is_confirmed=False)
        if is_admission
        else joined(earlier_traits, message_traits)
    )
    old_version, old_patient = (
        survey.versions.get(patient_key, new_version),
        survey.patients.get(patient_key, {}),
    )
    if not new_version.sent_ms or (
        old_version.sent_ms
        and (new_version.sent_ms, new_version.message_ms) >= (old_version.sent_ms, old_version.message_ms)
    ):
        patient = _completed(patient, old_patient, kept_elements("Patient", new_version.cleared))
        still_cleared = [element for element in old_version.cleared if not has_element(patient, element)]
        cleared = tuple(dict.fromkeys((*still_cleared, *new_version.cleared)))
        survey.patients[patient_key], survey.versions[patient_key] = (
            patient,
            new_version._replace(cleared=cleared, is_update=new_version.is_update or old_version.is_update),
        )
    elif DEATH not in old_version.cleared:
        survey.patients[patient_key] = _completed(old_patient, patient, [DEATH])
    if is_admission:
        snapshots = (segment for segment in message.segments if segment.name in _SNAPSHOTS)
        for segment_name in set(map(identity.snapshot_name, snapshots)):
            version = (message.issued_ms or 0, message_index)
            for is_per_time in {False, segment_name == "DG1"}:
                snapshot_hash = _snapshot(patient_key, message, segment_name, is_per_time=is_per_time)
                survey.latest_snapshots[snapshot_hash] = max(
                    survey.latest_snapshots.get(snapshot_hash, version), version
                )


def _assign_person(survey: Survey, number: RecordNumber, patient: Json, source: Source) -> Key:
    """Return the key of the first person under a record number against whom a message passes the identity check.

    The importer then checks each person against the chart, so that a twin's message does not hold back the patient's.
    """
    if (known_key := survey.key_of(number, patient))[1]:
        return known_key
    for position in range(PEOPLE_PER_NUMBER_MAX):
        key = (number, position)
        if key in survey.traits:
            # An ADT message may correct an earlier one, but must not hide that an earlier result names someone else.
            is_registered = survey.versions[key].sent_ms != BEFORE_ANY_ADT_MS
            if check_identity(survey.traits[key], patient, source if is_registered else "record").is_doubtful:
                continue
        if position:
            survey.other_people[number, _demographics(patient)] = position
        return key
    survey.ambiguous_numbers.add(number)
    return number, 0


def _demographics(patient: Json) -> str:
    return json.dumps([patient.get(element) for element in _IDENTITY_ELEMENTS])


def _completed(patient: Json, other_patient: Json, elements: list[str]) -> Json:
    """Fill a patient's empty elements from another message. Copied values keep that message's security labels."""
    raw = json.dumps(patient).encode()
    if (filled := completed(raw, json.dumps(other_patient).encode(), elements)) is raw:
        return patient
    return dict(json.loads(completed(filled, json.dumps(other_patient).encode(), ["meta"])))


def _snapshot(patient_key: Key, message: ParsedMessage, segment_name: str, *, is_per_time: bool) -> int:
    visit_key = identity.visit(message.segments) if _SNAPSHOTS[segment_name[:3]] else ()
    return hash(
        (
            patient_key,
            segment_name,
            message.sender,
            "" if segment_name == "PV1" else message.application,
            visit_key,
            (message.issued_ms or 0) if is_per_time else None,
        )
    )


class Trailers:
    """Checks that every batch has a trailer with the right message count, and that the last message is complete."""

    def __init__(self) -> None:
        self._open_headers: list[tuple[bytes, int]] = []
        """The unclosed headers, each with the number of messages before it."""
        self._count = 0
        self._last_message: Message | None = None
        self._faults: list[Problem] = []

    def add(self, message: Message) -> None:
        """Process the next message and its batch headers and trailers."""
        self._last_message = message
        for segment in message.batch_segments:
            name = segment[:3]
            if name == b"MSH":
                self._count += 1
            elif name in (b"FHS", b"BHS"):
                self._open_headers.append((name, self._count))
            else:
                self._end(segment, name[:1] + b"HS", message.line)

    def _end(self, trailer: bytes, header_name: bytes, line_number: int) -> None:
        while self._open_headers:
            name, start_count = self._open_headers.pop()
            if name != header_name:
                continue
            declared_count = trailer[4:].split(trailer[3:4] or b"|")[0].strip()
            if (
                name == b"BHS"
                and declared_count.isdigit()
                and int(declared_count) != self._count - start_count
            ):
                reason = (
                    f"the batch declares {int(declared_count)} messages, but has {self._count - start_count}"
                )
                self._faults.append(Problem("bundle.bad_message", "", reason, place=f"line {line_number}"))
            return

    def faults(self) -> list[Problem]:
        """Return the problems found, including missing trailers."""
        if self._open_headers:
            reason = f"{self._open_headers[-1][0].decode()} has no trailer: the file is cut off"
            self._faults.append(Problem("bundle.bad_message", "", reason, place="the end of the file"))
        return self._faults

    def truncated_index(self) -> int | None:
        """Return the index of the last message if it is truncated, or None."""
        is_cut = self._last_message is not None and (
            self._last_message.is_truncated
            or (bool(self._open_headers) and not self._last_message.is_terminated)
        )
        return self._count - 1 if is_cut else None
