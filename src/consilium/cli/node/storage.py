"""`consilium node backup`, `restore`, `resync`, `migrate` and `check`: maintain a node's data."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Annotated, Any, BinaryIO, Final

import typer

from consilium.appkit.cli.output import Answer, Report, example, plural
from consilium.appkit.cli.parameters import argument, option
from consilium.appkit.cli.runner import reported
from consilium.cli.context.nodes import node_config, target
from consilium.cli.node.backup import missing_lines
from consilium.client.rpc.streaming import download
from consilium.client.user_files import whole_file
from consilium.config.layout import REFUSE_OUTDATED_FILE
from consilium.config.loader import Config
from consilium.database import wallet_folder
from consilium.database.layout import was_created
from consilium.ledger.errors import Refused
from consilium.runtime.clock import wall_ms

MIB: Final = 1024 * 1024

FolderArgument = Annotated[Path, argument("DIR", "The node's folder.")]


def add_to(app: typer.Typer) -> None:
    """Add the commands to `consilium node`."""
    app.command("backup", epilog=example("consilium node backup ./node --to node-2026-11-21.backup"))(backup)
    app.command("restore", epilog=example("consilium node restore ./node node-2026-11-21.backup"))(restore)
    app.command("resync", epilog=example("consilium node resync ./node"))(resync)
    app.command("migrate", epilog=example("consilium node migrate ./node"))(migrate)
    app.command("check", epilog=example("consilium node check ./node"))(check)


@reported
def backup(
    report: Report, folder: FolderArgument, to: Annotated[Path, option("--to FILE", "The file to write.")]
) -> Answer:
    """Back up the data of a running or stopped node to one signed file.

    The file contains encrypted records and ledger data. It does not contain the database, the node's keys or the
    wallet. `consilium backup` backs up the whole institution.
    """
    config = node_config(folder)
    with whole_file(to) as file, report.progress("MiB copied") as progress:
        size = _copy(config, folder, file, lambda done: progress(done // MIB, 0))
    warnings = _warn_of_wallets(report, config)
    return Answer({"file": str(to), "bytes": size, **warnings}, f"{to}: {size} bytes")


@reported
def restore(
    report: Report, folder: FolderArgument, archive: Annotated[Path, argument("FILE", "The backup.")]
) -> Answer:
    """Restore a node's lost data from a backup, which is fully verified first.

    The node's folder must contain its configuration, key and genesis, and its data folder must be empty or missing.
    The node catches up when it starts. A restored validator does not vote until its peers have reported their
    progress.
    """
    from consilium.node.stores.backup import restore as restore_backup

    config = node_config(folder)
    with _opened(archive) as source, report.progress("checked") as progress:
        summary = restore_backup(config, source, lambda _, done: progress(done, 0))
    head = summary.head
    value = {"folder": str(folder), "height": head.height, "time_ms": head.time_ms, "rows": summary.rows}
    missing = [digest.hex() for digest in summary.missing]
    return Answer(
        {**value, "missing_envelopes": missing},
        "\n".join([f"{folder}: restored to height {head.height}", *missing_lines(missing)]),
    )


@reported
def resync(
    report: Report,
    folder: FolderArgument,
    snapshot: Annotated[
        bool, option("--snapshot", "Start from a state snapshot even if the chain is short.")
    ] = False,
    even_if_sound: Annotated[
        bool, option("--even-if-sound", "Replace the chain even if it is undamaged.")
    ] = False,
) -> Answer:
    """Reset a stopped node's damaged chain store, so that it catches up from its peers when it starts.

    The whole chain is checked first, and an undamaged one is kept. A damaged store is renamed, not deleted.
    Encrypted records, key shares and an intact vote log are kept. If the vault or the share store is absent, an empty
    one is created, which the other custodians refill.
    """
    from consilium.node.stores.disk import (
        renew_stores,
        replace_lost_stores,
        request_staging,
    )

    config = node_config(folder)
    aside: list[str] = []
    sound = ""
    try:
        with report.progress("checked") as progress:
            renewed = renew_stores(config, even_if_sound=even_if_sound, progress=progress)
        aside = [str(path) for path in renewed]
    except Refused as refusal:
        if refusal.code != "store.sound":
            raise
        sound = f"{refusal.detail}. {refusal.entry.remedy}"  # not a failure: the node can start as it is
    created = replace_lost_stores(config)
    if snapshot:
        request_staging(config)  # an undamaged chain stays in use until the snapshot arrives
    said = f"{folder}: ready to synchronise; set aside: {', '.join(aside) or 'nothing'}"
    return Answer(
        {"folder": str(folder), "set_aside": aside, "sound": bool(sound), "created": created},
        f"{said}; created empty: {', '.join(created)}" if created else sound or said,
    )


@reported
def migrate(report: Report, folder: FolderArgument) -> Answer:
    """Upgrade a stopped node's stores to the current formats. An interrupted migration resumes.

    This includes the institution's database, into which it moves the files of earlier releases, without the patients
    whom the ledger has erased. A migration cannot be undone, so first copy the node's folder.
    """
    from consilium.cli.node.database import migrate_database
    from consilium.node.stores.disk import migrate_stores

    config = node_config(folder)
    with report.progress("heights rewritten") as progress:
        stores = migrate_stores(config, progress)
    had_database = was_created(config) and not config.database.url
    database, imported = migrate_database(config)
    if imported and not had_database:
        _refuse_outdated_clients(report, config)
    changed = [f"{name} from format {formats[0]}" for name, formats in stores.items() if formats]
    if imported:
        changed.append(
            f"{plural(imported, 'file')} of an earlier release moved into the database and deleted"
        )
    text = ", ".join(changed) or "the stores have the current formats"
    value = {"folder": str(folder), "formats": stores["chain"], "stores": stores, "database": database}
    warnings = _warn_of_wallets(report, config)
    return Answer({**value, "imported_files": imported, **warnings}, f"{folder}: {text}")


@reported
def check(report: Report, folder: FolderArgument) -> Answer:
    """Verify a stopped node's data: all checksums, the header chain, the state root and every encrypted record."""
    config = node_config(folder)
    value = _checked(config, report)
    return Answer(value, f"{folder}: sound at height {value['height']}, block {value['tip_hash']}")


