"""Say which other record overrules a medication record, so that every view of a chart shows the same state.

For example, St. Anna's order for ramipril still says `active` after Dr Lee has stopped it, because only its author may
edit it. Its state is `stopped`, and her decision is the record that overrules it.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Final, Literal, NamedTuple

from consilium.formats.clinical.decisions import asserted_date
from consilium.formats.clinical.medications import (
    dosage_of,
    is_current_medication,
    is_supply,
    medication_list,
    stopped_order_of,
)
from consilium.formats.clinical.order_links import OrderLinks
from consilium.formats.clinical.reconcile import is_in_effect
from consilium.formats.clinical.records import AnyRecord, Finder, Record, RecordedResource
from consilium.formats.fhir.display import ClinicalDate

State = Literal["stopped", "paused", "changed", "ended"]
"""Only a decision can have `ended`, such as a pause after its resumption, or a confirmation after its course."""

_STATE_AFTER: Final[dict[str, State]] = {"stop": "stopped", "pause": "paused", "change": "changed"}


class Overruling[EntryT: RecordedResource](NamedTuple):
    """The state of a record whose own status no longer applies, and the record that has caused it."""

    state: State
    cause: Record[EntryT]

    @property
    def date(self) -> ClinicalDate:
        """When the causing record was written."""
        return asserted_date(self.cause)


class MedicationStates[EntryT: RecordedResource]:
    """The states of a chart's valid medication records, which are given newest first.

    An unconfirmed record can be overruled, but it overrules no other.
    """

    def __init__(
        self,
        records: Sequence[Record[EntryT]],
        find: Finder,
        now: ClinicalDate,
        is_confirmed: Callable[[EntryT], bool],
    ) -> None:
        confirmed_records = [record for record in records if is_confirmed(record.entry)]
        self._list = medication_list(confirmed_records, find, now)
        self._records, self._now = records, now
        self._groups = {record: group for group in self._list.groups for record in group.records}
        self._all_links = (
            self._list.links if len(confirmed_records) == len(records) else OrderLinks(records, find)
        )

    def overruling(self, record: Record[EntryT]) -> Overruling[EntryT] | None:
        """Return what overrules a record, or None if its own status applies or says that it has ended."""
        is_open = record.has("completed") if is_supply(record) else is_in_effect(record)
        return self._overruling(record) if is_open and not record.is_prohibition else None

    def decisions_after(self, record: Record[EntryT]) -> list[Record[EntryT]]:
        """Return the later decisions about a record's medicine, including those that have restored it."""
        return self._list.decisions.after(record)

    def is_set_aside(self, record: Record[EntryT]) -> bool:
        """Return whether a decision or its own stopped order takes an unconfirmed record's place in a list."""
        overruling = self.overruling(record)
        is_superseded = not record.is_prohibition and self._list.decisions.superseding(record) is not None
        return is_superseded or (overruling is not None and overruling.cause.type == "MedicationRequest")

    def leftover_remarks(self) -> list[str]:
        """Return a sentence for each stopped medicine whose newest supply would still last."""
        remarks_by_group: dict[int, str] = {}
        for supply in self._records:
            is_lasting = is_supply(supply) and is_current_medication(supply, self._now)
            overruling = self.overruling(supply) if is_lasting else None
            if overruling and overruling.state == "stopped":
                group = self._groups[overruling.cause]
                if not (group.current or group.prohibitions):
                    remarks_by_group.setdefault(
                        id(group),
                        f"{supply.title} is stopped, but the patient may still have tablets or other doses from the "
                        f"supply of {supply.date.day}.",
                    )
        return list(remarks_by_group.values())

    def _overruling(self, record: Record[EntryT]) -> Overruling[EntryT] | None:
        decisions, group = self._list.decisions, self._groups.get(record)
        order = (self._list.links if group else self._all_links).order_of(record)
        decision = decisions.superseding(record) or (
            decisions.superseding(order) if is_supply(record) else None
        )
        if decision and (state := _STATE_AFTER.get(decisions.kind(decision))):
            is_kept = state == "changed" and not decisions.kind(record) and _is_same_regimen(order, decision)
            return None if is_kept else Overruling(state, decision)
        follows_order = is_supply(record) or self._list.links.is_refilled(record)
        stopped_order = stopped_order_of(order, self._list.links) if follows_order else None
        if stopped_order and stopped_order in self._groups:
            return Overruling("stopped", stopped_order)
        if group and record in group.overridden:
            return Overruling("stopped", group.prohibitions[0])
        if group and decisions.kind(record) and (decision or not group.current):
            others = (other for other in group.records if other is not record)
            return Overruling("ended", decision or next(others, record))
        return None


def _is_same_regimen(order: AnyRecord, change: AnyRecord) -> bool:
    """Return whether a change chooses an order's own product and dosage, so that the order stays valid."""
    return (order.name, dosage_of(order)) == (change.name, dosage_of(change))
