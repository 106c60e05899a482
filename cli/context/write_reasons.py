"""Why a record was written, as commands tell it."""

from __future__ import annotations

from typing import Any

from consilium.contracts.words import describe_written
from consilium.contracts.writing.writing import Written


def reason_value(written: Written | None) -> dict[str, Any]:
    """Why a record was written, as JSON. `confirmed` is null for what is older than reasons."""
    return {
        "confirmed": None if written is None else written.is_confirmed,
        "hidden": written is not None and written.is_hidden,
        "reason": None if written is None else written.reason,
        "why": describe_written(written),
    }
