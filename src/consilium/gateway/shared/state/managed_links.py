"""Find the links of the accounts whose wallets the institution manages, without reading a record."""

from __future__ import annotations

import asyncio
from collections.abc import Collection
from contextlib import suppress

from consilium.client.operations.charts import linking
from consilium.client.session import Session
from consilium.client.wallet import Wallet
from consilium.database import Database
from consilium.database.managed_wallets import ManagedWallets
from consilium.ledger.errors import Refused


async def managed_links(
    database: Database, session: Session, accounts: Collection[bytes]
) -> dict[bytes, set[bytes]]:
    """Return the accounts to which each account has recorded a link, if its wallet opens."""
    return {
        wallet.identity: {link.account for link in await linking.links_of(session, wallet)}
        for wallet in await asyncio.to_thread(_open_wallets, database, accounts)
    }


def _open_wallets(database: Database, accounts: Collection[bytes]) -> list[Wallet]:
    """Open the accounts' wallets that the institution manages, skipping those that need a private passphrase."""

    def no_passphrase() -> str:
        raise Refused("wallet.wrong_passphrase")

    store, wallets = ManagedWallets(database), []
    for stored_wallet in filter(None, map(store.of_account, accounts)):
        with suppress(Refused):
            wallets.append(store.open(stored_wallet, no_passphrase))
    return wallets
