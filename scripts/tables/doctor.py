"""docs/guides/operators/running.md: what `consilium doctor` looks at, in the words of the checks themselves."""

from __future__ import annotations

from consilium.cli.doctor.examination import CHECKS
from scripts.tables.markdown import prose


def checks() -> str:
    """What holds where nothing is found."""
    return "\n".join(f"- {prose(one.sentence)}" for one in CHECKS)
