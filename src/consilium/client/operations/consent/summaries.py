"""Emergency summaries, which are encrypted in advance and which two clinicians can decrypt while the ledger has no
quorum.

A summary is an envelope encrypted to an institution's *emergency key* instead of a compartment. It has the same
wrap, proofs and anchor as a record, but key holders supply the partial decryptions. Each holder's share is
encrypted to their own wallet, and neither shares nor partials leave the two clinicians' computer.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Final, TypeVar

from consilium.client.crypto import records, sharing
from consilium.client.crypto.envelope import Context, HeaderFields, parse_anchored
from consilium.client.crypto.release import Partial, make_partial
from consilium.client.crypto.sharing import CompartmentKey, encrypt_key_shares, make_compartment
from consilium.client.rpc import Committed, RpcClient
from consilium.client.rpc.emergency import (
    SummarySignature,
    deposit_summary,
    open_summary,
)
from consilium.client.session import COMMIT_TIMEOUT_S, Session, new_id
from consilium.client.wallet import Wallet
from consilium.contracts.access import summaries
from consilium.contracts.access.emergency import Reason
from consilium.contracts.kernel.operation import Slot
from consilium.ledger import codec
from consilium.ledger.errors import Refused

_W = TypeVar("_W", bound=codec.Wire)

PERSONS: Final = 2
ENTRY_BYTES_MAX: Final = 2_048
HEADER: Final = HeaderFields("Bundle", "", "application/fhir+json")
"""The default header of a summary. A FHIR International Patient Summary is a Bundle."""


@dataclass(frozen=True, slots=True)
class Person:
    """One of the two clinicians who open a summary: the wallet bound to the licence, its identity, the licence and the
    encrypted key share.
    """

    wallet: Wallet
    identity: bytes
    credential: bytes
    parcel: bytes


@dataclass(frozen=True, slots=True)
class Given:
    """A node's response to offline emergency access: the envelope and the log entry that the institution signed."""

    envelope: bytes
    entry: summaries.SummaryOpening
    institution_key: bytes
    signature: bytes


@dataclass(frozen=True, slots=True)
class OpenedSummary:
    """A decrypted emergency summary with the signed log entry.

    Store the entry, because it must be reported to the ledger.
    """

    payload: bytes
    given: Given


async def make_key(
    session: Session,
    holders: Sequence[bytes],
    keep: Callable[[bytes, Mapping[bytes, bytes]], None] = lambda key, parcels: None,
) -> tuple[bytes, dict[bytes, bytes], Committed]:
    """Create the institution's emergency key, split so that any two holders can decrypt. The secret is then discarded.

    Args:
        session: The institution's session.
        holders: The employed practitioners who each get a share.
        keep: Stores the encrypted shares durably before the key is registered, because no other copy exists.

    Returns:
        The key's id, each holder's encrypted share (to give to the holder) and the committed transaction.

    Raises:
        Refused: `summary.switched_off`, `identity.not_an_institution`, `summary.id_taken`, `summary.bad_key`,
            `summary.not_employed`, and as `Session.submit`.
    """
    key = new_id()
    secret = make_compartment(PERSONS, len(holders))
    recipients = tuple([(await session.identity_of(one)).encryption_key for one in holders])
    public = CompartmentKey(session.chain_id, key, 0, secret.commitments)
    parcels = encrypt_key_shares(secret, public, recipients)
    body = summaries.SetSummaryKey(key, list(secret.commitments), list(holders))
    by_holder = dict(zip(holders, parcels, strict=True))
    await asyncio.to_thread(keep, key, by_holder)
    done = await session.act("summary.set_key", body, certified=True)
    return key, by_holder, done


async def place(
    session: Session,
    institution: bytes,
    payload: bytes,
    vault: RpcClient,
    *,
    patient: bytes | None = None,
    header: HeaderFields = HEADER,
) -> tuple[bytes, Committed]:
    """Encrypt an emergency summary for an institution, anchor it and deposit it on that institution's node.

    Only its author can decrypt it without two key holders.

    Args:
        institution: The id of the institution that will hold the summary.
        payload: The summary's content.
        vault: The institution's node.
        patient: The patient, if a guardian or managing organisation places the summary.
        header: The summary's record header.

    Returns:
        The summary's id and the committed transaction.

    Raises:
        Refused: `summary.unknown_key` if the institution has no emergency key.
    """
    current = await session.state(summaries.CURRENT_KEYS, institution)
    key = None if current is None else await session.state(summaries.SUMMARY_KEYS, current.key)
    if current is None or key is None:
        raise Refused("summary.unknown_key", institution.hex())
    summary = new_id()
    context = Context(session.chain_id, summary, current.key, 0, session.identity)
    sealed = records.seal(payload, context, key.commitments[0], session.wallet.author_keys, (), header)
    whose = patient or session.identity
    body = summaries.PlaceSummary(summary, whose, current.key, sealed.anchor, sealed.digest)
    done = await session.act("summary.place", body, certified=True)
    await vault.wait(done.id, COMMIT_TIMEOUT_S, certified=True)
    await deposit_summary(vault, whose, sealed.envelope)
    return summary, done


