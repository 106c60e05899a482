"""Parse one HL7 v2 message with its sender's profile, and split it by patient."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from typing import Final

from consilium.formats.results.flags import parse_own_flags
from consilium.ingest.readers.converted import Json
from consilium.ingest.readers.hl7v2 import charsets, confidentiality, leftovers, message_types, patients
from consilium.ingest.readers.hl7v2.framing import Message
from consilium.ingest.readers.hl7v2.profiles import NO_PROFILES, SenderProfile, SenderProfiles
from consilium.ingest.readers.hl7v2.syntax.datatypes import universal_authority
from consilium.ingest.readers.hl7v2.syntax.parser import check_size, delimiters_of, malformed, parse
from consilium.ingest.readers.hl7v2.syntax.segments import Conventions, Segment
from consilium.ingest.readers.hl7v2.syntax.times import offset_of, time_ms
from consilium.ingest.readers.unconverted import Unconverted
from consilium.ingest.validation.authorities import named_authority

PATIENTS_MAX: Final = 1_000
HEADER_COPIES_BYTES_MAX: Final = 1024**2
"""Each patient in a message gets a copy of the segments before the first PID. This limits the copies' total size."""
_CHARSET: Final = 18
_PATIENT_SEGMENTS: Final = frozenset({"OBR", "OBX", "ORC", "SPM", "RXA", "AL1", "IAM", "DG1", "PV1", "TXA"})


@dataclass(frozen=True)
class ParsedMessage:
    """A parsed message, or one patient's part of it.

    Attributes:
        is_guessed: Whether its character set was guessed.
        batch: The batch and file headers of its batch.
        is_part: Whether the message also has other patients.
    """

    segments: Sequence[Segment]
    is_guessed: bool
    profile: SenderProfile
    batch: Sequence[Segment] = ()
    is_part: bool = False

    @property
    def header(self) -> Segment:
        """The MSH segment."""
        return self.segments[0]

    @cached_property
    def kind(self) -> str:
        """The message type, such as `ADT` or `ORU`."""
        return self.header.peek(9).upper()

    @cached_property
    def event(self) -> str:
        """The trigger event, such as `A40`. HL7 v2.1 has it only in EVN-1."""
        evn = None if self.header.peek(9, 2) else self.first("EVN")
        return (self.header.peek(9, 2) if evn is None else evn.peek(1)).upper()

    @property
    def is_converted(self) -> bool:
        """Whether messages of this type are converted. Other types are only kept."""
        return self.kind in message_types.CONVERTED

    @property
    def has_diagnosis_changes(self) -> bool:
        """Whether its diagnoses are changes to the sender's list, and not the whole list."""
        return self.kind == "ADT" and self.profile.diagnosis_lists == "changes"

    @property
    def may_omit_diagnoses(self) -> bool:
        """Whether its action codes (DG1-21) suggest that it has only changes, and no profile settles that."""
        return not self.profile.diagnosis_lists and any(dg1.peek(21) for dg1 in self.all("DG1"))

    @cached_property
    def sender(self) -> str:
        """The sending facility, or else the sending application."""
        return self.header.peek(4, part=1) or self.header.peek(3, part=1)

    @cached_property
    def application(self) -> str:
        """The sending application."""
        return self.header.peek(3) or self.header.peek(3, 2)

    @cached_property
    def authority(self) -> str:
        """The URI of the default assigning authority for record numbers, or an empty string."""
        configured_authority = self.profile.assigning_authority
        return (
            universal_authority(configured_authority)
            or named_authority(configured_authority or self.sender)
            or ""
        )

    @cached_property
    def sent_ms(self) -> int | None:
        """When the sender created the message (MSH-7), if that is known."""
        return time_ms(self.header, 7)

    @cached_property
    def issued_ms(self) -> int | None:
        """When the sender recorded the event (EVN-2), or else created the message."""
        return time_ms(self.first("EVN"), 2) or self.sent_ms

    def all(self, name: str) -> list[Segment]:
        """Return the segments with this name."""
        return [segment for segment in self.segments if segment.name == name]

    def first(self, name: str) -> Segment | None:
        """Return the first segment with this name, or None."""
        return next((segment for segment in self.segments if segment.name == name), None)

    def labels(self) -> confidentiality.Labels:
        """Return the security labels that cover all of the message's clinical content."""
        return confidentiality.of_message([*self.batch, *self.segments])

    def patient(self, numbers: Sequence[Json]) -> Json:
        """Convert the message's first PID segment, which must exist, to a Patient with these identifiers."""
        resource = patients.patient(self.all("PID")[0], numbers, self.all("NK1"))
        return confidentiality.labelled(resource, confidentiality.of_demographics(self.segments))

    def by_patient(self) -> list[ParsedMessage]:
        """Split the message into one part for each patient, each with the segments that precede the first PID.

        Raises:
            Refused: `bundle.bad_message` if content precedes several patients, or `bundle.oversized`.
        """
        shared_segments: list[Segment] = []
        parts: dict[tuple[str, ...], list[Segment]] = {}
        current_part = shared_segments
        for segment in self.segments:
            if segment.name == "PID":
                current_part = parts.setdefault(
                    tuple(segment.source(field) for field in (2, 3, 4, 5, 7, 8)), []
                )
            current_part.append(segment)
        if len(parts) <= 1:
            return [self] if parts else []
        for segment in shared_segments:
            if segment.name in _PATIENT_SEGMENTS:
                raise malformed(segment.label, "the segment precedes all of the message's patients (PID)")
        # Each copy also holds a reference to each segment.
        copied_bytes = len(parts) * sum(len(segment.raw) + 8 for segment in shared_segments)
        if len(parts) > PATIENTS_MAX or copied_bytes > HEADER_COPIES_BYTES_MAX:
            reason = (
                f"the limits are {PATIENTS_MAX} patients, and {HEADER_COPIES_BYTES_MAX} bytes for their copies of "
                "the segments before the first"
            )
            raise malformed("PID", reason, "bundle.oversized")
        return [
            replace(self, segments=[*shared_segments, *patient_segments], is_part=True)
            for patient_segments in parts.values()
        ]

    def original(self, message: Message) -> bytes:
        """Return the bytes to store with the patient's records. They never include another patient's segments."""
        return b"".join(segment.raw + b"\r" for segment in self.segments) if self.is_part else message.raw

    def unconverted(self, location: str = "") -> list[Unconverted]:
        """Return the content that the conversion has not used. Call this after building the resources."""
        return list(leftovers.unconverted(self.segments, location))


