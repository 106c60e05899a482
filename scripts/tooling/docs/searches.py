"""docs/guides/integrators/search.md: what the FHIR endpoint searches by, and its limits."""

from __future__ import annotations

from consilium.gateway.protocols.search import includes, query
from consilium.gateway.protocols.search.parameters import COMMON, parameters, types
from scripts.tooling.docs.markdown import code, table


def names() -> str:
    """Return a table of each resource type's search parameters, listing the common ones once."""
    common = set(parameters(COMMON))
    rows = [
        (f"`{resource_type}`", code(name for name in parameters(resource_type) if name not in common))
        for resource_type in types()
    ]
    return table(("type", "parameters"), [("every type", code(sorted(common))), *rows])


def limits() -> str:
    """Return a table of the limits on searches and their results."""
    return table(
        ("limit", "of"),
        [
            (
                f"{query.COUNT_DEFAULT}, at most {query.COUNT_MAX:,}",
                "matches on a page; a larger `_count` is reduced to the maximum",
            ),
            (f"{query.PARAMETERS_MAX}", "parameters"),
            (f"{query.VALUES_MAX}", "comma-separated values in one search"),
            (f"{query.QUERY_BYTES_MAX:,} bytes", "names and values together, in a URL or a form"),
            ("1", "reference that a chain or `_has` follows"),
            (
                f"{includes.ROUNDS_MAX}",
                "references that `_include:iterate` and `_revinclude:iterate` follow",
            ),
            (f"{includes.INCLUDED_MAX:,}", "included resources for each page"),
        ],
    )
