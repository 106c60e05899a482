"""Parse one HL7 v2 message and convert it to FHIR resources."""

from __future__ import annotations

import re
import uuid
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from consilium.ingest.readers.converted import Json, labelled, resource, resource_urn
from consilium.ingest.readers.hl7v2 import charsets, clinical, identity
from consilium.ingest.readers.hl7v2.fields import (
    Segment,
    named_authority,
    parsed,
    universal_authority,
    zone_of,
)
from consilium.ingest.readers.hl7v2.framing import Message
from consilium.ingest.readers.hl7v2.identity import ResourceKey
from consilium.ingest.readers.hl7v2.profiles import NO_PROFILES, SenderProfile, SenderProfiles
from consilium.ingest.readers.reader import Resource
from consilium.ledger.errors import Refused

_HEADER_BYTES_MIN: Final = 8
_OF_PATIENT: Final = frozenset({"AllergyIntolerance", "Immunization"})
"""The types that reference the patient in `patient` instead of `subject`."""
_CONFIDENTIAL: Final = {"DG1": 18, "PD1": 12}
"""The field in each segment in which Y marks it as confidential."""
_DOCUMENT_SECRECY: Final = 18
_CHARSET: Final = 18
SNAPSHOTS: Final[Mapping[str, bool]] = {"AL1": False, "DG1": True, "PV1": True}
"""The segments that ADT messages repeat as snapshots, and whether each is per visit."""


@dataclass(frozen=True, slots=True)
class ParsedMessage:
    """A parsed message. `is_guessed` means that its character set was guessed."""

    segments: Sequence[Segment]
    is_guessed: bool
    profile: SenderProfile

    @property
    def kind(self) -> str:
        """The message type, such as `ADT` or `ORU`."""
        return self.segments[0].text(9).upper()

    @property
    def event(self) -> str:
        """The trigger event, such as `A40`."""
        return self.segments[0].text(9, 2).upper()

    @property
    def sender(self) -> str:
        """The sending facility, or else the sending application."""
        return self.segments[0].text(4) or self.segments[0].text(3)

    @property
    def application(self) -> str:
        """The sending application."""
        return self.segments[0].text(3) or self.segments[0].text(3, 2)

    @property
    def authority(self) -> str:
        """The URI of the issuer of the record numbers that name none, or an empty string."""
        named = self.profile.assigning_authority
        return universal_authority(named) or named_authority(named or self.sender) or ""

    @property
    def zone(self) -> str:
        """The sender's UTC offset, from MSH-7."""
        return zone_of(self.segments[0].text(7))

    def all(self, name: str) -> list[Segment]:
        """Return the segments with this name."""
        return [one for one in self.segments if one.name == name]

    def visit(self) -> str:
        """Return the visit number, or an empty string."""
        found = self.all("PV1")
        return found[0].text(19) if found else ""

    def confidentiality(self) -> str:
        """Return the strictest confidentiality code in the message (`R` or `V`), or an empty string."""
        said = {one.text(_DOCUMENT_SECRECY).upper() for one in self.all("TXA")} & {"R", "V"}
        for name, field in _CONFIDENTIAL.items():
            if any(one.text(field).upper() == "Y" for one in self.all(name)):
                said.add("R")
        return max(said, default="")


def read(
    message: Message,
    encoding: str,
    wanted: frozenset[str] | None = None,
    senders: SenderProfiles = NO_PROFILES,
) -> ParsedMessage:
    """Parse a message, or only its `wanted` segments. A file `encoding` other than UTF-8 overrides MSH-18.

    Raises:
        Refused: `bundle.bad_message` or `bundle.not_utf8`.
    """
    header = message.segments[0]
    if len(header) < _HEADER_BYTES_MIN or header[3:4] not in header[4:]:
        raise Refused("bundle.bad_message", "the message header (MSH) is incomplete: it may be cut off")
    fields = header.split(header[3:4])
    if len(fields) < 9 or not re.match(rb"[A-Za-z]{3}", fields[8]):
        raise Refused("bundle.bad_message", "MSH-9 has no message type: the message may be cut off")
    sets = fields[_CHARSET - 1].decode("ascii", "replace") if len(fields) >= _CHARSET else ""
    charset = next((one for one in reversed(sets.split(chr(header[5]))) if one.strip()), "")
    charset = charset if encoding == "utf-8" else ""
    kept = [one for one in message.segments if wanted is None or one[:3].decode("ascii", "replace") in wanted]
    profile = senders.select(
        *(one.decode("utf-8", "replace").split(chr(header[4]))[:2] for one in fields[2:4])
    )
    text, is_guessed = charsets.decoded(b"\r".join(kept), charset)
    return ParsedMessage(parsed(text), is_guessed, profile)


