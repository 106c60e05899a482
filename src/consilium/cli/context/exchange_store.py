"""Open the institution's database for a command of `consilium sharing`, and write its audit log."""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING

from consilium.appkit.cli.nodes import Node
from consilium.cli.context.audit import audit_trail_of, reviewer_of
from consilium.cli.context.nodes import Target
from consilium.ledger.errors import Refused

if TYPE_CHECKING:
    from consilium.database import Database


@contextmanager
def exchange_database(node: Node) -> Iterator[Database]:
    """Open the database of a node's folder. Raises Refused `cli.bad_value` if the node is only an address."""
    from consilium.database import care_relationships, following, open_database, people
    from consilium.database.exchange import schema

    if not isinstance(node, Target) or node.config is None:
        raise Refused("cli.bad_value", "--node: the command needs the database, so give the node's folder")
    with open_database(node.config, node.institution()) as database:
        for store in (schema, people, care_relationships, following):
            database.prepare(store.SCHEMA)
        yield database


async def audit(database: Database, description: str, name: str, patients: Collection[bytes] = ()) -> None:
    """Write an operator's action to the audit log."""
    from consilium.gateway.protocols.audit.events import REVIEW, Activity

    if (trail := await asyncio.to_thread(audit_trail_of, database)) is not None:
        await trail.record(Activity(REVIEW, description, system=reviewer_of(name).name, patients=patients))


async def has_gateway(database: Database) -> bool:
    """Return whether a running gateway has reported its jobs."""
    from consilium.database.jobs.overview import overview_of

    jobs = [] if database.config is None else await asyncio.to_thread(overview_of, database.config, None)
    return any(job.process == "gateway" for job in jobs)
