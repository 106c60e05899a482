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
from collections.abc import Callable, Set
from dataclasses import dataclass, field, replace
from operator import attrgetter
from typing import Final

from consilium.formats.person_matching.check import DIFFERENCES_MAX, check_identity
from consilium.formats.person_matching.traits import SALT_BYTES, Traits, joined, read_traits
from consilium.formats.us_core.profiles import completed
from consilium.gateway.protocols.mllp.message_store import ActiveRecordStore, TopicRecord
from consilium.gateway.protocols.mllp.record_ids import ORIGINAL, RecordIds, with_reference_id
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
from consilium.ingest.validation.patient_identifiers import is_placeholder_number
from consilium.ingest.validation.problems import Problem, refuse
from consilium.ingest.validation.source_versions import SourceVersion
from consilium.ingest.validation.statements import statement_of
from consilium.ledger.errors import Refused

_AGAIN: Final = "again"
_SHARED_LISTS: Final = ("allergies", "diagnoses")
"""The lists for which release ef180154 stored the entries of all sending applications together. `_continued_lists`
handles the diagnoses, and no list withdraws another's allergies.
"""
_NO_BASE: Final = uuid.UUID(int=0)


@dataclass(slots=True)
class MessageEffects:
    """The effects of one message on one patient.

    `patient` is submitted with `changes` if `submits_patient` is set: for an ADT message, which is authoritative for
    demographics, or if they are new under this record number, so that the ingestion pipeline runs the identity check.
    `activated` lists the records that become active, and `retracted` lists those that are retracted.
    """

    patient: Change
    submits_patient: bool
    traits: Traits | None
    """The patient's updated demographics, if the message adds to them."""
    changes: list[Change] = field(default_factory=list)
    activated: list[TopicRecord] = field(default_factory=list)
    retracted: list[str] = field(default_factory=list)


class ReferenceRetracted(Exception):
    """A conversion has assumed that none of its references was retracted, but one was."""


class MessageConverter:
    """Converts one institution's messages to record changes. Methods block on disk I/O."""

    def __init__(self, record_ids: RecordIds, active_records: ActiveRecordStore) -> None:
        self._record_ids = record_ids
        self._active_records = active_records

    def convert(
        self,
        message: ParsedMessage,
        raw: bytes,
        now_ms: int,
        account: bytes | None = None,
        *,
        expects_retracted: bool = True,
    ) -> MessageEffects:
        """Return the effects of one patient's part of a message, whose original is `raw`.

        If a reviewer has chosen an `account`, the PID segment is ignored. Without `expects_retracted`, all references
        are looked up together at the end, instead of one by one.

        Raises:
            ReferenceRetracted: if that lookup finds one. Parse the message again, because a conversion changes it.
            Refused: `bundle.*`, `mllp.nobodys` or `database.*`.
        """
        if account is None:
            effects = self._patient(message, now_ms)
        else:
            effects = MessageEffects(
                Change(f"Patient/{account.hex()}", None), submits_patient=False, traits=None
            )
        unchecked_references: set[str] = set()

        def is_retracted(reference: str) -> bool:
            if expects_retracted:
                return self._active_records.has_retracted([reference])
            unchecked_references.add(reference)
            return False

        _Message(
            message, effects.patient.reference, self._record_ids, self._active_records, is_retracted, now_ms
        ).read(raw, effects)
        if self._active_records.has_retracted(unchecked_references):
            raise ReferenceRetracted
        return effects

    def _patient(self, message: ParsedMessage, now_ms: int) -> MessageEffects:
        numbers = patients.numbers(message.all("PID")[0], message.authority)
        key = patients.key(numbers)
        if key is None:
            raise Refused("mllp.nobodys")
        patient = message.patient(numbers)
        reference = self._patient_reference(*key, patient)
        stored_traits = self._active_records.traits_of(reference)
        message_traits = read_traits(
            patient, secrets.token_bytes(SALT_BYTES) if stored_traits is None else stored_traits.salt
        )
        check = check_identity(stored_traits or message_traits, patient)
        # Only the name and the birth date identify a patient whose number is a placeholder, such as 9999.
        if is_placeholder_number(key[1]) and not check.is_certain:
            raise Refused("mllp.nobodys")
        raw = json.dumps(with_reference_id(completed(patient), reference, now_ms)).encode()
        change = Change(reference, raw, version=versions.patient_version(message, key))
        if stored_traits is None:
            return MessageEffects(change, submits_patient=True, traits=message_traits)
        # The stored traits only spare the pipeline from checking the same demographics again. The pipeline sees every
        # difference, and only an accepted ADT message replaces them.
        merged_traits = stored_traits if check.differing else joined(stored_traits, message_traits)
        is_new = merged_traits != stored_traits
        is_admission = message.kind == "ADT" and message.event not in EVENTS
        if is_admission and check.differing:
            return MessageEffects(change, submits_patient=True, traits=message_traits)
        is_abbreviated = check.has_same_name and not check.has_full_name
        needs_check = is_admission or is_new or is_abbreviated or bool(check.differing)
        # Another source may have replaced the given name since the pipeline last checked it.
        needs_check = needs_check or any(
            check_identity(traits, patient).has_other_given_name
            for traits in self._active_records.registered_traits(patient)
        )
        return MessageEffects(change, needs_check, merged_traits if is_new else None)

    def _patient_reference(self, system: str, number: str, patient: Json) -> str:
        """Return a patient's FHIR reference. If release ef180154 stored the same person under another reference, return
        that one.
        """
        reference, former_reference = (
            self._record_ids.name("Patient", authority, number)
            for authority in (system, former_authority(system))
        )
        if former_reference == reference or self._active_records.traits_of(reference) is not None:
            return reference
        stored_traits = self._active_records.traits_of(former_reference)
        if stored_traits is None or len(check_identity(stored_traits, patient).differing) > DIFFERENCES_MAX:
            return reference
        return former_reference


