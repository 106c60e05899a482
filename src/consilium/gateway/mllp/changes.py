"""Work out which records an HL7 v2 message creates, updates or retracts.

Records are built as in `records import`, and the ingestion pipeline orders them by their sender's times. A corrected
result keeps its reference and becomes a new version. A retraction also withdraws every earlier original message that
contains the item, so that a wrong allergy does not survive there. The original of a message that marks an item as
entered in error is not stored either.
"""

from __future__ import annotations

import json
import secrets
import uuid
from collections.abc import Set
from dataclasses import dataclass, field, replace
from operator import attrgetter
from typing import Final

from consilium.gateway.mllp.message_store import ActiveRecordStore, TopicRecord
from consilium.gateway.mllp.record_ids import ORIGINAL, RecordIds, with_reference_id
from consilium.ingest.matching.fingerprints import Stage, stage_of
from consilium.ingest.queue.api import Change
from consilium.ingest.readers.converted import Json
from consilium.ingest.readers.hl7v2 import patients, retractions, versions
from consilium.ingest.readers.hl7v2.builder import ResourceBuilder
from consilium.ingest.readers.hl7v2.identity import KeyParts, ResourceKey
from consilium.ingest.readers.hl7v2.merge_assertions import EVENTS
from consilium.ingest.readers.hl7v2.messages import ParsedMessage
from consilium.ingest.readers.hl7v2.reader import MEDIA_TYPE
from consilium.ingest.readers.original import original_document
from consilium.ingest.readers.reader import Resource
from consilium.ingest.validation.authorities import former_authority
from consilium.ingest.validation.demographics import (
    SALT_BYTES,
    Traits,
    agree,
    differences,
    is_another_name,
    joined,
    read_traits,
)
from consilium.ingest.validation.patient_identifiers import is_placeholder_number
from consilium.ingest.validation.problems import Problem, refuse
from consilium.ingest.validation.source_versions import SourceVersion
from consilium.ledger.errors import Refused

DIFFERENCES_MAX: Final = 1
"""The number of demographic fields that may differ between messages with one medical record number, as in an import.
"""
_AGAIN: Final = "again"
_SHARED_LISTS: Final = ("allergies", "diagnoses")
"""The topics in which release ef180154 mixed the entries of all applications, which `_continued_lists` handles."""
_NO_BASE: Final = uuid.UUID(int=0)


