"""Define what belongs to a record, and which of those parts each action takes.

For example, a laboratory report's *family* has its earlier versions, its results, its PDF and the HL7 v2 message from
which it was converted. An erasure takes the PDF only if no other record needs it. `web/client/record-family.ts` applies
the same rules in the browser, and `tests/vectors/record_parts.json` tests both.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping
from typing import Final, Literal, NamedTuple

from consilium.client.content_ids import is_content, listing_id
from consilium.client.operations.charts.record_links import ChartLinks

Action = Literal["erase", "withhold", "relabel", "move", "export", "replace"]
Rule = Literal["all", "own", "unshared", "none"]
"""`own` leaves a part that is another author's, unreadable or ambiguous. `unshared` also leaves a shared one."""


class Rules(NamedTuple):
    """Which parts of each kind an action takes. Versions and listings always go with their record."""

    results: Rule
    files: Rule
    content: Rule
    originals: Rule


PARTS_BY_ACTION: Final[Mapping[Action, Rules]] = {
    "erase": Rules("unshared", "unshared", "unshared", "own"),
    "withhold": Rules("all", "all", "all", "all"),
    "relabel": Rules("own", "own", "own", "own"),
    "move": Rules("own", "own", "own", "unshared"),
    "export": Rules("own", "own", "own", "unshared"),
    # The copy or correction that replaces a record still needs its results, files and original.
    "replace": Rules("none", "none", "unshared", "none"),
}
CONTEXT_TYPES: Final = (
    *("Coverage", "Device", "Encounter", "Location", "Medication", "Organization", "Patient"),
    *("Practitioner", "PractitionerRole", "RelatedPerson", "Specimen"),
)
"""The types that only give context to the facts in an original, and therefore do not count as sharing it."""


class Selection(NamedTuple):
    """The living records that an action applies to.

    Attributes:
        taken: The named records, their versions, and the parts that the action takes.
        left: The parts that it leaves, although it takes parts of their kind.
        shared: The other records that share a taken or left part. For an original, these were converted from it.
        unread: The taken records whose parts may be missing, because they or their files could not be read.
    """

    taken: frozenset[bytes]
    left: frozenset[bytes]
    shared: Mapping[bytes, frozenset[bytes]]
    unread: frozenset[bytes]


class _Part(NamedTuple):
    """The versions of one part. `kind` is a field of `Rules`."""

    kind: str
    record_ids: frozenset[bytes]
    is_own: bool = True


