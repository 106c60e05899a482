"""`consilium database`: check the institution's database, move it, and confirm a restore."""

from __future__ import annotations

import os
from collections import Counter
from collections.abc import Callable, Iterable
from contextlib import ExitStack
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, Final

import msgspec

from consilium.appkit import plugins
from consilium.appkit.cli.commands import group
from consilium.appkit.cli.output import Answer, ExitStatus, Report, example, plural
from consilium.appkit.cli.parameters import argument, option
from consilium.appkit.cli.runner import reported
from consilium.cli.context.nodes import node_config, wallet_of
from consilium.config.editor import change_config
from consilium.config.layout import CONFIG_FILE, wallet_path
from consilium.config.loader import Config, variable_of
from consilium.config.sections.stores import DatabaseSection
from consilium.ledger.errors import Refused
from consilium.runtime.files import exists

if TYPE_CHECKING:
    from consilium.database import Database, StoreSchema

SQLITE: Final = "sqlite"

app = group()
FolderArgument = Annotated[Path, argument("DIR", "The node's folder.")]


@app.command("check", epilog=example("consilium database check ./node"))
@reported
def check(folder: FolderArgument) -> Answer:
    """Read every row of the institution's database, and verify every encrypted value.

    The node and the gateways can keep running. Exit status 1 means that the database has a fault.
    """
    from consilium.database import checking

    with _open_database(node_config(folder)) as database:
        check_result, backend_name = checking.check(database, plugins.schemas()), database.backend.name
    json_output = {"database": backend_name, "rows": check_result.rows, "faults": check_result.faults}
    if check_result.faults:
        return Answer(json_output, "\n".join(check_result.faults), ExitStatus.REFUSED)
    rows_text = plural(sum(check_result.rows.values()), "row")
    return Answer(
        json_output, f"{backend_name}: no fault in {rows_text} of {plural(len(check_result.rows), 'store')}"
    )


@app.command(
    "copy",
    epilog=example(
        "consilium database copy ./node --to postgresql://consilium@db.example/consilium",
        "consilium database copy ./node --to sqlite",
    ),
)
@reported
def copy(
    report: Report,
    folder: FolderArgument,
    to: Annotated[
        str, option("--to URL", "An empty PostgreSQL database, or `sqlite` for files in the node's folder.")
    ],
    password_file: Annotated[
        Path | None, option("--password-file FILE", "A file (mode 0600) with the destination's password.")
    ] = None,
) -> Answer:
    """Move the institution's data to another database, and point the node's configuration at it.

    Writes are refused with a retryable error from the start of the copy until you restart the node and the gateways.
    The old database is emptied. If the command is interrupted, run it again.
    """
    config = node_config(folder)
    section = DatabaseSection(
        url=_url_of(to), password_file=str(password_file.resolve()) if password_file else ""
    )
    with report.progress("rows copied") as progress:
        result = move_database(config, section, lambda row_count: progress(row_count, 0))
    variable = variable_of("database", "url")
    instruction = f"Change {variable}, then restart" if variable in os.environ else "Restart"
    return Answer(
        result, f"The data is now in {result['to']}. {instruction} the node, the gateways and the connector."
    )


def move_database(
    config: Config, section: DatabaseSection, progress: Callable[[int], None]
) -> dict[str, Any]:
    """Move the data to another database and configure it. Return both databases' names and the row counts."""
    from consilium.database import copying
    from consilium.database.opening import backends_of

    with ExitStack() as stack:
        old_backends = backends_of(config, config.database.url)
        new_backends = backends_of(msgspec.structs.replace(config, database=section), section.url)
        for backend in (*old_backends, *new_backends):
            stack.callback(backend.close)
        row_counts: dict[str, int] = {}
        if copying.moved_to(old_backends[0]) != new_backends[0].name:
            with _open_database(config) as database:
                row_counts = copying.copy_to(database, plugins.schemas(), *new_backends, progress)
        copying.activate(new_backends[0])
        copying.retire(*old_backends, plugins.schemas())
        settings = {"database.url": section.url, "database.password_file": section.password_file}
        change_config(config.folder / CONFIG_FILE, settings)
    return {"from": old_backends[0].name, "to": new_backends[0].name, "rows": row_counts}


@app.command("confirm", epilog=example("consilium database confirm ./node clients"))
@reported
def confirm(
    folder: FolderArgument,
    activity: Annotated[str, argument("ACTIVITY", "What a restore suspended: `clients` or `enrolment`.")],
) -> Answer:
    """Resume an activity that was suspended because a restore had no complete journal.

    Before you confirm `clients`, remove again every client and staff member that was removed after the backup. Before
    you confirm `enrolment`, link the patients who were enrolled after the backup to their accounts.
    """
    from consilium.database import suspensions

    with _open_database(node_config(folder)) as database, database.write() as transaction:
        was_suspended, still_suspended = (
            suspensions.confirm(transaction, activity),
            suspensions.suspended(transaction),
        )
    remaining_text = (
        f"Still suspended: {', '.join(still_suspended)}." if still_suspended else "Nothing is suspended."
    )
    if not was_suspended:
        raise Refused("cli.bad_value", f"{activity[:100]!r} is not suspended. {remaining_text}")
    return Answer(
        {"confirmed": activity, "suspended": still_suspended}, f"Confirmed {activity}. {remaining_text}"
    )


def migrate_database(config: Config) -> tuple[dict[str, int], int, dict[str, int]]:
    """Upgrade every store and import an earlier release's files.

    Those files can hold patients whom the ledger has erased, so this also applies the stopped node's erasures.
    Return each store's version, the number of files, and the number of rows that the erasures deleted, by store.
    """
    from consilium.database import open_database
    from consilium.node.app.erasures import reapply_erasures
    from consilium.node.stores.disk import open_chain

    if not exists(wallet_path(config)):
        return {}, 0, {}
    schemas = plugins.schemas()
    wallet = wallet_of(config)
    with open_database(config, wallet) as database, open_chain(config) as chain:
        for schema in schemas:
            database.prepare(schema)
        counts_before = _count_rows(database, schemas)
        reapply_erasures(database, chain, wallet.identity)
        deleted_rows = Counter[str]()
        for (store_name, _), count in (counts_before - _count_rows(database, schemas)).items():
            deleted_rows[store_name] += count
    return {schema.name: schema.version for schema in schemas}, database.imported_files, dict(deleted_rows)


def _count_rows(database: Database, schemas: Iterable[StoreSchema]) -> Counter[tuple[str, str]]:
    """Count the rows of each table, by the names of its store and of the table."""
    import sqlalchemy as sa

    row_counts = Counter[tuple[str, str]]()
    with database.read() as transaction:
        for schema in schemas:
            for table in schema.tables:
                query = sa.select(sa.func.count()).select_from(table)
                row_counts[schema.name, table.name] = transaction.execute(query).scalar_one()
    return row_counts


def _open_database(config: Config) -> Database:
    from consilium.database import open_database

    return open_database(config, wallet_of(config))


def _url_of(destination: str) -> str:
    if destination == SQLITE:
        return ""
    from consilium.database.backends import require_postgresql_driver

    require_postgresql_driver()
    from consilium.database.postgresql import address

    try:
        parameters = address.parse(destination)
    except Refused:
        parameters = None
    if parameters is None or not destination.strip():
        raise Refused(
            "cli.bad_value",
            "--to: expected `sqlite`, or a libpq connection string such as postgresql://USER@HOST:PORT/DATABASE",
        )
    if not address.SECRET_PARAMETERS.isdisjoint(parameters):
        raise Refused("cli.bad_value", "--to: leave the password out of the URL, and use --password-file")
    return destination