@dataclass(slots=True)
class MessageEffects:
    """The effects of one message on one patient.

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
    conflict: Refused | None = None
    """Why the message may be about another person than its record number says. It must then be held."""


class MessageConverter:
    """Converts one institution's messages to record changes. Methods block on disk I/O."""

    def __init__(self, names: RecordIds, standing: ActiveRecordStore) -> None:
        self._names = names
        self._standing = standing

    def of(
        self, found: ParsedMessage, raw: bytes, now_ms: int, account: bytes | None = None
    ) -> MessageEffects:
        """Return the effects of one patient's part of a message, whose original is `raw`.

        If a reviewer has chosen an `account`, the PID segment is ignored.

        Raises:
            Refused: `bundle.*`, `mllp.nobodys` or `database.*`.
        """
        if account is None:
            changed = self._patient(found, now_ms)
        else:
            changed = MessageEffects(Change(f"Patient/{account.hex()}", None), is_told=False, traits=None)
        _Message(found, changed.patient.reference, self._names, self._standing, now_ms).read(raw, changed)
        return changed

    def _patient(self, found: ParsedMessage, now_ms: int) -> MessageEffects:
        numbers = patients.numbers(found.all("PID")[0], found.authority)
        key = patients.key(numbers)
        if key is None:
            raise Refused("mllp.nobodys")
        patient = found.patient(numbers)
        name = self._patient_reference(*key, patient)
        known = self._standing.person(name)
        told = read_traits(patient, secrets.token_bytes(SALT_BYTES) if known is None else known.salt)
        # Only the name and the birth date identify a patient whose number is a placeholder, such as 9999.
        if is_placeholder_number(key[1]) and not agree(known or told, told):
            raise Refused("mllp.nobodys")
        raw = json.dumps(with_reference_id(patient, name, now_ms)).encode()
        change = Change(name, raw, version=versions.patient_version(found, key))
        if known is None:
            return MessageEffects(change, is_told=True, traits=told)
        is_authoritative, both = found.kind == "ADT" and found.event not in EVENTS, joined(known, told)
        is_doubtful = len(differences(known, told)) > DIFFERENCES_MAX
        changed = MessageEffects(change, is_authoritative or is_doubtful, None if both == known else both)
        if is_another_name(known, told, by_given_name=not is_authoritative):
            reason = "Patient.name differs from the name in earlier messages with this record number"
            changed.conflict = Refused("bundle.person_differs", reason)
        return changed

    def _patient_reference(self, system: str, number: str, patient: Json) -> str:
        """Return a patient's reference. If release ef180154 knew the same person, they keep their earlier one."""
        name, former = (
            self._names.name("Patient", one, number) for one in (system, former_authority(system))
        )
        if former == name or self._standing.person(name) is not None:
            return name
        known = self._standing.person(former)
        if known is None or len(differences(known, read_traits(patient, known.salt))) > DIFFERENCES_MAX:
            return name
        return former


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

    def read(self, raw: bytes, changed: MessageEffects) -> None:
        """Add the message's new and retracted records to `changed`."""
        maker = ResourceBuilder(self._found, self._patient, _NO_BASE, "", self._name)
        made = {str(one.full_url): one for one in maker.made(lambda segments: True)}
        stated = {name: self._version(name, one) for name, one in made.items()}
        ended, deleted = retractions.retracted_topics(self._found), retractions.deleted_diagnoses(self._found)
        wrong = {name for name, one in made.items() if stage_of(one.value) is Stage.RETRACTED}
        removed = {name for name in made if self._about[name] in deleted or self._about[name].topic in ended}
        stands = made.keys() - wrong - removed
        # If any of a topic's keys says that the message carries the whole topic, that key is the last one.
        keys = sorted(
            (*self._about.values(), *retractions.lists(self._found).values()), key=attrgetter("is_list")
        )
        topics = {one.topic: one for one in keys}
        gone = {name: Change(name, None, name in wrong, version=stated[name]) for name in wrong | removed}
        kept = stands | wrong | {one.former for one in stated.values()}
        for words in {**topics, **ended}:
            key = topics.get(words, ResourceKey(words))
            is_wrong = ended.get(words, False) or any(self._about[name].topic == words for name in wrong)
            version = versions.resource_version(self._found, "", key)._replace(key="", group="", replaces=())
            outdated = self._outdated(key, kept, is_ended=words in ended, is_wrong=is_wrong)
            gone |= {name: Change(name, None, is_wrong, version=version) for name in outdated}
        for key, earlier in self._continued_lists(kept).items():
            version = versions.resource_version(self._found, "", key)._replace(key="", group="", replaces=())
            gone |= {name: Change(name, None, version=version) for name in earlier - kept}
            changed.over += sorted(earlier & kept)
        for name in sorted(stands):
            changed.changes.append(
                Change(name, made[name].raw, version=stated[name], checked=made[name].checked)
            )
            changed.said.append(TopicRecord(self._topic(self._about[name].topic), name))
        version = versions.message_version(self._found)
        if not (wrong or any(ended.values())):
            original = self._original(raw, stands, topics.keys() | ended.keys(), version)
            changed.changes.append(original)
            changed.said += [TopicRecord(self._topic(words), original.reference) for words in topics]
            gone.pop(original.reference, None)
        elif version.replaces or version.statuses:
            changed.changes.append(Change("", None, version=version, patient=self._patient))
        changed.over += sorted(gone)
        changed.changes += [replace(gone[name], patient=self._patient) for name in sorted(gone)]

    def _name(self, value: Json, about: ResourceKey) -> tuple[Json, str]:
        name = self._reference(str(value["resourceType"]), about)
        self._about[name] = about
        return with_reference_id(value, name, self._now_ms), name

    def _reference(self, kind: str, about: ResourceKey) -> str:
        """Derive a resource's reference from its key, with a suffix if it was retracted before."""
        said = [self._patient, self._found.sender, *about.topic, "", *about.name]
        while self._standing.is_spent(name := self._names.name(kind, *said)):
            said.append(_AGAIN)
        return name

    def _version(self, name: str, one: Resource) -> SourceVersion:
        """Return a resource's version, with the reference that an earlier release gave to it."""
        version, former = one.version or SourceVersion(), self._about[name].former
        return (
            version
            if former is None
            else version._replace(former=self._reference(name.partition("/")[0], former))
        )

    def _continued_lists(self, kept: Set[str]) -> dict[ResourceKey, set[str]]:
        """Return the entries of each list of release ef180154 that this message repeats in part.

        That release did not note which application sent a list. The first one to repeat an entry takes the list over.
        """
        lists = {
            key.former.topic: key
            for key in self._about.values()
            if key.former is not None and key.is_list and key.topic[0] in _SHARED_LISTS
        }
        found = {key: self._standing.of(self._topic(topic)) for topic, key in lists.items()}
        return {
            key: {one for one in members if not one.startswith(ORIGINAL)}
            for key, members in found.items()
            if not members.isdisjoint(kept)
        }

    def _former_members(self, key: ResourceKey) -> set[str]:
        """Return the active records that an earlier release stored for a report, under its topic of that time."""
        if key.former is None or key.former.topic == key.topic or key.topic[0] in _SHARED_LISTS:
            return set()
        return self._standing.of(self._topic(key.former.topic))

    def _topic(self, words: KeyParts) -> bytes:
        return self._names.topic(self._patient, self._found.sender, *words)

    def _outdated(self, key: ResourceKey, kept: Set[str], *, is_ended: bool, is_wrong: bool) -> set[str]:
        """Return the active records of a topic that this message withdraws, with the originals that contain them."""
        known = self._standing.of(self._topic(key.topic)) | self._former_members(key)
        originals = {one for one in known if one.startswith(ORIGINAL)}
        outdated = known - originals - kept if is_ended or key.is_list else set()
        return outdated | originals if outdated or is_ended or is_wrong else set()

    def _original(
        self, raw: bytes, stands: Set[str], topics: Set[KeyParts], version: SourceVersion
    ) -> Change:
        """Return the record that stores the original message.

        It replaces an earlier original about the same records.
        """
        about = sorted(stands) or sorted("\n".join(words) for words in topics)
        about += [f"{one.group} {one.status}" for one in version.statuses]
        while self._standing.is_spent(name := self._names.original(self._patient, self._found.kind, *about)):
            about.append(_AGAIN)
        original = original_document(raw, MEDIA_TYPE, "", self._patient, sorted(stands))
        if isinstance(original, Problem):
            raise refuse([original])
        value = with_reference_id(json.loads(original.raw), name, self._now_ms)
        return Change(name, json.dumps(value).encode(), version=version._replace(key=name))
