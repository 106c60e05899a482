"""Submit a joining node's card in the background, and report its progress until the network has decided.

This covers the case in which the join command could not reach the inviting node.
"""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Any, Final

import structlog

from consilium.client.wallet import Wallet
from consilium.config.layout import CARD_FILE
from consilium.config.loader import Config
from consilium.ledger.errors import Refused
from consilium.node.membership.genesis import ceremony
from consilium.node.membership.invitations.invitation import Invitation, read_invitation
from consilium.node.membership.invitations.joining_node import KEPT_FILE, arrival_of, hand_in
from consilium.node.membership.invitations.progress import describe_progress
from consilium.runtime.files import FileVersion, change_marker
from consilium.runtime.jobs import Periodic
from consilium.runtime.transient_errors import is_transient_error

ASK_EVERY_S: Final = 10.0

_log = structlog.get_logger("consilium.inviting")


class AdmissionPoller:
    """A background task that submits the node's card and polls for its admission."""

    def __init__(self, config: Config, wallet: Wallet | None, interval_s: float = ASK_EVERY_S) -> None:
        self._folder = config.folder
        self._wallet = wallet
        self._interval_s = interval_s
        self._message = ""
        self._is_pending = False
        self._failed_version: FileVersion | None = None
        """Identifies an invitation file that failed permanently. It may be replaced with a new one."""

    def status(self) -> str:
        """Return a progress message, or an empty string if no invitation is in use."""
        return self._message

    def pending_status(self) -> str:
        """Return the progress message while admission is pending, and otherwise an empty string."""
        return self._message if self._is_pending else ""

    def job(self) -> Periodic:
        """Declare the job that polls."""

        async def poll() -> None:
            if self._wallet is not None:
                await self.ask(self._wallet)

        return Periodic("admission poller", self._interval_s, poll, wait_first=False)

    async def ask(self, wallet: Wallet) -> None:
        """Submit the card using the folder's invitation, if there is one."""
        invitation_path = self._folder / KEPT_FILE
        try:
            file_version = await asyncio.to_thread(change_marker, invitation_path)
        except FileNotFoundError:
            self._is_pending = False  # A rerun of the join command has already seen the outcome.
            return
        if file_version == self._failed_version:
            return
        try:
            invitation, card = await asyncio.to_thread(_read, self._folder)
            progress = await hand_in(invitation, arrival_of(card, wallet, invitation))
        except Refused as refusal:
            self._set_status(str(refusal), is_pending=True)
            # The inviting node may not have loaded its invitations yet.
            if not is_transient_error(refusal) and refusal.code != "invitation.unknown":
                self._failed_version = file_version
            return
        self._set_status(describe_progress(progress), is_pending=not progress.is_over)
        if progress.is_over:
            await asyncio.to_thread(invitation_path.unlink, missing_ok=True)

    def _set_status(self, message: str, *, is_pending: bool) -> None:
        self._is_pending = is_pending
        if message != self._message:
            self._message = message
            _log.info("inviting.progress", told=message)


def _read(folder: Path) -> tuple[Invitation, Any]:
    return read_invitation(folder / KEPT_FILE, now_ms=0), ceremony.read_card(folder / CARD_FILE)
