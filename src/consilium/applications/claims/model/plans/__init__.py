"""Example benefit plans to copy. README.md describes the format, and `plan_terms` parses it."""

from __future__ import annotations

from functools import cache
from importlib.resources import files

from consilium.applications.claims.model.plan_terms import Plan, read


@cache
def examples() -> dict[str, Plan]:
    """Return the example plans by file name, without `.json`."""
    plan_files = sorted(
        (plan_file for plan_file in files(__package__).iterdir() if plan_file.name.endswith(".json")),
        key=lambda plan_file: plan_file.name,
    )
    return {plan_file.name.removesuffix(".json"): read(plan_file.read_bytes()) for plan_file in plan_files}
