"""Keep each critical result with a clinician who may see it, and alarm the operator if there is none.

For example, Ada blocks her doctor before he has acknowledged her potassium, so his colleagues get the item. If she has
blocked all of them, a review item opens, which `/health` and an alert report.
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from functools import partial
from typing import Final

from msgspec.structs import replace

from consilium.database import DatabaseTransaction, inbox
from consilium.database.inbox import ALL_CLINICIANS, Item, Team
from consilium.gateway.workflows.inbox.roster import Roster
from consilium.gateway.workflows.inbox.visibility import Visibility, hides_serious_result
from consilium.ingest.review import items as review_items
from consilium.ingest.review.items import NO_ORIGINAL, UNDELIVERED_RESULT, Decision, Detail, Finding, State
from consilium.ingest.review.store import ReviewQueue
from consilium.runtime.jobs import Periodic, despite_failures

INTERVAL_S: Final = 5.0
RECHECK_MS: Final = 60_000
"""How long the answer for an unchanged item is trusted."""
ITEMS_PER_TEAM_MAX: Final = 1_000
MESSAGE: Final = (
    "A result that is critical, or could be, is in no clinician's inbox. Telephone the clinician who treats the "
    "patient, and then discard this item with that clinician's name as the reason."
)
_ITEM: Final = "inbox_item"
_VERSION: Final = "version"
_ACTOR: Final = "the inbox"


class UndeliveredResults:
    """Declares the `job` that watches the open results for which the institution is responsible."""

    def __init__(
        self, review: ReviewQueue, roster: Roster, visibility: Visibility, clock_ms: Callable[[], int]
    ) -> None:
        self._review = review
        self._database = review.database
        self._roster = roster
        self._visibility = visibility
        self._clock_ms = clock_ms
        self._checked_ms: dict[Item, int] = {}
        self._hidden_items: set[Item] = set()
        self.job = Periodic("inbox.undelivered", INTERVAL_S, self.run_once)

    async def run_once(self) -> None:
        """Check the items that are new, changed or due, and end the alarms of closed ones."""
        items, obsolete_numbers = await self._database.query(self._load)
        now_ms = self._clock_ms()
        self._checked_ms = {
            item: time_ms
            for item in items
            if (time_ms := self._checked_ms.get(item, 0)) > now_ms - RECHECK_MS
        }
        self._hidden_items.intersection_update(items)
        for number in obsolete_numbers:
            await self._database.run(self._resolve, number, "its inbox item was closed or has changed")
        if due_items := [item for item in items if item not in self._checked_ms]:
            staff_ids, teams, absent_ids = await self._database.query(self._roster.load)
            await despite_failures(
                partial(self._check, item, staff_ids - absent_ids, teams) for item in due_items
            )

    def _load(self) -> tuple[list[Item], list[int]]:
        """Return the items to watch, and the numbers of the alarms whose item needs no person any longer."""
        with self._database.read() as transaction:
            items = list(filter(_is_watched, inbox.open_results(transaction, ITEMS_PER_TEAM_MAX)))
            alarms = self._review.page(kind=UNDELIVERED_RESULT)
            return items, [alarm.number for alarm in alarms if _is_obsolete(transaction, alarm)]

    async def _check(self, item: Item, present_ids: Collection[bytes], teams: dict[str, Team]) -> None:
        """Pass an item to the first of its clinician, its team and all clinicians in which a person may see it."""
        members = teams[item.team].members if item.team in teams else ()
        stages = (
            ([item.clinician], item),
            (members, replace(item, is_with_team=True)),
            (sorted(present_ids), replace(item, is_with_team=True, team=ALL_CLINICIANS)),
        )
        passed_item = None
        for person, candidate in ((person, candidate) for people, candidate in stages for person in people):
            if person in present_ids and await self._may_see(person, item):
                passed_item = candidate
                break
        # A correction or an erasure hides a result for a moment, so one failed check raises no alarm.
        if passed_item is None and item not in self._hidden_items:
            self._hidden_items.add(item)
            return
        await self._database.run(self._store, item, passed_item)
        self._hidden_items.discard(item)
        self._checked_ms[item] = self._clock_ms()

    async def _may_see(self, person: bytes, item: Item) -> bool:
        if (requester := await self._roster.clinician(person)) is None:
            return False
        (parts,) = await self._visibility.parts_of(requester, [item], is_count=True)
        return not hides_serious_result(item, parts)

    def _store(self, item: Item, passed_item: Item | None) -> None:
        with self._database.write() as transaction:
            if inbox.find(transaction, item.patient, item.name) != item:
                return
            finding = _finding(inbox.id_of(transaction, item.patient, item.name), item)
            alarm = self._review.find(finding.key)
            if passed_item is not None:
                if passed_item != item:
                    inbox.save(transaction, passed_item)
                if alarm is not None:
                    self._resolve(alarm.number, "a clinician has the result")
            elif alarm is None:
                self._review.hold(finding, is_acknowledged=True)
            elif alarm.state is State.RESOLVED:
                self._decide(alarm, State.OPEN, "no clinician has the result")
            elif alarm.state is State.DISCARDED:  # The review item records who has taken over, and how.
                inbox.close(transaction, item.patient, item.name, self._clock_ms())

    def _resolve(self, number: int, reason: str) -> None:
        with self._database.write():
            if (alarm := self._review.get(number)).state is State.OPEN:
                self._decide(alarm, State.RESOLVED, reason)

    def _decide(self, alarm: review_items.Item, state: State, reason: str) -> None:
        self._review.decide(alarm.number, Decision("check", _ACTOR, reason, self._clock_ms()), state=state)


def _is_obsolete(transaction: DatabaseTransaction, alarm: review_items.Item) -> bool:
    """Return whether an alarm's item is closed, or has changed and gets a new alarm if it needs one."""
    context = alarm.description.context
    item = inbox.by_id(transaction, bytes.fromhex(context[_ITEM]))
    return item is None or not _is_watched(item) or str(item.version) != context[_VERSION]


def _is_watched(item: Item) -> bool:
    return (
        item.state == "open"
        and item.is_responsible
        and any(part.needs_person and part.change != "erased" for part in item.parts)
    )


def _finding(item_id: bytes, item: Item) -> Finding:
    """Describe an item without its content, which the erasure of a single record could not find in the review queue."""
    return Finding(
        b"undelivered %b %d" % (item_id, item.version),
        UNDELIVERED_RESULT,
        "inbox",
        f"The result in review item {item.review_item}" if item.review_item else "A result in the chart",
        NO_ORIGINAL,
        b"",
        message=MESSAGE,
        details=[
            Detail(f"record {part.record.hex()}", "No clinician who is present may see it.")
            for part in item.parts
            if part.needs_person and part.record
        ],
        accounts=[] if item.review_item else [item.patient],
        context={_ITEM: item_id.hex(), _VERSION: str(item.version)},
    )
