"""Mark the medication records of an open chart that another record overrules (`formats.clinical.states`).

For example, an order that another hospital's doctor has stopped keeps its author's `status`. Its `meta` gets the tag
`overruled`, and its origin extension names the state and the decision. The stored record does not change.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import replace
from functools import partial
from typing import Any, Final, NamedTuple

import msgspec

from consilium.client.operations.charts.accounting_export import instant
from consilium.formats.clinical.medications import read_medications
from consilium.formats.clinical.states import MedicationStates, Overruling
from consilium.formats.fhir.display import date_at
from consilium.formats.fhir.values import Resource
from consilium.formats.terminology import MEDICATIONS
from consilium.formats.terminology.statuses import OVERRULED
from consilium.gateway.shared.charts.assembly import ORIGIN
from consilium.gateway.shared.charts.chart import Entry, OpenChart
from consilium.gateway.shared.charts.merged import as_one_chart, open_other_accounts, without_blocked
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.gateway.shared.gate.gate import Gate

_MARKS: Final = "medication marks"
_MARKED_CHART: Final = "chart with medication states"
_encoder: Final = msgspec.json.Encoder(decimal_format="number")


class _Mark(NamedTuple):
    overruling: Overruling[Entry] | None
    changed_ms: int


async def with_medication_states(chart: OpenChart, now_ms: int) -> OpenChart:
    """Return a chart whose overruled records are marked, or the same chart if no decision concerns any."""
    key = (_MARKED_CHART, chart.is_incomplete)  # A chart shares its index with its incomplete copy.
    if key not in chart.index:
        marks = await _marks_of(chart, now_ms)
        chart.index[key] = await asyncio.to_thread(_marked_chart, chart, marks) if marks else None
    marked_chart: OpenChart | None = chart.index[key]
    return marked_chart or chart


async def with_states_of_person(
    open_chart: Callable[[FhirRequester, bytes], Awaitable[OpenChart]],
    gate: Gate,
    requester: FhirRequester,
    chart: OpenChart,
    now_ms: int,
) -> OpenChart:
    """Mark one account's chart as a search would, which also reads the person's other accounts that the requester may.

    The result has no record of those accounts. It is incomplete if an outage has kept one of them closed.
    """
    if not chart.of_types(MEDICATIONS):
        return chart
    person_charts = [chart]

    async def open_account(reader: FhirRequester, account: bytes) -> None:
        other_chart = await open_chart(replace(reader, searched_types=frozenset(MEDICATIONS)), account)
        person_charts.append(await without_blocked(gate, requester, other_chart))

    if await open_other_accounts(gate, requester, chart.patient, open_account):
        chart = replace(chart, is_incomplete=True)
    if len(person_charts) == 1:
        return await with_medication_states(chart, now_ms)
    marks = await _marks_of(await as_one_chart(person_charts), now_ms)
    return await asyncio.to_thread(_marked_chart, chart, marks) if marks else chart


async def with_state_in(chart: OpenChart, versions: list[Entry], now_ms: int) -> list[Entry]:
    """Mark some versions of one resource with the state that the resource has in a chart."""
    mark = (await _marks_of(chart, now_ms)).get((versions[0].type, versions[0].id))
    return [_marked(version, mark) if mark and not version.deleted else version for version in versions]


def find_resource(chart: OpenChart, url: str) -> Resource | None:
    """Return the resource that a relative URL names, or None."""
    resource_type, _, identifier = url.partition("/")
    entry = chart.find(resource_type, identifier)
    return None if entry is None else entry.resource


async def _marks_of(chart: OpenChart, now_ms: int) -> dict[tuple[str, str], _Mark]:
    if _MARKS not in chart.index:
        entries = chart.of_types(MEDICATIONS)
        chart.index[_MARKS] = await asyncio.to_thread(_find_marks, chart, entries, now_ms) if entries else {}
    marks: dict[tuple[str, str], _Mark] = chart.index[_MARKS]
    return marks


def _find_marks(chart: OpenChart, entries: list[Entry], now_ms: int) -> dict[tuple[str, str], _Mark]:
    find, now = partial(find_resource, chart), date_at(now_ms)
    records = read_medications(entries, find, now)
    states = MedicationStates(records, find, now, lambda entry: entry.confirmed)
    marks = {}
    for record in records:
        overruling = states.overruling(record)
        if causes := [*states.decisions_after(record), *([overruling.cause] if overruling else [])]:
            changed_ms = max(cause.entry.recorded_ms for cause in causes)
            marks[record.type, record.entry.id] = _Mark(overruling, changed_ms)
    return marks


def _marked_chart(chart: OpenChart, marks: dict[tuple[str, str], _Mark]) -> OpenChart:
    entries = [
        _marked(entry, mark) if (mark := marks.get((entry.type, entry.id))) else entry for entry in chart
    ]
    return replace(chart, entries=entries, index={})


def _marked(entry: Entry, mark: _Mark) -> Entry:
    """Add a mark to an entry. A later `lastUpdated` tells a client that polls for changes to fetch the entry again."""
    meta: dict[str, Any] = dict(entry.resource.get("meta", {}))
    if mark.changed_ms > entry.recorded_ms:
        meta["lastUpdated"] = instant(mark.changed_ms)
    if overruling := mark.overruling:
        cause = overruling.cause.entry
        details = [
            {"url": "medicationState", "valueCode": overruling.state},
            {"url": "overruledBy", "valueReference": {"reference": f"{cause.type}/{cause.id}"}},
        ]
        meta["tag"] = [*meta.get("tag", ()), {**OVERRULED, "display": f"Overruled: {overruling.state}"}]
        meta["extension"] = [
            {**extension, "extension": [*extension["extension"], *details]}
            if isinstance(extension, dict) and extension.get("url") == ORIGIN
            else extension
            for extension in meta.get("extension", ())
        ]
    resource = {**entry.resource, "meta": meta}
    return replace(entry, resource=resource, body=_encoder.encode(resource), state_changed_ms=mark.changed_ms)
