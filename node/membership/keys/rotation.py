"""Rotate an institution's signing key or node key while the node runs.

An interrupted rotation resumes from the wallet file. The new key is saved before the ledger learns it, and the old
key is revoked only after every user of the wallet has switched.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable
from typing import Final

from nacl.utils import random

from consilium.client.operations.identity import identity
from consilium.client.session import Session
from consilium.client.wallet import HeldWallet, Signing, Wallet
from consilium.client.wallet.recovery_words import key_entry
from consilium.config.institution_wallet import LOOK_EVERY_S
from consilium.contracts.network.ballot import REPLACED
from consilium.contracts.network.replacement import ReplaceKey, replacement_digest
from consilium.ledger.crypto import SEED_BYTES, SigningKey
from consilium.ledger.errors import Refused
from consilium.runtime.retry import Retry

TAKEN_WITHIN_S: Final = 30.0
ASK_EVERY_S: Final = 0.5
OTHERS_S: Final = 2 * LOOK_EVERY_S
"""The wait for the FHIR endpoint, which also reloads the wallet but does not report when it has."""

Save = Callable[[Wallet, Wallet], Wallet]
"""Saves the differences between two wallet versions, and returns the file's resulting contents."""


async def replace_signing_key(session: Session, wallet: HeldWallet, save: Save) -> tuple[bytes, bytes]:
    """Rotate the signing key of the session's identity. Return the old and new public keys.

    Raises Refused `identity.*`, `wallet.*`, or `wallet.not_taken` if the node keeps using the old key.
    """

    async def step(signing: Signing) -> None:
        wallet.take(await asyncio.to_thread(save, wallet.as_it_is(), wallet.with_signing(signing)))

    known = wallet.replacing
    if known.coming is None and known.former is None:
        known = Signing(known.seed, random(SEED_BYTES), None)
        await step(known)
    if known.coming is not None:
        newcomer = wallet.with_signing(Signing(known.coming, None, None))
        if await key_entry(session.rpc, newcomer.signing.public) is None:
            await identity.add_key(session, newcomer)
        known = Signing(known.coming, None, wallet.signing.public)
        await step(known)
    old = known.former or b""
    if not await _until(lambda: _is_taken(session, wallet.signing)):
        raise Refused("wallet.not_taken", f"after {TAKEN_WITHIN_S:g} s; the old key is still valid")
    await asyncio.sleep(OTHERS_S)
    entry = await key_entry(session.rpc, old)
    if entry is not None and entry.revoked_ms is None:
        await identity.revoke_key(session, old)
    await step(Signing(known.seed, None, None))
    return old, wallet.signing.public


async def _is_taken(session: Session, key: SigningKey) -> bool:
    """Return whether the node signs with this key or has no wallet."""
    said: dict[str, str] = (await session.rpc.status()).get("wallet") or {}
    return said.get("key", key.public.hex()) == key.public.hex()


async def replace_node_key(session: Session, old: SigningKey, new: SigningKey) -> None:
    """Replace a validator's key, and wait until its node has switched.

    Raises Refused `governance.*`, or `node.key_not_taken` if the node does not switch.
    """
    if await session.state(REPLACED, new.public) is None:
        digest = replacement_digest(
            chain_id=session.chain_id, institution=session.identity, old=old.public, new=new.public
        )
        body = ReplaceKey(old.public, new.public, old.sign(digest), new.sign(digest))
        try:
            await session.act("governance.replace_key", body, certified=True)
        except Refused as refusal:
            if refusal.code != "transaction.unknown_operation":
                raise
            raise Refused("governance.keys_stay") from None

    async def has_gone_over() -> bool:
        try:
            return bool((await session.rpc.status())["node_id"] == new.public.hex())
        except Refused:  # The node is restarting.
            return False

    if not await _until(has_gone_over):
        raise Refused("node.key_not_taken", f"after {TAKEN_WITHIN_S:g} s")


async def _until(holds: Callable[[], Awaitable[bool]]) -> bool:
    """Poll a condition, and return whether it held within TAKEN_WITHIN_S."""
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(TAKEN_WITHIN_S):
            return await Retry(first_s=ASK_EVERY_S).poll(holds)
    return False
