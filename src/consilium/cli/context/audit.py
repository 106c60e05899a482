"""Name the user of a command in the institution's audit trail."""

from __future__ import annotations

import getpass
from typing import TYPE_CHECKING

from consilium.appkit.cli.output import one_line

if TYPE_CHECKING:
    from consilium.database import Database
    from consilium.gateway.protocols.audit.trail import AuditTrail
    from consilium.gateway.workflows.review.actions import Reviewer


def reviewer_of(name: str) -> Reviewer:
    """Return the user who runs the command, with the name that they have given."""
    from consilium.gateway.workflows.review.actions import Reviewer

    try:
        user = f"user {getpass.getuser()}"
    except KeyError, OSError:  # A container's user may have no name.
        user = "an unnamed user"
    return Reviewer(f"{one_line(name)}, as {user}" if name else user)


def audit_trail_of(database: Database) -> AuditTrail | None:
    """Return the institution's audit trail. A running gateway delivers its events later."""
    from consilium.gateway.protocols.audit.trail import AuditTrail

    config, wallet = database.config, database.wallet
    if config is None or wallet is None:
        return None
    has_feed, has_log = bool(config.telemetry.audit_address), config.gateway.keeps_audit_log
    return AuditTrail(database, wallet.identity, has_feed=has_feed, has_log=has_log)
