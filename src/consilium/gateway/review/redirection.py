"""Send FHIR changes to an account that a reviewer chose, instead of to the patient whom they name.

The sender's Patient is left out, because its record number belongs to somebody else. Only the references change, so
that every other byte, such as the precision of a decimal, is kept.
"""

from __future__ import annotations

import json
import re
from collections.abc import Sequence
from dataclasses import replace
from typing import Final

from consilium.ingest.queue.api import Change
from consilium.ingest.readers import reference_names
from consilium.ingest.readers.reader import Resource
from consilium.ingest.readers.resource_checks import check
from consilium.ingest.validation.problems import refuse
from consilium.ledger.errors import Refused

_REFERENCE: Final = re.compile(rb'(?<!\\)("reference"\s*:\s*)("(?:[^"\\]|\\.)*")')


def redirected(changes: Sequence[Change], account: bytes) -> tuple[Change, ...]:
    """Return one patient's changes as changes to an account. This blocks. Raises Refused `bundle.*`."""
    checked = {index: check(Resource(one.resource, "")) for index, one in enumerate(changes) if one.resource}
    people = {index for index, one in checked.items() if one.kind == "Patient"}
    if faults := [fault for index, one in checked.items() if index not in people for fault in one.faults]:
        raise refuse(faults)
    names = {name for one in checked.values() if one.kind != "Patient" for name in one.about}
    if len(people) > 1 or len({reference_names.tail(name) or name for name in names}) > 1:
        raise Refused("bundle.several_patients", "only one patient's records can be assigned to an account")
    target = f"Patient/{account.hex()}"

    def rewrite(found: re.Match[bytes]) -> bytes:
        is_patient = reference_names.normalise_reference(json.loads(found[2])) in names
        return found[1] + json.dumps(target).encode() if is_patient else found[0]

    return tuple(
        replace(one, resource=_REFERENCE.sub(rewrite, one.resource))
        if one.resource
        else replace(one, patient=target)
        for index, one in enumerate(changes)
        if index not in people
    )
