"""Example benefit plans to copy. README.md describes the format, and `plan_terms` parses it."""

from __future__ import annotations

from functools import cache
from importlib.resources import files

from consilium.applications.claims.model.plan_terms import Plan, read


@cache
def examples() -> dict[str, Plan]:
    """Return the example plans by file name, without `.json`."""
    found = sorted(
        (one for one in files(__package__).iterdir() if one.name.endswith(".json")), key=lambda one: one.name
    )
    return {one.name.removesuffix(".json"): read(one.read_bytes()) for one in found}
