"""Redirect FHIR changes to the account that a reviewer chose, instead of the patient that they refer to.

The sender's Patient resource is dropped, because its record number belongs to a different patient. Only the references
are rewritten, so all other bytes, such as the precision of a decimal, are preserved.
"""

from __future__ import annotations

import json
import re
from collections.abc import Sequence
from dataclasses import replace
from typing import Final

import msgspec

from consilium.ingest.queue.api import Change
from consilium.ingest.readers import reference_names
from consilium.ingest.readers.reader import Resource
from consilium.ingest.readers.resource_checks import check
from consilium.ingest.validation.problems import refuse
from consilium.ingest.validation.references import ABOUT
from consilium.ledger.errors import Refused

_REFERENCE: Final = re.compile(rb'(?<!\\)("reference"\s*:\s*)("(?:[^"\\]|\\.)*")')


def redirected(changes: Sequence[Change], account: bytes) -> tuple[Change, ...]:
    """Rewrite one patient's changes so that they refer to `account`. This blocks. Raises Refused `bundle.*`."""
    checked_by_index = {
        index: check(Resource(change.resource, "")) for index, change in enumerate(changes) if change.resource
    }
    patient_indexes = {index for index, resource in checked_by_index.items() if resource.kind == "Patient"}
    if faults := [
        fault
        for index, resource in checked_by_index.items()
        if index not in patient_indexes
        for fault in resource.faults
    ]:
        raise refuse(faults)
    patient_references = {
        name
        for resource in checked_by_index.values()
        if resource.kind != "Patient"
        for name in resource.about
    }
    patient_names = {reference_names.tail(name) or name for name in patient_references} | {
        json.dumps(resource.value[name], sort_keys=True, default=str)
        for resource in checked_by_index.values()
        if not resource.about
        for name in resource.value.keys() & ABOUT
        if _is_unlinked_patient(resource.value[name])
    }
    if len(patient_indexes) > 1 or len(patient_names) > 1:
        raise Refused("bundle.several_patients", "only one patient's records can be assigned to an account")
    account_reference = f"Patient/{account.hex()}"

    def rewrite(match: re.Match[bytes]) -> bytes:
        is_patient = reference_names.normalise_reference(json.loads(match[2])) in patient_references
        return match[1] + json.dumps(account_reference).encode() if is_patient else match[0]

    return tuple(
        replace(change, resource=_with_subject(_REFERENCE.sub(rewrite, change.resource), account_reference))
        if change.resource
        else replace(change, patient=account_reference)
        for index, change in enumerate(changes)
        if index not in patient_indexes
    )


def _with_subject(resource: bytes, account_reference: str) -> bytes:
    """Refer to the account where a resource names its patient only by an identifier, a search or a display name."""
    elements = msgspec.json.decode(resource, type=dict[str, msgspec.Raw])
    subjects = {
        name: msgspec.Raw(msgspec.json.encode({"reference": account_reference}))
        for name in elements.keys() & ABOUT
        if _is_unlinked_patient(msgspec.json.decode(elements[name]))
    }
    return msgspec.json.encode(elements | subjects) if subjects else resource


def _is_unlinked_patient(subject: object) -> bool:
    return (
        isinstance(subject, dict)
        and subject.get("type", "Patient") == "Patient"
        and str(subject.get("reference", "Patient?")).startswith("Patient?")
    )