def _refuse_outdated_clients(report: Report, config: Config) -> None:
    """Mark a node that never ran 0.3.0, so that its clients without a version count as outdated."""
    flag = config.folder / REFUSE_OUTDATED_FILE
    try:
        flag.touch()
    except OSError as error:
        report.note(
            f"Create the empty file {flag} yourself, because this command could not: {error.strerror}"
        )
    else:
        report.note(f"Created {flag}, so that the node tells outdated clients to upgrade.")


def _warn_of_wallets(report: Report, config: Config) -> dict[str, list[str]]:
    """Warn that a copy of the wallet folder has no wallets, and return the warning as a member of a JSON result."""
    folder = wallet_folder.folder_of(config)
    if folder is None or not os.path.isdir(folder):
        return {}
    warning = (
        f"Warning: the patients' wallets are in the institution's database. A copy of {folder} does not contain them, "
        "and neither does `consilium node backup`. Only `consilium backup` backs them up."
    )
    report.note(warning)
    return {"warnings": [warning]}


def _copy(config: Config, folder: Path, file: BinaryIO, progress: Callable[[int], None]) -> int:
    """Write a backup from the node's folder, or download it if the node is running. Return its size in bytes."""
    from consilium.node.stores.backup import backup_stopped

    size = 0
    try:
        for piece in backup_stopped(config, wall_ms()):
            file.write(piece)
            size += len(piece)
            progress(size)
    except Refused as refusal:
        if refusal.code != "store.locked":
            raise
    else:
        return size
    return asyncio.run(_fetch(folder, file, progress))


async def _fetch(folder: Path, file: BinaryIO, progress: Callable[[int], None]) -> int:
    node = target(str(folder))
    size = 0
    async for piece in download(node.url, "/backup", node.token, node.tls):
        await asyncio.to_thread(file.write, piece)
        size += len(piece)
        progress(size)
    return size


def _checked(config: Config, report: Report) -> dict[str, Any]:
    from consilium.node.stores.backup import check_stores

    with report.progress("checked") as progress:
        return check_stores(config, lambda _, done: progress(done, 0))


@contextmanager
def _opened(path: Path) -> Iterator[BinaryIO]:
    try:
        file = path.open("rb")
    except OSError as error:
        raise Refused("cli.unreadable", f"{path}: {error}") from None
    with file:
        yield file
