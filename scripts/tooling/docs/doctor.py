"""Generate the list of checks that `consilium doctor` runs."""

from __future__ import annotations

from consilium.cli.doctor.examination import CHECKS
from scripts.tooling.docs.markdown import prose


def checks() -> str:
    """Return each check's description as a list item."""
    return "\n".join(f"- {prose(check.sentence)}" for check in CHECKS)
