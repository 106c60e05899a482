"""docs/guides/integrators/search.md: what the FHIR endpoint searches by, and its limits."""

from __future__ import annotations

from consilium.gateway.search import includes, query
from consilium.gateway.search.parameters import COMMON, parameters, types
from scripts.tables.markdown import code, table


def names() -> str:
    """The parameters of each type, but for those that all have."""
    common = set(parameters(COMMON))
    rows = [(f"`{kind}`", code(name for name in parameters(kind) if name not in common)) for kind in types()]
    return table(("type", "parameters"), [("every type", code(sorted(common))), *rows])


def limits() -> str:
    """What a search may have and bring."""
    return table(
        ("limit", "of"),
        [
            (
                f"{query.COUNT_DEFAULT}, at most {query.COUNT_MAX:,}",
                "matches on a page; a larger `_count` gives as many",
            ),
            (f"{query.PARAMETERS_MAX}", "parameters"),
            (f"{query.VALUES_MAX}", "values, between all commas"),
            (f"{query.QUERY_BYTES_MAX:,} bytes", "names and values together, in an address or in a form"),
            ("1", "reference that a chain or `_has` follows"),
            (
                f"{includes.ROUNDS_MAX}",
                "references that `_include:iterate` and `_revinclude:iterate` follow",
            ),
            (f"{includes.INCLUDED_MAX:,}", "resources that go along with a page"),
        ],
    )
