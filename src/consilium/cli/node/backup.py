"""`consilium backup`: back up and restore a whole institution."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager
from enum import StrEnum
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, Final

import msgspec

from consilium.appkit.cli.commands import group
from consilium.appkit.cli.output import Answer, ExitStatus, Report, example, plural, sheet, table
from consilium.appkit.cli.parameters import argument, option
from consilium.appkit.cli.runner import reported
from consilium.appkit.cli.timestamps import when
from consilium.cli.context.nodes import node_config, target
from consilium.cli.node.missing_report import missing_answer
from consilium.client.rpc.streaming import download
from consilium.config.backup_status import is_verification_due
from consilium.config.institution_wallet import open_wallet
from consilium.config.loader import Config
from consilium.config.outbound import outbound_of
from consilium.config.sections.stores import BackupSection
from consilium.database import errors  # noqa: F401 (declares the codes that a node may report)
from consilium.ledger.catalogue import CATALOGUE
from consilium.ledger.errors import Refused
from consilium.runtime import files
from consilium.runtime.clock import wall_ms
from consilium.runtime.net.outbound import DIRECT

if TYPE_CHECKING:
    from consilium.database import Database
    from consilium.node.backup.repository import Repository

SHOWN_DIGESTS_MAX: Final = 20
LINE_BYTES_MAX: Final = 64 * 1024 * 1024
SQLITE: Final = "sqlite"

app = group()

FolderArgument = Annotated[Path, argument("DIR", "The node's folder.")]
NodeArgument = Annotated[str, argument("DIR|URL", "The node's folder, or the RPC address of a running node.")]
NodeToken = Annotated[
    Path | None, option("--node-token FILE", "The RPC token of a node that is named by its address.")
]


class Part(StrEnum):
    """A part of an institution that can be restored alone."""

    DATABASE = "database"
    DATA = "data"
    VAULT = "vault"
    SHARES = "shares"


@app.command(
    "init",
    epilog=example(
        "consilium backup init ./node --to /srv/backups/consilium --recovery-key usb/recovery.key"
    ),
)
@reported
def init(
    folder: FolderArgument,
    to: Annotated[str, option("--to FOLDER|URL", "The backup target: a folder, or s3://BUCKET/PREFIX.")],
    recovery_key: Annotated[
        Path, option("--recovery-key FILE", "The file for the recovery key. An existing key is used again.")
    ],
) -> Answer:
    """Choose where backups go, and create the recovery key that a restore needs.

    Keep the recovery key offline. The institution cannot read its backups without it. For a bucket, first set
    backup.endpoint and backup.access_key_id with `consilium node set`, and write the secret key to backup.secret.
    """
    from consilium.node.backup.create import set_up

    config = node_config(folder)
    with _open_database(config) as database:
        is_new = set_up(config, database, to, recovery_key)
    advice = f"Copy {recovery_key} to two safe places and delete it from this machine. " if is_new else ""
    return Answer(
        {"target": to, "recovery_key": str(recovery_key), "new_key": is_new},
        f"Backups go to {to}. {advice}Run `consilium backup create {folder}` to take the first backup.",
    )


@app.command("create", epilog=example("consilium backup create ./node --verify"))
@reported
def create(
    report: Report,
    node: NodeArgument,
    then_verify: Annotated[
        bool, option("--verify", "Compare all data, and verify all backups afterwards.")
    ] = False,
    verify_weekly: Annotated[
        bool, option("--verify-weekly", "Act like --verify once a week, and while backups are damaged.")
    ] = False,
    node_token: NodeToken = None,
) -> Answer:
    """Back up a running or stopped institution. Only changed data is written.

    The command also replaces the backup of the patients' keys, which completes erasures, and deletes the backups that
    are older than backup.keep_days.
    """
    from consilium.node.backup.service import CREATE_PATH

    path = CREATE_PATH + ("?compare=all" if then_verify else "?compare=weekly" if verify_weekly else "")
    with report.progress("items") as progress:
        backup_result = _create_if_stopped(
            node, lambda item_count: progress(item_count, 0), verify_weekly=verify_weekly
        ) or asyncio.run(run_on_node(node, node_token, path, lambda item_count: progress(item_count, 0)))
    summary_text = (
        f"Backup {backup_result['backup']} is complete at height {backup_result['height']}. "
        f"It wrote {backup_result['items_written']} of "
        f"{plural(backup_result['items'], 'item')} ({plural(backup_result['bytes_written'], 'byte')})."
    )
    if backup_result.get("warning"):
        summary_text += f"\n{backup_result['warning']}"
    # A node of an earlier release does not say whether a verification is due, and expects one every day.
    if not (then_verify or (verify_weekly and backup_result.get("verification_due", True))):
        return Answer(backup_result, summary_text)
    report.stands(backup_result, lambda console: console.print(summary_text))
    verify_answer = _verify(report, node, node_token, None)
    return Answer(
        {**backup_result, **verify_answer.value},
        f"{summary_text}\n{verify_answer.shown}",
        verify_answer.status,
    )


@app.command("verify", epilog=example("consilium backup verify ./node"))
@reported
def verify(
    report: Report,
    node: NodeArgument,
    recovery_key: Annotated[
        Path | None, option("--recovery-key FILE", "Also check that this key decrypts the backups.")
    ] = None,
    node_token: NodeToken = None,
) -> Answer:
    """Read all backups, the patients' keys and the journal. Exit with status 1 if anything is damaged or missing.

    The recovery key is not needed. The next backup writes damaged data again.
    """
    return _verify(report, node, node_token, recovery_key)


@app.command("status", epilog=example("consilium backup status ./node"))
@reported
def status(folder: FolderArgument) -> Answer:
    """Show the newest backup, and the erasures and changes that have not reached the backup target."""
    from consilium.node.backup.verify import backup_state

    config = node_config(folder)
    with _open_database(config) as database:
        state = backup_state(config, database)

    def describe_backup(name: str) -> str:
        return "none" if state[name] is None else f"{state[name]}, taken {when(state[f'{name}_ms'])}"

    pending_erasure_count = state["erasures_waiting"]
    rows = [
        ("target", state["target"]),
        ("newest backup", describe_backup("newest")),
        ("newest verified backup", describe_backup("verified")),
        *([("warning", state["backup_due"])] if state["backup_due"] else []),
        ("damaged objects", state["damaged_objects"]),
        (
            "erasures",
            f"{pending_erasure_count} waiting for the next backup"
            if pending_erasure_count
            else "none waiting",
        ),
        (
            "journal",
            f"{plural(state['changes_waiting'], 'change')} waiting"
            if state["journal_recording"]
            else "not recording; create a backup",
        ),
    ]
    return Answer(state, sheet("Backups", rows))


@app.command("list", epilog=example("consilium backup list ./node"))
@reported
def list_(folder: FolderArgument) -> Answer:
    """List the backups at the target."""
    from consilium.node.backup.repository import open_repository
    from consilium.node.backup.verify import list_backups

    with open_repository(node_config(folder)) as repository:
        backups = list_backups(repository)
    rows = [
        (backup["backup"], when(backup["time_ms"]), backup["height"])
        if backup["time_ms"]
        else (backup["backup"], "damaged", "")
        for backup in backups
    ]
    return Answer(backups, table("Backups", ("backup", "taken", "height"), rows))


@app.command("delete", epilog=example("consilium backup delete ./node 12"))
@reported
def delete(
    folder: FolderArgument, backup: Annotated[int, argument("BACKUP", "The backup's number.")]
) -> Answer:
    """Delete a backup before it expires, for example because it is damaged."""
    from consilium.node.backup.create import delete_backup

    if warning := delete_backup(node_config(folder), backup):
        return Answer({"deleted": backup, "warning": warning}, f"Backup {backup} has been deleted. {warning}")
    return Answer({"deleted": backup}, f"Backup {backup} has been deleted.")


@app.command(
    "restore",
    epilog=example(
        "consilium backup restore ./node --from /srv/backups/consilium --recovery-key usb/recovery.key",
        "consilium backup restore ./node --only shares --recovery-key usb/recovery.key",
    ),
)
@reported
def restore(
    report: Report,
    folder: Annotated[Path, argument("DIR", "An empty folder, or with --only the node's folder.")],
    recovery_key: Annotated[Path, option("--recovery-key FILE", "The recovery key.")],
    source: Annotated[
        str | None,
        option("--from FOLDER|URL", "The backup target. With --only, the default is the node's own."),
    ] = None,
    backup: Annotated[
        int | None, option("--backup NUMBER", "The backup to restore.", min=1, show_default="the newest")
    ] = None,
    database_url: Annotated[
        str | None,
        option(
            "--database URL|sqlite", "An empty database to restore into.", show_default="as in the backup"
        ),
    ] = None,
    settings: Annotated[
        list[str] | None,
        option("--set KEY=VALUE", "A setting to change. Those of [backup] also say how to reach a bucket."),
    ] = None,
    only: Annotated[
        Part | None, option("--only", "Restore only this missing part of a stopped node.")
    ] = None,
    keep_database: Annotated[
        bool, option("--keep-database", "Use the PostgreSQL database that has survived the machine.")
    ] = False,
    skip_damaged: Annotated[
        bool, option("--skip-damaged", "Leave out and list damaged parts of the backup.")
    ] = False,
    stale_journal: Annotated[
        bool,
        option(
            "--stale-journal",
            "Suspend clients and enrolment, because the journal had stopped before the loss.",
        ),
    ] = False,
    no_journal: Annotated[
        bool, option("--no-journal", "Do not replay the journal, to get back a wallet that it deletes.")
    ] = False,
) -> Answer:
    """Restore an institution into an empty folder and an empty database.

    The command replays the journal, and lists what it could not restore. If the journal is incomplete, it suspends
    clients and enrolment until you run `consilium database confirm`, and new readings of home devices wait until you
    run `consilium devices confirm`. Never start the node while the old one may run.
    """
    from consilium.node.backup.repository import Section
    from consilium.node.backup.restore import Restore

    changes = dict(setting.partition("=")[::2] for setting in settings or () if "=" in setting)
    if len(changes) != len(settings or ()):
        raise Refused("cli.bad_value", "--set: expected KEY=VALUE, each key once")
    if database_url is not None:
        changes["database.url"] = "" if database_url == SQLITE else database_url
    if only is not None and changes:
        raise Refused("cli.bad_value", "with --only, change settings first with `consilium node set`")
    config = None if only is None else node_config(folder)
    with (
        _open_repository(source, config, changes, recovery_key) as repository,
        report.progress("items") as progress,
    ):
        restorer = Restore(
            repository,
            backup,
            lambda item_count: progress(item_count, 0),
            skips_damaged=skip_damaged,
            distrusts_journal=stale_journal,
            skips_journal=no_journal,
        )
        if only is None or config is None:
            restore_result = restorer.restore_all(folder, changes, keeps_database=keep_database)
        else:
            restore_result = restorer.restore_section(config, Section[only.name])
    lines = _restore_lines(folder, restore_result, is_remote=node_config(folder).node.is_remote)
    return Answer({"folder": str(folder), **restore_result}, "\n".join(lines))


@app.command("missing", epilog=example("consilium backup missing ./node"))
@reported
def missing(
    report: Report,
    node: NodeArgument,
    dismiss: Annotated[
        bool, option("--dismiss", "Stop listing the applications' lost work, after staff have dealt with it.")
    ] = False,
    node_token: NodeToken = None,
) -> Answer:
    """List the records, claims, lots and prescriptions that a running node lacks. Exit with status 1 if there are any.

    Run it after a restore, once the node has caught up. It says how to get each item back.
    """
    from consilium.node.backup.service import MISSING_PATH

    if dismiss and not _is_folder(node):
        raise Refused("cli.bad_value", "--dismiss needs the node's folder")
    with report.progress("records") as progress:
        missing_report = asyncio.run(
            run_on_node(node, node_token, MISSING_PATH, lambda record_count: progress(record_count, 0))
        )
    if dismiss:
        from consilium.database.lost_operations import dismiss_all

        with _open_database(node_config(Path(node))) as database:
            report.note(f"Dismissed {plural(dismiss_all(database), 'item')}.")
        missing_report |= {"losses_total": 0, "losses": []}
    return missing_answer(missing_report)


def _open_database(config: Config) -> Database:
    from consilium.database import open_database

    if not config.custodian.wallet_file:
        raise Refused(
            "backup.not_configured", "the node has no institution's wallet; use `consilium node backup`"
        )
    return open_database(config, open_wallet(config))


def _create_if_stopped(
    folder_or_url: str, progress: Callable[[int], None], *, verify_weekly: bool
) -> dict[str, Any] | None:
    """Create the backup in this process if the node is stopped. Return None if the running node must create it."""
    from consilium.node.stores import disk
    from consilium.node.stores.promises import promise_owner

    if not _is_folder(folder_or_url):
        return None
    config = node_config(Path(folder_or_url))
    if not config.backup.target:
        raise Refused("backup.not_configured", f"{folder_or_url}: [backup] target is empty")
    owner = promise_owner(disk.read_genesis(config).chain_id, files.load_node_public_key(config.key_path))
    with ExitStack() as stack:
        try:
            stores = disk.open_stores(config, owner, stack)
        except Refused as refusal:
            if refusal.code != "store.locked":
                raise
            return None
        from consilium.node.backup.create import create_backup

        is_due = is_verification_due(config, wall_ms())
        result = create_backup(config, stack.enter_context(_open_database(config)), stores, wall_ms, progress)
        return (result | {"verification_due": is_due}) if verify_weekly else result


def _verify(report: Report, folder_or_url: str, token_file: Path | None, recovery_key: Path | None) -> Answer:
    from consilium.node.backup.keys import load_recovery_key
    from consilium.node.backup.service import VERIFY_PATH
    from consilium.node.backup.verify import verify_backups

    with report.progress("packs") as progress:
        if _is_folder(folder_or_url):
            recovery_keys = None if recovery_key is None else load_recovery_key(recovery_key)
            verify_result = verify_backups(
                node_config(Path(folder_or_url)), lambda pack_count: progress(pack_count, 0), recovery_keys
            )
        elif recovery_key is not None:
            raise Refused(
                "cli.bad_value", "--recovery-key needs the node's folder, because it is never sent to a node"
            )
        else:
            verify_result = asyncio.run(
                run_on_node(
                    folder_or_url, token_file, VERIFY_PATH, lambda pack_count: progress(pack_count, 0)
                )
            )
    lines = [f"Intact backups: {', '.join(map(str, verify_result['intact'])) or 'none'}."]
    lines += (
        [f"Damaged backups: {', '.join(map(str, verify_result['damaged']))}."]
        if verify_result["damaged"]
        else []
    )
    lines += [f"problem: {problem}" for problem in verify_result["problems"]]
    lines += [f"The journal has a gap, because {gap}." for gap in verify_result["journal_gaps"]]
    is_intact = not verify_result["problems"] and not verify_result["journal_gaps"]
    lines += [] if is_intact else ["Create a new backup, and then delete any damaged ones."]
    return Answer(verify_result, "\n".join(lines), ExitStatus.OK if is_intact else ExitStatus.REFUSED)


def _is_folder(folder_or_url: str) -> bool:
    return files.exists(Path(folder_or_url)) or ":" not in folder_or_url


async def run_on_node(
    folder_or_url: str, token_file: Path | None, path: str, progress: Callable[[int], None]
) -> dict[str, Any]:
    """Ask a running node to run the backup task at `path`, report its progress, and return its result."""
    node_target = target(folder_or_url)
    rpc_token = node_target.token if token_file is None else files.load_token(token_file)
    partial_line, last_message = b"", {}
    async for chunk in download(node_target.url, path, rpc_token, node_target.tls, method="POST"):
        *lines, partial_line = (partial_line + chunk).split(b"\n")
        if len(partial_line) > LINE_BYTES_MAX:
            raise Refused("rpc.remote_error", f"{node_target.url}: a line of the response is too long")
        for line in lines:
            last_message = json.loads(line)
            progress(last_message.get("done", 0))
    if (error := last_message.get("error")) is not None:
        raise Refused(error["code"] if error["code"] in CATALOGUE else "rpc.remote_error", error["detail"])
    if "result" not in last_message:
        raise Refused("rpc.unreachable", f"{node_target.url}: the node stopped before it had finished")
    return dict(last_message["result"])


@contextmanager
def _open_repository(
    source: str | None, config: Config | None, changes: dict[str, str], recovery_key_file: Path
) -> Iterator[Repository]:
    """Open the backup repository to restore from.

    File paths in `changes` are made absolute, so that the restored node can find them.
    """
    from consilium.node.backup.keys import load_recovery_key
    from consilium.node.backup.repository import Repository
    from consilium.node.backup.targets import S3_SCHEME, open_target

    keys = load_recovery_key(recovery_key_file)
    if source is not None:
        changes["backup.target"] = source if source.startswith(S3_SCHEME) else str(Path(source).absolute())
    elif config is None or not config.backup.target:
        raise Refused("cli.bad_value", "name the backup target with --from")
    for name in {"backup.secret_file", "backup.ca_file"} & changes.keys():
        changes[name] = changes[name] and str(Path(changes[name]).absolute())
    overrides = {
        name.removeprefix("backup."): value for name, value in changes.items() if name.startswith("backup.")
    }
    configured_settings = {} if config is None else msgspec.structs.asdict(config.backup)
    try:
        section = msgspec.convert(
            configured_settings | {name: value for name, value in overrides.items() if value},
            BackupSection,
            strict=False,
        )
    except msgspec.ValidationError as error:
        raise Refused("cli.bad_value", f"--set: {error}") from None
    folder, outbound = (Path.cwd(), DIRECT) if config is None else (config.folder, outbound_of(config))
    with closing(open_target(section, folder, outbound)) as backup_target:
        yield Repository(backup_target, keys)


def _restore_lines(folder: Path, restore_result: dict[str, Any], *, is_remote: bool) -> Iterator[str]:
    yield f"Restored {folder} from backup {restore_result['backup']}, taken {when(restore_result['time_ms'])}."
    if (journal := restore_result["journal"]) is not None and journal["complete"]:
        yield (
            f"Replayed {plural(journal['changes'], 'change')} from the journal, which ends at "
            f"{when(journal['until_ms'])}. Later changes are lost, which is normally the last second of work. If the "
            "institution was still working more than a minute later, restore again with --stale-journal."
        )
    elif journal is not None:
        yield f"The journal is incomplete: {'; '.join(journal['gaps'])}."
    if erased_counts := [
        f"{name.replace('_', ' ')}: {count}" for name, count in restore_result["erased"].items() if count
    ]:
        yield f"Erased since the backup, and not restored: {', '.join(erased_counts)}."
    yield from missing_lines(restore_result["missing_envelopes"])
    yield from (f"Skipped: {skipped_part}" for skipped_part in restore_result["skipped"])
    yield from restore_result["notes"]
    if restore_result["lacks_work_since_backup"]:
        yield (
            f"Work after {when(restore_result['time_ms'])} may be lost. Ask senders to resend their later messages "
            "and readings, and staff to check their later drafts and device assignments."
        )
    if is_remote:
        yield "Start the gateway. It repeats the later erasures, and fetches the later claims."
    else:
        yield (
            "Start the node. It catches up, applies the ledger's erasures, and compares its stores with the ledger. "
            f"Then run `consilium backup missing {folder}`, which names any lost records, claims, lots and "
            "prescriptions and says how to get them back."
        )
    yield f"Finally, create a new backup with `consilium backup create {folder} --verify`."


def missing_lines(missing_digests: list[str]) -> Iterator[str]:
    """Describe the envelopes that a restore did not find."""
    if missing_digests:
        yield "These envelopes are missing or damaged. Unless they were erased, the node fetches them from replicas:"
        yield from (f"  {digest}" for digest in missing_digests[:SHOWN_DIGESTS_MAX])
        if len(missing_digests) > SHOWN_DIGESTS_MAX:
            yield f"  and {len(missing_digests) - SHOWN_DIGESTS_MAX} more, which --json lists"
