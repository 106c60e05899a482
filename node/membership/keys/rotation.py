"""Rotate an institution's signing key, encryption keys or node key while the node runs.

An interrupted rotation resumes from the wallet file. The new key is saved before the ledger learns it, and the old
key is revoked only after every user of the wallet has switched. New encryption keys are published only after every
user of the wallet can decrypt with them.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable
from typing import Final, NamedTuple

from nacl.utils import random

from consilium.client.operations.identity import identity, keys
from consilium.client.operations.network.rules import shared_version
from consilium.client.session import Session
from consilium.client.wallet import HeldWallet, Signing, Wallet
from consilium.client.wallet.generations import GENERATIONS_MAX, Generations
from consilium.client.wallet.recovery_words import key_entry
from consilium.config.institution_wallet import LOOK_EVERY_S
from consilium.contracts.network.ballot import REPLACED
from consilium.contracts.network.replacement import ReplaceKey, replacement_digest
from consilium.contracts.network.rules import CUSTODY_VERSION_MIN
from consilium.ledger.crypto import SEED_BYTES, SigningKey
from consilium.ledger.errors import Refused
from consilium.runtime.retry import Retry

TAKEN_WITHIN_S: Final = 30.0
ASK_EVERY_S: Final = 0.5
OTHERS_S: Final = 2 * LOOK_EVERY_S
"""The wait for the FHIR endpoint, which also reloads the wallet but does not report when it has."""

Save = Callable[[Wallet, Wallet], Wallet]
"""Saves the differences between two wallet versions, and returns the file's resulting contents."""


class Replacement(NamedTuple):
    """The result of `replace_keys`. `others` are the identity's further signing keys, which it may have revoked."""

    revoked: bytes
    key: bytes
    others: list[bytes]
    has_new_encryption_keys: bool


async def require_supported(session: Session) -> None:
    """Check that the network's protocol version can replace encryption keys. Raises Refused `keys.needs_upgrade`."""
    if (version := await shared_version(session)) < CUSTODY_VERSION_MIN:
        raise Refused("keys.needs_upgrade", f"it has version {version}, and this needs {CUSTODY_VERSION_MIN}")


def with_next_keys(wallet: Wallet) -> Wallet:
    """Return a copy with a next signing key and next encryption keys, which it does not use yet. This is idempotent."""
    known = wallet.replacing
    return _with_pending(wallet).with_signing(Signing(known.seed, known.coming or random(SEED_BYTES), None))


def on_next_keys(wallet: Wallet) -> Wallet:
    """Return a copy of the result of `with_next_keys` that uses those keys."""
    return _activated(wallet).with_signing(Signing(wallet.replacing.coming, None, None))


def _with_pending(wallet: Wallet) -> Wallet:
    known = wallet.generations
    if known.pending is None and len(known.seeds) >= GENERATIONS_MAX:
        raise Refused("wallet.full", f"a wallet's keys can be replaced at most {GENERATIONS_MAX} times")
    return wallet.with_generations(Generations(known.seeds, known.pending or random(SEED_BYTES)))


def _activated(wallet: Wallet) -> Wallet:
    return wallet.with_generations(Generations(wallet.generations.known))


async def replace_keys(
    session: Session, wallet: HeldWallet, save: Save, *, revoke_others: bool = False
) -> Replacement:
    """Rotate an institution's signing key and, if the protocol version allows it, its encryption keys.

    Raises Refused as `replace_signing_key`, and `keys.*`.
    """

    async def store(changed: Wallet) -> None:
        wallet.take(await asyncio.to_thread(save, wallet.as_it_is(), changed))

    is_supported = await shared_version(session) >= CUSTODY_VERSION_MIN
    if is_supported:
        await store(_with_pending(wallet))
    old, new = await replace_signing_key(session, wallet, save)
    others = await _other_keys(session)
    if revoke_others:
        for key in others:
            await identity.revoke_key(session, key)
        if added := await _other_keys(session):
            raise Refused("keys.unfinished", f"somebody has just added the signing key {added[0].hex()}")
    if is_supported:
        renewed = _activated(wallet)
        if (await session.identity_of(session.identity)).encryption_key != renewed.encryption_public:
            await keys.replace_encryption_keys(session, renewed)
        await store(renewed)
        if not await _until(lambda: _is_taken(session, "encryption_key", renewed.encryption_public)):
            raise Refused(
                "wallet.not_taken", f"after {TAKEN_WITHIN_S:g} s; it still uses the old encryption key"
            )
    return Replacement(old, new, others, is_supported)


async def _other_keys(session: Session) -> list[bytes]:
    current = (await session.identity_of(session.identity)).keys
    return [key for key in current if key != session.wallet.signing.public]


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
    if not await _until(lambda: _is_taken(session, "key", wallet.signing.public)):
        raise Refused("wallet.not_taken", f"after {TAKEN_WITHIN_S:g} s; the old key is still valid")
    await asyncio.sleep(OTHERS_S)
    entry = await key_entry(session.rpc, old)
    if entry is not None and entry.revoked_ms is None:
        await identity.revoke_key(session, old)
    await step(Signing(known.seed, None, None))
    return old, wallet.signing.public


async def _is_taken(session: Session, name: str, key: bytes) -> bool:
    """Return whether the node uses this public key or has no wallet."""
    said: dict[str, str] = (await session.rpc.status()).get("wallet") or {}
    return said.get(name, key.hex()) == key.hex()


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
