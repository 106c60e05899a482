"""Convert a member that has a node into a remote one."""

from __future__ import annotations

from consilium.cli.member.run import Run, listed
from consilium.cli.node.join import is_running
from consilium.ledger.errors import Refused
from consilium.node.remote import folder


def delete_ledger(run: Run) -> None:
    """Delete the node's data if the file says `ledger = "remote"`. Raises Refused `config.*` if it must stay."""
    if not run.member.config.node.is_remote or not run.has_joined:
        return
    config = run.config
    if is_running(config):
        if config.node.is_remote:  # A remote gateway does not start beside a node's data.
            return
        raise _not_yet(run, "stop its node and its gateways first")
    if not folder.holds_ledger(config):
        return
    if obstacles := folder.obstacles(config, run.wallet.identity):
        raise _not_yet(run, listed(obstacles))
    if config.s3.bucket:
        raise _not_yet(run, "empty the bucket in [s3], and remove that section")
    if not run.prunes:
        raise _not_yet(run, "pass --prune, because the conversion deletes its copy of the ledger")
    run.change(
        "Delete the copy of the ledger, and the records and key shares that the node stored for others.",
        lambda: folder.convert(config, run.wallet, run.database),
    )
    run.outcome.notes.append(
        "Earlier backups still hold the ledger until they expire. Ask the other members to remove this node from "
        "their [p2p] peers."
    )


def _not_yet(run: Run, reason: str) -> Refused:
    return Refused("config.invalid_value", f"{run.member.document.name} cannot become remote yet: {reason}")
