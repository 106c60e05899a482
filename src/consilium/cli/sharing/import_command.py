"""`consilium sharing import`: take over the choices that a hospital has already collected."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Final

from consilium.appkit.cli.nodes import Node
from consilium.appkit.cli.output import Answer, Report, one_line, plural
from consilium.appkit.cli.parameters import argument, option
from consilium.appkit.cli.signing import institution, signed
from consilium.cli.context.exchange_store import audit, exchange_database, has_gateway
from consilium.cli.records.review import By
from consilium.cli.sharing.choices import require_sharing_version
from consilium.client.session import Session
from consilium.config.sections.values import time_zone_of
from consilium.formats import strict
from consilium.ledger.errors import Refused
from consilium.runtime.files import read_bounded

if TYPE_CHECKING:
    from consilium.database import Database
    from consilium.database.exchange.forms import Form
    from consilium.ingest.choice_sheet import Sheet

FORMS_PER_TRANSACTION: Final = 200
PROBLEMS_SHOWN_MAX: Final = 100


@signed(by=institution)
async def import_(
    session: Session,
    report: Report,
    file: Annotated[Path, argument("FILE", "A CSV file with the columns record number, decision and date.")],
    system: Annotated[
        str,
        option(
            "--system URI",
            "The identifier system of the record numbers.",
            show_default="intake.record_number_systems",
        ),
    ] = "",
    dry_run: Annotated[bool, option("--dry-run", "Check the file and count, but store nothing.")] = False,
    by: By = "",
    *,
    chosen: Node,
) -> Answer:
    """Import a spreadsheet of patients' existing choices. If any row is bad, nothing changes.

    A decision is `agreed` or `refused`. A date without a time means the start of that day, and a choice never replaces
    a newer one. A column `reference` may say where the form is kept. The gateway submits the choices to the ledger,
    and a second run adds nothing.
    """
    await require_sharing_version(session)
    with exchange_database(chosen) as database:
        sheet = await asyncio.to_thread(_read, database, file, system, session.clock_ms)
        for name in sheet.ignored_columns:
            report.note(one_line(f"The column {name!r} is ignored."))
        if sheet.problems:
            summary = f"{file} has {plural(len(sheet.problems), 'bad row')}, so nothing was imported"
            raise Refused("cli.bad_value", "; ".join([summary, *sheet.problems[:PROBLEMS_SHOWN_MAX]]))
        new_count = 0
        with report.progress("Choices") as advance:
            for start in range(0, len(sheet.forms), FORMS_PER_TRANSACTION):
                batch = sheet.forms[start : start + FORMS_PER_TRANSACTION]
                if dry_run:
                    new_count += await database.query(_count_new, database, batch)
                elif stored_count := await database.run(_store, database, batch, session.clock_ms):
                    new_count += stored_count
                    await audit(
                        database, "choices about sharing: imported", by, {form.account for form in batch}
                    )
                advance(start + len(batch), len(sheet.forms))
        if new_count and not dry_run and not await has_gateway(database):
            report.note("No gateway is running. The choices take effect once one has submitted them.")
    counts = Counter(form.decision for form in sheet.forms)
    outcome = "A real run would store" if dry_run else "The gateway now submits"
    return Answer(
        {"agreed": counts["agreed"], "refused": counts["refused"], "new": new_count, "dry_run": dry_run},
        f"The file has {plural(counts['agreed'], 'agreement')} and {plural(counts['refused'], 'refusal')}. "
        + (f"{outcome} {plural(new_count, 'new choice')}." if new_count else "None of them is new."),
    )


def _read(database: Database, path: Path, system: str, now_ms: int) -> Sheet:
    from consilium.ingest import choice_sheet
    from consilium.ingest.matching.journal import IntakeJournal

    config = database.config
    systems = [system] if system else list(config.intake.record_number_systems) if config else []
    zone = (time_zone_of(config.node.time_zone) if config else None) or strict.date_zone()
    raw = read_bounded(path, choice_sheet.SHEET_BYTES_MAX)
    try:
        return choice_sheet.read_sheet(raw, IntakeJournal(database), systems, zone, now_ms, path.name)
    except ValueError as error:
        raise Refused("cli.bad_value", f"{path}: {error}") from None


def _count_new(database: Database, forms: Sequence[Form]) -> int:
    from consilium.ingest.choice_sheet import find_imported

    with database.read() as transaction:
        return sum(find_imported(transaction, form) is None for form in forms)


def _store(database: Database, forms: Sequence[Form], now_ms: int) -> int:
    from consilium.ingest import choice_sheet

    with database.write() as transaction:
        return choice_sheet.store(transaction, forms, now_ms)
