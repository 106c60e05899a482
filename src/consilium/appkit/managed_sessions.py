"""Sign with the wallet that an institution manages for a patient."""

from __future__ import annotations

import asyncio

from consilium.appkit.route_context import JobContext
from consilium.client.session import Session
from consilium.client.wallet import Wallet
from consilium.contracts.people import identity
from consilium.database.managed_wallets import ManagedWallets


async def managed_session(context: JobContext, patient: bytes) -> Session | None:
    """Return a session that signs as the patient, or None if the institution holds no valid key of theirs.

    Raises Refused `wallet.*` if an operator's private passphrase protects the wallet.
    """

    def load() -> Wallet | None:
        wallets = ManagedWallets(context.database)
        stored_wallet = wallets.of_account(patient)
        return None if stored_wallet is None else wallets.open(stored_wallet, lambda: "")

    institution, wallet = context.session, await asyncio.to_thread(load)
    account = await institution.state(identity.IDENTITIES, patient)
    if wallet is None or account is None or wallet.signing.public not in account.keys:
        return None
    return Session(institution.rpc, institution.genesis, wallet, clock_ms=lambda: institution.clock_ms)