def read(
    message: Message,
    encoding: str,
    segment_names: frozenset[str] | None = None,
    senders: SenderProfiles = NO_PROFILES,
) -> ParsedMessage:
    """Parse a message, or only the segments in `segment_names`.

    A file `encoding` other than UTF-8 overrides the message's character set.

    Raises:
        Refused: `bundle.bad_message`, `bundle.not_utf8` or `bundle.oversized`, with the segment and field.
    """
    delimiters = delimiters_of(message.segments[0])
    check_size(message.segments, delimiters)
    (header,) = parse(message.segments[:1], Conventions(delimiters, "utf-8"))
    if not (header.peek(9)[:3].isalnum() and len(header.peek(9)) >= 3 and header.peek(9)[0].isalpha()):
        raise malformed("MSH-9", "it has no message type: the message may be cut off")
    profile = senders.select(*([header.peek(field, component) for component in (1, 2)] for field in (3, 4)))
    if profile.processing_id and header.peek(11).upper() not in (profile.processing_id, ""):
        raise malformed(
            "MSH-11", f"the sender's profile accepts only the processing ID {profile.processing_id}"
        )
    declared_charsets = [header.peek(_CHARSET, 1, repetition) for repetition in header.repetitions(_CHARSET)]
    codec, is_guessed = (
        charsets.codec_of(
            message.segments, next(filter(None, reversed(declared_charsets)), ""), profile.charset
        )
        if encoding == "utf-8"
        else ("utf-8", False)
    )
    offset = offset_of(header.peek(7, part=1))
    zone = profile.time_zone or offset or profile.institution_zone
    conventions = Conventions(
        delimiters, codec, zone, offset, len(message.raw), parse_own_flags(profile.flags)
    )
    selected_segments = [
        segment
        for segment in message.segments
        if segment_names is None or segment[:3].decode("ascii", "replace") in segment_names
    ]
    batch = [Segment(batch_header, 1, conventions) for batch_header in message.headers]
    return ParsedMessage(parse(selected_segments, conventions), is_guessed, profile, batch)
