"""Prepare the backup target, and take a backup if none has the institution's current keys."""

from __future__ import annotations

import asyncio
import os

from consilium.cli.member.member_file import stored_settings
from consilium.cli.member.run import Run
from consilium.cli.node.backup import run_on_node
from consilium.cli.node.join import is_running
from consilium.config.backup_status import lacks_keys, read_status
from consilium.ledger.errors import Refused
from consilium.node.backup.create import set_up
from consilium.node.backup.service import CREATE_PATH, VERIFY_PATH
from consilium.runtime.files import exists


def prepare_target(run: Run) -> None:
    """Set up the backup target, as `consilium backup init` does."""
    target = run.member.settings.get("backup", {}).get("target")
    stored_target = stored_settings(run.folder).get("backup", {}).get("target", "")
    if not target:
        return
    is_same = target == stored_target or (
        bool(stored_target) and os.path.realpath(target) == os.path.realpath(run.folder / stored_target)
    )
    if is_same and exists(run.folder / run.member.config.backup.key_file):
        return
    recovery_key = run.member.path(run.member.document.keys.recovery_key)
    is_new = not exists(recovery_key)
    run.change(
        f"Send backups to {target}, encrypted for the {'new ' if is_new else ''}recovery key {recovery_key}.",
        lambda: set_up(run.config, run.database, target, recovery_key),
    )
    if not run.is_dry:
        run.remember(recovery_key=str(recovery_key))
        run.outcome.notes.append(f"Copy {recovery_key} to two safe places, and delete it from this machine.")
    if run.has_joined and is_running(run.config):
        run.wait("restart", "Restart the node, so that it uses the backup target.")


def take_backup(run: Run) -> None:
    """Let the running node take and verify its first backup, or one with the wallet's new keys."""
    if not run.is_online or not run.member.settings.get("backup", {}).get("target"):
        return
    is_first = not read_status(run.config.data_dir).verified

    def back_up() -> None:
        asyncio.run(run_on_node(str(run.folder), None, CREATE_PATH, lambda item_count: None))
        if is_first:
            result = asyncio.run(run_on_node(str(run.folder), None, VERIFY_PATH, lambda pack_count: None))
            if result["problems"]:
                raise Refused("backup.damaged", "; ".join(result["problems"]))

    if not (is_first or "wallet" in run.changed_parts or lacks_keys(run.config)):
        return
    if any(cause == "restart" for cause, _ in run.outcome.waiting):
        run.outcome.is_backup_postponed = True
        run.outcome.notes.append("A backup is due. Run `consilium apply` again after the restart to take it.")
    else:
        run.change(
            "Take and verify the first backup." if is_first else "Take a backup with the new keys.", back_up
        )