async def withdraw(session: Session, patient: bytes, institution: bytes) -> Committed:
    """Withdraw an emergency summary, as the institution or as an identity that may place one.

    Args:
        patient: The patient's id.
        institution: The id of the institution that holds the summary.

    Returns:
        The committed transaction.

    Raises:
        Refused: `records.not_yours`, `summary.unknown`, and as `Session.submit`.
    """
    return await session.act("summary.withdraw", summaries.WithdrawSummary(patient, institution))


async def open_offline(
    node: RpcClient,
    chain_id: bytes,
    institution: bytes,
    patient: bytes,
    reason: Reason,
    persons: tuple[Person, Person],
    now_ms: int,
) -> OpenedSummary:
    """Decrypt a patient's emergency summary without a quorum. The institution's node logs the access before it
    responds.

    Args:
        node: The client for the institution's node.
        chain_id: The network's 32-byte id.
        institution: The id of the institution that holds the summary.
        patient: The patient's id.
        reason: The coded reason.
        persons: The opening and the second clinician, who must both hold key shares.
        now_ms: The time of access, in milliseconds since 1970.

    Returns:
        The summary, and the signed log entry for `report`.

    Raises:
        Refused: the node's `summary.*` errors; `sealing.*` if a key share or the envelope does not match the chain.
    """
    opener, second = persons
    placed = await _entry(node, summaries.SUMMARIES, patient, institution)
    if placed is None:
        raise Refused("summary.unknown", patient.hex())
    key = await _entry(node, summaries.SUMMARY_KEYS, placed.key)
    if key is None:
        raise Refused("summary.unknown_key", placed.key.hex())
    for one in persons:
        if one.identity not in key.holders:
            raise Refused("summary.not_a_holder", one.identity.hex())
    digest = summaries.request_digest(
        chain_id=chain_id,
        institution=institution,
        summary=placed.summary,
        reason=reason,
        opener=opener.identity,
        second=second.identity,
        opened_ms=now_ms,
    )
    signed = [
        SummarySignature(
            one.identity, one.credential, one.wallet.signing.public, one.wallet.signing.sign(digest)
        )
        for one in persons
    ]
    found = await open_summary(node, patient, reason, now_ms, signed)
    entry = entry_from(found.entry)
    given = Given(found.envelope, entry, bytes(found.institution_key), bytes(found.signature))
    return OpenedSummary(_open(chain_id, given.envelope, placed, key, persons), given)


def _open(
    chain_id: bytes,
    envelope: bytes,
    placed: summaries.Summary,
    known: summaries.SummaryKey,
    persons: tuple[Person, Person],
) -> bytes:
    key = CompartmentKey(chain_id, placed.key, 0, tuple(known.commitments))
    context = Context(chain_id, placed.summary, placed.key, 0, placed.author)
    head = parse_anchored(envelope, context, placed.anchor).head
    partials: list[Partial] = []
    for one in persons:
        index = known.holders.index(one.identity) + 1
        share = sharing.decrypt_key_share(one.parcel, one.wallet.encryption, key, index)
        partials.append(make_partial(share, head, context))
    return records.open_with_partials(envelope, context, key, partials).payload


async def _entry(node: RpcClient, slot: Slot[_W], *parts: bytes) -> _W | None:
    """Return a state entry as the node last knew it, even if the node is partitioned."""
    raw, _ = await node.state(slot.key(*parts))
    return None if raw is None else slot.decode(raw)


async def report(session: Session, given: Given, returned_ms: int) -> Committed:
    """Report offline emergency access to the ledger from the clinicians' copy of the log entry.

    The node also reports it.

    Args:
        given: The signed log entry from `open_offline`.
        returned_ms: When the connection to the network returned, in milliseconds since 1970.

    Returns:
        The committed transaction.

    Raises:
        Refused: `summary.not_yours`, `summary.bad_entry`, `summary.out_of_order`, `summary.bad_times`, and as
            `Session.submit`.
    """
    body = summaries.ReportOpening(given.entry, given.institution_key, given.signature, returned_ms)
    return await session.act("summary.report", body)


def entry_from(raw: bytes) -> summaries.SummaryOpening:
    """Decode an offline emergency access log entry.

    Args:
        raw: The encoded entry.

    Returns:
        The entry.

    Raises:
        Refused: `codec.*`.
    """
    return codec.decode(raw, summaries.SummaryOpening, ENTRY_BYTES_MAX)
