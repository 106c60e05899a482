"""Format the reason why an author was entitled to add a record to a chart, such as treatment or an order, for command
output.
"""

from __future__ import annotations

from typing import Any

from consilium.contracts.descriptions import describe_written
from consilium.contracts.writing.contributions import is_patient_supplied
from consilium.contracts.writing.writing import Written


def reason_value(write_reason: Written | None) -> dict[str, Any]:
    """Return, as JSON, why the author was entitled to add a record to the chart, and whether the record is confirmed or
    hidden.

    `confirmed` is null for old records, which were written before the ledger stored reasons.
    """
    return {
        "confirmed": None if write_reason is None else write_reason.is_confirmed,
        "hidden": write_reason is not None and write_reason.is_hidden,
        "patient_supplied": is_patient_supplied(write_reason),
        "reason": None if write_reason is None else write_reason.reason,
        "why": describe_written(write_reason),
    }
