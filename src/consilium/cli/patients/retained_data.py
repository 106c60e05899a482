"""Ask the institutions what their retention rules have kept about an erased patient, and describe the answers."""

from __future__ import annotations

from typing import Any

from consilium.appkit.cli.inputs import when
from consilium.client.operations.charts import patient_data
from consilium.client.session import Session
from consilium.contracts.erasure.erasure_types import ERASURES
from consilium.contracts.records.tombstones import ERASED_PATIENTS


async def retained_value(session: Session) -> dict[str, Any]:
    """Return the data that the institutions have kept, and those with a rule or a hold that did not answer, as JSON.

    Raises Refused `erasure.unknown` if the whole patient is not erased.
    """
    answers = await patient_data.retained_data_of(session)
    tombstones = await session.state(ERASED_PATIENTS, session.identity)
    erasure = None if tombstones is None else await session.state(ERASURES, tombstones.stones[-1].erasure)
    holders = {kept.holder for kept in (erasure.kept if erasure else ())}
    return {
        "kept": [
            {"holder": holder.hex(), "application": entry.application, "not_after_ms": entry.until_ms}
            for holder, entries in answers.items.items()
            for entry in entries
            if entry.has_data
        ],
        "unanswered": [
            {
                "holder": holder.hex(),
                "reason": answers.errors[holder].words if holder in answers.errors else "it has no validator",
            }
            for holder in sorted(holders - answers.items.keys())
        ],
    }


def describe_retained(retained: dict[str, Any]) -> str:
    """Describe the result of `retained_value`."""
    lines = [
        f"{entry['holder']} keeps the patient's data in {entry['application']} until {when(entry['not_after_ms'])}."
        for entry in retained["kept"]
    ]
    lines += [
        f"{entry['holder']} did not say what it keeps: {entry['reason']}" for entry in retained["unanswered"]
    ]
    return (
        "\n".join(lines) or "The institutions report that their retention rules keep no data of this patient."
    )
