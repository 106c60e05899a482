"""Define what belongs to a record, and which of those parts each action takes.

For example, a laboratory report's *family* has its earlier versions, its results, its PDF and the HL7 v2 message from
which it was converted. An erasure takes the PDF only if no other record needs it. `web/client/record-family.ts` applies
the same rules in the browser, and `tests/vectors/record_parts.json` tests both.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping
from typing import Final, Literal, NamedTuple

from consilium.client.content_ids import is_content, is_listing, listing_id
from consilium.client.operations.charts.record_links import ChartLinks, Links
from consilium.client.operations.network.history import RecordLine
from consilium.contracts.erasure.erasure_types import RECORDS_PER_ERASURE_MAX
from consilium.contracts.writing.corrections import VERSIONS_MAX

Action = Literal["erase", "withhold", "relabel", "move", "export", "replace"]
Rule = Literal["all", "own", "unshared", "none"]
"""`own` leaves a part that is another author's, unreadable or ambiguous. `unshared` also leaves a shared one."""


class Rules(NamedTuple):
    """Which parts of each kind an action takes. Versions and listings always go with their record."""

    results: Rule
    files: Rule
    content: Rule
    originals: Rule
    specimens: Rule
    copies: Rule


PARTS_BY_ACTION: Final[Mapping[Action, Rules]] = {
    "erase": Rules("unshared", "unshared", "unshared", "own", "unshared", "all"),
    "withhold": Rules("all", "all", "all", "all", "all", "all"),
    "relabel": Rules("own", "own", "own", "own", "own", "none"),
    "move": Rules("own", "own", "own", "unshared", "unshared", "none"),
    "export": Rules("own", "own", "own", "unshared", "own", "none"),
    # The copy or correction that replaces a record still needs its results, files and original.
    # A shortened copy would lose its letter, and could stay in the wrong patient's chart.
    "replace": Rules("none", "none", "unshared", "none", "none", "all"),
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
        doubtful: The parts that are left only because a record that could not be read may need them.
    """

    taken: frozenset[bytes]
    left: frozenset[bytes]
    shared: Mapping[bytes, frozenset[bytes]]
    unread: frozenset[bytes]
    doubtful: frozenset[bytes]


class _Part(NamedTuple):
    """The versions of one part. `kind` is a field of `Rules`."""

    kind: str
    record_ids: frozenset[bytes]
    is_own: bool = True


class Family:
    """Some records with everything that belongs to them. The named records may be erased already. This is CPU-heavy.

    `leftover_ids` are known parts of erased records, whose own links are gone.

    Attributes:
        versions: The named records with their earlier and later versions.
        results: The results of a report, the members of a panel, and their specimens.
        files: The Binaries that attachments name.
        content: The listings, and the content records that hold a study's images or a large file's bytes.
        originals: The HL7 v2 messages, C-CDA documents and uploaded health cards that contain any of these records.
        copies: The shortened copies of a letter.
        shared: The records outside the family that share each part.
        is_complete: Whether all records of the named records' authors were read. If not, an original may be missing.
    """

    def __init__(
        self, chart: ChartLinks, record_ids: Collection[bytes], leftover_ids: Collection[bytes] = ()
    ) -> None:
        self.chart = chart
        self._named_ids, self._unread_ids = chart.versions(record_ids), chart.unread_ids()
        self._parts: defaultdict[bytes, list[_Part]] = defaultdict(list)
        self._user_ids: defaultdict[bytes, set[bytes]] = defaultdict(set)
        for record_id in chart.links:
            self._link(record_id)
        unread_authors = {chart.lines[record_id].author for record_id in self._unread_ids}
        self.is_complete = all(chart.lines[named].author not in unread_authors for named in self._named_ids)
        erased_ids = self._named_ids - chart.living_ids - chart.links.keys()
        self._leftovers = [
            *self._orphans(
                [
                    line
                    for line in map(chart.lines.__getitem__, erased_ids)
                    if line.author not in unread_authors
                ]
            ),
            *(
                self._leftover(part_id)
                for part_id in chart.living_ids.intersection(leftover_ids)
                if not is_listing(part_id)
            ),
        ]
        rules = PARTS_BY_ACTION["withhold"]
        member_ids, parts = self._reach(rules, ())
        self.versions = chart.living_ids & self._named_ids
        result_ids, self.files, content_ids, self.originals, specimen_ids, self.copies = (
            self._living([part for part in parts if part.kind == kind]) for kind in Rules._fields
        )
        self.results = result_ids | specimen_ids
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
            self._living(
                [part for part in parts & left_parts if part.is_own and not self._sharers([part], taken_ids)]
            ),
        )

    def _link(self, record_id: bytes) -> None:
        """Note a record's parts, and that the record needs them."""
        chart, links = self.chart, self.chart.links[record_id]
        for kind, target_ids in (
            *(("results", chart.targets(record_id, name)) for name in links.results),
            *(("files", chart.files(record_id, url)) for url in links.attachments),
            *(("content", chart.by_author_of(record_id, [content_id])) for content_id in links.content_ids),
            *(("", chart.files(record_id, url, "Specimen")) for url in links.mentions),
        ):
            part_ids = chart.versions(target_ids)
            for part_id in part_ids:
                self._user_ids[part_id].add(record_id)
            if kind and part_ids:
                is_own = part_ids == chart.by_author_of(
                    record_id, chart.versions([min(part_ids)]) - self._unread_ids
                )
                part_kind = "specimens" if chart.type_of(min(part_ids)) == "Specimen" else kind
                self._parts[record_id].append(_Part(part_kind, frozenset(part_ids), is_own))
        if links.shortened:
            for letter_id in chart.by_author_of(record_id, chart.targets(record_id, links.shortened)):
                self._parts[letter_id].append(_Part("copies", frozenset(chart.versions([record_id]))))
        converted_ids = chart.uploaded_with(record_id)
        if record_id in self._named_ids:  # The patient uploaded the card and its doses together.
            self._parts[record_id] += (_Part("results", frozenset([dose_id])) for dose_id in converted_ids)
        converted_ids.update(
            *(chart.by_author_of(record_id, chart.targets(record_id, name)) for name in links.converted)
        )
        original = _Part("originals", frozenset(chart.versions([record_id] if converted_ids else [])))
        for converted_id in converted_ids:
            # A specimen can be in several messages, so only a choice of the specimen itself takes them all.
            if chart.type_of(converted_id) != "Specimen" or converted_id in self._named_ids:
                self._parts[converted_id].append(original)
            if chart.type_of(converted_id) not in CONTEXT_TYPES:
                self._user_ids[record_id].add(converted_id)

    def _orphans(self, erased_lines: Collection[RecordLine]) -> Iterator[_Part]:
        """Yield what earlier erasures left of records whose own links are gone.

        Content is stored before the record that names it, and an original in the same bundle as its records.
        """
        chart, bundles = self.chart, {(line.author, line.bundle) for line in erased_lines}
        newest_ms = {
            (line.author, line.compartment): line.anchored_ms
            for line in sorted(erased_lines, key=lambda line: line.anchored_ms)
        }
        for record_id in chart.living_ids if erased_lines else ():
            line = chart.lines[record_id]
            if is_content(record_id) and not self._user_ids.get(record_id):
                if line.anchored_ms <= newest_ms.get((line.author, line.compartment), -1):
                    yield self._leftover(record_id)
            elif (line.author, line.bundle) in bundles and not all(
                chart.targets(record_id, name) for name in chart.links.get(record_id, Links()).converted
            ):
                yield self._leftover(record_id)

    def _leftover(self, part_id: bytes) -> _Part:
        kind_by_type = {"Binary": "files", "DocumentReference": "originals"}
        kind = "content" if is_content(part_id) else kind_by_type.get(self.chart.type_of(part_id), "results")
        return _Part(kind, frozenset(self.chart.versions([part_id])), part_id not in self._unread_ids)

    def _reach(self, rules: Rules, left_parts: Collection[_Part]) -> tuple[set[bytes], set[_Part]]:
        """Return the records that the named ones lead to, and all parts on the way, including those that are left."""
        reached_ids, parts = set(self._named_ids), set[_Part]()
        unvisited = [
            *self._leftovers,
            *(part for named in reached_ids for part in self._parts.get(named, ())),
        ]
        while unvisited:
            if getattr(rules, (part := unvisited.pop()).kind) != "none" and part not in parts:
                parts.add(part)
                for part_id in () if part in left_parts else part.record_ids - reached_ids:
                    reached_ids.add(part_id)
                    unvisited += self._parts.get(part_id, ())
        return reached_ids, parts

    def _is_left(self, part: _Part, rules: Rules, taken_ids: set[bytes]) -> bool:
        rule = getattr(rules, part.kind)
        if rule == "all" or (rule == "own" and part.is_own):
            return False
        if not part.is_own or self._sharers([part], taken_ids):
            return True
        return part.kind in ("results", "files", "specimens") and any(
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


def split_files(chart: ChartLinks, part_ids: Collection[bytes]) -> tuple[list[list[bytes]], frozenset[bytes]]:
    """Divide parts into the erasure requests for each file with its content, and the remaining parts."""
    batches, other_ids = list[list[bytes]](), set(part_ids)
    for part_id in sorted(part_ids):
        if part_id in other_ids and chart.type_of(part_id) == "Binary":
            file_ids = chart.with_content(part_id) & other_ids
            batches += batches_of(chart, file_ids)
            other_ids -= file_ids
    return batches, frozenset(other_ids)


def batches_of(
    chart: ChartLinks, record_ids: Collection[bytes], room: int = RECORDS_PER_ERASURE_MAX
) -> list[list[bytes]]:
    """Divide records among erasure requests, keeping each chain of versions together. The first has only `room`."""
    batches, unplaced_ids = [list[bytes]()], set(record_ids)
    for record_id in sorted(record_ids):
        history = chart.history(record_id) if record_id in unplaced_ids else []
        for start in range(0, len(history), VERSIONS_MAX):
            chain = [version for version in history[start : start + VERSIONS_MAX] if version in unplaced_ids]
            if chain and len(batches[-1]) + len(chain) > (RECORDS_PER_ERASURE_MAX if batches[1:] else room):
                batches.append([])
            batches[-1] += chain
        unplaced_ids.difference_update(history)
    return batches
