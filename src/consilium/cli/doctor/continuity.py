"""Check what keeps the network and the institution running: recoveries, backups, history, block time and licences."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from consilium.cli.doctor.examined import ExaminedNode
from consilium.cli.doctor.finding import Finding, check
from consilium.cli.doctor.machine import shell_command
from consilium.cli.doctor.own_files import configuration, secrets
from consilium.cli.error_catalogue import load_all
from consilium.client.events import events_base_height
from consilium.config import backup_status
from consilium.config.layout import wallet_path
from consilium.node.backup.keys import is_classical
from consilium.node.backup.upgrade import upgrade_warning
from consilium.runtime.clock import wall_ms
from consilium.runtime.files import exists

ARCHIVES_MIN: Final = 2


@check(after=(configuration, secrets))
def forks(node: ExaminedNode) -> Iterator[Finding]:
    """The node knows of no second chain."""
    if warning := (node.status or {}).get("forks", {}).get("warning"):
        yield Finding("chain.rival", warning)


@check(after=(configuration, secrets))
def recovery(node: ExaminedNode) -> Iterator[Finding]:
    """The chain needs no recovery, no recovery awaits confirmation, and no lost erasure awaits restoration."""
    recovery_status = (node.status or {}).get("recovery", {})
    if recovery_status.get("problem"):
        should_recover = recovery_status["approved_height"] is None and not recovery_status["absent"]
        command = shell_command(["consilium", "network", "recover", node.folder]) if should_recover else ""
        yield Finding("recovery.needed", recovery_status["problem"], command)
    if recovery_status.get("warning"):
        yield Finding("recovery.unconfirmed", recovery_status["warning"])
    if recovery_status.get("lost_erasures"):
        yield Finding("erasure.not_restored", recovery_status["lost_erasures"])


@check(after=(configuration, secrets))
def backups(node: ExaminedNode) -> Iterator[Finding]:
    """A backup from the last 26 hours has all keys and tables, and one from the last 8 days has been verified."""
    if reason := backup_status.not_configured(node.config, wall_ms()):
        yield Finding("backup.not_configured", reason)
    overdue_reason = backup_status.overdue(node.config, wall_ms())
    if reason := overdue_reason or backup_status.lacks_keys(node.config) or upgrade_warning(node.config):
        command = shell_command(["consilium", "backup", "create", node.folder, "--verify"])
        yield Finding("backup.overdue", reason, command)


@check(after=(configuration, secrets))
def backup_key(node: ExaminedNode) -> Iterator[Finding]:
    """The key that encrypts backups resists a quantum computer."""
    section = node.config.backup
    if section.target and is_classical(node.config.folder / section.key_file):
        yield Finding(
            "vault.exposed",
            f"{section.key_file} has no ML-KEM key; run `consilium backup init` again with the same recovery key",
        )


@check(after=(configuration, secrets))
def history(node: ExaminedNode) -> Iterator[Finding]:
    """An institution's node has the full event history, which it needs to list records and consents."""
    base_height = events_base_height(node.status or {})
    if base_height and exists(wallet_path(node.config)):
        yield Finding(
            "chain.before_snapshot",
            f"this node cannot open charts until it has fetched the events up to height {base_height}; see the "
            'runbook\'s section "Missing history"',
        )


@check(after=(configuration, secrets))
def archives(node: ExaminedNode) -> Iterator[Finding]:
    """If any node prunes, at least two keep all blocks. A peer that has not said that it prunes counts as one."""
    status = node.status or {}
    has_pruned = (status.get("storage") or {}).get("lowest_height", 1) > 1
    is_pruning = bool(
        node.config.storage.keep_blocks or has_pruned or status.get("sync", {}).get("base_height")
    )
    pruning_by_node = [is_pruning, *(peer.get("prunes", False) for peer in status.get("peers", ()))]
    archive_count = pruning_by_node.count(False)
    if len(pruning_by_node) > 1 and archive_count < ARCHIVES_MIN:
        yield Finding(
            "chain.few_archives", f"{archive_count} of {len(pruning_by_node)} nodes keep all blocks"
        )


@check(after=(configuration, secrets))
def block_time(node: ExaminedNode) -> Iterator[Finding]:
    """The newest block's time is not ahead of the clock."""
    if warning := (node.status or {}).get("block_time", {}).get("warning"):
        yield Finding("clock.block_time_ahead", warning)


@check(after=(configuration, secrets))
def licences(node: ExaminedNode) -> Iterator[Finding]:
    """No member's licence has lapsed."""
    if warning := (node.status or {}).get("licences", {}).get("warning"):
        yield Finding("credential.member_lapsed", warning)


@check(after=(configuration, secrets))
def witnesses(node: ExaminedNode) -> Iterator[Finding]:
    """If the node publishes checkpoints, the last one was cosigned and any timestamp that was due was obtained."""
    if warning := (node.status or {}).get("witnesses", {}).get("warning"):
        yield Finding("witness.overdue", warning)


@check(after=(configuration, secrets))
def applications(node: ExaminedNode) -> Iterator[Finding]:
    """No application reports a problem, such as trust in another network that is about to lapse."""
    for problem in (node.status or {}).get("applications", {}).get("problems", ()):
        if problem["code"] in load_all():
            yield Finding(problem["code"], problem["detail"])
