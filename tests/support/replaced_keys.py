"""Replace an institution's encryption keys in an in-memory network."""

import os

from consilium.client.operations.identity import keys
from consilium.client.wallet.generations import Generations


async def replace_keys(care, session):
    """Publish the next generation of the session's institution, which the network's later sessions use."""
    renewed = session.wallet.with_generations(
        Generations((*session.wallet.generations.seeds, os.urandom(32)))
    )
    await keys.replace_encryption_keys(session, renewed)
    wallets = care.harness.wallets
    wallets[wallets.index(session.wallet)] = renewed
