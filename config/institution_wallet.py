"""The institution's wallet, as a process holds it that runs for months: it looks at the file, and goes on with the
signing key that it finds there. Whoever signs for the institution has this one object, and asks it for the key each
time.

A file that does not open is left alone: the process goes on with what it has, and says that its next start would fail.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
from collections.abc import Callable
from typing import Any, Final

import structlog

from consilium.client.wallet import HeldWallet, Wallet, load
from consilium.config.layout import wallet_path
from consilium.config.loader import Config
from consilium.ledger.errors import Refused
from consilium.runtime.files import Mark, mark, read_secret
from consilium.runtime.hardening import INSTITUTION_VARIABLE

LOOK_EVERY_S: Final = 2.0

_log = structlog.get_logger("consilium.node")


class InstitutionWallet(HeldWallet):
    """See the module."""

    __slots__ = ("_config", "_left", "_taken", "problem")

    def __init__(self, config: Config, wallet: Wallet, taken: list[Mark]) -> None:
        super().__init__(wallet)
        self._config = config
        self._taken = taken
        self._left: list[Mark] | None = None
        """Files that were opened in vain: to open a wallet takes a second of a processor."""
        self.problem = ""
        """Why the file as it stands now is not what this process signs with; empty where it is."""

    @classmethod
    def of(cls, config: Config, opens: Callable[[Config], Wallet] | None = None) -> InstitutionWallet:
        """The wallet that a node's configuration names; `opens` may ask somebody for its passphrase. Raises Refused
        `config.*`, `wallet.*`."""
        taken = _marks(config)
        return cls(config, (opens or open_wallet)(config), taken)

    def status(self) -> dict[str, Any]:
        """For `NodeApi.status`: which key signs, and `problem`."""
        return {"key": self.signing.public.hex(), "problem": self.problem}

    async def run(self) -> None:
        """Look at the files for ever, in a thread: a disk that hangs holds up nobody else."""
        while True:
            await asyncio.sleep(LOOK_EVERY_S)
            with contextlib.suppress(OSError):  # too much waits for threads: the next look is soon
                await asyncio.to_thread(self.look)

    def look(self) -> None:
        """Take the wallet if its files have changed."""
        marks = _marks(self._config)
        if marks == self._taken:
            self.problem = ""
        if marks in (self._taken, self._left):
            return
        before = self.signing.public
        try:
            self.take(open_wallet(self._config))
        except Refused as refusal:
            problem = f"{refusal.code}: {refusal.detail or refusal.entry.cause}"
            if problem != self.problem:
                _log.warning("node.wallet_not_taken", problem=problem)
            self.problem = problem
            if refusal.code.startswith("wallet.") and refusal.code != "wallet.missing":
                self._left = marks
            return
        self._taken, self._left, self.problem = marks, None, ""
        if self.signing.public != before:
            _log.info("node.wallet_taken", key=self.signing.public.hex())


def open_wallet(config: Config) -> Wallet:
    """The wallet of a node's institution, without asking anybody. Raises Refused `config.*`, `wallet.*`."""
    section = config.custodian
    if section.passphrase_file:
        passphrase = read_secret(config.folder / section.passphrase_file)
    else:
        passphrase = os.environ.get(INSTITUTION_VARIABLE, "")
        if not passphrase:
            raise Refused(
                "config.missing",
                f"[custodian] names a wallet, but neither a file nor {INSTITUTION_VARIABLE}",
            )
    return load(wallet_path(config), passphrase)


def _marks(config: Config) -> list[Mark]:
    """Of the wallet, and of the file with its passphrase, if there is one. What is missing has none."""
    found, kept = [], config.custodian.passphrase_file
    for path in (wallet_path(config), *([config.folder / kept] if kept else [])):
        with contextlib.suppress(OSError):
            found.append(mark(path))
    return found
