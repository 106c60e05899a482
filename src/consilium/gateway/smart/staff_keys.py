"""Revoke the practitioners' keys that a copy of the database reveals.

The endpoint stores the permanent key of each practitioner whom it enrolled, and all session keys. A new
permanent key derives from the institution's newest generation of keys, so it needs no storage.
"""

from __future__ import annotations

from typing import Final

from consilium.client.crypto import boxes
from consilium.client.operations.identity import identity, sessions
from consilium.client.session import Session
from consilium.client.wallet import Signing, Wallet
from consilium.contracts.people.identity import IDENTITIES, KEYS
from consilium.contracts.people.sessions import SESSIONS
from consilium.gateway.smart.store import Person
from consilium.ledger.crypto import Tag
from consilium.ledger.errors import Refused

_SEED: Final = Tag("consilium/staff-signing/1")


async def renew_keys(institution: Session, person: Person) -> None:
    """End a staff member's sessions, and replace their permanent keys if the endpoint enrolled them. It is idempotent.

    Raises:
        Refused: `keys.not_replaced`, `identity.key_not_authorised` if somebody has revoked the endpoint's key, and
            the ledger's errors.
    """
    seeds = institution.wallet.generations.seeds
    if not seeds:
        raise Refused("keys.not_replaced", institution.identity.hex())
    known = await institution.state(IDENTITIES, person.practitioner)
    if person.sealed is not None and known is not None and known.status == "active":
        first = Wallet.of_root(boxes.open_sealed(institution.wallet.encryption, person.sealed))
        later = [
            first.with_signing(Signing(_SEED.digest(seed, person.practitioner), None, None)) for seed in seeds
        ]
        await _replace(institution, [first, *later], known.keys)
    current, now_ms = await institution.state(SESSIONS, person.practitioner), await institution.tip_ms()
    for key in [] if current is None else current.keys:
        entry = await institution.state(KEYS, key)
        if entry is not None and now_ms < (entry.not_after or 0):
            await sessions.end(institution, person.practitioner, key)


async def _replace(institution: Session, wallets: list[Wallet], current: list[bytes]) -> None:
    """Leave the last wallet's key as the practitioner's only one."""

    def session_of(wallet: Wallet) -> Session:
        return Session(
            institution.rpc,
            institution.genesis,
            wallet,
            clock_ms=lambda: institution.clock_ms,
            certified=True,
        )

    newest = wallets[-1]
    if newest.signing.public not in current:
        valid = next((one for one in wallets if one.signing.public in current), None)
        if valid is None:
            raise Refused(
                "identity.key_not_authorised", "somebody has revoked the endpoint's key; suspend this person"
            )
        await identity.add_key(session_of(valid), newest)
    for key in current:
        if key != newest.signing.public:
            await identity.revoke_key(session_of(newest), key)
