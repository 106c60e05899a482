"""Let a running command follow `consilium keys replace`.

For example, `devices gateway` runs for months. While any command runs, a thread reloads the institution's wallets that
it has opened, so its sessions and its database switch to the new keys before the old ones are revoked.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from threading import Event, Thread
from typing import Final
from weakref import ref

from consilium.client.wallet import Wallet
from consilium.config import institution_wallet
from consilium.config.institution_wallet import InstitutionWallet
from consilium.config.loader import Config

_command_ended: Final[ContextVar[Event | None]] = ContextVar("command_ended", default=None)


class _CommandWallet(InstitutionWallet):
    """A wallet that writes no log, because standard output carries the command's result."""

    __slots__ = ("__weakref__",)

    def _report_problem(self, problem: str) -> None:
        sys.stderr.write(f"warning: the changed wallet cannot be opened, so the old keys remain: {problem}\n")

    def _report_new_key(self) -> None:
        """Say nothing, because the command continues as before."""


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


def _follow(get_wallet: Callable[[], InstitutionWallet | None], command_ended: Event) -> None:
    """Reload a wallet until the command ends or no longer holds it."""
    while not command_ended.wait(institution_wallet.POLL_INTERVAL_S) and (wallet := get_wallet()) is not None:
        wallet.reload_if_changed()
        del wallet
