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
        size_bytes = _write_backup(
            config, folder, file, lambda copied_bytes: progress(copied_bytes // MIB, 0)
        )
    warnings = _warn_of_wallets(report, config)
    return Answer({"file": str(to), "bytes": size_bytes, **warnings}, f"{to}: {size_bytes} bytes")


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
    with _open_archive(archive) as source, report.progress("checked") as progress:
        summary = restore_backup(
            config, source, lambda _, checked_count: progress(checked_count, 0), report.note
        )
    head = summary.head
    json_output = {
        "folder": str(folder),
        "height": head.height,
        "time_ms": head.time_ms,
        "rows": summary.rows,
    }
    missing_digests = [digest.hex() for digest in summary.missing]
    return Answer(
        {**json_output, "missing_envelopes": missing_digests},
        "\n".join([f"{folder}: restored to height {head.height}", *missing_lines(missing_digests)]),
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
    keep_chain: Annotated[
        bool,
        option(
            "--keep-chain", "After `chain.forked`, keep this node's chain, because the operators chose it."
        ),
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
    from consilium.node.stores.fork_record import keep_own_chain

    config = node_config(folder)
    if keep_chain:
        if snapshot or even_if_sound:
            raise Refused(
                "cli.bad_value", "--keep-chain cannot be combined with --snapshot or --even-if-sound"
            )
        keep_own_chain(config)
        return Answer(
            {"folder": str(folder), "set_aside": [], "sound": True, "created": []},
            f"{folder}: the node keeps its chain, and can start again",
        )
    set_aside_paths: list[str] = []
    intact_message = ""
    try:
        with report.progress("checked") as progress:
            renamed_stores = renew_stores(config, even_if_sound=even_if_sound, progress=progress)
        set_aside_paths = [str(path) for path in renamed_stores]
    except Refused as refusal:
        if refusal.code != "store.sound":
            raise
        intact_message = (
            f"{refusal.detail}. {refusal.entry.remedy}"  # not a failure: the node can start as it is
        )
    created_stores = replace_lost_stores(config)
    if snapshot:
        request_staging(config)  # an undamaged chain stays in use until the snapshot arrives
    summary = f"{folder}: ready to synchronise; set aside: {', '.join(set_aside_paths) or 'nothing'}"
    return Answer(
        {
            "folder": str(folder),
            "set_aside": set_aside_paths,
            "sound": bool(intact_message),
            "created": created_stores,
        },
        f"{summary}; created empty: {', '.join(created_stores)}"
        if created_stores
        else intact_message or summary,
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
        formats_by_store = migrate_stores(config, progress)
    had_database = was_created(config) and not config.database.url
    database_versions, imported_count, deleted_rows = migrate_database(config)
    if imported_count and not had_database:
        _refuse_outdated_clients(report, config)
    changes = [f"{name} from format {formats[0]}" for name, formats in formats_by_store.items() if formats]
    if imported_count:
        changes.append(
            f"{plural(imported_count, 'file')} of an earlier release moved into the database and deleted"
        )
    changes_text = ", ".join(changes) or "the stores have the current formats"
    if deleted_rows:
        counts_text = ", ".join(
            f"{plural(count, 'row')} in the store `{name}`" for name, count in sorted(deleted_rows.items())
        )
        changes_text += f". The command deleted data of erased records or patients: {counts_text}."
    json_output = {
        "folder": str(folder),
        "formats": formats_by_store["chain"],
        "stores": formats_by_store,
        "database": database_versions,
        "deleted_rows": deleted_rows,
    }
    warnings = _warn_of_wallets(report, config)
    return Answer({**json_output, "imported_files": imported_count, **warnings}, f"{folder}: {changes_text}")


@reported
def check(report: Report, folder: FolderArgument) -> Answer:
    """Verify a stopped node's data: all checksums, the header chain, the state root and every encrypted record."""
    config = node_config(folder)
    check_result = _check_stores(config, report)
    if warning := check_result.get("warning"):
        report.note(warning)
    return Answer(
        check_result, f"{folder}: sound at height {check_result['height']}, block {check_result['tip_hash']}"
    )


def _refuse_outdated_clients(report: Report, config: Config) -> None:
    """Create the marker file that makes the node treat clients that report no version as outdated.

    This applies to a node that never ran release 0.3.0.
    """
    marker_path = config.folder / REFUSE_OUTDATED_FILE
    try:
        marker_path.touch()
    except OSError as error:
        report.note(
            f"Create the empty file {marker_path} yourself, because this command could not: {error.strerror}"
        )
    else:
        report.note(f"Created {marker_path}, so that the node tells outdated clients to upgrade.")


def _warn_of_wallets(report: Report, config: Config) -> dict[str, list[str]]:
    """Warn that the patients' wallets are in the database, so a copy of the wallet folder does not include them.

    Returns the warning as fields to add to the command's JSON result.
    """
    folder = wallet_folder.folder_of(config)
    if folder is None or not os.path.isdir(folder):
        return {}
    warning = (
        f"Warning: the patients' wallets are in the institution's database. A copy of {folder} does not contain them, "
        "and neither does `consilium node backup`. Only `consilium backup` backs them up."
    )
    report.note(warning)
    return {"warnings": [warning]}


def _write_backup(config: Config, folder: Path, file: BinaryIO, progress: Callable[[int], None]) -> int:
    """Write a backup from the node's folder, or download it if the node is running. Return its size in bytes."""
    from consilium.node.stores.backup import backup_stopped

    size_bytes = 0
    try:
        for chunk in backup_stopped(config, wall_ms()):
            file.write(chunk)
            size_bytes += len(chunk)
            progress(size_bytes)
    except Refused as refusal:
        if refusal.code != "store.locked":
            raise
    else:
        return size_bytes
    return asyncio.run(_download_backup(folder, file, progress))


async def _download_backup(folder: Path, file: BinaryIO, progress: Callable[[int], None]) -> int:
    node = target(str(folder))
    size_bytes = 0
    async for chunk in download(node.url, "/backup", node.token, node.tls):
        await asyncio.to_thread(file.write, chunk)
        size_bytes += len(chunk)
        progress(size_bytes)
    return size_bytes


def _check_stores(config: Config, report: Report) -> dict[str, Any]:
    from consilium.node.stores.backup import check_stores

    with report.progress("checked") as progress:
        return check_stores(config, lambda _, checked_count: progress(checked_count, 0))


@contextmanager
def _open_archive(path: Path) -> Iterator[BinaryIO]:
    try:
        file = path.open("rb")
    except OSError as error:
        raise Refused("cli.unreadable", f"{path}: {error}") from None
    with file:
        yield file
