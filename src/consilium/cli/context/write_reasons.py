"""Format the reason why a record was written, for command output."""

from __future__ import annotations

from typing import Any

from consilium.contracts.descriptions import describe_written
from consilium.contracts.writing.contributions import is_patient_supplied
from consilium.contracts.writing.writing import Written


def reason_value(written: Written | None) -> dict[str, Any]:
    """Return a record's write reason as JSON. `confirmed` is null for records from before reasons were recorded."""
    return {
        "confirmed": None if written is None else written.is_confirmed,
        "hidden": written is not None and written.is_hidden,
        "patient_supplied": is_patient_supplied(written),
        "reason": None if written is None else written.reason,
        "why": describe_written(written),
    }
