"""Decide which parts of stored items a person may see now, by their roles and the patient's present choices."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator, Sequence
from itertools import compress
from typing import Final, NamedTuple

from msgspec.structs import replace

from consilium.appkit.policy.operations import OperationClass
from consilium.client.linking.blocks import Extent
from consilium.client.operations.charts.scope import scope_of
from consilium.client.rpc.quorum import outage_since_ms
from consilium.client.session import Session
from consilium.contracts.kernel.classes import GENERAL, SENSITIVE
from consilium.contracts.records.records import RECORDS
from consilium.database.inbox import Item, Part
from consilium.gateway.shared.charts.records import ChartReader
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.gateway.shared.gate.disclosures import Disclosure
from consilium.gateway.shared.gate.gate import Gate
from consilium.gateway.workflows.inbox.held import HeldContent, held_content
from consilium.ingest.review.store import ReviewQueue
from consilium.runtime.cache import BoundedCache
from consilium.runtime.decision_cache import DecisionCache

PATIENTS_AT_ONCE: Final = 8
CONSENT_FRESH_MS: Final = 30_000
"""How long a count may rely on a consent, unless an event concerns one of its parties. A list, and every block and
erasure, is always checked again.
"""
REMEMBERED_RECORDS_MAX: Final = 100_000
ANY_TYPE: Final = "Basic"


def roles_allow(requester: FhirRequester, resource_type: str, *, is_sensitive: bool) -> bool:
    """Return whether the roles allow a record. The ledger does not say which sensitive category a record has."""
    categories = SENSITIVE if is_sensitive else [GENERAL]
    return requester.access.allows(OperationClass.READ, resource_type or ANY_TYPE, categories)


def hides_serious_result(item: Item, visible_parts: Sequence[Part]) -> bool:
    """Return whether a reader who sees these parts would miss a result that needs a person."""
    if item.review_item:
        return not visible_parts
    return any(
        part.needs_person and part.change != "erased" and part not in visible_parts for part in item.parts
    )


class _Fallback(NamedTuple):
    """What a reader sees instead of a part whose record they may no longer read, if all of `required` is allowed."""

    shown: Part
    required: frozenset[Part]


def _fallback_of(item: Item, part: Part) -> _Fallback | None:
    """Return a part's fallback, which has no content from the other institution's record.

    Only the end of a referral or an order has one, because it often ends the reader's access too, and nothing else
    would remind anybody of it.
    """
    if not (part.record and part.title and item.is_responsible):
        return None
    bare_part = part.without_content()
    if item.kind == "declined" and part.title_record:
        request_part = replace(
            part, record=part.title_record, title_record=b"", resource_type="ServiceRequest", value=""
        )
        # A block of the refusal need not cover the institution's own request, but it covers the bare part.
        return _Fallback(request_part, frozenset({request_part, bare_part}))
    is_withdrawal = item.kind in ("referral", "order") and part.change == "withdrawn"
    # A general order must not reveal that a sensitive record exists.
    if is_withdrawal or (item.kind == "cancelled" and not part.is_sensitive):
        return _Fallback(bare_part, frozenset({bare_part}))
    return None


def _forms_to_check(item: Item) -> Iterator[Part]:
    for part in item.parts:
        if part.change != "erased":
            yield part
            if fallback := _fallback_of(item, part):
                yield from fallback.required


def _visible_forms(item: Item, allowed: set[Part]) -> Iterator[Part]:
    for part in item.parts:
        if part in allowed:
            yield part
        elif (fallback := _fallback_of(item, part)) and fallback.required <= allowed:
            yield fallback.shown


class Visibility:
    """Filters items. `institution` is the institution's session."""

    def __init__(self, institution: Session, gate: Gate, reader: ChartReader, review: ReviewQueue) -> None:
        self._review = review
        self._institution = institution
        self._gate = gate
        self._reader = reader
        self._verdicts: DecisionCache[tuple[object, bytes], bool] = DecisionCache(
            REMEMBERED_RECORDS_MAX, lambda: institution.clock_ms
        )
        self._last_verdicts: BoundedCache[tuple[object, bytes], bool] = BoundedCache(REMEMBERED_RECORDS_MAX)
        """The verdicts that a count uses if a consent has conditions. They outlast events, so that denials remain."""

    async def parts_of(
        self, requester: FhirRequester, items: Sequence[Item], *, is_count: bool = False
    ) -> list[list[Part]]:
        """Return the visible parts of each item. Raises Refused `gateway.unreachable` or `rpc.*`."""
        parts_by_patient: dict[bytes, set[Part]] = {}
        for item in (item for item in items if not item.review_item):
            parts_by_patient.setdefault(item.patient, set()).update(
                form
                for form in _forms_to_check(item)
                if roles_allow(requester, form.resource_type, is_sensitive=form.is_sensitive)
            )
        hidden_patients = await self._gate.hidden_patients(requester, parts_by_patient)
        slots = asyncio.Semaphore(PATIENTS_AT_ONCE)

        async def allowed(patient: bytes, parts: set[Part]) -> set[Part]:
            async with slots:
                is_hidden = patient in hidden_patients or not parts
                return set() if is_hidden else await self._allowed(requester, patient, parts, is_count)

        allowed_sets = await asyncio.gather(*(allowed(*entry) for entry in parts_by_patient.items()))
        allowed_by_patient = dict(zip(parts_by_patient, allowed_sets, strict=True))
        return [
            await self._held_parts(requester, item)
            if item.review_item
            else list(_visible_forms(item, allowed_by_patient[item.patient]))
            for item in items
        ]

    async def held_content(self, item: Item) -> HeldContent:
        """Return the content of an item whose results wait for review, whoever may see it."""
        return await self._review.database.query(held_content, self._review, item)

    async def _held_parts(self, requester: FhirRequester, item: Item) -> list[Part]:
        """Return held results, unless any patient whom they may concern has restricted the reader."""
        parts, accounts = await self.held_content(item)
        if await self._gate.hidden_patients(requester, accounts) or await self._gate.limited_patients(
            requester, accounts
        ):
            return []
        return [
            part
            for part in parts
            if roles_allow(requester, part.resource_type, is_sensitive=part.is_sensitive)
        ]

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
        if is_limited:  # A record that the ledger does not have could be in any sensitive category.
            sensitive_ids = sorted({part.record for part in candidates if part.is_sensitive})
            states = dict(
                zip(sensitive_ids, await self._institution.states(RECORDS, sensitive_ids), strict=True)
            )
            candidates = {
                part for part in candidates if not part.is_sensitive or states[part.record] is not None
            }
        if unread_endings := {part for part in candidates if part.lacks_content}:
            extent = await self._institution_block(requester, patient)
            candidates -= {part for part in unread_endings if extent.covers(is_sensitive=part.is_sensitive)}
        listed_ids = sorted({part.record for part in candidates} - {b""})
        erased_ids = await self._gate.forbidden_records(requester, patient, listed_ids)
        consented_ids = await self._consented(requester, patient, listed_ids, is_count) | {b""}
        return {
            part for part in candidates if part.record in consented_ids and record_ids[part] not in erased_ids
        }

    async def _institution_block(self, requester: FhirRequester, patient: bytes) -> Extent:
        """Return what the patient has denied to the whole institution, in any of her accounts."""
        scope = await scope_of(self._institution, requester.purpose, patient, wait=False)
        if not scope.blocked.isdisjoint(scope.general):
            return Extent.ALL
        limit = await self._gate.merged_limit(requester, patient)
        own_extent = Extent.SENSITIVE if scope.blocked else Extent.NONE
        return own_extent if limit is None else max(own_extent, limit.institution_block)

    async def _consented(
        self, requester: FhirRequester, patient: bytes, record_ids: Sequence[bytes], is_count: bool
    ) -> set[bytes]:
        """Return the institution's own records, and the others that the patient's consent covers."""
        reader_key, until_ms = requester.cache_key, self._institution.clock_ms + CONSENT_FRESH_MS
        verdicts = [self._verdicts.get((reader_key, record_id)) for record_id in record_ids]
        if not record_ids or (is_count and None not in verdicts):
            return set(compress(record_ids, verdicts))
        with self._verdicts.computing() as computation:
            denied_ids, grantors = await self._denied(requester, patient, record_ids, is_count)
            parties = frozenset((patient, requester.session.identity, self._institution.identity, *grantors))
            for record_id in record_ids:
                key, is_allowed = (reader_key, record_id), record_id not in denied_ids
                self._verdicts.put(computation, key, is_allowed, parties=parties, until_ms=until_ms)
                self._last_verdicts[key] = is_allowed
        return set(record_ids) - denied_ids

    async def _denied(
        self, requester: FhirRequester, patient: bytes, record_ids: Sequence[bytes], is_count: bool
    ) -> tuple[set[bytes], frozenset[bytes]]:
        """Return the other institutions' records that no consent covers, and the grantors of the reader's consents."""
        states = dict(zip(record_ids, await self._institution.states(RECORDS, record_ids), strict=True))
        compartments_by_record = {
            record_id: {state.compartment, *state.also}
            for record_id, state in states.items()
            if state is not None and state.author != self._institution.identity
        }
        if not compartments_by_record:
            return set(), frozenset()
        scope = await scope_of(requester.session, requester.purpose, patient, wait=False)
        denied_ids = {
            record_id
            for record_id, compartments in compartments_by_record.items()
            if not compartments <= scope.permitted
        }
        # Only the custodians know a consent's conditions. A count and an outage keep the last answer.
        conditional_ids = {
            record_id
            for record_id, compartments in compartments_by_record.items()
            if compartments & scope.conditional and record_id not in denied_ids
        }
        if is_count or outage_since_ms() is not None:
            denied_ids |= {
                record_id
                for record_id in conditional_ids
                if not self._last_verdicts.get((requester.cache_key, record_id), is_count)
            }
        elif conditional_ids:
            denied_ids |= await self._reader.withheld_among(
                requester, patient, self._institution.identity, conditional_ids
            )
        return denied_ids, scope.grantors
