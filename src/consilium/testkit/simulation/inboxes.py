"""The model of who must be notified of a record and who must not, and its comparison with the inboxes.

For example, North reports a critical result while South's gateway is down. If Ada's consent and her doctor's following
last until the fault ends, he must then have exactly one item for it. If no one at South could read the result at any
time, South must store no item for it, not even a hidden one.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Awaitable, Callable, Iterator
from dataclasses import dataclass, field
from functools import partial
from http import HTTPStatus
from typing import Any, Final

from consilium.contracts.kernel.calendar import DAY_MS
from consilium.database import inbox, open_database
from consilium.runtime.retry import Retry
from consilium.testkit.simulation.callers import HttpRefusal
from consilium.testkit.simulation.declarations import Violation
from consilium.testkit.simulation.markers import markers_in
from consilium.testkit.simulation.model import CLINICIANS, Answer, Item, all_of, any_of, negate
from consilium.testkit.simulation.world import World, describe

NOTIFIED_ONCE: Final = "every permitted notice reaches a person once"
NO_FORBIDDEN_NOTICE: Final = "no forbidden record causes a notice"
NEWS_MS_MAX: Final = 7 * DAY_MS
"""A record that a fault delays for this long counts as history."""
DELIVERY_POLL: Final = Retry(first_s=0.3, max_s=1.5, within_s=6.0)
DELAYS_S: Final = (0, 130, 310, 1_810, 1_810)
"""The waits that the manual allows: for a crashed gateway's work, for the orderer, and for two escalations."""

View = dict[str, Any]
"""An item as `GET /staff/inbox` returns it."""


@dataclass
class Following:
    """A hospital's registered family doctor of a patient, and whether she has stopped that hospital's notices."""

    clinician: str = ""
    is_registered: Answer = False
    is_stopped: Answer = False


@dataclass
class Notice:
    """A result or a referral, and what the model has seen since it was sent.

    Attributes:
        orderer: The clinician whose order a result answers.
        recipient: The hospital to which a referral is addressed.
        is_pending: Whether its delivery has not been checked yet.
        permissions: Each clinician's answers to "may read it" while it was pending.
        followers: The clinicians who have certainly followed it for the whole of that time.
        permitted_hospitals: The hospitals that may have been entitled to a notice at some time.
        item_ids: The inbox items that have shown it, by hospital, owner and kind.
        closed_hospitals: The hospitals at which a clinician may have acknowledged or answered it.
    """

    item: Item
    sent_ms: int
    is_critical: bool = False
    orderer: str = ""
    recipient: str = ""
    is_pending: bool = True
    permissions: dict[str, set[Answer]] = field(default_factory=lambda: defaultdict(set))
    followers: set[str] = field(default_factory=set)
    permitted_hospitals: set[str] = field(default_factory=set)
    item_ids: dict[tuple[str, str, str], set[str]] = field(default_factory=lambda: defaultdict(set))
    closed_hospitals: set[str] = field(default_factory=set)


@dataclass
class Inboxes:
    """The followings by hospital and patient, the notices by marker, and each item's acknowledged version.

    Attributes:
        readers: Everybody who has seen a notice in their inbox, such as the prescriber who attends a stay.
    """

    followings: dict[tuple[str, str], Following] = field(default_factory=lambda: defaultdict(Following))
    notices: dict[str, Notice] = field(default_factory=dict)
    acknowledged_versions: dict[str, int] = field(default_factory=dict)
    readers: set[str] = field(default_factory=set)


def other_followings(world: World, hospital: str, patient: str) -> list[Following]:
    """Return the followings of the accounts that a hospital may treat as the same patient."""
    accounts = world.model.other_accounts(patient, hospital)
    return [world.state(Inboxes).followings[hospital, account] for account in sorted(accounts)]


def is_stopped(world: World, hospital: str, patient: str) -> Answer:
    """Return whether a patient has stopped a hospital's notices. Another account's stop may apply too."""
    has_other_stop = any_of(entry.is_stopped for entry in other_followings(world, hospital, patient))
    return any_of(
        (world.state(Inboxes).followings[hospital, patient].is_stopped, all_of(has_other_stop, None))
    )


