"""Work out which records an HL7 v2 message creates, updates or retracts.

Records are built as in `records import`. A corrected result keeps its reference and becomes a new version. A
retraction also withdraws every earlier original message that contains the item, so that a wrong allergy does not
survive there. The original of a message that marks an item as entered in error is not stored either.
"""

from __future__ import annotations

import json
import secrets
import uuid
from collections.abc import Mapping, Set
from dataclasses import dataclass, field
from typing import Any, Final

from consilium.gateway.mllp import retractions as over
from consilium.gateway.mllp.message_store import ActiveRecordStore, TopicRecord
from consilium.gateway.mllp.record_ids import ORIGINAL, RecordIds, with_reference_id
from consilium.ingest.queue.api import Change
from consilium.ingest.readers.converted import Json, valid_resources
from consilium.ingest.readers.hl7v2 import patients
from consilium.ingest.readers.hl7v2.builder import ResourceBuilder
from consilium.ingest.readers.hl7v2.framing import Message
from consilium.ingest.readers.hl7v2.identity import KeyParts, ResourceKey
from consilium.ingest.readers.hl7v2.merge_assertions import EVENTS, claims
from consilium.ingest.readers.hl7v2.messages import ParsedMessage, read
from consilium.ingest.readers.hl7v2.profiles import NO_PROFILES, SenderProfiles
from consilium.ingest.readers.hl7v2.reader import MEDIA_TYPE
from consilium.ingest.readers.original import original_document
from consilium.ingest.readers.reader import MergeAssertion, Resource
from consilium.ingest.validation.demographics import (
    SALT_BYTES,
    Traits,
    agree,
    differences,
    joined,
    read_traits,
)
from consilium.ingest.validation.patient_identifiers import is_placeholder_number
from consilium.ingest.validation.problems import Problem, refuse
from consilium.ledger.errors import Refused

DIFFERENCES_MAX: Final = 1
"""The number of demographic fields that may differ between messages with one medical record number, as in an import.
"""
_IN_ERROR: Final = "entered-in-error"
_AGAIN: Final = "again"
_OBSERVATION, _REPORT = "Observation/", "DiagnosticReport/"
_NO_BASE: Final = uuid.UUID(int=0)


@dataclass(slots=True)
class MessageEffects:
    """The effects of one message.

    `patient` is submitted with `changes` if `is_told` is set: for an ADT message, which is authoritative for
    demographics, or if the demographics conflict and the ingestion pipeline must decide. `said` lists the records
    that become active, and `over` lists those that are retracted.
    """

    patient: Change
    is_told: bool
    traits: Traits | None
    """The patient's updated demographics, if the message adds to them."""
    changes: list[Change] = field(default_factory=list)
    said: list[TopicRecord] = field(default_factory=list)
    over: list[str] = field(default_factory=list)
    claims: list[MergeAssertion] = field(default_factory=list)


class MessageConverter:
    """Converts one institution's messages to record changes. Methods block on disk I/O."""

    def __init__(
        self, names: RecordIds, standing: ActiveRecordStore, senders: SenderProfiles = NO_PROFILES
    ) -> None:
        self._senders = senders
        self._names = names
        self._standing = standing

    def of(self, message: Message, now_ms: int, account: bytes | None = None) -> MessageEffects:
        """Return the effects of a message. If a reviewer has chosen an `account`, its PID segment is ignored.

        Raises Refused `bundle.*`, `mllp.nobodys`, `database.*`.
        """
        found = read(message, "utf-8", senders=self._senders)
        persons = found.all("PID")
        if not persons or (len(persons) > 1 and found.event not in EVENTS):
            code = "bundle.several_patients" if persons else "bundle.no_patient"
            raise refuse([Problem(code, "PID", f"the message has {len(persons)} patients")])
        if account is not None:
            changed = MessageEffects(Change(f"Patient/{account.hex()}", None), is_told=False, traits=None)
            _Message(found, changed.patient.reference, self._names, self._standing, now_ms).read(
                message, changed
            )
            return changed
        numbers = patients.numbers(persons[0], found.authority)
        key = patients.key(numbers)
        if key is None:
            raise Refused("mllp.nobodys")
        name = self._names.name("Patient", *key)
        told = found.patient(numbers)
        if is_placeholder_number(key[1]) and not self._is_described(name, told):
            raise Refused("mllp.nobodys")
        traits, is_same = self._described(name, told)
        changed = MessageEffects(
            Change(name, json.dumps(with_reference_id(told, name, now_ms)).encode()),
            len(persons) == 1 and (not is_same or (found.kind == "ADT" and found.event not in EVENTS)),
            traits,
            claims=list(claims(found, "")),
        )
        if len(persons) == 1:
            _Message(found, name, self._names, self._standing, now_ms).read(message, changed)
        return changed

    def _is_described(self, name: str, patient: Mapping[str, Any]) -> bool:
        """Return whether name and birth date identify a patient whose number is a placeholder, such as 9999."""
        known = self._standing.person(name)
        told = read_traits(patient, secrets.token_bytes(SALT_BYTES) if known is None else known.salt)
        return agree(told if known is None else known, told)

    def _described(self, name: str, patient: Mapping[str, Any]) -> tuple[Traits | None, bool]:
        """Return the merged demographics (None if unchanged), and whether they match the known patient."""
        known = self._standing.person(name)
        told = read_traits(patient, secrets.token_bytes(SALT_BYTES) if known is None else known.salt)
        if known is None:
            return told, False
        both = joined(known, told)
        return None if both == known else both, len(differences(known, told)) <= DIFFERENCES_MAX


