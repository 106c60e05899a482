"""Check the participants' monthly goals, and give each of them an attendance code for every goal that they have met.

The ledger shows every read of a chart and every confirmed code. The clinic therefore confirms a code for each
participant and goal before it reads any chart, and reads the charts on fixed days, whatever the results are. It never
hands out the code of a goal that was not met.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Sequence
from contextlib import suppress
from datetime import date
from functools import partial
from typing import Final

from msgspec.structs import replace

from consilium.appkit import ItemId, JobContext, JobItems, LazyStore, Retry
from consilium.applications.rewards import client, contract
from consilium.applications.rewards.database import SCHEMA_MODULE, goals as store
from consilium.applications.rewards.model import codes, goal_rules, goals
from consilium.applications.rewards.model.goals import GOALS, Goal, GoalResult, Outcome, Participant
from consilium.applications.rewards.workflows.offers import pays_for_goals
from consilium.client import Session, notify
from consilium.contracts.api import FACTS, about_key, meant_for
from consilium.database import DatabaseTransaction
from consilium.ledger.api import Refused

INTERVAL_S: Final = 30.0
PARTICIPANTS_PER_RUN_MAX: Final = client.CONFIRMED_MAX // len(GOALS)
RETRY_MS: Final = 3_600_000
READ_MARKERS_AGAIN: Final = Retry(attempts=5, first_s=0.5, max_s=4.0)
"""An earlier run's transaction may commit after the markers were read, and certified state shows it a little later."""


async def run(context: JobContext) -> None:
    """Check the participants who are due. If a chart is unavailable, its check is repeated later."""
    session, now_ms = context.session, context.session.clock_ms
    database, job_items = LazyStore(context.database, SCHEMA_MODULE), JobItems(context, "rewards.goals")
    limit = await job_items.page_size(PARTICIPANTS_PER_RUN_MAX)
    participants = await database.run(partial(store.due, now_ms=now_ms, limit=limit))
    offered_goals = await _payable_goals(session, database) if participants else ()
    month_end, due_ms = goals.previous_month_end(now_ms), goals.next_check_ms(now_ms)
    month = f"{month_end:%Y-%m}"
    unconfirmed = participants.copy() if offered_goals else []

    async def check(patient: bytes) -> None:
        # This waits for the first check, because a failed participant is listed on other days too.
        while unconfirmed:
            await _confirm_codes(session, unconfirmed[:PARTICIPANTS_PER_RUN_MAX], month)
            del unconfirmed[:PARTICIPANTS_PER_RUN_MAX]
        outcomes: dict[Goal, Outcome] = {}
        accounts = frozenset[bytes]()
        # The patient may have opted out while the other charts were read.
        current = await database.run(partial(store.get, patient=patient))
        if checked_goals := [goal for goal in (current.goals if current else ()) if goal in offered_goals]:
            outcomes, accounts = await _check(context, patient, checked_goals, month_end)
        save = partial(
            _save, patient=patient, month=month, outcomes=outcomes, accounts=accounts, due_ms=due_ms
        )
        if await database.run(save, write=True):
            with suppress(Refused):  # The patient also finds the code in the portal.
                await notify(session, patient, representatives=False)

    def delay_after(error: BaseException) -> Retry:
        """A bug may depend on the chart's content, which an extra read would reveal. It waits for the next check."""
        if unconfirmed:  # No chart has been read yet.
            return Retry(first_s=INTERVAL_S / 2)
        retry_ms = min(due_ms, now_ms + RETRY_MS) if isinstance(error, Refused) else due_ms
        return Retry(first_s=(retry_ms - session.clock_ms) / 1_000)

    await job_items.for_each(
        [participant.patient for participant in participants],
        check,
        lambda patient: ItemId(patient, patient),
        is_complete=len(participants) < limit,
        retry=delay_after,
    )


async def _payable_goals(session: Session, database: LazyStore) -> tuple[Goal, ...]:
    """Return the offered goals, or none if their programme no longer pays for the clinic's codes."""
    offer = await database.run(store.get_offer)
    rules = await session.state(contract.PROGRAMMES, offer.programme) if offer.goals else None
    is_paid = (
        rules is not None and session.clock_ms < rules.until_ms and pays_for_goals(rules, session.identity)
    )
    return offer.goals if is_paid else ()


async def _confirm_codes(session: Session, participants: Sequence[Participant], month: str) -> None:
    """Confirm the month's codes, except those that an earlier run has confirmed."""
    keys = [
        codes.attendance_key(codes.goal_code(participant.secret, goal, month)).public
        for participant in participants
        for goal in GOALS
    ]
    marker_keys = [
        FACTS.key(contract.CONFIRMED.code, session.identity, meant_for(session.identity, about_key(key)))
        for key in keys
    ]

    async def confirm_missing() -> Refused | None:
        markers = await session.rpc.states(marker_keys)
        try:
            if new_keys := [key for key, marker in zip(keys, markers, strict=True) if marker is None]:
                await client.confirm(session, new_keys)
        except Refused as refusal:
            if refusal.code != "rewards.confirmed_already":
                raise
            return refusal
        return None

    if (conflict := await READ_MARKERS_AGAIN.poll(confirm_missing, lambda error: error is None)) is not None:
        raise conflict


async def _check(
    context: JobContext, patient: bytes, checked_goals: Sequence[Goal], month_end: date
) -> tuple[dict[Goal, Outcome], frozenset[bytes]]:
    """Return a patient's outcomes and accounts. A patient who has died has no outcomes."""
    types = {resource_type for goal in checked_goals for resource_type in goal_rules.RESOURCE_TYPES[goal]}
    try:
        person = await context.person_chart(patient, *types)
    except Refused as refusal:
        if refusal.code != "gateway.denied":
            raise
        return dict.fromkeys(checked_goals, "unknown"), frozenset()
    outcomes = {
        goal: await asyncio.to_thread(goal_rules.outcome_of, goal, person, month_end)
        for goal in (() if person.has_died else checked_goals)
    }
    return outcomes, person.accounts


def _save(
    transaction: DatabaseTransaction,
    patient: bytes,
    month: str,
    outcomes: dict[Goal, Outcome],
    accounts: Collection[bytes],
    due_ms: int,
) -> bool:
    """Store the outcomes, unless the patient has opted out or been erased. Return whether there is a new code."""
    participant = store.get(transaction, patient)
    if participant is None or not participant.goals:
        return False
    linked_participants = [store.get(transaction, account) for account in accounts if account != patient]
    results = {(result.month, result.goal): result for result in participant.results}
    has_new_code = False
    for goal, outcome in outcomes.items():
        if participant.has_met(goal, month):
            continue
        if any(linked is not None and linked.has_met(goal, month) for linked in linked_participants):
            results[month, goal] = GoalResult(goal, month, "linked")
            continue
        code = codes.goal_code(participant.secret, goal, month) if outcome == "met" else ""
        results[month, goal] = GoalResult(goal, month, outcome, code)
        has_new_code |= bool(code)
    newest_results = tuple(results[key] for key in sorted(results, reverse=True)[: goals.RESULTS_MAX])
    store.put(transaction, replace(participant, due_ms=due_ms, results=newest_results))
    return has_new_code
