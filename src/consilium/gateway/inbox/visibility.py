"""Decide which parts of stored items a person may see now, by their roles and the patient's present choices."""

from __future__ import annotations

import asyncio
from collections import OrderedDict
from collections.abc import Sequence
from typing import Final

from consilium.appkit.policy.operations import OperationClass
from consilium.client.operations.charts.scope import scope_of
from consilium.client.session import Session
from consilium.contracts.kernel.classes import GENERAL, SENSITIVE
from consilium.contracts.records.records import RECORDS
from consilium.database.inbox import Item, Part
from consilium.gateway.charts.records import ChartReader
from consilium.gateway.core.requester import FhirRequester
from consilium.gateway.gate.disclosures import Disclosure
from consilium.gateway.gate.gate import Gate
from consilium.runtime.clock import monotonic_s

PATIENTS_AT_ONCE: Final = 8
CONSENT_FRESH_S: Final = 30.0
"""How long a count may rely on a consent. A list, and every block and erasure, is always checked again."""
REMEMBERED_RECORDS_MAX: Final = 100_000
ANY_TYPE: Final = "Basic"


def roles_allow(requester: FhirRequester, resource_type: str, *, is_sensitive: bool) -> bool:
    """Return whether the roles allow a record. The ledger does not say which sensitive category a record has."""
    categories = SENSITIVE if is_sensitive else [GENERAL]
    return requester.access.allows(OperationClass.READ, resource_type or ANY_TYPE, categories)


class Visibility:
    """Filters items. `institution` is the institution's session."""

    def __init__(self, institution: Session, gate: Gate, reader: ChartReader) -> None:
        self._institution = institution
        self._gate = gate
        self._reader = reader
        self._verdicts: OrderedDict[tuple[object, bytes], tuple[float, bool]] = OrderedDict()

    async def parts_of(
        self, requester: FhirRequester, items: Sequence[Item], *, is_count: bool = False
    ) -> list[list[Part]]:
        """Return the visible parts of each item. Raises Refused `gateway.unreachable` or `rpc.*`."""
        parts_by_patient: dict[bytes, set[Part]] = {}
        for item in items:
            parts_by_patient.setdefault(item.patient, set()).update(
                part
                for part in item.parts
                if part.change != "erased"
                and roles_allow(requester, part.resource_type, is_sensitive=part.is_sensitive)
            )
        hidden_patients = await self._gate.hidden_patients(requester, parts_by_patient)
        slots = asyncio.Semaphore(PATIENTS_AT_ONCE)

        async def allowed(patient: bytes, parts: set[Part]) -> set[Part]:
            async with slots:
                is_hidden = patient in hidden_patients or not parts
                return set() if is_hidden else await self._allowed(requester, patient, parts, is_count)

        allowed_sets = await asyncio.gather(*(allowed(*entry) for entry in parts_by_patient.items()))
        allowed_by_patient = dict(zip(parts_by_patient, allowed_sets, strict=True))
        return [[part for part in item.parts if part in allowed_by_patient[item.patient]] for item in items]

    async def _allowed(
        self, requester: FhirRequester, patient: bytes, parts: set[Part], is_count: bool
    ) -> set[Part]:
        # A withdrawn record that has since been erased has left no content in its part.
        record_ids = {part: part.record if part.title else b"" for part in parts}
        disclosures = {
            part: Disclosure(part.resource_type or ANY_TYPE, patient, record_ids[part]) for part in parts
        }
        withheld_disclosures = await self._gate.withheld(requester, set(disclosures.values()))
        is_limited = bool(await self._gate.limited_patients(requester, [patient]))
        candidates = {
            part
            for part in parts
            if disclosures[part] not in withheld_disclosures
            and not (is_limited and part.is_sensitive and not record_ids[part])
        }
        listed_ids = sorted({part.record for part in candidates} - {b""})
        erased_ids = await self._gate.forbidden_records(requester, patient, listed_ids)
        consented_ids = await self._consented(requester, patient, listed_ids, is_count) | {b""}
        return {
            part for part in candidates if part.record in consented_ids and record_ids[part] not in erased_ids
        }

    async def _consented(
        self, requester: FhirRequester, patient: bytes, record_ids: Sequence[bytes], is_count: bool
    ) -> set[bytes]:
        """Return the institution's own records, and the others that the patient's consent covers."""
        now_s, reader_key = monotonic_s(), requester.cache_key
        verdicts = [self._verdicts.get((reader_key, record_id), (0.0, False)) for record_id in record_ids]
        if not record_ids or (is_count and all(now_s < until_s for until_s, _ in verdicts)):
            return {record_id for record_id, verdict in zip(record_ids, verdicts, strict=True) if verdict[1]}
        states = dict(zip(record_ids, await self._institution.states(RECORDS, record_ids), strict=True))
        compartments_by_record = {
            record_id: {state.compartment, *state.also}
            for record_id, state in states.items()
            if state is not None and state.author != self._institution.identity
        }
        denied_ids: set[bytes] = set()
        if compartments_by_record:
            scope = await scope_of(requester.session, requester.purpose, patient, wait=False)
            denied_ids = {
                record_id
                for record_id, compartments in compartments_by_record.items()
                if not compartments <= scope.permitted
            }
            # Only the custodians know a consent's conditions. A count makes no request, and keeps the last answer.
            conditional_ids = {
                record_id
                for record_id, compartments in compartments_by_record.items()
                if compartments & scope.conditional and record_id not in denied_ids
            }
            if is_count:
                denied_ids |= {
                    record_id
                    for record_id in conditional_ids
                    if not self._verdicts.get((reader_key, record_id), (0.0, True))[1]
                }
            elif conditional_ids:
                denied_ids |= await self._reader.withheld_among(
                    requester, patient, self._institution.identity, conditional_ids
                )
        for record_id in record_ids:
            self._verdicts[reader_key, record_id] = (now_s + CONSENT_FRESH_S, record_id not in denied_ids)
            self._verdicts.move_to_end((reader_key, record_id))
        while len(self._verdicts) > REMEMBERED_RECORDS_MAX:
            self._verdicts.popitem(last=False)
        return set(record_ids) - denied_ids
