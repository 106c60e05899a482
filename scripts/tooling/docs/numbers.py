"""Generate the table of national identifier types for patient discovery."""

from __future__ import annotations

from consilium.formats.national_identifiers import ANYWHERE, SCHEMES
from scripts.tooling.docs.markdown import prose, table


def kinds() -> str:
    """Return the table of national identifier types, with the types that apply to any country last."""
    rows = [(f"`{name}`", prose(scheme.description)) for name, scheme in sorted(SCHEMES.items())]
    rows += [(f"`…-{name}`", prose(scheme.description)) for name, scheme in sorted(ANYWHERE.items())]
    return table(("kind", "what it is"), rows)
