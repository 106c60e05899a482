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
from consilium.runtime.periodic import periodically

ASK_EVERY_S: Final = 10.0
LATER: Final = ("invitation.no_answer", "invitation.unknown")
"""The errors to retry. The inviting node may be down, or may not have loaded its invitations yet."""

_log = structlog.get_logger("consilium.inviting")


class AdmissionPoller:
    """A background task that submits the node's card and polls for its admission."""

    def __init__(self, config: Config, wallet: Wallet | None, every_s: float = ASK_EVERY_S) -> None:
        self._folder = config.folder
        self._wallet = wallet
        self._every_s = every_s
        self._said = ""
        self._is_open = False
        self._through: FileVersion | None = None
        """Identifies an invitation file that failed permanently. It may be replaced with a new one."""

    def status(self) -> str:
        """Return a progress message, or an empty string if no invitation is in use."""
        return self._said

    def open(self) -> str:
        """Return the progress message while admission is pending, and otherwise an empty string."""
        return self._said if self._is_open else ""

    async def run(self) -> None:
        """Poll until cancelled."""

        async def poll() -> None:
            if self._wallet is not None:
                await self.ask(self._wallet)

        await periodically(self._every_s, poll)

    async def ask(self, wallet: Wallet) -> None:
        """Submit the card using the folder's invitation, if there is one."""
        kept = self._folder / KEPT_FILE
        try:
            found = await asyncio.to_thread(change_marker, kept)
        except FileNotFoundError:
            self._is_open = False  # A rerun of the join command has already seen the outcome.
            return
        if found == self._through:
            return
        try:
            invitation, card = await asyncio.to_thread(_read, self._folder)
            told = await hand_in(invitation, arrival_of(card, wallet, invitation))
        except Refused as refusal:
            self._say(str(refusal), is_open=True)
            if refusal.code not in LATER:
                self._through = found
            return
        self._say(describe_progress(told), is_open=not told.is_over)
        if told.is_over:
            await asyncio.to_thread(kept.unlink, missing_ok=True)

    def _say(self, said: str, *, is_open: bool) -> None:
        self._is_open = is_open
        if said != self._said:
            self._said = said
            _log.info("inviting.progress", told=said)


def _read(folder: Path) -> tuple[Invitation, Any]:
    return read_invitation(folder / KEPT_FILE, now_ms=0), ceremony.read_card(folder / CARD_FILE)
