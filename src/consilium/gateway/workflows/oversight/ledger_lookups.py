"""Apply a chart's rules to the explorer: the caller's roles, the patient's blocks, and her log.

For example, a network observer sees that a hospital wrote a record. A privacy officer also sees whose record it is,
unless that patient has blocked the officer or the institution. The patient then finds the lookup in her log.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from functools import partial
from typing import Final, NamedTuple, cast

from consilium.appkit.ledger_decoding import Field
from consilium.appkit.policy.operations import OperationClass
from consilium.appkit.route_context import Context
from consilium.client.certified_state import judge_all
from consilium.client.linking.blocks import blocked_extent
from consilium.client.linking.person import AccountGraph
from consilium.client.rpc.disclosure_log import LEDGER_LOOKUP
from consilium.contracts.access.personal_denials import blocked_compartments
from consilium.contracts.people import identity, teams
from consilium.contracts.records import records
from consilium.gateway.protocols.applications.context import RouteContext
from consilium.gateway.shared.core import request_facts
from consilium.ledger.state import StateReader

BLOCKED_PURPOSES: Final = ("TREAT", "HPAYMT", "HOPERAT")


class Lookup(NamedTuple):
    """The ids that lead to a patient, each with that patient, and the patients whom the caller may not see."""

    patient_by_id: dict[bytes, bytes]
    hidden_patients: set[bytes]

    def admit(self, ids: Iterable[bytes], *, is_targeted: bool = False) -> bool:
        """Return whether the caller may see something that names these ids, and if so report the lookup for the log.

        With `is_targeted`, the caller has asked for exactly this, so a refusal is logged too.
        """
        patients = {self.patient_by_id[named_id] for named_id in ids if named_id in self.patient_by_id}
        if hidden_patients := patients & self.hidden_patients:
            request_facts.report_access(source=LEDGER_LOOKUP, refused=hidden_patients if is_targeted else ())
            return False
        request_facts.report_access(source=LEDGER_LOOKUP, read=patients)
        return True


async def look_up(context: Context, ids: Iterable[bytes]) -> Lookup:
    """Decide which of the patients that some ids lead to are hidden. Raises Refused `rpc.*` or `database.*`."""
    session, route_context, unique_ids = context.session, cast(RouteContext, context), sorted(set(ids))
    owners = await judge_all(session.rpc.states, [partial(_patient_of, named_id) for named_id in unique_ids])
    patient_by_id = {named_id: owner for named_id, owner in zip(unique_ids, owners, strict=True) if owner}
    patients, requester = sorted(set(patient_by_id.values())), route_context.authenticated
    if not patients or requester is None or not requester.access.allows(OperationClass.LOOKUP):
        return Lookup(patient_by_id, set(patients))
    graph = await route_context.services.gate.account_graph(patients)
    is_blocked = partial(_is_blocked, context.caller.person, session.identity, graph, session.clock_ms)
    blocks = await judge_all(session.rpc.states, [partial(is_blocked, patient) for patient in patients])
    return Lookup(patient_by_id, {patient for patient, block in zip(patients, blocks, strict=True) if block})


def ids_in(fields: Sequence[Field] | None) -> Iterator[bytes]:
    """Yield the ids among decoded fields."""
    for field in fields or ():
        if field.type == "id":
            yield bytes.fromhex(field.value)
        yield from ids_in(field.fields)


def _patient_of(named_id: bytes, state: StateReader) -> bytes | None:
    """Return the patient whose account or compartment has this id."""
    if (party := identity.IDENTITIES.get(state, named_id)) is not None:
        return named_id if party.kind == identity.PATIENT else None
    compartment = records.COMPARTMENTS.get(state, named_id)
    return None if compartment is None else compartment.patient


def _is_blocked(
    person: bytes, institution: bytes, graph: AccountGraph, time_ms: int, patient: bytes, state: StateReader
) -> bool:
    return any(
        blocked_compartments(state, party, patient, purpose, time_ms, even_without_chart=True)
        or blocked_extent(party, graph, person, purpose, patient, time_ms, state)
        for party in (person, institution, *teams.teams_of(state, person))
        for purpose in BLOCKED_PURPOSES
    )