def working_clinicians(world: World, hospital: str = "") -> list[str]:
    """Return the clinicians of one member, or of all members."""
    employers = [member for member in world.members if hospital in (member, "")]
    return [
        name
        for name in world.model.staff
        if name in CLINICIANS and world.person(name).institution in employers
    ]


def add_notice(world: World, notice: Notice) -> None:
    """Add a record to the model before sending it to the product."""
    state, patient = world.state(Inboxes), notice.item.patient
    world.add_item(notice.item)
    state.notices[notice.item.marker] = notice
    if not notice.recipient:
        notice.followers = {state.followings[hospital, patient].clinician for hospital in world.members}
        notice.followers = (notice.followers | {notice.orderer}) - {""}
    if not notice.is_critical:
        notice.followers.discard(notice.item.writer)  # A clinician's own ordinary entry is no news to them.
    observe(world, notice)


def observe(world: World, notice: Notice) -> None:
    """Note who may be notified of a record now, and who no longer must be."""
    model, item = world.model, notice.item
    for name in model.staff:
        hospital = world.person(name).institution
        may_read, has_stopped = model.allows(name, item), is_stopped(world, hospital, item.patient)
        if hospital == notice.recipient:
            # A referral is addressed to the institution, which need not follow the patient.
            has_consent = model.covers(model.consents.values(), item.patient, hospital, item.category)
            may_be_notified = any_of((may_read, has_consent))
        else:
            may_be_notified = hospital == item.author or all_of(may_read, negate(has_stopped))
        if may_be_notified is not False:
            notice.permitted_hospitals.add(hospital)
        if notice.is_pending:
            notice.permissions[name].add(all_of(may_read, hospital == item.author or negate(has_stopped)))
            following = world.state(Inboxes).followings[hospital, item.patient]
            is_following = name == notice.orderer or (name == following.clinician and following.is_registered)
            if not is_following or has_stopped is not False or model.is_dead(item.patient) is not False:
                notice.followers.discard(name)


async def list_items(world: World, clinician: str, state: str = "open") -> list[View]:
    """Return a clinician's items. Raises Violation if a record has two, or an acknowledged item has returned."""
    views: list[View] = []
    path = next_path = f"/staff/inbox?state={state}&limit=100"
    while next_path:
        page = (await world.http(clinician).get(next_path)).accepted().json
        views += page["items"]
        next_path = f"{path}&cursor={page['next']}" if page["next"] else ""
    inboxes, hospital = world.state(Inboxes), world.person(clinician).institution
    for view in views:
        if state == "open" and view["version"] <= inboxes.acknowledged_versions.get(view["id"], -1):
            raise Violation(NOTIFIED_ONCE, f"{clinician} has an acknowledged item again: {view}")
        owner = (view["clinician"] or {}).get("id", "")
        for notice in notices_in(world, view):
            item_ids = notice.item_ids[hospital, owner, view["kind"].removeprefix("corrected-")]
            item_ids.add(view["id"])
            inboxes.readers.add(clinician)
            part_count = sum(notice.item.marker in markers_in(part) for part in view["parts"])
            if len(item_ids) > 1 or part_count > 1:
                raise Violation(NOTIFIED_ONCE, f"{clinician} was notified twice of {describe(notice.item)}")
    return views


def notices_in(world: World, view: View) -> list[Notice]:
    """Return the notices that an inbox item shows."""
    notices = world.state(Inboxes).notices
    return [notices[marker] for marker in sorted(markers_in(view["parts"])) if marker in notices]


async def eventually(
    world: World, find_problem: Callable[[], Awaitable[str]], invariant: str = NOTIFIED_ONCE
) -> None:
    """Raise Violation unless a problem ends within the waits that the manual allows."""
    problem = ""
    for delay_s in DELAYS_S:
        if delay_s:
            await world.network.jump(delay_s)
        if not (problem := await DELIVERY_POLL.poll(find_problem, lambda problem: not problem)):
            return
    raise Violation(invariant, problem)


