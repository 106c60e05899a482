"""Decide which threads a staff member may open."""

from __future__ import annotations

from typing import Final

from consilium.appkit import Context, JobContext, LazyStore
from consilium.applications.messages.database import teams, threads
from consilium.applications.messages.errors import UNKNOWN_THREAD
from consilium.applications.messages.model import Team, Thread, Writer
from consilium.client import CertifiedState
from consilium.contracts.api import representation, teams as ledger_teams

SCHEMA_MODULE: Final = "consilium.applications.messages.database.schema"


def store_of(context: JobContext) -> LazyStore:
    """Return the institution's store."""
    return LazyStore(context.database, SCHEMA_MODULE)


def writer_of(context: Context) -> Writer:
    """Return the caller as the author of a message."""
    return Writer(context.caller.person.hex(), threads.STAFF, context.caller.name)


async def own_teams(context: Context) -> dict[str, Team]:
    """Return the teams whose inbox the caller may read."""
    return await teams_of(context, context.caller.person)


async def teams_of(context: JobContext, person: bytes) -> dict[str, Team]:
    """Return the teams whose inbox a staff member may read."""
    teams_by_id = await store_of(context).run(teams.by_id)
    joined_team_ids = {""}
    if any(team.members for team in teams_by_id.values()):
        ledger_team_ids = await CertifiedState(context.session.rpc).judge(
            lambda state: ledger_teams.teams_of(state, person)
        )
        joined_team_ids |= {ledger_team_id.hex() for ledger_team_id in ledger_team_ids}
    return {team.id: team for team in teams_by_id.values() if team.members in joined_team_ids}


async def open_thread(context: Context, thread_id: str) -> tuple[Thread, Team]:
    """Return a thread and its team, if the caller may read it. Raises Refused `messages.unknown_thread`.

    A message can be about any topic, so the thread is hidden if the patient has denied the caller any category.
    """
    thread = await store_of(context).run(lambda transaction: threads.get(transaction, thread_id))
    team = (await own_teams(context)).get(thread.team)
    if team is None or not await context.visible([bytes.fromhex(thread.patient)], completely=True):
        raise UNKNOWN_THREAD(thread_id)
    return thread, team


async def is_confidential(context: Context, thread: Thread) -> bool:
    """Return whether a thread must stay out of the general records, which every guardian can read."""
    if thread.is_hidden or thread.is_shared:
        return thread.is_hidden
    account = await CertifiedState(context.session.rpc).judge(
        lambda state: representation.account_of(state, bytes.fromhex(thread.patient))
    )
    guardians = representation.current(account, representation.GUARDIAN, context.session.clock_ms)
    return not all(thread.is_open_to(guardian.identity, representation.GUARDIAN) for guardian in guardians)