class Family:
    """Some records with everything that belongs to them. The named records may be erased already. This is CPU-heavy.

    Attributes:
        versions: The named records with their earlier and later versions.
        results: The results of a report, and the members of a panel.
        files: The Binaries that attachments name.
        content: The listings, and the content records that hold a study's images or a large file's bytes.
        originals: The HL7 v2 messages and C-CDA documents that contain any of these records.
        shared: The records outside the family that share each part.
        is_complete: Whether all records of the named records' authors were read. If not, an original may be missing.
    """

    def __init__(self, chart: ChartLinks, record_ids: Collection[bytes]) -> None:
        self.chart = chart
        self._named_ids, self._unread_ids = chart.versions(record_ids), chart.unread_ids()
        self._parts: defaultdict[bytes, list[_Part]] = defaultdict(list)
        self._user_ids: defaultdict[bytes, set[bytes]] = defaultdict(set)
        for record_id in chart.links:
            self._link(record_id)
        unread_authors = {chart.lines[record_id].author for record_id in self._unread_ids}
        self.is_complete = all(chart.lines[named].author not in unread_authors for named in self._named_ids)
        for erased_id in self._named_ids - chart.living_ids - chart.links.keys():
            if chart.lines[erased_id].author not in unread_authors:
                self._parts[erased_id] += self._orphans_of(erased_id)
        rules = PARTS_BY_ACTION["withhold"]
        member_ids, parts = self._reach(rules, ())
        self.versions = chart.living_ids & self._named_ids
        self.results, self.files, content_ids, self.originals = (
            self._living([part for part in parts if part.kind == kind]) for kind in Rules._fields
        )
        self.content = content_ids | self._listings(member_ids)
        self.shared = self._sharers(parts, member_ids)

    def select(self, action: Action) -> Selection:
        """Return what an action takes and what it leaves."""
        rules, left_parts = PARTS_BY_ACTION[action], set[_Part]()
        while True:  # A part that is left may in turn need other parts.
            taken_ids, parts = self._reach(rules, left_parts)
            newly_left = {part for part in parts - left_parts if self._is_left(part, rules, taken_ids)}
            if not newly_left:
                break
            left_parts |= newly_left
        return Selection(
            self.chart.living_ids & taken_ids | self._listings(taken_ids),
            self._living(parts) - taken_ids,
            self._sharers(parts, taken_ids),
            frozenset(filter(self._has_unknown_parts, self.chart.living_ids & taken_ids)),
        )

    def _link(self, record_id: bytes) -> None:
        """Note a record's parts, and that the record needs them."""
        chart, links = self.chart, self.chart.links[record_id]
        for kind, target_ids in (
            *(("results", chart.targets(record_id, name)) for name in links.results),
            *(("files", chart.files(record_id, url)) for url in links.attachments),
            *(("content", chart.by_author_of(record_id, [content_id])) for content_id in links.content_ids),
            *(("", chart.files(record_id, url)) for url in links.mentions),
        ):
            part_ids = chart.versions(target_ids)
            for part_id in part_ids:
                self._user_ids[part_id].add(record_id)
            if kind and part_ids:
                is_own = part_ids == chart.by_author_of(
                    record_id, chart.versions([min(part_ids)]) - self._unread_ids
                )
                self._parts[record_id].append(_Part(kind, frozenset(part_ids), is_own))
        original = _Part("originals", frozenset(chart.versions([record_id] if links.converted else [])))
        for name in links.converted:
            for converted_id in chart.by_author_of(record_id, chart.targets(record_id, name)):
                self._parts[converted_id].append(original)
                if chart.type_of(converted_id) not in CONTEXT_TYPES:
                    self._user_ids[record_id].add(converted_id)

    def _orphans_of(self, erased_id: bytes) -> Iterator[_Part]:
        """Yield what an earlier erasure left of a record whose own links are gone.

        Content is stored before the record that names it, and an original in the same bundle as its records.
        """
        chart, erased = self.chart, self.chart.lines[erased_id]
        for record_id in chart.by_author_of(erased_id, chart.living_ids):
            line = chart.lines[record_id]
            if is_content(record_id) and not self._user_ids.get(record_id):
                if line.compartment == erased.compartment and line.anchored_ms <= erased.anchored_ms:
                    yield _Part("content", frozenset([record_id]))
            elif line.bundle == erased.bundle and record_id in chart.links:
                target_sets = (chart.targets(record_id, name) for name in chart.links[record_id].converted)
                if not all(target_sets):
                    yield _Part("originals", frozenset(chart.versions([record_id])))

    def _reach(self, rules: Rules, left_parts: Collection[_Part]) -> tuple[set[bytes], set[_Part]]:
        """Return the records that the named ones lead to, and all parts on the way, including those that are left."""
        reached_ids, unvisited, parts = set(self._named_ids), list(self._named_ids), set[_Part]()
        while unvisited:
            for part in self._parts.get(unvisited.pop(), ()):
                if getattr(rules, part.kind) != "none":
                    parts.add(part)
                    if part not in left_parts:
                        unvisited += part.record_ids - reached_ids
                        reached_ids |= part.record_ids
        return reached_ids, parts

    def _is_left(self, part: _Part, rules: Rules, taken_ids: set[bytes]) -> bool:
        rule = getattr(rules, part.kind)
        if rule == "all" or (rule == "own" and part.is_own):
            return False
        if not part.is_own or self._sharers([part], taken_ids):
            return True
        return part.kind in ("results", "files") and any(
            self._could_need(unread_id, part) for unread_id in self._unread_ids - taken_ids
        )

    def _could_need(self, unread_id: bytes, part: _Part) -> bool:
        """Return whether an unread record could name a part. Other authors learn a file's id when it is anchored."""
        record, part_lines = self.chart.lines[unread_id], map(self.chart.lines.__getitem__, part.record_ids)
        return any(
            record.author == line.author or (part.kind == "files" and record.anchored_ms >= line.anchored_ms)
            for line in part_lines
        )

    def _sharers(self, parts: Collection[_Part], member_ids: set[bytes]) -> dict[bytes, frozenset[bytes]]:
        sharers = {
            part_id: self.chart.living_ids & self._user_ids.get(part_id, set()) - member_ids
            for part_id in self._living(parts)
        }
        return {part_id: user_ids for part_id, user_ids in sharers.items() if user_ids}

    def _living(self, parts: Collection[_Part]) -> frozenset[bytes]:
        part_ids = {part_id for part in parts for part_id in part.record_ids}
        return self.chart.living_ids & part_ids - self._named_ids

    def _listings(self, record_ids: set[bytes]) -> frozenset[bytes]:
        return self.chart.living_ids & {
            listing for owner in record_ids for listing in self.chart.by_author_of(owner, [listing_id(owner)])
        }

    def _has_unknown_parts(self, record_id: bytes) -> bool:
        """Return whether a record is unreadable, or names a part that may be one of the unreadable records."""
        if (links := self.chart.links.get(record_id)) is None:
            return record_id in self._unread_ids
        return not all(
            self.chart.targets(record_id, name) for name in (*links.attachments, *links.results)
        ) and bool(self.chart.by_author_of(record_id, self._unread_ids))