class _Message:
    """Converts one message about one patient."""

    def __init__(
        self, found: ParsedMessage, patient: str, names: RecordIds, standing: ActiveRecordStore, now_ms: int
    ) -> None:
        self._found = found
        self._patient = patient
        self._names = names
        self._standing = standing
        self._now_ms = now_ms
        self._about: dict[str, ResourceKey] = {}

    def read(self, message: Message, changed: MessageEffects) -> None:
        """Add the message's new and retracted records to `changed`."""
        maker = ResourceBuilder(self._found, self._patient, _NO_BASE, "", self._name)
        made = {str(one.full_url): one for one in valid_resources(maker.made(lambda segments: True), [])}
        wrong = {name for name, one in made.items() if one.value.get("status") == _IN_ERROR}
        ended, deleted = over.retracted_topics(self._found), over.deleted_diagnoses(self._found)
        topics = over.lists(self._found) | {self._about[name].topic: self._about[name] for name in made}
        stands = {
            name
            for name in made.keys() - wrong
            if self._about[name].topic not in ended and self._about[name] not in deleted
        }
        before = {words: self._standing.of(self._topic(words)) for words in {**topics, **ended}}
        gone = dict.fromkeys(wrong, True)
        for words, known in before.items():
            outdated = self._outdated(known, stands, wrong, words in topics and topics[words].is_list)
            if words in ended:
                outdated = known
            is_wrong = ended.get(words, False) or any(self._about[name].topic == words for name in wrong)
            if outdated or is_wrong:
                outdated |= {one for one in known if one.startswith(ORIGINAL)}
            gone |= dict.fromkeys(outdated, is_wrong)
        for name in sorted(stands):
            raw = self._whole(name, made[name], before, gone)
            if raw is None:
                gone[name] = True
                stands.discard(name)
                continue
            changed.changes.append(Change(name, raw))
            changed.said.append(TopicRecord(self._topic(self._about[name].topic), name))
        if not (wrong or any(ended.values())):
            original = self._original(message, stands, topics.keys() | ended.keys())
            changed.changes.append(original)
            changed.said += [TopicRecord(self._topic(words), original.reference) for words in topics]
            gone.pop(original.reference, None)
        changed.over += sorted(gone)
        for name, is_wrong in sorted(gone.items()):
            changed.changes.append(Change(name, None, is_wrong))

    def _name(self, value: Json, about: ResourceKey) -> tuple[Json, str]:
        """Derive a resource's reference from its subject, with a suffix if it repeats or was retracted before."""
        kind = str(value["resourceType"])
        said = [self._patient, self._found.sender, *about.topic, "", *about.name]
        while (name := self._names.name(kind, *said)) in self._about or self._standing.is_spent(name):
            said.append(_AGAIN)
        self._about[name] = about
        return with_reference_id(value, name, self._now_ms), name

    def _topic(self, words: KeyParts) -> bytes:
        return self._names.topic(self._patient, self._found.sender, *words)

    def _outdated(self, known: Set[str], stands: Set[str], wrong: Set[str], is_list: bool) -> set[str]:
        """Return the active records of a topic that this message supersedes."""
        if not is_list:
            return {*known} & wrong
        return {one for one in known if one not in stands and not one.startswith(ORIGINAL)}

    def _whole(
        self, name: str, one: Resource, before: Mapping[KeyParts, Set[str]], gone: Mapping[str, bool]
    ) -> bytes | None:
        """Return a record's bytes. A report lists all active results of its order, or is None if there are none.

        Laboratories send each result when it is ready, so earlier results are merged in.
        """
        if not name.startswith(_REPORT):
            return one.raw
        known = before[self._about[name].topic]
        told = [said["reference"] for said in one.value.get("result", ())]
        earlier = sorted(known - {*told})
        results = [
            other for other in (*earlier, *told) if other.startswith(_OBSERVATION) and other not in gone
        ]
        value = json.loads(one.raw) | {"result": [{"reference": other} for other in results]}
        return json.dumps(value).encode() if results else None

    def _original(self, message: Message, stands: Set[str], topics: Set[KeyParts]) -> Change:
        """Return the record that stores the original message.

        It replaces an earlier original about the same records.
        """
        about = sorted(stands) or sorted("\n".join(words) for words in topics)
        while self._standing.is_spent(name := self._names.original(self._patient, self._found.kind, *about)):
            about.append(_AGAIN)
        original = original_document(message.raw, MEDIA_TYPE, "", self._patient, sorted(stands))
        if isinstance(original, Problem):
            raise refuse([original])
        return Change(
            name, json.dumps(with_reference_id(json.loads(original.raw), name, self._now_ms)).encode()
        )
