"""Let a running command follow `consilium keys replace`.

For example, `devices gateway` runs for months. While any command runs, a thread reloads the institution's wallets that
it has opened, so its sessions and its database switch to the new keys before the old ones are revoked.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from pathlib import Path
from threading import Event, Thread
from typing import Final
from weakref import ref

from consilium.client import wallet as wallets
from consilium.client.wallet import HeldWallet, Wallet
from consilium.config import institution_wallet
from consilium.config.institution_wallet import InstitutionWallet
from consilium.config.loader import Config
from consilium.ledger.errors import Refused
from consilium.runtime.files import FileVersion, change_marker

_command_ended: Final[ContextVar[Event | None]] = ContextVar("command_ended", default=None)


class _CommandWallet(InstitutionWallet):
    """A wallet that writes no log, because standard output carries the command's result."""

    __slots__ = ("__weakref__",)

    def _report_problem(self, problem: str) -> None:
        _warn_of_old_keys(problem)

    def _report_new_key(self) -> None:
        """Say nothing, because the command continues as before."""


class _FileWallet(HeldWallet):
    """An institution's wallet that a command has opened by its path."""

    __slots__ = ("__weakref__", "_marker", "_passphrase", "_path", "is_following")

    def __init__(self, path: Path, passphrase: str, wallet: Wallet, marker: FileVersion) -> None:
        super().__init__(wallet)
        self._path, self._passphrase, self._marker, self.is_following = path, passphrase, marker, True

    def reload_if_changed(self) -> None:
        """Try each version of the file once. If it cannot be opened, the old keys remain."""
        try:
            if self.is_following and (marker := change_marker(self._path)) != self._marker:
                self._marker = marker
                self.adopt_keys(wallets.load(self._path, self._passphrase))
        except OSError:
            pass  # Another process is replacing the file.
        except Refused as refusal:
            _warn_of_old_keys(str(refusal))


def _warn_of_old_keys(problem: str) -> None:
    sys.stderr.write(f"warning: the changed wallet cannot be opened, so the old keys remain: {problem}\n")


@contextmanager
def following_key_changes() -> Iterator[None]:
    """Keep the wallets that `open_for_command` opens in this block up to date, until the block ends."""
    command_ended = Event()
    token = _command_ended.set(command_ended)
    try:
        yield
    finally:
        command_ended.set()
        _command_ended.reset(token)


def open_for_command(config: Config, prompt: Callable[[], str]) -> Wallet:
    """Open an institution's wallet as `open_wallet` does. Inside `following_key_changes`, the wallet reloads itself."""
    if (command_ended := _command_ended.get()) is None:
        return institution_wallet.open_wallet(config, prompt)
    wallet = _CommandWallet.of(config, prompt=prompt)
    Thread(target=_follow, args=(ref(wallet), command_ended), name="wallet", daemon=True).start()
    return wallet


def open_file_for_command(path: Path, passphrase: str) -> tuple[Wallet, Callable[[Wallet, Wallet], object]]:
    """Open a wallet's file, and also return a function that saves the changes from one state to another.

    Inside `following_key_changes`, an institution's wallet reloads itself until the command saves a change of its own.
    """
    marker, wallet = change_marker(path), wallets.load(path, passphrase)
    if (command_ended := _command_ended.get()) is not None and wallet.role == "institution":
        wallet = _FileWallet(path, passphrase, wallet, marker)
        Thread(target=_follow, args=(ref(wallet), command_ended), name="wallet", daemon=True).start()

    def save_change(old_wallet: Wallet, new_wallet: Wallet) -> object:
        if isinstance(wallet, _FileWallet):
            wallet.is_following = False
        return wallets.save_change(old_wallet, new_wallet, path, passphrase)

    return wallet, save_change


def _follow(get_wallet: Callable[[], InstitutionWallet | _FileWallet | None], command_ended: Event) -> None:
    """Reload a wallet until the command ends or no longer holds it."""
    while not command_ended.wait(institution_wallet.POLL_INTERVAL_S) and (wallet := get_wallet()) is not None:
        wallet.reload_if_changed()
        del wallet
