"""Tables and text as Markdown."""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence

_CODE = re.compile(r"(`[^`]*`)")
_PAGE = re.compile(r"\b(docs/(?:[a-z0-9_-]+/)*([a-z0-9_-]+\.md))")


def table(header: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    """Format a Markdown table. Each cell must be one line of Markdown."""
    lines = [header, ["---"] * len(header), *rows]
    return "\n".join(f"| {' | '.join(cell.replace('|', chr(92) + '|') for cell in line)} |" for line in lines)


def prose(text: str) -> str:
    """Convert text from the code into one line of Markdown, with page paths as links and `<` escaped."""
    parts = _CODE.split(" ".join(text.split()))
    parts[::2] = [_PAGE.sub(r"[\2](/\1)", part.replace("<", "&lt;")) for part in parts[::2]]
    return "".join(parts)


def code(names: Iterable[str]) -> str:
    """Format names as a comma-separated list of code spans."""
    return ", ".join(f"`{name}`" for name in names)
