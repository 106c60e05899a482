"""One message: its header, its segments, and what is made of them."""

from __future__ import annotations

import re
import uuid
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from consilium.ingest.readers.converted import Json, labelled, named, resource
from consilium.ingest.readers.hl7v2 import charsets, clinical, identity
from consilium.ingest.readers.hl7v2.fields import Segment, parsed, zone_of
from consilium.ingest.readers.hl7v2.framing import Message
from consilium.ingest.readers.hl7v2.identity import About
from consilium.ingest.readers.reader import Resource
from consilium.ledger.errors import Refused

_HEADER_BYTES_MIN: Final = 8
_OF_PATIENT: Final = frozenset({"AllergyIntolerance", "Immunization"})
"""These say `patient`, where others say `subject`."""
_CONFIDENTIAL: Final = {"DG1": 18, "PD1": 12}
"""Where segments say that they are confidential: Y."""
_DOCUMENT_SECRECY: Final = 18
_CHARSET: Final = 18
SNAPSHOTS: Final[Mapping[str, bool]] = {"AL1": False, "DG1": True, "PV1": True}
"""What an ADT message repeats as it stands, whatever happened; and whether it does so for each visit."""


@dataclass(frozen=True, slots=True)
class Read:
    """A message whose fields can be asked. `is_guessed` says that nothing names its character set."""

    segments: Sequence[Segment]
    is_guessed: bool

    @property
    def kind(self) -> str:
        """`ADT`, `ORU`."""
        return self.segments[0].text(9).upper()

    @property
    def event(self) -> str:
        """`A40`."""
        return self.segments[0].text(9, 2).upper()

    @property
    def sender(self) -> str:
        """The sending facility, else the application."""
        return self.segments[0].text(4) or self.segments[0].text(3)

    @property
    def zone(self) -> str:
        """The sender's time zone."""
        return zone_of(self.segments[0].text(7))

    def all(self, name: str) -> list[Segment]:
        """The segments of a name."""
        return [one for one in self.segments if one.name == name]

    def visit(self) -> str:
        """The number of the visit that it is about; empty without one."""
        found = self.all("PV1")
        return found[0].text(19) if found else ""

    def confidentiality(self) -> str:
        """`R` or `V` where a part of the message says so."""
        said = {one.text(_DOCUMENT_SECRECY).upper() for one in self.all("TXA")} & {"R", "V"}
        for name, field in _CONFIDENTIAL.items():
            if any(one.text(field).upper() == "Y" for one in self.all(name)):
                said.add("R")
        return max(said, default="")


def read(message: Message, encoding: str, wanted: frozenset[str] | None = None) -> Read:
    """Take a message apart, or those segments of it that are wanted. `encoding` is what the file turned out to be in:
    if that is not UTF-8 or may be anything, it counts, and not what the message says. Raises Refused
    `bundle.bad_message`, `bundle.not_utf8`."""
    header = message.segments[0]
    if len(header) < _HEADER_BYTES_MIN or header[3:4] not in header[4:]:
        raise Refused("bundle.bad_message", "the message has no whole header (MSH): it may be cut off")
    fields = header.split(header[3:4])
    if len(fields) < 9 or not re.match(rb"[A-Za-z]{3}", fields[8]):
        raise Refused("bundle.bad_message", "MSH-9 does not say what the message is: it may be cut off")
    sets = fields[_CHARSET - 1].decode("ascii", "replace") if len(fields) >= _CHARSET else ""
    charset = next((one for one in reversed(sets.split(chr(header[5]))) if one.strip()), "")
    charset = charset if encoding == "utf-8" else ""
    kept = [one for one in message.segments if wanted is None or one[:3].decode("ascii", "replace") in wanted]
    text, is_guessed = charsets.decoded(b"\r".join(kept), charset)
    return Read(parsed(text), is_guessed)


Naming = Callable[[Json, About], tuple[Json, str]]
"""Gives a resource its name, by what it is about."""


class Maker:
    """Makes the resources of one message, about the patient of that name. Their names are those of the file's parts,
    unless there is a `naming`."""

    def __init__(
        self, message: Read, patient: str, base: uuid.UUID, place: str, naming: Naming | None = None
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
        """All resources but the patient. `stands` says whether what an ADT message says of these segments is the last
        word on them."""
        zone, event = self._message.zone, self._message.event
        if self._message.kind == "MDM":
            yield from self._document(zone)
            return
        if self._message.kind == "ADT":
            if stands("PV1"):
                visit = About(self._stay)
                yield from self._each("PV1", lambda one: (clinical.visit(one, event, zone), visit))
            if stands("DG1"):
                yield from self._each("DG1", lambda one: (clinical.diagnosis(one, zone), self._listed(one)))
            if stands("AL1"):
                yield from self._each("AL1", lambda one: (clinical.allergy(one), self._listed(one)))
        yield from self._vaccinations(zone)
        yield from self._results(zone)

    def _listed(self, one: Segment) -> About:
        return identity.in_a_list(one, self._stay)

    def _each(self, name: str, make: Callable[[Segment], tuple[Json | None, About]]) -> Iterator[Resource]:
        for one in self._message.all(name):
            value, about = make(one)
            if value is not None:
                yield self._resource(value, about)

    def _document(self, zone: str) -> Iterator[Resource]:
        for txa in self._message.all("TXA")[:1]:
            value = clinical.document(txa, self._message.all("OBX"), zone)
            if value is not None:
                topic = identity.document(txa.text(12), self._message.segments[0])
                yield self._resource(value, About(topic))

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
        """Results, each group with its report, and comments with what they are about."""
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
        taken = None if order is None else clinical.taken(order, zone)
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
                yield self._resource(value, About(topic))

    def _resource(self, value: Json, about: About) -> Resource:
        whose = "patient" if value["resourceType"] in _OF_PATIENT else "subject"
        value = labelled({**value, whose: {"reference": self._patient}}, self._secrecy)
        value, name = self._naming(value, about)
        return resource(value, self._place, name)

    def _by_place(self, value: Json, about: About) -> tuple[Json, str]:
        self._count += 1
        return value, named(self._base, self._place, self._count)
