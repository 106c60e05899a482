"""The search parameters of a granular scope, such as `category=laboratory` in `patient/Observation.rs?category=…`.

A restriction selects the same resources as the search with these parameters. It may use token parameters without
modifiers.

Source: SMART App Launch 2.2.0, scopes-and-launch-context.html.
"""

from __future__ import annotations

from functools import lru_cache
from typing import Final
from urllib.parse import unquote

from consilium.gateway.protocols.search.index import values_of
from consilium.gateway.protocols.search.query import Comparison, parse
from consilium.gateway.shared.charts.chart import Entry
from consilium.ledger.errors import Refused

Restriction = tuple[str, ...]
"""The `name=value` terms of a scope, all of which a resource must match. An empty tuple restricts nothing."""

UNSUPPORTED_TYPES: Final = frozenset(
    {
        "*",
        "AuditEvent",
        "Binary",
        "Consent",
        "Group",
        "List",
        "Organization",
        "Patient",
        "Practitioner",
        "Provenance",
        "Subscription",
    }
)
"""The gateway generates resources of these types outside of charts, where no restriction would apply."""
CACHED_MAX: Final = 1_024


@lru_cache(maxsize=CACHED_MAX)
def criteria(resource_type: str, restriction: Restriction) -> tuple[Comparison, ...]:
    """Parse a restriction. Raises ValueError if the gateway cannot enforce it."""
    if resource_type in UNSUPPORTED_TYPES:
        raise ValueError(f"a scope for {resource_type} cannot have search parameters")
    query_pairs = [
        (unquote(name), unquote(value)) for name, _, value in (term.partition("=") for term in restriction)
    ]
    try:
        parsed_criteria = parse(resource_type, query_pairs).criteria
    except Refused as refusal:
        raise ValueError(refusal.detail) from None
    token_criteria = tuple(
        criterion
        for criterion in parsed_criteria
        if isinstance(criterion, Comparison) and criterion.parameter.type == "token"
    )
    if len(token_criteria) != len(query_pairs) or any(":" in name for name, _ in query_pairs):
        raise ValueError("a scope may use only token parameters with a value and without a modifier")
    return token_criteria


def matches(entry: Entry, restriction: Restriction) -> bool:
    """Return whether a resource matches all terms of a valid restriction."""
    return not restriction or all(
        any(
            predicate.holds(value)
            for value in values_of(entry, criterion.parameter)
            for predicate in criterion.predicates
        )
        for criterion in criteria(entry.type, restriction)
    )
