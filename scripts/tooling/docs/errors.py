"""docs/reference/errors.md: every code with its cause and what to do."""

from __future__ import annotations

from collections.abc import Iterable

from consilium.appkit import plugins
from consilium.cli.error_catalogue import MODULES
from scripts.tooling.docs.markdown import prose, table


def page() -> str:
    """Generate the error reference, with a section for each area of the catalogue and for each application."""
    areas: dict[str, list[tuple[str, str, str]]] = {}
    for module in MODULES:
        for title, area in module.AREAS.items():
            areas.setdefault(title, []).extend((code, *entry) for code, entry in area.items())
    sections = [_section(title, rows) for title, rows in areas.items()]
    for name in plugins.names():
        sections.append(_section(f"Application: {name.replace('_', ' ')}", plugins.refusals(name)))
    return "\n\n".join(sections)


def _section(title: str, refusals: Iterable[tuple[str, str, str]]) -> str:
    rows = [(f"`{code}`", prose(cause), prose(remedy)) for code, cause, remedy in sorted(refusals)]
    return f"## {title}\n\n" + table(("code", "cause", "what to do"), rows)
