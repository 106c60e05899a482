"""What the hospital's server can do, by its CapabilityStatement.

Many servers can more than theirs says, and some have none: what it does not mention is tried, and what fails is left.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any, Final

import msgspec

from consilium.formats.fhir.definitions import resource_types
from consilium.formats.fhir.values import parts
from consilium.gateway.connector.http_client import GONE, Answer, Asking
from consilium.gateway.connector.versions import PATIENT, is_own
from consilium.ledger.errors import Refused

RELEASE: Final = "4.0"
_RELEASES: Final = ("4.0", "4.3")
_EXPORTS: Final = frozenset({"export", "group-export", "patient-export"})


@dataclass(frozen=True, slots=True)
class Served:
    """`types` are those about patients that can be searched, Patient first; `histories` those whose deletions the
    server tells, and `has_history` whether it tells all of them at one address."""

    types: tuple[str, ...]
    histories: frozenset[str] = frozenset()
    has_history: bool = False
    has_export: bool = False

    def tells_deletions(self, kind: str) -> bool:
        """Whether its history has what was deleted of a type."""
        return self.has_history or kind in self.histories


async def served(asking: Asking) -> Served:
    """Ask the server. Raises Refused `following.*`."""
    answer = await asking.read(f"{asking.source.base}/metadata", also=GONE)
    said = {} if answer.status in GONE else json_of(answer, "")
    if said.get("resourceType") != "CapabilityStatement":
        said = {}  # a server that takes `metadata` for a type finds none of it
    release = said.get("fhirVersion")
    if isinstance(release, str) and not release.startswith(_RELEASES):
        raise Refused("following.unsuited", f"it speaks FHIR {release[:20]}, and not {RELEASE}")
    every = sorted(one for one in resource_types() if is_own(one))
    rest = next((one for one in parts(said.get("rest")) if one.get("mode", "server") == "server"), None)
    if rest is None:
        return Served(_ordered(every, asking.source.types))
    resources = {one.get("type"): one for one in parts(rest.get("resource"))}
    searched = [one for one in every if "search-type" in _codes(resources.get(one, {}))]
    operations = [
        str(one.get("name", "")).removeprefix("$")
        for where in (rest, *resources.values())
        for one in parts(where.get("operation"))
    ]
    return Served(
        _ordered(searched, asking.source.types),
        frozenset(one for one in every if "history-type" in _codes(resources.get(one, {}))),
        "history-system" in _codes(rest),
        not _EXPORTS.isdisjoint(operations),
    )


def json_of(answer: Answer, kind: str) -> dict[str, Any]:
    """A resource of this type. Raises Refused `following.bad_answer`."""
    try:
        found = msgspec.json.decode(answer.raw)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError):
        found = None
    if not isinstance(found, dict) or (kind and found.get("resourceType") != kind):
        raise Refused("following.bad_answer", f"expected {kind or 'a JSON object'}")
    return found


def _ordered(types: list[str], wanted: tuple[str, ...]) -> tuple[str, ...]:
    """A patient comes before what is about them."""
    chosen = [one for one in types if not wanted or one in wanted or one == PATIENT]
    return tuple(sorted(chosen, key=lambda one: one != PATIENT))


def _codes(where: dict[str, Any]) -> set[Any]:
    return {one.get("code") for one in parts(where.get("interaction"))}
