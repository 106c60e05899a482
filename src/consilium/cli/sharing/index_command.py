"""`consilium sharing index`: let the other providers find the hospital's existing patients."""

from __future__ import annotations

import asyncio
import operator
from collections.abc import Sequence
from functools import partial
from typing import TYPE_CHECKING, Annotated, Final

from consilium.appkit.cli.nodes import Node
from consilium.appkit.cli.output import Answer, ExitStatus, Report, plural
from consilium.appkit.cli.parameters import option
from consilium.appkit.cli.signing import institution, signed
from consilium.cli.context.exchange_store import audit, exchange_database, has_gateway
from consilium.cli.records.review import By
from consilium.client.operations.consent import sharing
from consilium.client.session import Session
from consilium.ledger.errors import Refused
from consilium.runtime.retry import Retry
from consilium.runtime.transient_errors import is_transient_error

if TYPE_CHECKING:
    from consilium.database import Database
    from consilium.ingest.matching.journal import IntakeJournal

ACCOUNTS_AT_ONCE: Final = 16
PROGRESS_WAIT: Final = Retry(first_s=2.0, within_s=120.0)
"""The command stops waiting if the gateway indexes nobody for this long."""
OUTCOMES: Final = ("linked", "doubtful", "refused", "searched", "indexed", "waiting")


@signed(by=institution)
async def index(
    session: Session,
    report: Report,
    dry_run: Annotated[bool, option("--dry-run", "Count the registrations, but change nothing.")] = False,
    no_wait: Annotated[bool, option("--no-wait", "Do not wait for the gateway to index them.")] = False,
    by: By = "",
    *,
    chosen: Node,
) -> Answer:
    """Index the institution's existing registrations, so that the other providers can find those patients.

    Import your patients' refusals first. The gateway searches at once for inpatients and for booked and followed
    patients, and for the others at their next visit. If you interrupt the command, the next run continues.
    """
    from consilium.ingest.matching import exchange_backfill
    from consilium.ingest.matching.journal import IntakeJournal

    rule = await sharing.rule(session)
    if rule is not None and session.identity not in rule.providers:
        raise Refused("sharing.not_a_provider", session.identity.hex())
    with exchange_database(chosen) as database:
        journal = await database.run(IntakeJournal, database)
        accounts = await asyncio.to_thread(exchange_backfill.unindexed_accounts, journal)
        failed_count = 0
        if accounts and not dry_run:
            await database.run(exchange_backfill.note_queueing, journal, is_complete=False)
            await audit(database, f"indexing of {plural(len(accounts), 'registration')}: started", by)
            report.note("The other providers count your index as incomplete until this command succeeds.")
            failed_count = await _queue_all(session, journal, accounts, report)
        if not (dry_run or failed_count):
            await database.run(exchange_backfill.note_queueing, journal, is_complete=True)
        if rule is None:
            report.note("The gateway indexes nobody until the members have chosen a default for sharing.")
        elif not dry_run and (await _outcome_counts(database))["waiting"]:
            if not await has_gateway(database):
                report.note("No gateway is running. Start one, and it indexes the waiting registrations.")
            elif not no_wait:
                await _wait_for_gateway(database, report)
        counts = await _outcome_counts(database)
    queued_count = len(accounts) - failed_count
    action = "A real run would queue" if dry_run else "This run queued"
    totals = ", ".join(f"{count} {outcome}" for outcome, count in counts.items())
    return Answer(
        {"queued": queued_count, "failed": failed_count, "dry_run": dry_run, **counts},
        f"{action} {plural(queued_count, 'registration')}. The totals are {totals}.",
        ExitStatus.REFUSED if failed_count else ExitStatus.OK,
    )


async def _queue_all(
    session: Session, journal: IntakeJournal, accounts: Sequence[bytes], report: Report
) -> int:
    """Load and queue the accounts, and return how many have failed. An outage ends the run.

    Raises Refused `vault.repairing` after the other accounts, so that the index does not count as complete.
    """
    from consilium.ingest.matching.exchange_backfill import queue_registration

    failed_count = repairing_count = 0
    with report.progress("Reading charts") as advance:
        for start in range(0, len(accounts), ACCOUNTS_AT_ONCE):
            batch = accounts[start : start + ACCOUNTS_AT_ONCE]
            errors = await asyncio.gather(
                *(queue_registration(session, journal, account) for account in batch), return_exceptions=True
            )
            for account, error in zip(batch, errors, strict=True):
                if isinstance(error, Refused) and error.code == "vault.repairing":
                    repairing_count += 1
                elif isinstance(error, Refused) and not is_transient_error(error):
                    report.note(f"The account {account.hex()} was skipped: {error.words}")
                    failed_count += 1
                elif error is not None:
                    raise error
            advance(start + len(batch), len(accounts))
    if repairing_count:
        raise Refused(
            "vault.repairing",
            f"run this command again after the repair of {plural(repairing_count, 'chart')}",
        )
    return failed_count


async def _wait_for_gateway(database: Database, report: Report) -> None:
    async def waiting_count() -> int:
        return (await _outcome_counts(database))["waiting"]

    total = lowest_count = await waiting_count()
    with report.progress("Indexing") as advance:
        while lowest_count:
            count = await PROGRESS_WAIT.poll(waiting_count, partial(operator.gt, lowest_count))
            if count >= lowest_count:
                break
            advance(total - count, total)
            lowest_count = count
    if lowest_count:
        report.note("The gateway makes no progress at present. `consilium jobs items` shows its errors.")


async def _outcome_counts(database: Database) -> dict[str, int]:
    from consilium.database.exchange import registrations

    def count() -> dict[str, int]:
        with database.read() as transaction:
            return dict.fromkeys(OUTCOMES, 0) | registrations.outcome_counts(transaction)

    return await database.query(count)
