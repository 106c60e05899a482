"""Convert the results in a message's orders to specimens, observations and reports that reference each other."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace
from functools import cached_property
from typing import Final

from consilium.ingest.readers.converted import Json
from consilium.ingest.readers.hl7v2 import confidentiality, identity, message_types
from consilium.ingest.readers.hl7v2.drafts import Draft
from consilium.ingest.readers.hl7v2.identity import ResourceKey
from consilium.ingest.readers.hl7v2.messages import ParsedMessage
from consilium.ingest.readers.hl7v2.microbiology import Isolates, Parent, names_organism
from consilium.ingest.readers.hl7v2.resources import documents, observations, reports, specimens
from consilium.ingest.readers.hl7v2.resources.categories import category
from consilium.ingest.readers.hl7v2.resources.values import kind_of
from consilium.ingest.readers.hl7v2.syntax.datatypes import coded, notes_of, present, without_empty
from consilium.ingest.readers.hl7v2.syntax.groups import Order
from consilium.ingest.readers.hl7v2.syntax.segments import Segment
from consilium.ingest.readers.hl7v2.syntax.times import time_ms

COPIED_COMMENT_CHARS_MAX: Final = 2_000
"""A comment on an order is also copied to each of its results, unless it is longer than this."""
_REPLACING: Final = frozenset("CMX")
"""The values of OBR-25 with which a report replaces all of its earlier results: corrected or cancelled."""


class ResultConverter:
    """Converts the results of one patient's orders. A parent order must precede its children."""

    def __init__(self, message: ParsedMessage) -> None:
        self._message = message
        self._stay = identity.visit(message.segments)
        self._isolates = Isolates(message.all("OBX"))
        self._specimens: dict[Segment, str | None] = {}
        self._parent_codes = {one.peek(26, part=1) for one in message.all("OBR")}

    @cached_property
    def _comments(self) -> list[Json]:
        return notes_of(self._message.header, *self._message.all("PID"), *self._message.all("PD1"))

    def report(self, order: Order, obr: Segment) -> Iterator[Draft]:
        """Yield an order's specimens, its observations, and the report that lists them."""
        is_complete = obr.peek(25).upper() in _REPLACING
        key = replace(
            identity.report(self._message.header, order), is_list=is_complete, version_ms=time_ms(obr, 22)
        )
        parent = self._isolates.begin(order)
        labels = confidentiality.of_segments([order.common]) | (parent.labels if parent else frozenset())
        yield from self.specimens(order, key)
        collected = self.specimen_references(order)
        comments = [
            one for one in notes_of(order.common, obr) if len(one["text"]) <= COPIED_COMMENT_CHARS_MAX
        ]
        shared = without_empty(**reports.report_times(order), note=comments)
        contents = [one for one in order.results if reports.is_report_content(one)]
        results = [one for one in order.results if not reports.is_report_content(one)]
        references = []
        for draft in self._observations(order, results, key, shared, parent):
            yield draft
            references += present(draft.reference)
        value = reports.report(order, obr, contents, references) | without_empty(specimen=collected)
        if (details := reports.order_details(order, obr, self._comments)) is not None:
            value |= {"contained": [details], "basedOn": [{"reference": f"#{details['id']}"}]}
        yield Draft(value, key, [obr, *contents], labels | confidentiality.of_segments(results))

    def observations(self, order: Order, key: ResourceKey | None, shared: Json) -> Iterator[Draft]:
        """Yield the observations and files that have no report. If `key` is None, they belong to the visit."""
        self._isolates.begin(replace(order, request=None))
        files = [one for one in order.results if kind_of(one) == "ED"]
        results = [one for one in order.results if kind_of(one) != "ED"]
        yield from self._observations(order, results, key, shared, None)
        for group in _grouped(files):
            labels = confidentiality.of_segments([order.common])
            yield Draft(documents.attached_files(group), self._key(group[0], key), group, labels)

    def specimens(self, order: Order, owner: ResourceKey) -> Iterator[Draft]:
        """Yield the specimens of an order that no earlier order has yielded."""
        labels = confidentiality.of_segments([order.common])
        for one in order.specimens or present(order.request):
            value = specimens.specimen(one) if one.name == "SPM" else specimens.specimen_of_order(one)
            if value is not None and len(value) > 1 and one not in self._specimens:
                name = ("specimen", one.peek(2, 0) if one.name == "SPM" else "")
                key = replace(owner, name=name, series=(), former=None)
                draft = Draft(value, key, [one], labels)
                yield draft
                self._specimens[one] = draft.reference

    def specimen_references(self, order: Order) -> list[Json]:
        """Return References to an order's specimens, after `specimens` has yielded them."""
        names = (self._specimens.get(one) for one in order.specimens or present(order.request))
        return [{"reference": one} for one in names if one]

    def _observations(
        self,
        order: Order,
        results: Sequence[Segment],
        owner: ResourceKey | None,
        shared: Json,
        parent: Parent | None,
    ) -> Iterator[Draft]:
        collected = self.specimen_references(order)
        of_order = confidentiality.of_segments([order.common])
        is_result = self._message.kind in message_types.RESULTS or "issued" in shared
        for lines in self._texts(results):
            obx = lines[0]
            if obx.peek(11).upper() == "U" and not obx.has_content(obx.source(5)):
                obx.drop("it makes an earlier result final without repeating its value")
                continue
            value, source = observations.observation(lines), parent or self._isolates.parent_of(order, obx)
            if value is not None:
                kind = category(obx, order, self._message.application, is_result=is_result)
                value = _with_shared(value, shared) | without_empty(
                    category=present(coded("observation-category", kind)),
                    specimen=collected[0] if len(collected) == 1 else None,
                    derivedFrom=[source.reference] if source else [],
                )
            labels = (
                of_order | confidentiality.of_segments(lines) | (source.labels if source else frozenset())
            )
            draft = Draft(value, self._key(obx, owner), lines, labels)
            yield draft
            if value is not None and draft.reference is not None:
                self._isolates.add(order, obx, value, draft.reference, labels)

    def _key(self, obx: Segment, owner: ResourceKey | None) -> ResourceKey:
        return identity.result(obx, owner or ResourceKey(("measured", *self._stay)))

    def _texts(self, results: Sequence[Segment]) -> list[list[Segment]]:
        """Group the consecutive lines of each text."""
        groups: list[list[Segment]] = []
        for obx in results:
            is_culture = obx.peek(3, part=1) in self._parent_codes or names_organism(obx)
            if groups and observations.continues(groups[-1][0], obx, is_culture=is_culture):
                groups[-1].append(obx)
            else:
                groups.append([obx])
        return groups


def _grouped(files: Sequence[Segment]) -> list[list[Segment]]:
    groups: dict[tuple[str, str], list[Segment]] = {}
    for one in files:
        groups.setdefault((one.source(3), one.source(11)), []).append(one)
    return list(groups.values())


def _with_shared(value: Json, shared: Json) -> Json:
    """Add what an observation inherits from its order. Its own time takes priority."""
    has_time = "effectiveDateTime" in value
    inherited = {name: one for name, one in shared.items() if not (has_time and name.startswith("effective"))}
    return value | inherited | without_empty(note=[*value.get("note", ()), *shared.get("note", ())])
