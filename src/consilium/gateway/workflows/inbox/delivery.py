"""Turn what was read for one follower into new and changed items. Repeating a delivery changes nothing.

For example, a hospital reports an admission and then forty results. The family doctor gets one item for the admission,
one for the critical results and one for the others. A corrected result changes its item instead of adding another.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from itertools import count
from typing import Final

from msgspec.structs import replace

from consilium.client.operations.network.history import RecordLine
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.database import DatabaseTransaction, following, inbox
from consilium.database.care_relationships import OPEN_DAYS_MAX
from consilium.database.following import Follower
from consilium.database.inbox import Item, Kind, Part
from consilium.formats.fhir import orders
from consilium.formats.fhir.patient_details import name_of
from consilium.formats.fhir.values import parts, text
from consilium.formats.results.flags import is_abnormal
from consilium.gateway.shared.charts.chart import Entry
from consilium.gateway.workflows.inbox import notices, order_answers, receipts
from consilium.gateway.workflows.inbox.late_results import LateResults
from consilium.gateway.workflows.inbox.notices import STAY_KINDS
from consilium.gateway.workflows.inbox.reading import NewRecord, Reading
from consilium.ingest.matching.fingerprints import Stage, stage_of
from consilium.ingest.matching.following_events import is_historical
from consilium.ingest.review.store import ReviewQueue

PARTS_MAX: Final = 100
WRITER: Final = "writer"
"""The audience of the critical results that the institution has written, and that nobody else is responsible for."""


def answers(entries: Sequence[Entry], follower: Follower) -> bool:
    """Return whether any of the records names a follower's order."""
    return any(
        orders.belongs_to_order(entry.resource, follower.references, follower.order_numbers)
        for entry in entries
    )


def order_name_of(item: Item) -> str:
    """Return the name of the order that an item answers, or an empty string."""
    prefix = f"{item.audience} {item.kind} order "
    return item.name.removeprefix(prefix).rsplit(" ", 2)[0] if item.name.startswith(prefix) else ""


def named_order_ids(entries: Iterable[Entry]) -> Iterator[bytes]:
    """Yield the ledger ids by which some records name orders."""
    for link in (link for entry in entries for link in orders.order_links(entry.resource)):
        reference = text(link.get("reference"))
        if "ServiceRequest/" in reference and (order_id := orders.ledger_id_in(reference)):
            yield order_id


def named_orders(reading: Reading, entry: Entry) -> Iterator[RecordLine]:
    """Yield the orders in the chart that a result names by their ledger ids."""
    for order_id in named_order_ids(reading.answering(entry)):
        if line := reading.lines.get(order_id):
            yield line