class _Message:
    """Converts one message about one patient."""

    def __init__(
        self,
        message: ParsedMessage,
        patient_reference: str,
        record_ids: RecordIds,
        active_records: ActiveRecordStore,
        is_retracted: Callable[[str], bool],
        now_ms: int,
    ) -> None:
        self._is_retracted = is_retracted
        self._message = message
        self._patient_reference = patient_reference
        self._record_ids = record_ids
        self._active_records = active_records
        self._now_ms = now_ms
        self._keys_by_reference: dict[str, ResourceKey] = {}

    def read(self, raw: bytes, effects: MessageEffects) -> None:
        """Add the message's new and retracted records to `effects`."""
        builder = ResourceBuilder(
            self._message, self._patient_reference, _NO_BASE, "", self._assign_reference
        )
        resources_by_reference = {
            str(resource.full_url): resource for resource in builder.build(lambda segments: True)
        }
        versions_by_reference = {
            reference: self._version(reference, resource)
            for reference, resource in resources_by_reference.items()
        }
        retracted_topics = retractions.retracted_topics(self._message)
        erroneous_references = {
            reference
            for reference, resource in resources_by_reference.items()
            if stage_of(resource.value) is Stage.RETRACTED
        }
        removed_references = {
            reference
            for reference in resources_by_reference
            if self._keys_by_reference[reference].topic in retracted_topics
        }
        active_references = resources_by_reference.keys() - erroneous_references - removed_references
        # If any of a topic's keys says that the message carries the whole topic, that key is the last one.
        keys = sorted(
            (*self._keys_by_reference.values(), *retractions.list_keys(self._message).values()),
            key=attrgetter("is_list"),
        )
        keys_by_topic = {resource_key.topic: resource_key for resource_key in keys}
        retractions_by_reference = {
            reference: Change(
                reference,
                None,
                reference in erroneous_references,
                version=versions_by_reference[reference]._replace(
                    statement=statement_of(resources_by_reference[reference].value)
                ),
            )
            for reference in erroneous_references | removed_references
        }
        retained_references = (
            active_references
            | erroneous_references
            | {source_version.former for source_version in versions_by_reference.values()}
        )
        retractions_by_reference |= self._topic_retractions(
            keys_by_topic, retracted_topics, retained_references, erroneous_references
        )
        for key, earlier_members in self._continued_lists(retained_references).items():
            version = versions.resource_version(self._message, "", key)._replace(
                key="", group="", replaces=()
            )
            retractions_by_reference |= {
                reference: Change(reference, None, version=version)
                for reference in earlier_members - retained_references
            }
            effects.retracted += sorted(earlier_members & retained_references)
        for reference in sorted(active_references):
            effects.changes.append(
                Change(
                    reference,
                    resources_by_reference[reference].raw,
                    version=versions_by_reference[reference],
                    validated=resources_by_reference[reference].checked,
                )
            )
            effects.activated.append(
                TopicRecord(self._topic(self._keys_by_reference[reference].topic), reference)
            )
        version = versions.message_version(self._message)
        if not (erroneous_references or any(retracted_topics.values())):
            original = self._original(
                raw, active_references, keys_by_topic.keys() | retracted_topics.keys(), version
            )
            effects.changes.append(original)
            effects.activated += [
                TopicRecord(self._topic(topic), original.reference) for topic in keys_by_topic
            ]
            retractions_by_reference.pop(original.reference, None)
        elif version.replaces or version.statuses:
            effects.changes.append(Change("", None, version=version, patient=self._patient_reference))
        effects.retracted += sorted(retractions_by_reference)
        effects.changes += [
            replace(retractions_by_reference[reference], patient=self._patient_reference)
            for reference in sorted(retractions_by_reference)
        ]

    def _topic_retractions(
        self,
        keys_by_topic: dict[KeyParts, ResourceKey],
        retracted_topics: dict[KeyParts, bool],
        retained_references: set[str],
        erroneous_references: set[str],
    ) -> dict[str, Change]:
        """Return the retractions of the earlier records whose topics the message replaces or ends."""
        retractions_by_reference: dict[str, Change] = {}
        for topic in {**keys_by_topic, **retracted_topics}:
            key = keys_by_topic.get(topic, ResourceKey(topic))
            is_erroneous = retracted_topics.get(topic, False) or any(
                self._keys_by_reference[reference].topic == topic for reference in erroneous_references
            )
            version = versions.resource_version(self._message, "", key)._replace(
                key="", group="", replaces=()
            )
            outdated_references = self._outdated_references(
                key, retained_references, is_ended=topic in retracted_topics, is_erroneous=is_erroneous
            )
            for reference in outdated_references:
                # Deleting one diagnosis does not make the omitted ones wrong, so they keep their history.
                is_omitted = reference.startswith("Condition/") and topic not in retracted_topics
                retractions_by_reference[reference] = Change(
                    reference, None, is_erroneous and not is_omitted, version=version
                )
        return retractions_by_reference

    def _assign_reference(self, resource: Json, resource_key: ResourceKey) -> tuple[Json, str]:
        reference = self._reference(str(resource["resourceType"]), resource_key)
        self._keys_by_reference[reference] = resource_key
        return with_reference_id(resource, reference, self._now_ms), reference

    def _reference(self, resource_type: str, resource_key: ResourceKey) -> str:
        """Derive a resource's reference from its key, with a suffix if it was retracted before."""
        key_parts = [
            self._patient_reference,
            self._message.sender,
            *resource_key.topic,
            "",
            *resource_key.name,
        ]
        while self._is_retracted(reference := self._record_ids.name(resource_type, *key_parts)):
            key_parts.append(_AGAIN)
        return reference

    def _version(self, reference: str, resource: Resource) -> SourceVersion:
        """Return a resource's version, with the reference that an earlier release gave to it."""
        version, former_key = resource.version or SourceVersion(), self._keys_by_reference[reference].former
        return (
            version
            if former_key is None
            else version._replace(former=self._reference(reference.partition("/")[0], former_key))
        )

    def _continued_lists(self, retained_references: Set[str]) -> dict[ResourceKey, set[str]]:
        """Return the entries of each list stored by release ef180154 that shares an entry with this message.

        That release did not record which application sent a list. The first application to repeat an entry becomes the
        list's owner.
        """
        keys_by_former_topic = {
            key.former.topic: key
            for key in self._keys_by_reference.values()
            if key.former is not None and key.is_list and key.topic[0] in _SHARED_LISTS
        }
        members_by_key = {
            key: self._active_records.references_of(self._topic(topic))
            for topic, key in keys_by_former_topic.items()
        }
        return {
            key: {reference for reference in members if not reference.startswith(ORIGINAL)}
            for key, members in members_by_key.items()
            if not members.isdisjoint(retained_references)
        }

    def _former_members(self, key: ResourceKey) -> set[str]:
        """Return a report's active records that an earlier release stored under a different topic (grouping key)."""
        if key.former is None or key.former.topic == key.topic or key.topic[0] in _SHARED_LISTS:
            return set()
        return self._active_records.references_of(self._topic(key.former.topic))

    def _topic(self, topic: KeyParts) -> bytes:
        return self._record_ids.topic(self._patient_reference, self._message.sender, *topic)

    def _outdated_references(
        self, key: ResourceKey, retained_references: Set[str], *, is_ended: bool, is_erroneous: bool
    ) -> set[str]:
        """Return the references that this message retracts within a topic, such as an order or an allergy list. They
        include the stored original messages that contain those records.
        """
        active_references = self._active_records.references_of(self._topic(key.topic)) | self._former_members(
            key
        )
        originals = {reference for reference in active_references if reference.startswith(ORIGINAL)}
        outdated_references = (
            active_references - originals - retained_references if is_ended or key.is_list else set()
        )
        return outdated_references | originals if outdated_references or is_ended or is_erroneous else set()

    def _original(
        self, raw: bytes, active_references: Set[str], topics: Set[KeyParts], version: SourceVersion
    ) -> Change:
        """Return the record that stores the original message.

        It replaces an earlier original about the same records.
        """
        key_parts = sorted(active_references) or sorted("\n".join(topic) for topic in topics)
        key_parts += [f"{group_status.group} {group_status.status}" for group_status in version.statuses]
        while self._is_retracted(
            reference := self._record_ids.original(self._patient_reference, self._message.kind, *key_parts)
        ):
            key_parts.append(_AGAIN)
        original = original_document(raw, MEDIA_TYPE, "", self._patient_reference, sorted(active_references))
        if isinstance(original, Problem):
            raise refuse([original])
        resource = with_reference_id(json.loads(original.raw), reference, self._now_ms)
        return Change(reference, json.dumps(resource).encode(), version=version._replace(key=reference))
