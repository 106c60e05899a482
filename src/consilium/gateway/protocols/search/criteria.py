"""Parse a search that only selects resources, such as a Subscription's `criteria` or an export's `_typeFilter`."""

from __future__ import annotations

from typing import Final
from urllib.parse import parse_qsl

from consilium.formats.fhir import definitions
from consilium.gateway.protocols.search.query import Query, parse
from consilium.ledger.errors import Refused

RESULT_PARAMETERS: Final = frozenset(
    {"_count", "_elements", "_include", "_revinclude", "_sort", "_summary", "_total"}
)


def parse_criteria(search_text: str, source: str, base: str = "", now_ms: int = 0) -> Query:
    """Parse a search such as `Observation?status=final`. `source` names it in errors.

    Raises:
        Refused: `gateway.bad_request` or `search.*`. No parameter is ignored, because that would select more.
    """
    resource_type, _, query_string = search_text.partition("?")
    if resource_type not in definitions.resource_types():
        raise Refused("gateway.bad_request", f"{source}: expected a search such as Observation?status=final")
    pairs = parse_qsl(query_string, keep_blank_values=True)
    for name, value in pairs:
        if not value or name.partition(":")[0] in RESULT_PARAMETERS:
            reason = "is not allowed here, because it does not select resources" if value else "has no value"
            raise Refused("gateway.bad_request", f"{source}: {name[:60]} {reason}")
    try:
        return parse(resource_type, pairs, base=base, now_ms=now_ms)
    except Refused as refusal:
        raise Refused(refusal.code, f"{source}: {refusal.detail}") from None