Naming = Callable[[Json, ResourceKey], tuple[Json, str]]
"""Assigns a resource its reference, given its key."""


class ResourceBuilder:
    """Converts one message to resources that reference `patient`.

    Names derive from `place` unless `naming` is given.
    """

    def __init__(
        self, message: ParsedMessage, patient: str, base: uuid.UUID, place: str, naming: Naming | None = None
    ) -> None:
        self._message = message
        self._patient = patient
        self._base = base
        self._place = place
        self._naming = naming or self._by_place
        self._secrecy = message.confidentiality()
        self._stay = identity.visit(list(message.segments))
        self._count = 0

    def made(self, stands: Callable[[str], bool]) -> Iterator[Resource]:
        """Yield all resources except the Patient.

        `stands` returns whether this is the latest snapshot of a segment type.
        """
        zone, event = self._message.zone, self._message.event
        if self._message.kind == "MDM":
            yield from self._document(zone)
            return
        if self._message.kind == "ADT":
            if stands("PV1"):
                visit = ResourceKey(self._stay)
                yield from self._each("PV1", lambda one: (clinical.visit(one, event, zone), visit))
            if stands("DG1"):
                yield from self._each("DG1", lambda one: (clinical.diagnosis(one, zone), self._listed(one)))
            if stands("AL1"):
                yield from self._each("AL1", lambda one: (clinical.allergy(one), self._listed(one)))
        yield from self._vaccinations(zone)
        yield from self._results(zone)

    def _listed(self, one: Segment) -> ResourceKey:
        return identity.in_a_list(one, self._stay)

    def _each(
        self, name: str, make: Callable[[Segment], tuple[Json | None, ResourceKey]]
    ) -> Iterator[Resource]:
        for one in self._message.all(name):
            value, about = make(one)
            if value is not None:
                yield self._resource(value, about)

    def _document(self, zone: str) -> Iterator[Resource]:
        for txa in self._message.all("TXA")[:1]:
            value = clinical.document(txa, self._message.all("OBX"), zone)
            if value is not None:
                topic = identity.document(txa.text(12), self._message.segments[0])
                yield self._resource(value, ResourceKey(topic))

    def _vaccinations(self, zone: str) -> Iterator[Resource]:
        common: Segment | None = None
        for one in self._message.segments:
            if one.name == "ORC":
                common = one
            elif one.name == "RXA":
                value = clinical.vaccination(one, zone)
                if value is not None:
                    yield self._resource(value, identity.vaccination(one, common))

    def _results(self, zone: str) -> Iterator[Resource]:
        """Yield the observations with their notes, and a report for each order."""
        common: Segment | None = None
        order: Segment | None = None
        waiting: list[tuple[Segment, list[Segment]]] = []
        for one in self._message.segments:
            if one.name in ("OBR", "ORC", "RXA"):
                yield from self._group(common, order, waiting, zone)
                order, waiting = one if one.name == "OBR" else None, []
                common = one if one.name == "ORC" else common
            elif one.name == "OBX":
                waiting.append((one, []))
            elif one.name == "NTE" and waiting:
                waiting[-1][1].append(one)
        yield from self._group(common, order, waiting, zone)

    def _group(
        self,
        common: Segment | None,
        order: Segment | None,
        results: Sequence[tuple[Segment, list[Segment]]],
        zone: str,
    ) -> Iterator[Resource]:
        taken = None if order is None else clinical.collection_time(order, zone)
        is_of_visit = order is None and common is None and self._message.kind == "ADT"
        topic = (
            ("measured", *self._stay)
            if is_of_visit
            else identity.order(self._message.segments[0], common, order)
        )
        made = []
        for obx, notes in results:
            value = clinical.observation(obx, notes, taken, zone)
            if value is not None:
                made.append(self._resource(value, identity.result(obx, topic)))
        yield from made
        if order is not None and made:
            value = clinical.report(order, [str(one.full_url) for one in made], zone)
            if value is not None:
                yield self._resource(value, ResourceKey(topic))

    def _resource(self, value: Json, about: ResourceKey) -> Resource:
        whose = "patient" if value["resourceType"] in _OF_PATIENT else "subject"
        value = labelled({**value, whose: {"reference": self._patient}}, self._secrecy)
        value, name = self._naming(value, about)
        return resource(value, self._place, name)

    def _by_place(self, value: Json, about: ResourceKey) -> tuple[Json, str]:
        self._count += 1
        return value, resource_urn(self._base, self._place, self._count)
