"""Client functions that issue, correct, withdraw and refresh vaccination certificates.

    issued = await certify(session, vaccination)  # as the vaccinating institution
    certificate.write(issued.certificate)         # the file for the patient
    newer = await refresh(session, shown)         # anyone: add proof of current validity

Certification is idempotent: an institution always gets the same certificate for the same vaccination, so a failed
call or a lost copy can be repeated. Every operation is dry-run before it is sent.
"""

from __future__ import annotations

import asyncio
import random
from collections.abc import AsyncIterator, Sequence
from dataclasses import dataclass
from datetime import UTC, date, datetime, timedelta
from typing import Final

import msgspec

from consilium.applications.vaccination import contract
from consilium.applications.vaccination.errors import NOT_PROVED
from consilium.applications.vaccination.model import certificate, entry, fields, verification
from consilium.applications.vaccination.model.certificate import Certificate
from consilium.applications.vaccination.model.entry import Vaccination
from consilium.client import CertifiedState, Committed, RefusedByLedger, Session, registry, rehearse
from consilium.contracts.api import about_key
from consilium.ledger.api import InvariantBroken, Refused, SigningKey, Tag, codec

CONCURRENT_CERTIFICATES: Final = 16
"""The number of certificates that are issued concurrently."""
FIRST_ZONE: Final = timedelta(hours=14)
"""The UTC offset of the earliest time zone."""

_RULES: Final = registry.Registry((*registry.CONTRACTS, contract.CONTRACT))
_SECRET: Final = Tag("consilium/vaccination/secret/1")


@dataclass(frozen=True, slots=True)
class Issued:
    """An issued certificate. `done` is None if the vaccination had already been certified."""

    certificate: Certificate
    done: Committed | None


@dataclass(frozen=True, slots=True)
class Outcome:
    """The result of certifying the vaccination at index `place` of a batch."""

    place: int
    issued: Issued | None
    refusal: Refused | None = None


async def permit(session: Session, institution: bytes, called: str, until_ms: int) -> Committed:
    """Authorise an institution to vaccinate until `until_ms`, as an issuer who vouches for its name.

    An end in the past revokes the authorisation.

    Args:
        institution: The institution's id.
        called: The institution's name.
        until_ms: The end time, in milliseconds since 1970.

    Returns:
        The committed transaction.

    Raises:
        Refused: `identity.role_missing`, `vaccination.not_permitted`, `vaccination.permitted_by_another`, and as
            `Session.submit`.
    """
    return await _submit(session, "vaccination.permit", contract.Permit(institution, called, until_ms))


async def certify(session: Session, one: Vaccination) -> Issued:
    """Certify a vaccination, as the institution that gave it.

    Args:
        one: The vaccination.

    Returns:
        The certificate. `done` is None if the vaccination had already been certified.

    Raises:
        Refused: `vaccination.*`, and as `Session.submit`.
    """
    entry.require_plausible(one, await last_day(session))
    secret = secret_of(session, one)
    key, root = SigningKey(secret).public, _root(secret, one)
    ledger_certificate = await session.state(contract.CERTIFICATES, session.identity, key)
    transaction = None
    if ledger_certificate is None or not _is_current(ledger_certificate, root):
        try:
            transaction = await _submit(session, "vaccination.certify", contract.Certify(key, root))
        except RefusedByLedger as refusal:
            ledger_certificate = await session.state(contract.CERTIFICATES, session.identity, key)
            if (
                refusal.code != contract.CERTIFIED_ALREADY.code
                or ledger_certificate is None
                or not _is_current(ledger_certificate, root)
            ):
                raise  # otherwise another process certified it concurrently
    return Issued(certificate.make(secret, one, await _proof(session, key, root, transaction)), transaction)


async def certificate_of(session: Session, one: Vaccination) -> Certificate:
    """Rebuild the certificate of a vaccination that this institution has certified. It sends no transaction.

    Args:
        one: The vaccination, with exactly the certified details.

    Returns:
        The holder's complete certificate.

    Raises:
        Refused: `vaccination.unknown`, `vaccination.withdrawn`, `vaccination.corrected` or `vaccination.not_proved`.
    """
    secret = secret_of(session, one)
    key, root = SigningKey(secret).public, _root(secret, one)
    ledger_certificate = await session.state(contract.CERTIFICATES, session.identity, key)
    if ledger_certificate is None:
        raise contract.UNKNOWN(key.hex())
    verification.require_current_certificate(ledger_certificate, root)
    return certificate.make(secret, one, await _proof(session, key, root, None))


async def certify_all(session: Session, several: Sequence[Vaccination]) -> AsyncIterator[Outcome]:
    """Certify vaccinations separately and in random order, so that the chain does not reveal who queued together.

    An invalid entry yields an outcome with its error. A network failure ends the iteration, and repeating the call
    resumes it.

    Args:
        several: The vaccinations.

    Yields:
        One outcome for each vaccination, whose `place` is its index in `several`.

    Raises:
        Refused: `vaccination.not_permitted`, and any error other than `vaccination.*`.
    """
    first_index_by_digest: dict[bytes, int] = {}
    for index, vaccination in enumerate(several):
        first_index_by_digest.setdefault(
            entry.identity_digest(vaccination) if vaccination.codes else index.to_bytes(8, "big"), index
        )
    unique_indexes = list(first_index_by_digest.values())
    random.SystemRandom().shuffle(unique_indexes)
    duplicate_indexes = sorted(set(range(len(several))) - set(unique_indexes))
    for group in (*_in_groups(unique_indexes), *([index] for index in duplicate_indexes)):
        for outcome in await asyncio.gather(
            *(_try_certify(session, several[index], index) for index in group)
        ):
            yield outcome


