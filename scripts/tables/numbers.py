"""docs/guides/users/cli.md: the kinds of official numbers by which a patient can be found."""

from __future__ import annotations

from consilium.formats.national_identifiers import ANYWHERE, SCHEMES
from scripts.tables.markdown import prose, table


def kinds() -> str:
    """Every scheme, those that any country may have last."""
    rows = [(f"`{name}`", prose(scheme.words)) for name, scheme in sorted(SCHEMES.items())]
    rows += [(f"`…-{name}`", prose(scheme.words)) for name, scheme in sorted(ANYWHERE.items())]
    return table(("kind", "what it is"), rows)
