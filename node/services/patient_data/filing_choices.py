"""The calls with which a patient declines chart entries (`client.operations.consent.filing`).

Only the patient may make them, because the choice would tell a representative that something is left out.
"""

from __future__ import annotations

from typing import Final

from consilium.appkit.patient_calls import PatientCall, PatientRequest
from consilium.client.operations.consent.filing import Choice
from consilium.database import DatabaseTransaction, chart_entries
from consilium.ledger.errors import Refused

SCHEMAS: Final = (chart_entries.SCHEMA,)


def _show(transaction: DatabaseTransaction, request: PatientRequest) -> dict[str, object]:
    if request.signer != request.patient:
        raise Refused("representation.not_appointed", "only the patient can see or change this choice")
    choice = chart_entries.choice_of(transaction, request.patient)
    return {"declined": choice.topics, "revision": choice.revision}


def _set(transaction: DatabaseTransaction, request: PatientRequest) -> dict[str, object]:
    if _show(transaction, request)["revision"] == request.value.revision:
        chart_entries.decline(transaction, request.patient, request.value.declined)
    return _show(transaction, request)


CALLS: Final = {"show": PatientCall(_show), "set": PatientCall(_set, Choice, is_write=True)}
