"""Tell an erased patient what the institution's retention rules have kept.

The ledger lists every rule for every erased patient, so only the institution knows whether it had any data.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

import msgspec

from consilium.appkit import plugins
from consilium.client.rpc.disclosure_log import RetainedData
from consilium.contracts.erasure import retention_rules
from consilium.contracts.erasure.erasure_types import ERASURES
from consilium.contracts.records.tombstones import ERASED_PATIENTS
from consilium.database import retained_rows
from consilium.ledger.errors import Refused
from consilium.ledger.state import StateReader

if TYPE_CHECKING:
    from consilium.database import Database


def encode_entry(entry: RetainedData) -> bytes:
    """Return an entry as JSON whose length does not depend on `has_data`, because a relaying node sees the length."""
    # The padding is inside the object, because readers expect an item to end with its brace.
    return msgspec.json.encode(entry).replace(b'"has_data":true', b'"has_data": true')


def retained_data(
    database: Database, state: StateReader, institution: bytes, patient: bytes
) -> list[RetainedData]:
    """Return an entry for each of the institution's rules that applied to a patient's erasure.

    Raises Refused `erasure.unknown` if the whole patient is not erased, or `database.*`.
    """
    tombstones = ERASED_PATIENTS.get(state, patient)
    erasure = None if tombstones is None else ERASURES.get(state, tombstones.stones[-1].erasure)
    if erasure is None:
        raise Refused("erasure.unknown", f"patient {patient.hex()} is not erased")
    # While the institution's own hold applies, `retained_by` is empty and the database keeps everything.
    ends_by_rule = retention_rules.retained_by(state, institution, patient) or {
        kept.hold: kept.not_after for kept in erasure.kept if kept.holder == institution
    }
    names = {*plugins.installed(), *(rule.application for rule in retention_rules.rules_in(state))}
    return [
        RetainedData(name, rule_id.hex(), ends_by_rule[rule_id], _has_data(database, name, patient))
        for name in sorted(names)
        if (rule_id := retention_rules.rule_id(name)) in ends_by_rule
    ]


def _has_data(database: Database, application: str, patient: bytes) -> bool:
    """Return whether an application has rows of the patient. Its export also finds rows under another pseudonym."""
    schemas = plugins.schemas_of(application) if application in plugins.installed() else []
    for schema in schemas:
        database.prepare(schema)
    hooks = plugins.privacy_hooks().get(application)
    with database.read() as transaction:
        return retained_rows.has_rows(transaction, database.patient_ref(patient), schemas) or (
            hooks is not None and any(hooks.export(transaction, patient))
        )
