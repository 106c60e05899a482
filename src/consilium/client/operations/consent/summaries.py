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
from typing import Final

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
    keep: Callable[[bytes, Mapping[bytes, bytes]], None] = lambda key_id, encrypted_shares: None,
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
    key_id = new_id()
    secret = make_compartment(PERSONS, len(holders))
    holder_keys = tuple([(await session.identity_of(holder)).encryption_key for holder in holders])
    public_key = CompartmentKey(session.chain_id, key_id, 0, secret.commitments)
    encrypted_shares = encrypt_key_shares(secret, public_key, holder_keys)
    body = summaries.SetSummaryKey(key_id, list(secret.commitments), list(holders))
    shares_by_holder = dict(zip(holders, encrypted_shares, strict=True))
    await asyncio.to_thread(keep, key_id, shares_by_holder)
    committed = await session.act("summary.set_key", body, certified=True)
    return key_id, shares_by_holder, committed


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
    current_key = await session.state(summaries.CURRENT_KEYS, institution)
    summary_key = (
        None if current_key is None else await session.state(summaries.SUMMARY_KEYS, current_key.key)
    )
    if current_key is None or summary_key is None:
        raise Refused("summary.unknown_key", institution.hex())
    summary_id = new_id()
    context = Context(session.chain_id, summary_id, current_key.key, 0, session.identity)
    sealed_record = records.seal(
        payload, context, summary_key.commitments[0], session.wallet.author_keys, (), header
    )
    patient_id = patient or session.identity
    body = summaries.PlaceSummary(
        summary_id, patient_id, current_key.key, sealed_record.anchor, sealed_record.digest
    )
    committed = await session.act("summary.place", body, certified=True)
    await vault.wait(committed.id, COMMIT_TIMEOUT_S, certified=True)
    await deposit_summary(vault, patient_id, sealed_record.envelope)
    return summary_id, committed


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
    opener, second_clinician = persons
    summary = await _read_state(node, summaries.SUMMARIES, patient, institution)
    if summary is None:
        raise Refused("summary.unknown", patient.hex())
    summary_key = await _read_state(node, summaries.SUMMARY_KEYS, summary.key)
    if summary_key is None:
        raise Refused("summary.unknown_key", summary.key.hex())
    for person in persons:
        if person.identity not in summary_key.holders:
            raise Refused("summary.not_a_holder", person.identity.hex())
    digest = summaries.request_digest(
        chain_id=chain_id,
        institution=institution,
        summary=summary.summary,
        reason=reason,
        opener=opener.identity,
        second=second_clinician.identity,
        opened_ms=now_ms,
    )
    signatures = [
        SummarySignature(
            person.identity,
            person.credential,
            person.wallet.signing.public,
            person.wallet.signing.sign(digest),
        )
        for person in persons
    ]
    response = await open_summary(node, patient, reason, now_ms, signatures)
    log_entry = entry_from(response.entry)
    signed_release = Given(
        response.envelope, log_entry, bytes(response.institution_key), bytes(response.signature)
    )
    return OpenedSummary(
        _decrypt(chain_id, signed_release.envelope, summary, summary_key, persons), signed_release
    )


def _decrypt(
    chain_id: bytes,
    envelope: bytes,
    summary: summaries.Summary,
    summary_key: summaries.SummaryKey,
    clinicians: tuple[Person, Person],
) -> bytes:
    compartment_key = CompartmentKey(chain_id, summary.key, 0, tuple(summary_key.commitments))
    context = Context(chain_id, summary.summary, summary.key, 0, summary.author)
    head = parse_anchored(envelope, context, summary.anchor).head
    partials: list[Partial] = []
    for clinician in clinicians:
        index = summary_key.holders.index(clinician.identity) + 1
        share = sharing.decrypt_key_share(
            clinician.parcel, clinician.wallet.encryption, compartment_key, index
        )
        partials.append(make_partial(share, head, context))
    return records.open_with_partials(envelope, context, compartment_key, partials).payload


async def _read_state[W: codec.Wire](node: RpcClient, slot: Slot[W], *key_parts: bytes) -> W | None:
    """Return a state entry as the node last knew it, even if the node is partitioned."""
    raw, _ = await node.state(slot.key(*key_parts))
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
