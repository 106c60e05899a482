"""Run the steps that compare a member with its file, in the order in which they depend on each other."""

from __future__ import annotations

from collections.abc import Container
from contextlib import ExitStack
from pathlib import Path

from consilium.cli.gateway.database import require_in_backup
from consilium.cli.member.member_file import Member, read_member
from consilium.cli.member.record import read_record
from consilium.cli.member.run import Outcome, Run, refuse_to_undo
from consilium.cli.member.steps import (
    backups,
    clients,
    folder,
    gateways,
    keys,
    network,
    remote,
    staff,
    tables,
    tag_key,
)


def plan(member: Member, *, prunes: bool = False) -> Outcome:
    """Return what `apply` would do now, and change nothing. This blocks, and raises Refused for an unusable file."""
    outcome = Outcome()
    _run_steps(member, network.read_network_files(member), outcome, is_dry=True, prunes=prunes)
    return outcome


def apply(
    member: Member, network_files: network.NetworkFiles, outcome: Outcome, *, prunes: bool = False
) -> None:
    """Make the changes that are possible now, and add each to `outcome`, which an error therefore leaves accurate.

    A dry run comes first, so that a mistake in the file changes nothing. This blocks.
    """
    planned = Outcome(completed_stages=outcome.completed_stages)
    _run_steps(member, network_files, planned, is_dry=True, prunes=prunes, earlier_changes=outcome.changes)
    _run_steps(member, network_files, outcome, is_dry=False, prunes=prunes)


def differences(node_folder: Path) -> list[str]:
    """Return a sentence for each difference between a member and the file that was last applied to it.

    An outage is not a difference. The list is empty if no file was ever applied. This blocks, and runs its own event
    loop.

    Raises:
        Refused: If that file is missing or cannot be applied.
    """
    if (record := read_record(node_folder)) is None:
        return []
    outcome = plan(read_member(Path(record.file), node_folder))
    return [difference for difference in outcome.differences if difference != outcome.outage]


def _run_steps(
    member: Member,
    network_files: network.NetworkFiles,
    outcome: Outcome,
    *,
    is_dry: bool,
    prunes: bool,
    earlier_changes: Container[str] = (),
) -> None:
    outcome.folder = str(member.folder)
    outcome.notes += member.notes
    with ExitStack() as stack:
        run = Run(member, outcome, stack, is_dry=is_dry, prunes=prunes)
        network.refuse_second_identity(run, network_files)
        with run.only_once("local"):
            folder.create_folder(run)
            remote.delete_ledger(run)
            folder.update_settings(run)
            folder.update_applications(run)
            folder.update_card(run)
        if run.exists:
            outcome.institution = run.wallet.identity.hex()
        if network.join(run, network_files):
            with run.only_once("joined"):
                backups.prepare_target(run)
            network.connect(run)
        with run.only_once("local"):
            tables.update_tables(run)
            staff.update_roles(run)
        staff.update_staff(run)
        with run.only_once("local"):
            clients.update_clients(run)
        if run.has_reduced_access:
            require_in_backup(run.database)
        keys.update_keys(run)
        network.compare_terms(run, network_files)
        tag_key.set_up_tag_key(run)
        # The last two steps only make copies, so they may be repeated.
        refuse_to_undo([change for change in outcome.changes if change in earlier_changes])
        gateways.update_gateways(run)
        backups.take_backup(run)
        if not is_dry:
            outcome.completed_stages.add("local")
            outcome.completed_stages.update(
                ["joined"] if run.has_joined else [], ["online"] if run.is_online else []
            )
