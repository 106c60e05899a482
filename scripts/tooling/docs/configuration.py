"""Generate the configuration reference."""

from __future__ import annotations

import json
from typing import Any, Literal, get_args, get_origin, get_type_hints

import msgspec

from consilium.config.sections import SECTIONS
from consilium.config.sections.values import Section
from scripts.tooling.docs.markdown import code, prose, table

UNITS = (("GiB", 2**30), ("MiB", 2**20), ("KiB", 2**10))


def page() -> str:
    """Generate the configuration reference, with a heading, a description and a table for each section."""
    return "\n\n".join(
        f"## `[{name}]`\n\n{prose(section_type.__doc__ or '')}\n\n{_keys(section_type)}"
        for name, section_type in SECTIONS.items()
    )


def _keys(section_type: type[Section]) -> str:
    annotations_by_key = get_type_hints(section_type, include_extras=True)
    rows = []
    for field in msgspec.structs.fields(section_type):
        default = field.default_factory() if callable(field.default_factory) else field.default
        description, bounds = _describe_key(field.name, annotations_by_key[field.name])
        rows.append((f"`{field.name}`", _default(field.name, default), bounds, prose(description)))
    return table(("key", "default", "bounds", "what"), rows)


def _default(name: str, value: Any) -> str:
    """Format a default as it appears in the file, with a readable size for byte counts."""
    if isinstance(value, bool) or not isinstance(value, int):
        return f"`{json.dumps(value)}`"
    size = _number(name, value)
    return f"`{value:_}`" + (f" ({size})" if size[-1] == "B" else "")


def _describe_key(name: str, annotation: Any) -> tuple[str, str]:
    """Return a key's description and bounds from its type annotations."""
    description, minimum, maximum = "", None, None
    for meta in annotation.__metadata__:
        description = meta.description or description
        minimum = meta.ge if meta.ge is not None else minimum
        maximum = meta.le if meta.le is not None else maximum
    base_type = get_args(annotation)[0]
    if get_origin(base_type) is Literal:
        return description, code(get_args(base_type))
    if minimum is None:
        return description, ""
    if maximum is None:
        return description, f"at least {_number(name, minimum)}"
    return description, f"{_number(name, minimum)} to {_number(name, maximum)}"


def _number(name: str, value: int) -> str:
    for unit, size in UNITS:
        if "bytes" in name and value and value % size == 0:
            return f"{value // size:,} {unit}"
    return f"{value:,}"
