"""Derive the keys and times of a message's resources. File imports and MLLP share them, so both update the same
records.
"""

from __future__ import annotations

import json
from typing import Final

from consilium.ingest.readers.hl7v2 import identity, retractions, status_changes, updates
from consilium.ingest.readers.hl7v2.identity import KeyParts, ResourceKey
from consilium.ingest.readers.hl7v2.merge_assertions import is_about_merge
from consilium.ingest.readers.hl7v2.messages import ParsedMessage
from consilium.ingest.readers.hl7v2.patients import is_protected
from consilium.ingest.validation.source_versions import (
    BEFORE_ANY_ADT_MS,
    SUPERSEDED,
    SourceVersion,
    StatusChange,
)

_PERSON_UPDATES: Final = frozenset({"A08", "A31"})
"""The ADT events that update a patient's details. The others report a visit, which may be a twin's."""


def resource_version(message: ParsedMessage, resource_type: str, key: ResourceKey) -> SourceVersion:
    """Return the version of the resource with this type and key."""
    group = _group(message, key.topic)
    series = (key.series,) if resource_type == "DiagnosticReport" else (key.topic, key.series)
    return SourceVersion(
        _name(message.sender, resource_type, key.topic, key.name),
        group,
        key.version_ms or message.issued_ms or 0,
        message.sent_ms or 0,
        tuple(_group(message, topic) for topic in (key.topic, key.alias) if topic and key.is_list),
        series=_name(message.sender, resource_type, *series) if key.series else "",
        alias=_name(message.sender, resource_type, key.alias, key.name) if key.alias else "",
        alias_group=_group(message, key.alias) if key.alias else "",
        is_update=key.is_update,
        is_guess=key.is_guess,
        cleared=key.cleared,
    )


def message_version(message: ParsedMessage) -> SourceVersion:
    """Return a message's version metadata: its times, its status changes and the resource groups that it
    replaces.

    A message replaces the diagnosis list that it contains, and anything that it retracts, such as a visit or document.

    Raises: Refused: as `retractions.retracted_topics`.
    """
    topics = {**retractions.list_keys(message), **retractions.retracted_topics(message)}
    groups = tuple(_group(message, topic) for topic in topics)
    statuses = tuple(
        StatusChange(
            _group(message, identity.request(message.header, order)),
            status,
            identity.order_number(order),
            status_changes.both_numbers(order),
        )
        for order, status in status_changes.of_message(message)
    )
    statuses += tuple(
        StatusChange(_group(message, topic), SUPERSEDED, "")
        for topic in retractions.superseded_documents(message)
    )
    parent = retractions.replaced_document(message)
    return SourceVersion(
        sent_ms=message.issued_ms or 0,
        message_ms=message.sent_ms or 0,
        replaces=groups,
        statuses=statuses,
        lists=tuple(_group(message, topic) for topic in retractions.reviewed_lists(message)),
        parent=_group(message, parent) if parent else "",
    )


def patient_version(message: ParsedMessage, record_number: tuple[str, str]) -> SourceVersion:
    """Return the version of the Patient with this record number, as the message describes them."""
    # A merge message has little more than identifiers.
    is_authoritative = message.kind == "ADT" and not is_about_merge(message)
    sent_ms = (message.issued_ms or 0) if is_authoritative else BEFORE_ANY_ADT_MS
    cleared = updates.cleared_elements("Patient", message.all("PID")[:1]) if is_authoritative else ()
    if is_authoritative and any(updates.is_null(nk1, 2) or is_protected(nk1) for nk1 in message.all("NK1")):
        cleared += ("contact",)
    return SourceVersion(
        _name("Patient", record_number),
        "",
        sent_ms,
        message.sent_ms or 0,
        is_update=is_authoritative and message.event in _PERSON_UPDATES,
        cleared=cleared,
    )


def _group(message: ParsedMessage, topic: KeyParts) -> str:
    return _name(message.sender, topic)


def _name(*parts: str | KeyParts) -> str:
    return json.dumps(["hl7v2", *parts])
