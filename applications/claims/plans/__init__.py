"""Examples of plans, to copy: what such a file may say stands in README.md, and `terms` reads it."""

from __future__ import annotations

from functools import cache
from importlib.resources import files

from consilium.applications.claims.model.plan_terms import Plan, read


@cache
def examples() -> dict[str, Plan]:
    """The plans here, by the name of their file without `.json`."""
    found = sorted(
        (one for one in files(__package__).iterdir() if one.name.endswith(".json")), key=lambda one: one.name
    )
    return {one.name.removesuffix(".json"): read(one.read_bytes()) for one in found}
