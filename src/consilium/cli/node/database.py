"""`consilium database`: check the institution's database, move it, and confirm a restore."""

from __future__ import annotations

import os
from contextlib import ExitStack
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Final
from urllib.parse import urlsplit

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
from consilium.config.sections import DatabaseSection
from consilium.ledger.errors import Refused

if TYPE_CHECKING:
    from consilium.database import Database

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

    with _opened(node_config(folder)) as database:
        result, name = checking.check(database, plugins.schemas()), database.backend.name
    value = {"database": name, "rows": result.rows, "faults": result.faults}
    if result.faults:
        return Answer(value, "\n".join(result.faults), ExitStatus.REFUSED)
    rows = plural(sum(result.rows.values()), "row")
    return Answer(value, f"{name}: no fault in {rows} of {plural(len(result.rows), 'store')}")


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
    from consilium.database import copying
    from consilium.database.opening import backends_of

    config = node_config(folder)
    section = DatabaseSection(
        url=_url_of(to), password_file=str(password_file.resolve()) if password_file else ""
    )
    with ExitStack() as stack:
        old = backends_of(config, config.database.url)
        new = backends_of(msgspec.structs.replace(config, database=section), section.url)
        for backend in (*old, *new):
            stack.callback(backend.close)
        rows: dict[str, int] = {}
        if copying.moved_to(old[0]) != new[0].name:
            with _opened(config) as database, report.progress("rows copied") as progress:
                rows = copying.copy_to(database, plugins.schemas(), *new, lambda done: progress(done, 0))
        copying.activate(new[0])
        copying.retire(*old, plugins.schemas())
        settings = {"database.url": section.url, "database.password_file": section.password_file}
        change_config(config.folder / CONFIG_FILE, settings)
    variable = variable_of("database", "url")
    change = f"Change {variable}, then restart" if variable in os.environ else "Restart"
    return Answer(
        {"from": old[0].name, "to": new[0].name, "rows": rows},
        f"The data is now in {new[0].name}. {change} the node, the gateways and the connector.",
    )


@app.command("confirm", epilog=example("consilium database confirm ./node clients"))
@reported
def confirm(
    folder: FolderArgument,
    activity: Annotated[str, argument("ACTIVITY", "What a restore suspended: `clients` or `enrolment`.")],
) -> Answer:
    """Resume an activity that a restore without the journal has suspended.

    Before you confirm `clients`, remove again every client and staff member that was removed after the backup. Before
    you confirm `enrolment`, link the patients who were enrolled after the backup to their accounts.
    """
    from consilium.database import suspensions

    with _opened(node_config(folder)) as database, database.write() as transaction:
        was_suspended, remaining = (
            suspensions.confirm(transaction, activity),
            suspensions.suspended(transaction),
        )
    still = f"Still suspended: {', '.join(remaining)}." if remaining else "Nothing is suspended."
    if not was_suspended:
        raise Refused("cli.bad_value", f"{activity[:100]!r} is not suspended. {still}")
    return Answer({"confirmed": activity, "suspended": remaining}, f"Confirmed {activity}. {still}")


def migrate_database(config: Config) -> tuple[dict[str, int], int]:
    """Upgrade every store and import an earlier release's files. Return each store's version and the number of files.

    Those files can hold patients whom the ledger has erased, so this also applies the stopped node's erasures.
    """
    from consilium.database import open_database
    from consilium.node.app.erasures import reapply_erasures
    from consilium.node.stores.disk import open_chain

    if not wallet_path(config).exists():
        return {}, 0
    schemas = plugins.schemas()
    wallet = wallet_of(config)
    with open_database(config, wallet) as database, open_chain(config) as chain:
        for schema in schemas:
            database.prepare(schema)
        reapply_erasures(database, chain, wallet.identity)
    return {schema.name: schema.version for schema in schemas}, database.imported_files


def _opened(config: Config) -> Database:
    from consilium.database import open_database

    return open_database(config, wallet_of(config))


def _url_of(text: str) -> str:
    if text == SQLITE:
        return ""
    try:
        parts = urlsplit(text)
    except ValueError:
        parts = urlsplit("")
    if not parts.scheme:
        raise Refused("cli.bad_value", "--to: expected `sqlite` or postgresql://USER@HOST:PORT/DATABASE")
    if parts.password or "password=" in parts.query:
        raise Refused("cli.bad_value", "--to: leave the password out of the URL, and use --password-file")
    return text
