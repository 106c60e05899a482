"""Switch the node's wallet to new online keys as soon as the ledger accepts them.

Suppose that a hospital's operators approve the replacement of a stolen key in the console. No command runs on the node
at that moment, so the node would keep signing with the revoked key. It therefore updates the wallet's file itself, and
every process that shares the file reloads it.
"""

from __future__ import annotations

import asyncio
from typing import Final

import structlog

from consilium.client.wallet import Wallet
from consilium.client.wallet.key_choice import with_accepted_keys
from consilium.config.institution_wallet import InstitutionWallet
from consilium.contracts.people import identity
from consilium.contracts.people.online_keys import KEY_SETS
from consilium.ledger.state import StateReader
from consilium.runtime.jobs import Periodic, code_of
from consilium.runtime.retry import Retry
from consilium.storage.chain import ChainStore

CHECK_EVERY_S: Final = 5.0

_log: Final = structlog.get_logger("consilium.node")


def activated(wallet: Wallet, state: StateReader, time_ms: int) -> Wallet | None:
    """Return the wallet with the waiting keys that the ledger has accepted, or None if it has accepted none.

    The result is also None if the state lacks a key that is already active, because the node may be catching up.
    """
    key_set, owner = KEY_SETS.get(state, wallet.identity), identity.IDENTITIES.get(state, wallet.identity)
    active_keys = {key.public for key in wallet.online_keys if key.is_active}
    if key_set is None or owner is None or any(identity.KEYS.get(state, key) is None for key in active_keys):
        return None
    new_wallet = with_accepted_keys(wallet, key_set, owner.encryption_key, time_ms)
    has_new_key = any(key.is_active and key.public not in active_keys for key in new_wallet.online_keys)
    return new_wallet if has_new_key or new_wallet.generations != wallet.generations else None


class KeyActivation:
    """Saves the keys that the ledger has accepted in the institution's wallet."""

    def __init__(self, wallet: InstitutionWallet, chain: ChainStore) -> None:
        self._wallet = wallet
        self._chain = chain
        self._last_attempt: object = None
        """The last change that the node tried to save. It never repeats one, because wrong PINs can lock a token."""
        self._problem = ""
        """The code of that attempt's error, for as long as the change is missing from the wallet."""

    def job(self) -> Periodic:
        """Declare the job that checks the ledger."""
        backoff = Retry(first_s=CHECK_EVERY_S)
        return Periodic(
            "key activation",
            CHECK_EVERY_S,
            self.check,
            wait_first=False,
            backoff=backoff,
            problem=lambda: self._problem,
        )

    async def check(self) -> None:
        """Update the wallet's file if necessary. Raises Refused `config.*` or `wallet.*`."""
        has_inactive_key = any(not key.is_active for key in self._wallet.online_keys)
        if has_inactive_key or self._wallet.generations.pending:
            await asyncio.to_thread(self._activate)
        else:
            self._problem = ""

    def _activate(self) -> None:
        wallet = self._wallet.snapshot()
        new_wallet = activated(wallet, self._chain.state, self._chain.tip.time_ms)
        if new_wallet is None:
            self._problem = ""
            return
        if self._last_attempt == (new_wallet.online_keys, new_wallet.generations):
            return
        self._last_attempt, self._problem = (new_wallet.online_keys, new_wallet.generations), ""
        try:
            self._wallet.save_change(wallet, new_wallet)
        except Exception as error:
            self._problem = code_of(error)
            raise
        _log.info("node.keys_activated", key=new_wallet.signing.public.hex())
