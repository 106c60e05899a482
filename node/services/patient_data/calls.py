"""Authorise a patient's call to an application, and run its handler (`appkit.patient_calls`)."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Final

import msgspec

from consilium.appkit import plugins
from consilium.appkit.patient_calls import PatientCall, PatientRequest
from consilium.client.operations.consent import filing, followers
from consilium.client.rpc.disclosure_log import StaffRead
from consilium.client.rpc.patient_call_format import Call
from consilium.contracts.custody import managed
from consilium.contracts.network import rules
from consilium.contracts.people import representation, vital_status
from consilium.contracts.records.tombstones import patient_erased
from consilium.contracts.writing import reasons
from consilium.ledger.errors import Refused
from consilium.ledger.state import StateReader

if TYPE_CHECKING:
    from consilium.database import Database, StoreSchema

PURPOSE: Final = "PATRQT"
"""The purpose under which a representative also reads the chart, so that both appear as one opening."""
REFERRALS_SERVICE: Final = "referrals"


def run(
    call: Call, institution: bytes, database: Database, state: Callable[[], StateReader], time_ms: int
) -> bytes:
    """Run a call whose signature is verified, and return its encoded result.

    Raises Refused `rpc.unknown_method`, `rpc.invalid_params`, `identity.*`, `representation.not_appointed`,
    `records.not_a_patient`, `erasure.erased`, `death.in_effect`, `database.*`, and the handler's errors.
    """
    from consilium.database import people

    declared_call, schemas = _declaration(call, state(), time_ms)
    if declared_call is None:
        raise Refused("rpc.unknown_method", f"no active application has {call.application}.{call.name}")
    try:
        arguments = msgspec.json.decode(call.arguments, type=declared_call.arguments)
    except msgspec.DecodeError as error:
        raise Refused("rpc.invalid_params", str(error)) from None
    for schema in (people.SCHEMA, *schemas):
        database.prepare(schema)
    with database.write() if declared_call.is_write else database.read() as transaction:
        # This check holds the write lock, so that no row can follow the deletion of an erased patient's rows.
        current_state = state()
        patient_identity = representation.require_patient(current_state, call.patient)
        capacity = _capacity(current_state, call, time_ms)
        if declared_call.is_write:
            representation.require_writable(current_state, call.signer, call.patient, time_ms)
        if patient_erased(current_state, call.patient):
            raise Refused("erasure.erased", call.patient.hex())
        request = PatientRequest(
            patient=call.patient,
            signer=call.signer,
            capacity=capacity,
            is_registered=patient_identity.sponsor == institution
            or reasons.reason_of(current_state, institution, call.patient, time_ms) != reasons.NO_REASON,
            time_ms=time_ms,
            value=arguments,
            data=call.data,
            death_ms=vital_status.status_of(current_state, call.patient).effective_ms,
            death_ms_by_account={
                account: vital_status.status_of(current_state, account).effective_ms
                for account in people.person_in(transaction, call.patient, current_state).accounts
            },
            state=current_state,
        )
        handler_result = declared_call.handler(transaction, request)
    is_representative_read = call.signer != call.patient and not declared_call.is_write
    if is_representative_read and declared_call.has_patient_data(handler_result):
        _log_read(database, call, time_ms)
    return handler_result if isinstance(handler_result, bytes) else msgspec.json.encode(handler_result)


def _declaration(
    call: Call, state: StateReader, time_ms: int
) -> tuple[PatientCall | None, Sequence[StoreSchema]]:
    """Return a call's declaration, or None if it is unknown, and the stores that its handler uses."""
    if call.application == filing.SERVICE:
        from consilium.node.services.patient_data import filing_choices

        return filing_choices.CALLS.get(call.name), filing_choices.SCHEMAS
    if call.application == followers.SERVICE:
        from consilium.node.services.patient_data import follower_calls

        return follower_calls.CALLS.get(call.name), follower_calls.SCHEMAS
    if call.application == REFERRALS_SERVICE:
        from consilium.node.services.patient_data import referrals

        return referrals.CALLS.get(call.name), referrals.SCHEMAS
    if all(contract.name != call.application for contract in rules.in_force(state, time_ms)):
        return None, ()
    declared_call = plugins.patient_calls(call.application).get(call.name)
    return declared_call, () if declared_call is None else plugins.schemas_of(call.application)


def _log_read(database: Database, call: Call, time_ms: int) -> None:
    from consilium.database import staff_reads

    database.prepare(staff_reads.SCHEMA)
    read = StaffRead(time_ms, call.signer.hex(), "", "", PURPOSE, call.application)
    staff_reads.add(database, [(call.patient, read)])


def _capacity(state: StateReader, call: Call, time_ms: int) -> str:
    capacity = representation.capacity_of(state, call.signer, call.patient, time_ms)
    if capacity is None or capacity == representation.MANAGER:
        raise Refused("representation.not_appointed", call.signer.hex())
    # An employer can create session keys for its staff, so only a person's own key counts.
    if not managed.is_own_key(state, call.signer, call.key):
        raise Refused("identity.session_key", call.signer.hex())
    return capacity