async def correct(session: Session, old: bytes, one: Vaccination) -> Issued:
    """Replace the certificate whose key is `old` with a corrected one.

    Args:
        old: The public key of the certificate to replace.
        one: The corrected vaccination.

    Returns:
        The new certificate. `done` is None if the correction had already been recorded.

    Raises:
        Refused: `vaccination.*`, and as `Session.submit`.
    """
    entry.require_plausible(one, await last_day(session))
    secret = secret_of(session, one)
    key, root = SigningKey(secret).public, _root(secret, one)
    ledger_certificate = await session.state(contract.CERTIFICATES, session.identity, key)
    old_certificate = (
        ledger_certificate
        if key == old
        else await session.state(contract.CERTIFICATES, session.identity, old)
    )
    transaction = None
    is_already_replaced = key == old or (old_certificate is not None and old_certificate.next == key)
    if not is_already_replaced or ledger_certificate is None or not _is_current(ledger_certificate, root):
        transaction = await _submit(session, "vaccination.correct", contract.Correct(old, key, root))
    return Issued(certificate.make(secret, one, await _proof(session, key, root, transaction)), transaction)


async def withdraw(session: Session, key: bytes, root: bytes | None = None) -> Committed:
    """Withdraw a certificate, as the institution that issued it. Online checks report this from now on.

    Args:
        key: The certificate's public key.
        root: The intended certificate's root. Pass it because a correction can keep the same key. None skips the
            check.

    Returns:
        The committed transaction.

    Raises:
        Refused: `vaccination.corrected` if `root` belongs to a certificate that has been replaced.
    """
    ledger_certificate = (
        None if root is None else await session.state(contract.CERTIFICATES, session.identity, key)
    )
    if (
        ledger_certificate is not None
        and ledger_certificate.state == "standing"
        and ledger_certificate.root != root
    ):
        raise contract.CORRECTED(
            "this certificate is already invalid; to withdraw the vaccination, give the newer certificate"
        )
    return await _submit(session, "vaccination.withdraw", contract.Withdraw(key))


async def refresh(session: Session, shown: Certificate) -> Certificate:
    """Return the certificate with a receipt of its current state.

    Args:
        shown: The certificate.

    Returns:
        A copy of the certificate with the new receipt.

    Raises:
        Refused: `vaccination.*` if it is corrected, withdrawn or invalid.
    """
    without_receipt = msgspec.structs.replace(shown, stood=None)
    verified = verification.check(without_receipt, session.genesis)
    receipt = await session.rpc.state_receipt(contract.CERTIFICATES.key(verified.institution, verified.key))
    refreshed_certificate = msgspec.structs.replace(shown, stood=receipt)
    verification.check(refreshed_certificate, session.genesis)
    return refreshed_certificate


def secret_of(session: Session, one: Vaccination) -> bytes:
    """Derive the 32-byte secret of a vaccination's certificate, which only its institution and its holder know.

    Args:
        one: The vaccination.

    Returns:
        The secret, which is the same each time for the same vaccination.
    """
    wallet = session.wallet.first_generation
    return bytes(_SECRET.digest(wallet.point_secret, session.chain_id, entry.identity_digest(one)))


# --- internal ---------------------------------------------------------------------------------------------------------


async def _submit(session: Session, operation_name: str, body: codec.Wire) -> Committed:
    operations = [registry.operation(operation_name, body)]
    await rehearse(session, _RULES, operations, CertifiedState(session.rpc), await session.tip_ms())
    return await session.submit(operations, certified=True)


async def _try_certify(session: Session, vaccination: Vaccination, index: int) -> Outcome:
    try:
        return Outcome(index, await certify(session, vaccination))
    except Refused as refusal:
        if not refusal.code.startswith("vaccination.") or refusal.code == contract.NOT_PERMITTED.code:
            raise
        return Outcome(index, None, refusal)


def _in_groups(indexes: Sequence[int]) -> list[Sequence[int]]:
    return [
        indexes[start : start + CONCURRENT_CERTIFICATES]
        for start in range(0, len(indexes), CONCURRENT_CERTIFICATES)
    ]


def _is_current(ledger_certificate: contract.Certificate, root: bytes) -> bool:
    return ledger_certificate.state == "standing" and ledger_certificate.root == root


def _root(secret: bytes, vaccination: Vaccination) -> bytes:
    root = fields.root_of(fields.salted_leaves(secret, fields.texts_of(vaccination)))
    if root is None:
        raise InvariantBroken("the leaves of a complete certificate must produce a root")
    return root


async def last_day(session: Session) -> date:
    """Return the latest date that has begun in any time zone, by block time.

    Returns:
        The date.
    """
    now = datetime.fromtimestamp(await session.tip_ms() / 1000, UTC)
    return (now + FIRST_ZONE).date()


async def _proof(session: Session, key: bytes, root: bytes, transaction: Committed | None) -> bytes:
    """Return the receipt of the transaction that issued the current certificate."""
    if transaction is not None:
        return await session.rpc.verdict_receipt(transaction.id)
    events = await session.rpc.events(kinds=[contract.CHANGED.name], subject=about_key(key))
    for notification in reversed(events):
        receipt = await session.rpc.verdict_receipt(notification.event.transaction)
        if verification.proves_certification(receipt, session.genesis, session.identity, root):
            return receipt
    raise NOT_PROVED("this node no longer has the certification's history: use another node")
