"""Derive the permanent keys with which the endpoint signs for staff, and replace them after a leak.

The endpoint stores all session keys, and the permanent key of each practitioner that it enrolled. A replacement
permanent key is derived from the institution's newest key generation, so it does not need to be stored. Neither
does the standby key, which a practitioner with a personal wallet can authorise for outages.
"""

from __future__ import annotations

from functools import partial
from typing import Final

from consilium.client.crypto import boxes
from consilium.client.operations.identity import identity, sessions
from consilium.client.session import Session
from consilium.client.wallet import Signing, Wallet
from consilium.contracts.people.identity import IDENTITIES, KEYS
from consilium.contracts.people.sessions import SESSIONS
from consilium.gateway.protocols.smart.store import Person
from consilium.ledger.crypto import Tag
from consilium.ledger.errors import Refused

_SEED: Final = Tag("consilium/staff-signing/1")
_STANDBY: Final = Tag("consilium/staff-standby/1")


def permanent_wallets(institution: Wallet, person: Person) -> list[Wallet]:
    """Return a wallet for each permanent key that the endpoint has or had for a staff member, the newest last."""
    root = (
        _STANDBY.digest(institution.root, person.practitioner)
        if person.sealed is None
        else boxes.open_sealed(institution.encryption, person.sealed)
    )
    original = Wallet.of_root(root, "standby", "practitioner")
    signings = (
        Signing(_SEED.digest(seed, person.practitioner), None, None) for seed in institution.generations.seeds
    )
    return [original, *map(original.with_signing, signings)]


async def valid_wallet(institution: Session, person: Person) -> Wallet | None:
    """Return the one of `permanent_wallets` whose key the ledger accepts, or None. Raises Refused `rpc.*`."""
    practitioner = await institution.state(IDENTITIES, person.practitioner)
    current_keys = practitioner.keys if practitioner else ()
    wallets = reversed(permanent_wallets(institution.wallet, person))
    return next((wallet for wallet in wallets if wallet.signing.public in current_keys), None)


async def add_personal_key(institution: Session, person: Person, personal_wallet: Wallet) -> None:
    """Let a personal wallet sign for a staff member, whose id stays the same. It is idempotent.

    Raises:
        Refused: `identity.key_not_authorised` if the endpoint has no key for the person, and the ledger's errors.
    """
    if personal_wallet.signing.public in (await institution.identity_of(person.practitioner)).keys:
        return
    if (stored_wallet := await valid_wallet(institution, person)) is None:
        raise Refused(
            "identity.key_not_authorised",
            f"the gateway has no key for {person.subject}; use `consilium keys add` with their first wallet",
        )
    await identity.add_key(_session_of(institution, person.practitioner, stored_wallet), personal_wallet)


async def renew_keys(institution: Session, person: Person) -> None:
    """End a staff member's sessions, and replace the permanent keys that the endpoint has. It is idempotent.

    Raises:
        Refused: `keys.not_replaced`, `identity.key_not_authorised` if somebody has revoked the endpoint's key, and
            the ledger's errors.
    """
    seeds = institution.wallet.generations.seeds
    if not seeds:
        raise Refused("keys.not_replaced", institution.identity.hex())
    practitioner = await institution.state(IDENTITIES, person.practitioner)
    if practitioner is not None and practitioner.status == "active":
        wallets, exposed_keys = permanent_wallets(institution.wallet, person), practitioner.keys
        if person.sealed is None:  # Their personal keys have not leaked.
            exposed_keys = [
                wallet.signing.public for wallet in wallets if wallet.signing.public in exposed_keys
            ]
        if exposed_keys or person.sealed is not None:
            await _replace(institution, person.practitioner, wallets, exposed_keys)
    session_list, now_ms = await institution.state(SESSIONS, person.practitioner), await institution.tip_ms()
    for key in [] if session_list is None else session_list.keys:
        ledger_key = await institution.state(KEYS, key)
        if ledger_key is not None and now_ms < (ledger_key.not_after or 0):
            await sessions.end(institution, person.practitioner, key)


async def _replace(
    institution: Session, practitioner: bytes, wallets: list[Wallet], current_keys: list[bytes]
) -> None:
    """Add the last wallet's key to the practitioner's identity, and revoke the other `current_keys`."""
    session_of = partial(_session_of, institution, practitioner)
    newest_wallet = wallets[-1]
    if newest_wallet.signing.public not in current_keys:
        authorised_wallet = next(
            (
                candidate_wallet
                for candidate_wallet in wallets
                if candidate_wallet.signing.public in current_keys
            ),
            None,
        )
        if authorised_wallet is None:
            raise Refused(
                "identity.key_not_authorised", "the endpoint's key was revoked; suspend this practitioner"
            )
        await identity.add_key(session_of(authorised_wallet), newest_wallet)
    for key in current_keys:
        if key != newest_wallet.signing.public:
            await identity.revoke_key(session_of(newest_wallet), key)


def _session_of(institution: Session, practitioner: bytes, wallet: Wallet) -> Session:
    return Session(
        institution.rpc,
        institution.genesis,
        wallet,
        clock_ms=lambda: institution.clock_ms,
        sender=practitioner,
        certified=True,
    )