async def check_inboxes(world: World) -> None:
    """Let every clinician look at their inbox, and compare all inboxes with the model. No fault may be in effect."""
    await eventually(world, partial(_first_problem, world))
    state = world.state(Inboxes)
    if any(
        notice.is_pending and notice.item.patient == patient and hospital not in notice.permitted_hospitals
        for notice in state.notices.values()
        for (hospital, patient), following in state.followings.items()
        if following.clinician
    ):
        await world.network.pause(DELIVERY_POLL.first_s)  # A forbidden notice needs time to arrive too.
    for notice in world.state(Inboxes).notices.values():
        notice.is_pending = False
    for hospital in sorted({world.person(name).institution for name in working_clinicians(world)}):
        _check_stored_items(world, hospital)


async def _first_problem(world: World) -> str:
    views_by_clinician: dict[str, list[View]] = {}
    clinicians, readers = working_clinicians(world), world.state(Inboxes).readers
    for name in [name for name in world.model.staff if name in clinicians or name in readers]:
        try:
            views = views_by_clinician[name] = await list_items(world, name)
        except HttpRefusal as refusal:
            if name in clinicians or refusal.reply.status not in (
                HTTPStatus.UNAUTHORIZED,
                HTTPStatus.FORBIDDEN,
            ):
                raise
            continue  # Another group may have suspended or dismissed this employee.
        counts = (await world.http(name).get("/staff/inbox/counts")).accepted().json
        if not counts["has_more"] and counts["open"] != len(views):
            return f"{name}'s inbox counts {counts['open']} items, but lists {len(views)}"
    for notice in world.state(Inboxes).notices.values():
        observe(world, notice)
        views_with_notice = {
            name: [view for view in views if notice.item.marker in markers_in(view["parts"])]
            for name, views in views_by_clinician.items()
        }
        for problem in _problems(world, notice, views_with_notice):
            return f"{problem} {describe(notice.item)}"
    return ""


def _problems(world: World, notice: Notice, views_by_clinician: dict[str, list[View]]) -> Iterator[str]:
    """Yield the beginning of a sentence for each person who lacks an open item that the model demands."""
    model, item = world.model, notice.item
    owed_names = [name for name in views_by_clinician if model.owes(name, item)]
    reached_hospitals = {hospital for hospital, _, kind in notice.item_ids if kind in ("result", "referral")}
    for hospital in sorted(reached_hospitals - notice.closed_hospitals):
        # Its owner may be a person whose block is uncertain.
        names = [name for name in views_by_clinician if world.person(name).institution == hospital]
        if set(names).intersection(owed_names) and not any(views_by_clinician[name] for name in names):
            yield f"{hospital} has lost the unacknowledged item for"
    if not notice.is_pending or notice.closed_hospitals or model.now_ms() - notice.sent_ms >= NEWS_MS_MAX:
        return
    owed_names = [name for name in owed_names if notice.permissions[name] == {True}]
    for name in notice.followers.intersection(owed_names):
        if not any(view["is_critical"] or not notice.is_critical for view in views_by_clinician[name]):
            yield f"the follower {name} was not notified of"
    responsible_hospitals = {
        world.person(name).institution
        for name, views in views_by_clinician.items()
        if any(view["is_responsible"] and view["is_critical"] for view in views)
    }
    if not notice.is_critical:
        return
    if notice.orderer in notice.followers and notice.orderer in owed_names:
        if world.person(notice.orderer).institution not in responsible_hospitals:
            yield f"the orderer {notice.orderer} was not made responsible for"
    elif (
        any(world.person(name).institution == item.author for name in owed_names)
        and (not notice.orderer or notice.permissions[notice.orderer] == {False})
        and not responsible_hospitals
    ):
        yield "no clinician was made responsible for"


def _check_stored_items(world: World, hospital: str) -> None:
    """Search a hospital's stored items, because its gateway would hide a forbidden one from every list."""
    notices = world.state(Inboxes).notices.values()
    if not (
        forbidden_items := [entry.item for entry in notices if hospital not in entry.permitted_hospitals]
    ):
        return
    member = world.institution(hospital)
    with open_database(member.config(), member.wallet) as database, database.read() as transaction:
        for item in forbidden_items:
            if item.marker in markers_in(inbox.of_patient(transaction, world.identity(item.patient))):
                raise Violation(NO_FORBIDDEN_NOTICE, f"{hospital} stores an item for {describe(item)}")
