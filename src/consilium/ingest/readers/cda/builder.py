"""Collect the resources of one CDA document: name, label and validate each of them."""

from __future__ import annotations

import re
import uuid
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import Any, Final

import msgspec

from consilium.ingest.readers.cda.elements import Node
from consilium.ingest.readers.cda.times import Times
from consilium.ingest.readers.converted import Json, resource, resource_urn
from consilium.ingest.readers.reader import Resource
from consilium.ingest.readers.resource_checks import check

_CHANGING: Final = re.compile(
    r"status(?:Reason)?|.+Status|.+(?:DateTime|Period)|onset|whenHandedOver|note"
    r"|recordedDate|recorder|dateAsserted|informationSource|authoredOn"
)
"""Matches the members that change with an entry's status, and the times, which also depend on the time zone."""


class NotConvertedError(Exception):
    """An entry has no faithful FHIR form. The message is the reason."""


class Builder:
    """The resources that have been converted so far.

    Attributes:
        made: The resources. The `place` of each is its type.
        patient: The Reference to the document's patient, once there is one.
        visit: The header's encounter, if it has a time.
        encounter: The Reference to the Encounter that was converted from `visit`, once there is one.
    """

    def __init__(self, times: Times, base: uuid.UUID, written: str | None, labels: Sequence[Json]) -> None:
        """Start a document that was `written` at an instant. `base` is the namespace of its patient's resources."""
        self.times = times
        self.patient: Json = {}
        self.visit: Node | None = None
        self.encounter: Json | None = None
        self.made: list[Resource] = []
        self._base = base
        self._written = written
        self._labels = labels
        self._repeats: Counter[str] = Counter()

    def add(self, value: Json, *identity: object, extra: Json | None = None) -> Json:
        """Add a resource and return a Reference to it. Raises NotConvertedError if it is not valid FHIR.

        The resource's id comes from its identifiers and `identity`, so a later document about the same patient yields
        a new version. Identifiers alone are not enough, because some systems give many entries the same one. Without
        identifiers, the id also comes from the content that a change of status leaves alone. The members in `extra`
        replace those of `value` and do not affect the id.
        """
        kind, value = value["resourceType"], _pruned(value)
        key = (value.get("identifier") or _pruned(_lasting(value)), _pruned(list(identity)))
        name = f"{kind} {msgspec.json.encode(key).decode()}"
        first = resource_urn(self._base, name, 1)
        self._repeats[first] += 1
        url = resource_urn(self._base, name, self._repeats[first])
        # The Patient stays unlabelled, because every chart needs it.
        meta = {"lastUpdated": self._written, "security": [] if kind == "Patient" else list(self._labels)}
        head = _pruned({"resourceType": kind, "id": url.removeprefix("urn:uuid:"), "meta": meta})
        made = resource(head | value | _pruned(extra or {}), kind, url)
        checked = check(made)
        if checked.faults:
            raise NotConvertedError(f"{checked.faults[0].path}: {checked.faults[0].reason}")
        # The parsed form takes ten times the memory, so only the bytes are kept.
        self.made.append(Resource(made.raw, kind, url))
        return {"reference": url}

    @contextmanager
    def attempt(self, node: Node) -> Iterator[None]:
        """Convert an element. On NotConvertedError, discard its resources and report all of it as unconverted."""
        made, used, encounter = len(self.made), len(node.source.used), self.encounter
        try:
            yield
        except NotConvertedError as error:
            del self.made[made:]
            self.encounter = encounter
            node.source.forget_since(used)
            for inner in () if node.element is None else node.element.iter():
                node.source.reasons.pop(inner, None)
            node.explain(str(error))


def _lasting(value: Any) -> Any:
    """Remove the members that a later export may change without meaning another entry."""
    if not isinstance(value, dict):
        return [_lasting(one) for one in value] if isinstance(value, list) else value
    return {
        name: _lasting(one)
        for name, one in value.items()
        # An encounter's period is a time, but that of a dosage is its frequency.
        if not _CHANGING.fullmatch(name) and not (name == "period" and isinstance(one, dict))
    }


def _pruned(value: Any) -> Any:
    """Remove the empty members, which FHIR does not allow."""
    if isinstance(value, dict):
        return {name: kept for name, one in value.items() if not _is_empty(kept := _pruned(one))}
    if isinstance(value, list):
        return [kept for one in value if not _is_empty(kept := _pruned(one))]
    return value


def _is_empty(value: object) -> bool:
    return value is None or (isinstance(value, str | list | dict) and not value)
