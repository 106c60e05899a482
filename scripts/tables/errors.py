"""docs/errors.md: every code with its cause and what to do."""

from __future__ import annotations

from collections.abc import Iterable

from consilium.appkit import plugins
from consilium.ledger.catalogue import AREAS
from scripts.tables.markdown import prose, table


def page() -> str:
    """A section for each area of the catalogue, then one for each application."""
    sections = [
        _section(title, [(code, *entry) for code, entry in area.items()]) for title, area in AREAS.items()
    ]
    for name in plugins.names():
        sections.append(_section(f"Application: {name.replace('_', ' ')}", plugins.refusals(name)))
    return "\n\n".join(sections)


def _section(title: str, refusals: Iterable[tuple[str, str, str]]) -> str:
    rows = [(f"`{code}`", prose(cause), prose(remedy)) for code, cause, remedy in sorted(refusals)]
    return f"## {title}\n\n" + table(("code", "cause", "what to do"), rows)
