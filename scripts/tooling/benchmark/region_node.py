"""Run a node without the costliest background checks, which read the whole state or vault.

After a start, those checks take minutes in a region, and their CPU time would count towards the measured requests.
This node's backups also skip their pauses, which halves their duration and leaves their CPU time the same.
"""

from __future__ import annotations

import asyncio
import runpy
from unittest.mock import patch

from consilium.node.app.retention_expiry import RetentionExpiry
from consilium.node.backup import service as backup_service
from consilium.node.custody.resharing.survey import Survey
from consilium.node.custody.verification import Verification
from consilium.node.membership.keys.expiring_entries import ExpiringEntries
from consilium.node.services.claimed_accounts import ClaimedAccounts
from consilium.node.services.private_data.sweep import PrivateDataSweep


async def _wait_forever(*_: object) -> None:
    await asyncio.Event().wait()


def _end_scan(survey: Survey, *_: object) -> None:
    survey._scan_cursor, survey._scan_ended_s = None, float("inf")


if __name__ == "__main__":
    with (
        patch.object(Survey, "_scan_page", _end_scan),
        patch.object(Verification, "run", _wait_forever),
        patch.object(ExpiringEntries, "search", _wait_forever),
        patch.object(ClaimedAccounts, "_round", _wait_forever),
        patch.object(PrivateDataSweep, "round", _wait_forever),
        patch.object(RetentionExpiry, "due_patients", lambda _: []),
        patch.object(backup_service, "PAUSE_MAX_S", 0),
    ):
        runpy.run_module("consilium.cli.main", run_name="__main__")
