"""Decide which threads a staff member may open."""

from __future__ import annotations

from typing import Final

from consilium.appkit import Context, JobContext, LazyStore
from consilium.applications.messages.database import teams, threads
from consilium.applications.messages.errors import UNKNOWN_THREAD
from consilium.applications.messages.model import Team, Thread, Writer
from consilium.client import CertifiedState
from consilium.contracts.api import teams as ledger_teams

SCHEMA_MODULE: Final = "consilium.applications.messages.database.schema"


def store_of(context: JobContext) -> LazyStore:
    """Return the institution's store."""
    return LazyStore(context.database, SCHEMA_MODULE)


def writer_of(context: Context) -> Writer:
    """Return the caller as the author of a message."""
    return Writer(context.caller.person.hex(), threads.STAFF, context.caller.name)


async def own_teams(context: Context) -> dict[str, Team]:
    """Return the teams whose inbox the caller may read."""
    known, person = await store_of(context).run(teams.by_id), context.caller.person
    joined = {""}
    if any(one.members for one in known.values()):
        found = await CertifiedState(context.session.rpc).judge(
            lambda state: ledger_teams.teams_of(state, person)
        )
        joined |= {one.hex() for one in found}
    return {one.id: one for one in known.values() if one.members in joined}


async def open_thread(context: Context, identifier: str) -> tuple[Thread, Team]:
    """Return a thread and its team, if the caller may read it. Raises Refused `messages.unknown_thread`.

    A message can be about anything, so a patient's denial of any category hides it.
    """
    thread = await store_of(context).run(lambda transaction: threads.get(transaction, identifier))
    team = (await own_teams(context)).get(thread.team)
    if team is None or not await context.visible([bytes.fromhex(thread.patient)], completely=True):
        raise UNKNOWN_THREAD(identifier)
    return thread, team
