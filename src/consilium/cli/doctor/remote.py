"""Check a remote member's validators, and find a payer that holds a copy of the ledger."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from contextlib import AsyncExitStack, suppress

from consilium.appkit import hooks
from consilium.cli.doctor.examined import ExaminedNode
from consilium.cli.doctor.finding import Finding, check
from consilium.cli.doctor.own_files import configuration, secrets
from consilium.config.institution_wallet import open_wallet
from consilium.config.sections.node import LISTENERS_MIN
from consilium.database.layout import ID_FILE
from consilium.ledger.errors import Refused
from consilium.runtime.files import exists

PAYER_ROLE = "claims.claims-reviewer"


@check(after=(configuration, secrets))
def listeners(node: ExaminedNode) -> Iterator[Finding]:
    """A running remote member can use each of its listeners, and they belong to at least two validators."""
    if not node.config.node.is_remote or node.status is None:
        return
    statuses = node.status["listeners"]
    problems = [f"{status['url']}: {status['problem']}" for status in statuses if status["problem"]]
    yield from (Finding("rpc.unreachable", problem) for problem in problems)
    if not problems and len({status["institution"] for status in statuses} - {None}) < LISTENERS_MIN:
        yield Finding("config.invalid_value", "[node] listeners must name the validators of two institutions")
    yield from (
        Finding("node.failing", f"{part['part']}: {part['reason']}") for part in node.status["failing"]
    )


def is_payer_with_ledger(node: ExaminedNode) -> bool:
    """Return whether the institution insures patients or has staff for that, although its folder holds the ledger."""
    if node.config.node.is_remote:
        from consilium.node.remote.folder import holds_ledger

        if node.is_running or not holds_ledger(node.config):
            return False
    if node.registrations is not None and PAYER_ROLE in node.registrations.given_roles:
        return True
    with suppress(Refused):  # Another check reports a wallet or a database that cannot be opened.
        return asyncio.run(_is_payer(node))
    return False


async def _is_payer(node: ExaminedNode) -> bool:
    """Ask the applications. A member without a database has covered nobody, and has no staff."""
    from consilium.database import open_database

    if not exists(node.config.folder / ID_FILE):
        return False
    wallet = open_wallet(node.config)
    async with AsyncExitStack() as stack:
        database = stack.enter_context(open_database(node.config, wallet))
        rpc = None if node.status is None else await stack.enter_async_context(node.client())
        return any(
            [await is_payer(database, rpc, wallet.identity) for is_payer in hooks.IS_PAYER.providers()]
        )
