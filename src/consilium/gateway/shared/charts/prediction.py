"""Predict access decisions by running the contract's rules on certified state.

Real access requests are logged and visible to patients. Predicting them first means that a subscription to all
charts leaves no trace in the charts that it cannot open.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from functools import partial
from typing import Protocol

from consilium.client.certified_state import CertifiedState, judge_in_rounds
from consilium.client.events import wait_until_visible
from consilium.client.operations.network import credentials
from consilium.client.operations.network.history import records_of
from consilium.client.rpc import RpcClient
from consilium.contracts.access import accounting, disclosures
from consilium.contracts.access.decision import Question, decide_all
from consilium.contracts.access.facts import gather
from consilium.contracts.access.personal_denials import denied_compartments
from consilium.contracts.records import records
from consilium.gateway.shared.charts.successors import successors
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.ledger.state import StateReader


class AccessPredictor(Protocol):
    """The access predictions that event sources use before they open a chart."""

    async def records_in(self, patient: bytes, bundle_id: bytes) -> Sequence[bytes]:
        """Return the visible records of a bundle."""
        ...

    async def successors(self, patient: bytes, record_ids: Collection[bytes]) -> dict[bytes, bytes | None]:
        """Map each of the records that is no longer current to its current version, or to None."""
        ...

    async def readable(self, requester: FhirRequester, record_ids: Sequence[bytes]) -> set[bytes]:
        """Return the records that the requester could read now."""
        ...

    async def may_see_accounting(self, requester: FhirRequester, patient: bytes) -> bool:
        """Return whether the requester could read a patient's accounting of disclosures."""
        ...


class LedgerAccessPredictor:
    """Implements `AccessPredictor` with the institution's node."""

    def __init__(self, rpc: RpcClient) -> None:
        self._rpc = rpc

    async def records_in(self, patient: bytes, bundle_id: bytes) -> Sequence[bytes]:
        """Return the visible records of a bundle."""
        record_lines = await records_of(self._rpc, patient)
        return [
            record_line.record
            for record_line in record_lines
            if record_line.bundle == bundle_id and record_line.visible
        ]

    async def successors(self, patient: bytes, record_ids: Collection[bytes]) -> dict[bytes, bytes | None]:
        """Map each of the records that is no longer current to its current version, or to None."""
        return successors(await records_of(self._rpc, patient), record_ids)

    async def revisions(self, patient: bytes, record_ids: Collection[bytes]) -> set[bytes]:
        """Return those of the records that have an earlier version."""
        return {line.later for line in await records_of(self._rpc, patient) if line.later} & set(record_ids)

    async def readable(self, requester: FhirRequester, record_ids: Sequence[bytes]) -> set[bytes]:
        """Return the records that the requester could read now, without logging a request.

        Events name a record one block before state shows it. A caller would take such a record for a forbidden one, and
        report its earlier version as deleted, so this waits for that block.
        """
        predictions = await self._predict(requester, record_ids)
        if absent_ids := [record_id for record_id, is_allowed in predictions.items() if is_allowed is None]:
            await wait_until_visible(self._rpc)
            predictions |= await self._predict(requester, absent_ids)
        return {record_id for record_id, is_allowed in predictions.items() if is_allowed}

    async def _predict(
        self, requester: FhirRequester, record_ids: Sequence[bytes]
    ) -> dict[bytes, bool | None]:
        """Map each record to whether the requester could read it, or to None if certified state does not show it."""
        session, reader = requester.session, requester.session.identity
        institution = (await session.identity_of(reader)).sponsor or reader
        time_ms = await session.tip_ms()
        keys = [records.RECORDS.key(record_id) for record_id in record_ids]
        entries = dict(zip(keys, await self._rpc.states(keys), strict=True))

        def is_readable(record_id: bytes, view: StateReader) -> bool | None:
            record_state, is_erased = records.known_record(view, record_id)
            if record_state is None:
                return None
            if is_erased:
                return False
            patient = records.patient_of(view, record_state)
            if record_state.author == institution:
                denied_ids = denied_compartments(view, reader, patient, requester.purpose, time_ms)
                return denied_ids.isdisjoint((record_state.compartment, *record_state.also))
            facts = gather(view, reader, patient, time_ms)
            questions = []
            for compartment_id in (record_state.compartment, *record_state.also):
                compartment = records.COMPARTMENTS.get(view, compartment_id)
                is_general = compartment is not None and compartment.general
                questions.append(Question(facts, compartment_id, is_general, requester.purpose, time_ms))
            return decide_all(questions).allow

        return {
            record_id: await judge_in_rounds(self._rpc.states, partial(is_readable, record_id), entries)
            for record_id in record_ids
        }

    async def may_see_accounting(self, requester: FhirRequester, patient: bytes) -> bool:
        """Return whether the requester could read a patient's accounting, without logging a request."""
        session, reader = requester.session, requester.session.identity
        time_ms, credential = await session.tip_ms(), await credentials.auditor_of(session, reader)
        basis = await CertifiedState(self._rpc).judge(
            lambda view: disclosures.basis_of(view, reader, patient, credential, time_ms)
        )
        return basis != accounting.NO_BASIS