class Delivery:
    """The changes that one reading makes to a patient's items, inside a write transaction."""

    def __init__(
        self, transaction: DatabaseTransaction, reading: Reading, review: ReviewQueue, now_ms: int
    ) -> None:
        self._transaction = transaction
        self._review = review
        self._reading = reading
        self._audience = reading.audience
        self._now_ms = now_ms
        self._items = {item.name: item for item in inbox.of_patient(transaction, reading.patient)}
        self._changed_names: set[str] = set()
        self._notices = {new.line.record: reading.notices_of(new.line.record) for new in reading.news}
        self._candidates = [
            (
                new,
                kind,
                part,
                notices.clinical_time_ms(reading.answering(reading.entries[part.record]), kind, part),
            )
            for new in reading.news
            for kind, part in self._notices[new.line.record].items()
        ]
        self._late_results = LateResults(
            (new.line, reading.entries[part.record], time_ms) for new, _, part, time_ms in self._candidates
        )

    def run(self) -> None:
        """Update the audience's items, and then add the notices that none of them has."""
        for item in self._own_items():
            self._update(item)
        # Other code adds the items of a referral's recipient and of a letter's addressee, which have no audience.
        known_parts = [
            (item.kind, part)
            for item in self._items.values()
            if item.audience == self._audience.key
            or (not item.audience and item.kind == "referral")
            or (
                not item.audience
                and item.kind == "letter"
                and item.clinician in (b"", self._audience.clinician)
            )
            for part in item.parts
        ]
        known_records = {(kind, part.record) for kind, part in known_parts}
        known_contents = _contents(part for _, part in known_parts if part.time_ms)
        new_notices = sorted(self._new_notices(), key=lambda notice: notice[1] not in STAY_KINDS)
        for new, kind, part, order in new_notices:
            is_known = (part.digest, _finding(part)) in known_contents or any(
                (kind, version) in known_records for version in new.versions
            )
            if not is_known and self._audience.key == WRITER:
                self._add_duty(new, part)
            elif not is_known:
                self._add(new, kind, part, order)
        for name in self._changed_names:
            inbox.save(self._transaction, self._items[name])
        order_answers.settle(self._transaction, self._reading, self._now_ms)

    def _own_items(self) -> list[Item]:
        return [item for item in self._items.values() if item.audience == self._audience.key]

    def _put(self, item: Item) -> None:
        earlier = self._items.get(item.name)
        if item.is_responsible and item.source != self._reading.institution:
            for part in set(item.parts).difference(earlier.parts if earlier else ()):
                if part.record in self._reading.entries:
                    writer = self._reading.lines[part.record].author
                    receipts.send(
                        self._transaction, receipts.STORED, writer, item.patient, part, self._now_ms
                    )
        self._items[item.name] = item
        self._changed_names.add(item.name)

    # --- changed records ---

    def _update(self, item: Item) -> None:
        parts_by_record, is_news = dict[bytes, Part](), False
        for part in item.parts:
            new_part = self._successor(item.kind, part) if part.record in self._reading.successors else part
            if new_part is None:
                self._return_to_writer(item, part)
            if new_part is None or (item.state == "waiting" and new_part.change == "withdrawn"):
                continue
            is_repair = self._is_repaired(part)
            is_news |= not is_repair and (new_part.digest, new_part.change == "outdated") != (
                part.digest,
                part.change == "outdated",
            )
            is_news |= not is_repair and _finding(new_part) not in (None, _finding(part))
            is_news |= new_part.corrected_files != part.corrected_files
            # A correction may have been read as a new record before the ledger linked it to its earlier version.
            parts_by_record.setdefault(new_part.record, new_part)
        if (new_parts := tuple(parts_by_record.values())) != item.parts:
            is_pressing = is_news or (item.state == "open" and item.is_critical)
            if is_pressing and self._reading.reader not in (
                b"",
                item.clinician,
            ):  # Its clinician cannot read it.
                item = replace(item, is_with_team=True)
            self._put(replace(inbox.reopened(item, self._now_ms) if is_news else item, parts=new_parts))

    def _return_to_writer(self, item: Item, part: Part) -> None:
        """Pass an unacknowledged result to its writer if the follower's team there may not read its new version."""
        reading, name = self._reading, f"{WRITER} {part.record.hex()}"
        is_own_duty = item.is_responsible and item.source == reading.institution and item.audience != WRITER
        if is_own_duty and item.state == "open" and part.needs_person and reading.successors[part.record]:
            # The new version may be sensitive, and the check replaces this part with it.
            parts = (replace(part, is_sensitive=True),)
            self._put(
                replace(
                    item, name=name, parts=parts, clinician=b"", team=inbox.ALL_CLINICIANS, audience=WRITER
                )
            )
            inbox.queue_check(self._transaction, inbox.Check(item.patient, name, self._now_ms))

    def _is_repaired(self, part: Part) -> bool:
        """Return whether a repair is all that has happened to a part's record."""
        successor = self._reading.entries.get(self._reading.successors.get(part.record) or b"")
        return bool(
            successor and successor.is_repair and self._reading.lines[part.record].later == successor.record
        )

    def _successor(self, kind: Kind, part: Part) -> Part | None:
        """Return what a part says after its record has changed, or None if it must vanish without a trace."""
        reading, successor_id = self._reading, self._reading.successors[part.record]
        line = reading.lines[part.record]
        withdrawn = replace(
            part,
            value="",
            flag="",
            change="withdrawn",
            digest=b"",
            previous=None,
            title_record=part.title_record or part.record,
        )
        if successor_id is None:
            if part.change == "withdrawn":
                return part
            return None if line.erased and line.later is None else withdrawn
        if successor_id not in reading.entries:
            if part.change == "erased":
                return withdrawn
            if part.change == "withdrawn":
                return part
            return replace(part, change="outdated") if reading.is_stopped else None
        successor_notices = reading.notices_of(successor_id)
        new_part = successor_notices.get(kind) or self._equal_notice(part)
        resource = reading.entries[successor_id].resource
        if new_part is None:
            # An emergency visit that became an admission has still taken place.
            is_unchanged = kind in STAY_KINDS and (
                resource.get("status") == "unknown" or (kind == "emergency-visit" and bool(successor_notices))
            )
            if is_unchanged:
                return replace(part, record=successor_id)
            return replace(withdrawn, record=successor_id, title="" if line.erased else part.title)
        if (
            successor_id == part.record
        ):  # Only a file has changed. Its link reads differently next to that file.
            new_part = replace(new_part, digest=part.digest)
        new_part = replace(new_part, corrected_files=new_part.corrected_files or part.corrected_files)
        if new_part.corrected_files != part.corrected_files:
            change: inbox.Change = "corrected"
        elif new_part.digest == part.digest:
            change = "" if part.change == "outdated" else part.change
        else:
            is_completion = part.resource_type == "DiagnosticReport" and stage_of(resource) < Stage.CORRECTED
            change = "" if is_completion and not part.corrected_files else "corrected"
        is_critical = new_part.is_critical or part.is_critical
        return replace(
            self._with_previous(new_part, part), change=change, is_critical=is_critical, is_late=part.is_late
        )

    def _with_previous(self, part: Part, earlier: Part) -> Part:
        """Add the value that a result has replaced, unless that value is in a category which the result is not in."""
        old_ids, new_ids = (
            {line.compartment, *line.also}.difference(self._reading.general)
            for line in (self._reading.lines[earlier.record], self._reading.lines[part.record])
        )
        if part.resource_type != "Observation" or not old_ids <= new_ids:
            return part
        if earlier.value in ("", part.value):
            return replace(part, previous=earlier.previous)
        return replace(part, previous=inbox.PreviousValue(earlier.record, earlier.value, earlier.flag))

    def _equal_notice(self, part: Part) -> Part | None:
        """Return a new record's notice that says the same, because a repair replaces one resource by another."""
        new_parts = (new_part for by_kind in self._notices.values() for new_part in by_kind.values())
        return next((new_part for new_part in new_parts if new_part.digest == part.digest), None)

    # --- new records ---

    def _new_notices(self) -> Iterator[tuple[NewRecord, Kind, Part, Follower | None]]:
        """Yield the notices that are news, each with the order that it answers."""
        reading = self._reading
        history_bundles = {
            new.line.bundle
            for new, _, _, time_ms in self._candidates
            if new.baseline is None and time_ms > 0 and is_historical(time_ms, new.line.anchored_ms)
        }
        # A sender may withdraw a resource and write the same content as another one.
        # A version that the audience has missed took its baseline out of the inbox, so it is no repetition.
        earlier_contents = _contents(
            part
            for new in reading.news
            if not any(version in reading.missed_ids for version in new.new_versions)
            for part in reading.notices_of(new.baseline).values()
        )
        for new, kind, new_part, time_ms in self._candidates:
            entry, part = reading.entries[new_part.record], self._as_correction(new, kind, new_part)
            is_repair = entry.is_repair and len(new.new_versions) == 1
            if entry.is_patient_supplied or is_repair or (part.digest, _finding(part)) in earlier_contents:
                continue
            order = self._order_of(entry) if kind in ("result", "letter") else None
            if new.baseline is not None and kind == "discharge" and not part.end_ms:
                time_ms = 0
            is_old = (
                is_historical(time_ms, new.line.anchored_ms)
                if time_ms
                else new.line.bundle in history_bundles
            )
            if is_old and part.needs_person:
                part = replace(part, is_late=bool(time_ms))
                is_old = not self._is_late_news(new, time_ms)
            if order is not None or (
                not is_old and not self._is_released(new, kind, part) and self._is_wanted(new, kind, part)
            ):
                yield new, kind, part, order

    def _as_correction(self, new: NewRecord, kind: Kind, part: Part) -> Part:
        """Describe a result as if its earlier version had been delivered first."""
        is_earlier_new = len(new.new_versions) > 1
        earlier = self._reading.notices_of(new.new_versions[1] if is_earlier_new else new.baseline).get(kind)
        if (
            earlier is None
            or part.resource_type != "Observation"
            or ((is_earlier_new or part.record in self._reading.missed_ids) and earlier.digest == part.digest)
        ):
            return part
        is_critical = part.is_critical or (is_earlier_new and earlier.is_critical)
        return replace(self._with_previous(part, earlier), change="corrected", is_critical=is_critical)

    def _is_late_news(self, new: NewRecord, time_ms: int) -> bool:
        """Return whether an old result that needs a person is news. `_add_duty` sets aside the writer's history."""
        if new.baseline is not None:
            return True
        if self._late_results.is_superseded(new.line.record):
            return False
        return self._audience.key == WRITER or (
            bool(time_ms) and not self._late_results.is_old(new.line.record)
        )

    def _is_released(self, new: NewRecord, kind: Kind, part: Part) -> bool:
        """Return whether a record is no news, because only a consent or a reclassification has made it readable."""
        if self._audience.key == WRITER:
            return False
        if any(version in self._reading.missed_ids for version in new.new_versions):
            return not (part.needs_person or kind == "admission")
        return new.baseline is not None and new.baseline not in self._reading.entries

    def _order_of(self, entry: Entry) -> Follower | None:
        followers = (follower for follower in self._audience.followers if not follower.follows_chart)
        return next(
            (order for order in followers if order_answers.is_answer(self._reading, entry, order)), None
        )

    def _is_wanted(self, new: NewRecord, kind: Kind, part: Part) -> bool:
        """Return whether a recent notice that answers none of the audience's orders is meant for it."""
        if part.needs_person and (self._audience.key == WRITER or self._is_ordered_here(part)):
            return True
        if not any(follower.follows_chart for follower in self._audience.followers):
            return False
        resource, written = self._reading.entries[part.record].resource, new.line.written
        is_own_entry = written is not None and written.practitioner == self._audience.clinician
        if kind == "referral":
            return new.line.author != self._reading.institution and resource.get("status") == "active"
        if kind == "admission" and "discharge" in self._notices[part.record]:
            return False
        return part.needs_person or not (
            is_own_entry or notices.is_bedside_measurement(resource) or self._only_lists_critical(resource)
        )

    def _only_lists_critical(self, report: notices.Resource) -> bool:
        """Return whether a report says nothing beyond its critical results, which have an item of their own."""
        if any(report.get(name) for name in ("conclusion", "conclusionCode", "presentedForm", "media")):
            return False
        references = {text(link.get("reference")) for link in parts(report.get("result"))}
        new_parts = [part for by_kind in self._notices.values() for part in by_kind.values()]
        # A queued report is delivered again when it is recorded, and then its results are not new.
        known_parts = [part for item in self._own_items() for part in item.parts]
        return bool(references) and references <= {
            f"Observation/{self._reading.entries[part.record].id}"
            for part in (*new_parts, *known_parts)
            if part.is_critical and part.record in self._reading.entries
        }

    def _is_ordered_here(self, part: Part) -> bool:
        """Return whether a result names an order of this institution that nobody follows any longer."""
        reading = self._reading
        order_ids = {
            line.record
            for line in named_orders(reading, reading.entries[part.record])
            if line.author == reading.institution
        }
        if not order_ids:
            return False
        followers = following.followers_of(self._transaction, [reading.patient], self._now_ms)
        return all(order_ids.isdisjoint(follower.records) for follower in followers)

    def _add(self, new: NewRecord, kind: Kind, part: Part, order: Follower | None) -> None:
        # Each item holds records of one category, so that whoever may see one part may see them all.
        compartments = b"".join((new.line.compartment, *new.line.also)).hex()
        is_responsible = order is not None or (part.needs_person and self._is_ordered_here(part))
        group = (
            f"order {order.name}" if order else self._group(new, kind, part, is_responsible=is_responsible)
        )
        for number in count():
            name = f"{self._audience.key} {kind} {group} {compartments} {number}"
            item = self._items.get(name)
            if item is None or not item.parts:
                self._create(
                    name, kind, new, part, is_responsible=is_responsible or self._audience.key == WRITER
                )
                return
            if item.state == "open" and len(item.parts) < PARTS_MAX:
                self._put(replace(inbox.reopened(item, self._now_ms), parts=(*item.parts, part)))
                return

    def _group(self, new: NewRecord, kind: Kind, part: Part, *, is_responsible: bool) -> str:
        """Return what the notices that share an item have in common."""
        resource, time_ms = self._reading.entries[part.record].resource, part.time_ms or new.line.anchored_ms
        if kind not in ("result", "letter") or is_responsible or notices.is_discharge_summary(resource):
            return part.record.hex()
        stays = (
            item.name
            for item in self._own_items()
            if item.kind in STAY_KINDS and item.source == new.line.author
            for stay in item.parts
            if stay.change != "withdrawn" and _is_during(time_ms, item.kind, stay)
        )
        day = f"{new.line.author.hex()} {time_ms // DAY_MS}" if kind == "result" else part.record.hex()
        return f"{min(stays, default=day)} {'critical' if part.is_critical else 'other'}"

    def _add_duty(self, new: NewRecord, part: Part) -> None:
        """Make somebody at the writing institution responsible for a critical result, unless its orderer is."""
        # After the patient's stop, a follower's item says only that it is outdated, and lacks the new value.
        holders = [
            item
            for item in self._items.values()
            if item.audience
            and any(known.record == part.record and known.change != "outdated" for known in item.parts)
        ]
        if any(item.is_responsible for item in holders):
            return
        is_correction = new.baseline is not None
        if not (holders or is_correction) and self._late_results.summarise_if_history(
            self._transaction, self._review, part.record, self._now_ms
        ):
            return
        name = f"{WRITER} {part.record.hex()}"
        if orderer := self._reading.orderers.get(part.record):
            self._create(name, "result", new, part, is_responsible=True, orderer=orderer)
        elif holders:
            self._put(replace(holders[0], is_responsible=True))
        elif part.is_critical:
            self._create(name, "result", new, part, is_responsible=True)
        else:  # A sender may put its unknown flag on every result, so those of one day share an item.
            self._add(new, "result", part, None)

    def _create(
        self, name: str, kind: Kind, new: NewRecord, part: Part, *, is_responsible: bool, orderer: bytes = b""
    ) -> None:
        reading, audience = self._reading, self._audience
        patient_names = (
            *(name_of(entry.resource) for entry in reading.entries.values() if entry.type == "Patient"),
            *(item.patient_name for item in self._items.values()),
        )
        item = Item(
            reading.patient,
            name,
            kind,
            (part,),
            source=new.line.author,
            clinician=audience.clinician,
            team=audience.team,
            is_with_team=reading.reader != audience.clinician,
            is_responsible=is_responsible,
            due_ms=new.line.anchored_ms + reading.orderer_wait_ms if orderer else None,
            orderer=orderer,
            patient_name=next(filter(None, patient_names), ""),
            audience=audience.key,
        )
        self._put(inbox.assigned(self._transaction, item, self._now_ms))


def _finding(part: Part) -> tuple[str, str] | None:
    """Return an abnormal part's flag and value. Its digest covers only a critical flag, and no contained result."""
    return (part.flag, part.value) if is_abnormal(part.flag) else None


def _contents(known_parts: Iterable[Part]) -> set[tuple[bytes, tuple[str, str] | None]]:
    """Return the digests and findings with which another part would only repeat one of these."""
    return {(part.digest, finding) for part in known_parts for finding in (None, _finding(part))}


def _is_during(time_ms: int, kind: Kind, stay: Part) -> bool:
    """Return whether a time falls within a stay, or on the day before or after it."""
    open_days = OPEN_DAYS_MAX["visit" if kind == "emergency-visit" else "admission"]
    end_ms = stay.end_ms or stay.time_ms + open_days * DAY_MS
    return not stay.time_ms or stay.time_ms - DAY_MS <= time_ms <= end_ms + DAY_MS
