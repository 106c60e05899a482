"""Discover the source server's features from its CapabilityStatement.

Some servers have no statement. The connector then tries every type and skips those that fail.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any, Final

import msgspec

from consilium.formats.fhir.definitions import resource_types
from consilium.formats.fhir.values import parts
from consilium.gateway.connector.http_client import GONE, SourceClient, SourceResponse
from consilium.gateway.connector.versions import PATIENT, is_own
from consilium.ledger.errors import Refused

RELEASE: Final = "4.0"
_RELEASES: Final = ("4.0", "4.3")
_EXPORTS: Final = frozenset({"export", "group-export", "patient-export"})


@dataclass(frozen=True, slots=True)
class ServerCapabilities:
    """The source server's features.

    `types` are the searchable patient-related types, with Patient first. `histories` are the types with a
    type-level history, and `has_history` means that there is a system-level one.
    """

    types: tuple[str, ...]
    histories: frozenset[str] = frozenset()
    has_history: bool = False
    has_export: bool = False

    def tells_deletions(self, kind: str) -> bool:
        """Return whether the server's history reports deletions of this type."""
        return self.has_history or kind in self.histories


async def fetch_capabilities(asking: SourceClient) -> ServerCapabilities:
    """Fetch and parse the server's CapabilityStatement. Raises Refused `following.*`."""
    answer = await asking.read(f"{asking.source.base}/metadata", also=GONE)
    said = {} if answer.status in GONE else json_of(answer, "")
    if said.get("resourceType") != "CapabilityStatement":
        said = {}  # Some servers treat `metadata` as a resource type and return an empty search.
    release = said.get("fhirVersion")
    if isinstance(release, str) and not release.startswith(_RELEASES):
        raise Refused("following.unsuited", f"the server uses FHIR {release[:20]}, not {RELEASE}")
    every = sorted(one for one in resource_types() if is_own(one))
    rest = next((one for one in parts(said.get("rest")) if one.get("mode", "server") == "server"), None)
    if rest is None:
        return ServerCapabilities(_ordered(every, asking.source.types))
    resources = {one.get("type"): one for one in parts(rest.get("resource"))}
    searched = [one for one in every if "search-type" in _codes(resources.get(one, {}))]
    operations = [
        str(one.get("name", "")).removeprefix("$")
        for where in (rest, *resources.values())
        for one in parts(where.get("operation"))
    ]
    return ServerCapabilities(
        _ordered(searched, asking.source.types),
        frozenset(one for one in every if "history-type" in _codes(resources.get(one, {}))),
        "history-system" in _codes(rest),
        not _EXPORTS.isdisjoint(operations),
    )


def json_of(answer: SourceResponse, kind: str) -> dict[str, Any]:
    """Parse a response as a JSON object, of resource type `kind` if given. Raises Refused `following.bad_answer`."""
    try:
        found = msgspec.json.decode(answer.raw)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError):
        found = None
    if not isinstance(found, dict) or (kind and found.get("resourceType") != kind):
        raise Refused("following.bad_answer", f"expected {kind or 'a JSON object'}")
    return found


def _ordered(types: list[str], wanted: tuple[str, ...]) -> tuple[str, ...]:
    """Filter the types and put Patient first, because other records refer to it."""
    chosen = [one for one in types if not wanted or one in wanted or one == PATIENT]
    return tuple(sorted(chosen, key=lambda one: one != PATIENT))


def _codes(where: dict[str, Any]) -> set[Any]:
    return {one.get("code") for one in parts(where.get("interaction"))}
