"""Enrol patients, create their compartments, and encrypt, store and anchor records.

The order of steps makes this crash-safe. Key shares and envelopes are stored durably before an anchor references
them, so no anchor dangles. A bundle's records become visible only with its last anchor, so a crash leaves
unreferenced envelopes and never a partial bundle.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import AsyncGenerator, Awaitable, Callable, Collection, Mapping, Sequence
from contextlib import aclosing
from dataclasses import dataclass, replace
from functools import partial
from typing import Final, NamedTuple
from weakref import WeakValueDictionary

from consilium.client.content_ids import listing_id
from consilium.client.crypto.envelope import Context, HeaderFields, Seals
from consilium.client.crypto.group import expect_multiplications
from consilium.client.crypto.records import AuthorKeys, SegmentSecrets, seal
from consilium.client.crypto.segments import new_segment
from consilium.client.crypto.sharing import CompartmentKey, encrypt_key_shares, make_compartment
from consilium.client.crypto.wallet_shares import encrypt_wallet_shares
from consilium.client.crypto.wrapping import Ephemeral
from consilium.client.custody import anchoring, placement
from consilium.client.custody.deposit_batches import DEPOSITS_PER_CALL_MAX, Deposit, deposit_together
from consilium.client.custody.fanout import Vaults, send_to_all
from consilium.client.documents import listings, part2_notice
from consilium.client.operations.records.writing import announce_corrections, lacks_reason
from consilium.client.rpc import Committed, RpcClient
from consilium.client.session import SLICE_OPERATIONS_MAX, Session, new_id, slices
from consilium.client.wallet import KeptCompartment, Wallet
from consilium.client.wallet.classes import (
    ClassMap,
    class_map_of,
    committed,
    verify_class_map,
)
from consilium.contracts.kernel.classes import (
    CLASSES,
    GENERAL,
)
from consilium.contracts.people import identity as identities
from consilium.contracts.records import records, tombstones
from consilium.contracts.registry import operation
from consilium.contracts.writing.segments import SEGMENT_RECORDS_MAX
from consilium.ledger.crypto import verify
from consilium.ledger.errors import Refused
from consilium.ledger.transaction import (
    Operation,
    Transaction,
    Verified,
    identity_of,
)
from consilium.runtime.batching import SharedThread
from consilium.runtime.prefetch import in_threads
from consilium.runtime.transient_errors import is_node_error

ENVELOPES_PER_CALL_MAX: Final = 128
ENVELOPE_CALL_BYTES: Final = 4 * 1024 * 1024
ANCHORING_MAX: Final = 4
"""The maximum number of an import's transactions in flight."""
SIGNED_ENROLMENT_FIELDS: Final = ("key", "encryption_key", "proof")
"""The fields of an enrolment request that was signed elsewhere."""
RECORDS_PER_TRANSACTION: Final = 2 * SLICE_OPERATIONS_MAX
"""The maximum number of records in one transaction. They use about a third of its weight limit."""
UNSORTED_PER_TRANSACTION: Final = 100
"""The maximum number of records in one transaction if their sensitivity category is unknown. Such a record lists all of
the patient's sensitive compartments, so it costs more of the transaction's weight limit.
"""
DELIVERIES_AT_ONCE: Final = 2 * DEPOSITS_PER_CALL_MAX
"""The number of patients whose key shares one client delivers concurrently. A higher number could make a healthy
custodian appear unresponsive.
"""
_deliveries: Final[WeakValueDictionary[int, asyncio.Semaphore]] = WeakValueDictionary()
SHARED_PAYLOADS_MAX: Final = 32
SHARED_BYTES_MAX: Final = 32 * 1024
IMPORTS_TOGETHER_MAX: Final = 128
"""The maximum number of small concurrent imports that are encrypted in one call to a worker thread. They share the call
because a thread switch costs as much as encrypting one import.
"""
_sealers: Final[WeakValueDictionary[asyncio.AbstractEventLoop, SharedThread]] = WeakValueDictionary()
_NO_CUSTODIANS: Final[Mapping[bytes, RpcClient]] = {}


@dataclass(frozen=True, slots=True)
class Payload:
    """One record to import: its original bytes, its header and its sensitivity category codes in ascending order.

    `record` is the new record's 16-byte id, which lets an interrupted operation find it again. None generates one.
    `compartments` replace those of `classes`, so that the record has exactly the readers of another record.
    """

    raw: bytes
    header: HeaderFields
    classes: tuple[int, ...] = (GENERAL,)
    record: bytes | None = None
    compartments: tuple[bytes, ...] = ()


_TargetKey = tuple[int, ...] | tuple[bytes, ...]


def _target_key(payload: Payload) -> _TargetKey:
    return payload.compartments or payload.classes


class Author(NamedTuple):
    """The institution responsible for a record, and the keys used to sign and encrypt it."""

    institution: bytes
    keys: AuthorKeys


class Place(NamedTuple):
    """The encryption target of a record: compartment, additional compartments, epoch, public point and custodian
    keys."""

    compartment: bytes
    also: tuple[bytes, ...]
    epoch: int
    point: bytes
    custodians: tuple[bytes, ...]

    def anchors(self, bundle_id: bytes, seals_by_record: Mapping[bytes, Seals]) -> list[Operation]:
        """Build the operations that anchor these stored envelopes here, as one bundle."""
        return [
            operation(
                "records.anchor", self.body(record_id, bundle_id, position, len(seals_by_record), seals)
            )
            for position, (record_id, seals) in enumerate(seals_by_record.items())
        ]

    def body(
        self, record_id: bytes, bundle_id: bytes, position: int, count: int, seals: Seals
    ) -> records.AnchorRecord:
        """Build the body of the operation that anchors one stored envelope here."""
        return records.AnchorRecord(
            record_id,
            self.compartment,
            list(self.also),
            self.epoch,
            bundle_id,
            position,
            count,
            seals.anchor,
            seals.digest,
        )


class _Sealed(NamedTuple):
    """An encrypted record, and its segment if it has one. `envelope` is emptied once it is stored."""

    record: bytes
    envelope: bytes
    seals: Seals
    segment: anchoring.SegmentHead | None


@dataclass(frozen=True, slots=True)
class Imported:
    """The result of an import.

    `records` and `compartments` follow the payload order; `compartment` is the general one.
    """

    patient: bytes
    compartment: bytes
    bundle: bytes
    records: tuple[bytes, ...]
    compartments: tuple[bytes, ...]
    transactions: tuple[bytes, ...]
    height: int


def enrolment(session: Session, kind: identities.EnrolledKind, newcomer: Wallet) -> Operation:
    """Build the operation with which the session's institution enrols a wallet's owner.

    Args:
        kind: The kind of identity.
        newcomer: The wallet to enrol.

    Returns:
        The `identity.enrol` operation, which is not yet submitted.
    """
    proof = newcomer.signing.sign(
        identities.enrolment_digest(
            chain_id=session.chain_id,
            sponsor=session.identity,
            kind=kind,
            key=newcomer.signing.public,
            encryption_key=newcomer.encryption_public,
        )
    )
    body = identities.Enrol(kind, newcomer.signing.public, newcomer.encryption_public, proof)
    return operation("identity.enrol", body)


async def enrol(session: Session, kind: identities.EnrolledKind, newcomer: Wallet) -> bytes:
    """Enrol a wallet's owner. This is idempotent for an identity that the same institution enrolled.

    Args:
        session: The sponsoring institution's session.
        kind: The kind of identity, such as `patient`.
        newcomer: The wallet to enrol.

    Returns:
        The new identity's id.

    Raises:
        Refused: `identity.key_taken` if the identity exists with another kind or sponsor.
    """
    return await _enrol(session, kind, newcomer.identity, enrolment(session, kind, newcomer))


async def enrol_signed(
    session: Session, signed: Mapping[str, str], kind: identities.EnrolledKind = identities.PATIENT
) -> bytes:
    """Enrol a wallet that is held elsewhere, such as in a browser.

    Args:
        signed: The wallet's `key`, `encryption_key` and `proof` of possession for this institution, in hexadecimal.
        kind: The kind of identity.

    Returns:
        The identity's id, also if this institution had already enrolled it.

    Raises:
        Refused: `codec.malformed`, `identity.bad_proof`, or `identity.key_taken` if the identity exists with another
            kind, sponsor or encryption key.
    """
    try:
        key, encryption_key, proof = (bytes.fromhex(signed[name]) for name in SIGNED_ENROLMENT_FIELDS)
    except KeyError, TypeError, ValueError:
        raise Refused(
            "codec.malformed", f"an enrolment must have {', '.join(SIGNED_ENROLMENT_FIELDS)}, in hexadecimal"
        ) from None
    enrol_operation = operation("identity.enrol", identities.Enrol(kind, key, encryption_key, proof))
    digest = identities.enrolment_digest(
        chain_id=session.chain_id, sponsor=session.identity, kind=kind, key=key, encryption_key=encryption_key
    )
    if not verify(key, digest, proof):
        raise Refused(
            "identity.bad_proof", f"expected the role {kind} and the sponsor {session.identity.hex()}"
        )
    return await _enrol(session, kind, identity_of(key), enrol_operation, encryption_key)


async def _enrol(
    session: Session,
    identity_kind: identities.EnrolledKind,
    new_identity_id: bytes,
    enrol_operation: Operation,
    encryption_key: bytes | None = None,
) -> bytes:
    existing_identity = await session.state(identities.IDENTITIES, new_identity_id)
    if existing_identity is None:
        try:
            await session.submit([enrol_operation], certified=True)
            return new_identity_id
        except Refused as refusal:
            if refusal.code != "identity.key_taken":
                raise
            # An earlier attempt that timed out may have been committed first.
            if (existing_identity := await session.state(identities.IDENTITIES, new_identity_id)) is None:
                raise
    if (existing_identity.kind, existing_identity.sponsor) != (identity_kind, session.identity):
        raise Refused("identity.key_taken", new_identity_id.hex())
    if encryption_key not in (None, existing_identity.encryption_key):
        raise Refused("identity.key_taken", f"{new_identity_id.hex()} has another encryption key")
    return new_identity_id


async def open_compartments(
    session: Session,
    patient: Wallet,
    custodian: bytes,
    save: Callable[[Wallet], None],
    *,
    others: Mapping[bytes, RpcClient] = _NO_CUSTODIANS,
    operations: Sequence[Operation] = (),
    note_unserved: Callable[[], None] = lambda: None,
) -> Wallet:
    """Create a patient's compartments for all sensitivity categories. Calling it again resumes after a crash.

    On a replicated network, every compartment gets at least three of the current members as custodians, of which at
    least two must cooperate. Otherwise `custodian` alone holds the general compartment, and sensitive compartments get
    one more custodian than the network's threshold.

    Args:
        session: The patient's session on the custodian's node.
        patient: The patient's wallet, which stores the new secrets.
        custodian: The primary custodian.
        save: Stores the wallet durably. It is called before publication, because a lost secret cannot be recreated.
        others: Additional custodians with their clients. If too few are given, the next members are used. On a
            replicated network they get their shares through the session's node, and otherwise from `deliver_shares`.
        operations: Further operations of the patient. They join the transaction that creates the compartments, or get
            their own if the compartments exist.
        note_unserved: Called if a custodian has not received its key shares.

    Returns:
        The wallet with its compartment secrets.

    Raises:
        Refused: `records.*`, `erasure.erased`, and as `Session.submit` and `deliver_shares`.
    """
    patient_state = await session.state(records.PATIENTS, patient.identity)
    transaction_id = epochs = network = None
    if patient_state is None:
        network = await placement.membership(session)
        codes_by_compartment = {new_id(): code for code in CLASSES}
        new_compartments = []
        for compartment_id, code in sorted(codes_by_compartment.items()):
            custodians, threshold = network.place(custodian, list(others), general=code == GENERAL)
            secret = make_compartment(threshold, len(custodians))
            patient = patient.keeping(KeptCompartment(compartment_id, 0, secret))
            new_compartments.append(
                records.NewCompartment(
                    compartment_id,
                    code == GENERAL,
                    committed(session.chain_id, patient, compartment_id, code),
                    list(secret.commitments),
                    list(custodians),
                )
            )
        await asyncio.to_thread(save, patient)
        body = records.OpenCompartments(patient.identity, new_compartments)
        transaction_id = (
            await session.submit([operation("records.open_compartments", body), *operations], certified=True)
        ).id
        epochs = {
            compartment.compartment: (0, records.Epoch(compartment.commitments, compartment.custodians, 0))
            for compartment in new_compartments
        }
    custodian_clients = await placement.with_relays(session, {custodian: session.rpc, **others}, network)
    await _deliver_shares(
        session,
        patient,
        custodian_clients,
        transaction_id,
        include_reshared=False,
        current_epochs=epochs,
        note_unserved=note_unserved,
    )
    if operations and transaction_id is None:
        await session.submit(operations, certified=True)
    return patient


async def deliver_shares(
    session: Session, patient: Wallet, to: Mapping[bytes, RpcClient], *, after: bytes | None = None
) -> tuple[bytes, ...]:
    """Send the key shares of a patient's current epochs to the custodians in `to`. This is idempotent.

    If the custodians have re-shared a key, the wallet cannot recreate their shares. It then sends shares of a new
    sharing, from which they repair the key within a minute if too few of their own shares are left.

    Args:
        patient: The patient's wallet, which holds the compartment secrets.
        to: The custodians' clients, by institution.
        after: The transaction that started the epochs, if custodians may not have certified it yet.

    Returns:
        The custodians that did not respond and need their shares later.

    Raises:
        Refused: if too few custodians responded to decrypt records, or a custodian's error.
    """
    return await _deliver_shares(session, patient, to, after, include_reshared=True)


async def _deliver_shares(
    session: Session,
    patient_wallet: Wallet,
    custodian_clients: Mapping[bytes, RpcClient],
    after_transaction: bytes | None,
    *,
    include_reshared: bool,
    current_epochs: Mapping[bytes, tuple[int, records.Epoch]] | None = None,
    note_unserved: Callable[[], None] = lambda: None,
) -> tuple[bytes, ...]:
    """Implement `deliver_shares`. Epochs that the custodians have re-shared are included only with `include_reshared`.

    A caller that has just created all epochs passes them as `current_epochs`, which saves reading them from the ledger.
    """
    shares_by_custodian: dict[bytes, list[bytes]] = {}
    epochs: list[records.Epoch] = []
    keys_by_custodian: dict[bytes, bytes] = {}
    for compartment_id, (epoch_number, epoch) in (
        current_epochs or await _current_epochs(session, session.identity)
    ).items():
        secret = patient_wallet.compartment_secret(compartment_id, epoch_number)
        if secret is None:
            continue
        # A sharing with a threshold of 1 keeps its commitments when it gets other custodians.
        wallet_commitments = secret.commitments
        is_original = (wallet_commitments, secret.custodians) == (
            tuple(epoch.commitments),
            len(epoch.custodians),
        )
        is_reshared = wallet_commitments[0] == epoch.point and not is_original
        if is_reshared and not include_reshared:
            continue
        await _add_custodian_keys(session, epoch, keys_by_custodian)
        commitments = tuple(epoch.commitments) if is_reshared else wallet_commitments
        key = CompartmentKey(session.chain_id, compartment_id, epoch_number, commitments)
        encrypt = encrypt_wallet_shares if is_reshared else encrypt_key_shares
        encrypted_shares = encrypt(
            secret, key, tuple(keys_by_custodian[custodian_id] for custodian_id in epoch.custodians)
        )
        epochs.append(epoch)
        for custodian, encrypted_share in zip(epoch.custodians, encrypted_shares, strict=True):
            if custodian in custodian_clients:
                shares_by_custodian.setdefault(custodian, []).append(encrypted_share)

    async def deliver_to(custodian_id: bytes, custodian: RpcClient) -> None:
        await deposit_together(
            session.rpc,
            custodian_id,
            Deposit(custodian, shares_by_custodian[custodian_id], after_transaction),
        )

    def is_enough(delivered_to: Collection[bytes]) -> bool:
        return all(
            sum(custodian_id in delivered_to for custodian_id in epoch.custodians) >= epoch.threshold
            for epoch in epochs
        )

    async with _deliveries.setdefault(id(session.rpc), asyncio.Semaphore(DELIVERIES_AT_ONCE)):
        custodians = {custodian_id: custodian_clients[custodian_id] for custodian_id in shares_by_custodian}
        silent_custodians = await send_to_all(custodians, deliver_to, is_enough, can_spare=is_node_error)
    if silent_custodians or keys_by_custodian.keys() - custodians.keys():
        note_unserved()
    return silent_custodians


async def deliver_begun(
    session: Session, patient: Wallet, begun: Committed, to: Mapping[bytes, RpcClient]
) -> None:
    """Deliver the key shares of epochs that `begun` has just started, once each custodian has certified it.

    Args:
        patient: The patient's wallet with the new secrets.
        begun: The transaction that started the epochs.
        to: The custodians' clients, by institution. On a replicated network, the session's node relays to the others.

    Raises:
        Refused: as `deliver_shares`.
    """
    await _deliver_shares(
        session, patient, await placement.with_relays(session, to), begun.id, include_reshared=False
    )


async def import_records(
    session: Session,
    patient: bytes,
    payloads: Sequence[Payload],
    progress: Callable[[int, int], None] = lambda done_count, total: None,
    *,
    class_map: ClassMap | None = None,
    vaults: Sequence[RpcClient] = (),
    bundle: bytes | None = None,
    keep_last: Callable[[Verified[Transaction]], Awaitable[None]] | None = None,
    unsorted: bool = False,
    closing: Callable[[], Awaitable[Sequence[Operation]]] | None = None,
    anchored: Collection[bytes] = (),
    map_is_verified: bool = False,
) -> Imported:
    """Encrypt payloads to their compartments, store the envelopes, and anchor them as one bundle.

    Args:
        session: The author's session. A practitioner writes on behalf of their employer.
        patient: The patient's id.
        payloads: The records to import.
        progress: Called with (done, total). Each payload counts twice: when stored and when anchored.
        class_map: The patient's category map. Sensitive payloads need it unless `unsorted` is set.
        vaults: Other custodians' nodes that get their envelopes directly. Otherwise they fetch them from the
            author's node.
        bundle: The bundle's id, for looking it up after a lost response. None generates one.
        keep_last: Awaited with the signed transaction that completes the bundle, before it is submitted.
        unsorted: Whether to file sensitive payloads under all sensitive categories, as in `deliver`.
        closing: Returns operations, such as corrections, for the transaction that completes the bundle. They take
            effect together with the records. Those that do not fit follow in further transactions.
        anchored: The ids of the payloads that an interrupted call has anchored, at the same positions of `bundle`.
        map_is_verified: Whether `class_map` comes from `class_map_from`, so that it need not be checked again.

    Returns:
        The ids of the new records, bundle and transactions.

    Raises:
        Refused: `records.bundle_too_large`, `records.unknown_compartment`, `records.class_map_missing`,
            `records.class_map_wrong`, and the ledger's errors.
    """
    if not 1 <= len(payloads) <= records.BUNDLE_RECORDS_MAX:
        raise Refused(
            "records.bundle_too_large",
            f"{len(payloads)} records were given; a bundle must have 1 to {records.BUNDLE_RECORDS_MAX}",
        )
    general_id, targets = await _encryption_targets(
        session, patient, payloads, class_map, unsorted=unsorted, map_is_verified=map_is_verified
    )
    bundle = bundle or new_id()
    given_count = len(payloads)
    # A bundle of corrections inherits its standing only if it has no other record.
    if any(listings.is_large(len(payload.raw)) for payload in payloads) and not (
        closing is not None and await lacks_reason(session, (await author_of(session)).institution, patient)
    ):
        has_own_type = listings.CAPABILITY in (await session.rpc.status()).get("shared_capabilities", ())
        payloads = await asyncio.to_thread(_with_listings, payloads, has_own_type)
        if anchored and (
            begun := await session.state(records.BUNDLES, (await author_of(session)).institution, bundle)
        ):
            payloads = payloads[
                : max(begun.count, given_count)
            ]  # An earlier release began it without listings.
    total = 2 * len(payloads)
    anchored_ids = frozenset(anchored)
    # The transaction that completes a long bundle may need nearly all of its weight for corrections.
    closing_payload = payloads[-1] if closing is not None and len(payloads) > SEGMENT_RECORDS_MAX else None
    has_segments = len(payloads) > 1 and await anchoring.has_segments(session)

    def may_share_key(payload: Payload) -> bool:
        stays_alone = payload is closing_payload or payload.record in anchored_ids
        return has_segments and not stays_alone and anchoring.fits_segment(payload.record, len(payload.raw))

    sealed_records = await _encrypt_and_store(
        session,
        payloads,
        targets,
        Vaults(vaults),
        lambda stored_count: progress(stored_count, total),
        may_share_key,
    )
    bodies = [
        targets[_target_key(payload)].body(record.record, bundle, position, len(payloads), record.seals)
        for position, (record, payload) in enumerate(zip(sealed_records, payloads, strict=True))
    ]
    *earlier_batches, (last_batch, last_count) = anchoring.transactions(
        [
            (body, record.segment)
            for body, record in zip(bodies, sealed_records, strict=True)
            if record.record not in anchored_ids
        ],
        UNSORTED_PER_TRANSACTION if unsorted else RECORDS_PER_TRANSACTION,
    )
    committed_transactions = await _submit_concurrently(
        session, earlier_batches, lambda anchored_count: progress(len(payloads) + anchored_count, total)
    )
    closing_operations = [] if closing is None else await closing()
    announcements = await announce_corrections(
        session, patient, bundle, [record.record for record in sealed_records], closing_operations
    )
    is_heavy = bool(closing_operations) and last_count + len(closing_operations) > SLICE_OPERATIONS_MAX
    if len(last_batch) > 1 and (
        is_heavy or len(slices([*announcements, *last_batch, *closing_operations])) > 1
    ):
        committed_transactions.append(await session.submit(last_batch[:-1]))
        last_batch = last_batch[-1:]
    last_batch, *following_batches = slices([*announcements, *last_batch, *closing_operations])
    committed_transactions.append(await session.submit(last_batch, keep=keep_last))
    committed_transactions += [await session.submit(batch) for batch in following_batches]
    progress(total, total)
    return Imported(
        patient=patient,
        compartment=general_id,
        bundle=bundle,
        records=tuple(record.record for record in sealed_records[:given_count]),
        compartments=tuple(targets[_target_key(payload)].compartment for payload in payloads[:given_count]),
        transactions=tuple(transaction.id for transaction in committed_transactions),
        height=committed_transactions[-1].height,
    )


def _with_listings(payloads: Sequence[Payload], has_own_type: bool) -> list[Payload]:
    """Append a listing for each large resource, as far as the bundle has room."""
    given_payloads, added_payloads = [], []
    for payload in payloads:
        record_id = payload.record or new_id()
        given_payloads.append(replace(payload, record=record_id))
        if listings.is_large(len(payload.raw)) and (
            listing := listings.resource_listing(record_id, payload.raw)
        ):
            header = listings.listing_header(payload.header, has_own_type=has_own_type)
            added_payloads.append(replace(payload, raw=listing, header=header, record=listing_id(record_id)))
    return [*given_payloads, *added_payloads][: records.BUNDLE_RECORDS_MAX]


async def empty_import(session: Session, patient: bytes) -> Imported:
    """Return the result of an import that had nothing new to record.

    Args:
        patient: The patient's id.

    Returns:
        A result without a bundle, records or transactions, at the node's current height.

    Raises:
        Refused: `records.unknown_compartment`.
    """
    general_id, _, _ = await general_compartment(session, patient)
    return Imported(patient, general_id, b"", (), (), (), int((await session.rpc.status())["height"]))


async def deliver(
    session: Session, patient: bytes, payloads: Sequence[Payload], *, vaults: Sequence[RpcClient] = ()
) -> Imported:
    """Write records for a patient known only by id, as a laboratory does.

    The author cannot tell the sensitive compartments apart, so a sensitive record is filed under all of them. Only
    the patient and readers permitted for every category can read it, until `moving.move` assigns its proper
    categories. General records go to the general compartment as usual.

    Args:
        patient: The patient's id.
        payloads: The records to write.
        vaults: Other custodians' nodes that get their envelopes directly.

    Returns:
        The ids of the new records, bundle and transactions.

    Raises:
        Refused: as `import_records`.
    """
    return await import_records(session, patient, payloads, vaults=vaults, unsorted=True)


async def author_of(session: Session) -> Author:
    """Return the institution and keys with which the session writes records.

    A practitioner signs on behalf of their employer.

    Returns:
        The authoring institution's id and the keys.

    Raises:
        Refused: `identity.not_an_institution`, `identity.unknown`.
    """
    own_identity = await session.identity_of(session.identity)
    if own_identity.kind != identities.PRACTITIONER or own_identity.sponsor is None:
        return Author(session.identity, session.wallet.author_keys)
    employer = await session.identity_of(own_identity.sponsor)
    if employer.author_point is None:
        raise Refused("identity.not_an_institution", own_identity.sponsor.hex())
    return Author(own_identity.sponsor, AuthorKeys(session.wallet.signing, employer.author_point))


async def class_map_from(session: Session, patient: Wallet) -> ClassMap:
    """Recover a patient's category map from their wallet.

    Args:
        patient: The patient's wallet.

    Returns:
        The map from sensitivity categories to compartments.

    Raises:
        Refused: `records.unknown_compartment`, `records.class_map_wrong`.
    """
    return class_map_of(session.chain_id, patient, await _compartments(session, patient.identity))


async def general_compartment(session: Session, patient: bytes) -> tuple[bytes, int, records.Epoch]:
    """Return the id, current epoch number and epoch of a patient's general compartment.

    Args:
        patient: The patient's id.

    Returns:
        The compartment's id, the epoch number and the epoch's state entry.

    Raises:
        Refused: `records.unknown_compartment`.
    """
    for compartment_id, compartment in (await _compartments(session, patient)).items():
        if compartment.general:
            return compartment_id, *(await current_epoch(session, compartment_id))
    raise Refused("records.unknown_compartment", f"patient {patient.hex()} has no general compartment")


async def current_epoch(session: Session, compartment: bytes) -> tuple[int, records.Epoch]:
    """Return the number and state entry of a compartment's current epoch.

    Args:
        compartment: The compartment's id.

    Returns:
        The epoch number, from 0, and the state entry.

    Raises:
        Refused: `records.unknown_compartment`.
    """
    compartment_state = await session.state(records.COMPARTMENTS, compartment)
    epoch_number = compartment_state.epoch if compartment_state is not None else 0
    epoch = await session.state(records.EPOCHS, compartment, records.epoch_bytes(epoch_number))
    if epoch is None:
        raise Refused("records.unknown_compartment", compartment.hex())
    return epoch_number, epoch


async def _current_epochs(session: Session, patient: bytes) -> dict[bytes, tuple[int, records.Epoch]]:
    """Return the result of `current_epoch` for each of a patient's compartments, with batched reads."""
    epoch_numbers = {
        compartment_id: compartment_state.epoch
        for compartment_id, compartment_state in (await _compartments(session, patient)).items()
    }
    keys = [
        records.EPOCHS.key(compartment_id, records.epoch_bytes(epoch_number))
        for compartment_id, epoch_number in epoch_numbers.items()
    ]
    epochs_by_compartment = {}
    for (compartment_id, epoch_number), raw in zip(
        epoch_numbers.items(), await session.rpc.states(keys), strict=True
    ):
        if raw is None:
            raise Refused("records.unknown_compartment", compartment_id.hex())
        epochs_by_compartment[compartment_id] = epoch_number, records.EPOCHS.decode(raw)
    return epochs_by_compartment


async def _require_patient_state(session: Session, patient: bytes) -> records.PatientCompartments:
    patient_state = await session.state(records.PATIENTS, patient)
    if patient_state is None:
        raise Refused("records.unknown_compartment", f"patient {patient.hex()} has no compartments yet")
    return patient_state


async def _compartments(session: Session, patient: bytes) -> dict[bytes, records.Compartment]:
    compartment_ids = (await _require_patient_state(session, patient)).compartments
    compartment_states = await session.states(records.COMPARTMENTS, compartment_ids)
    return {
        compartment_id: compartment_state
        for compartment_id, compartment_state in zip(compartment_ids, compartment_states, strict=True)
        if compartment_state is not None
    }


async def place_for(
    session: Session,
    patient: bytes,
    classes: tuple[int, ...] = (GENERAL,),
    class_map: ClassMap | None = None,
) -> Place:
    """Return the encryption target for a record of these sensitivity categories.

    Without the patient's category map, a sensitive record is filed under all sensitive categories, as in `deliver`.

    Args:
        patient: The patient's id.
        classes: The codes of the record's sensitivity categories.
        class_map: The patient's category map, if it is known.

    Returns:
        The compartments, epoch and keys to encrypt to.

    Raises:
        Refused: `records.*`.
    """
    payload = Payload(b"", HeaderFields("Binary", "", "application/octet-stream"), classes)
    _, targets = await _encryption_targets(session, patient, [payload], class_map, unsorted=class_map is None)
    return targets[_target_key(payload)]


async def _encryption_targets(
    session: Session,
    patient: bytes,
    payloads: Sequence[Payload],
    class_map: ClassMap | None,
    *,
    unsorted: bool = False,
    map_is_verified: bool = False,
) -> tuple[bytes, dict[_TargetKey, Place]]:
    """Return the general compartment, and the encryption target for each combination of the payloads' categories."""
    compartments = {} if class_map is not None and map_is_verified else await _compartments(session, patient)
    if class_map is not None:
        if class_map.patient != patient:
            raise Refused("records.class_map_wrong", class_map.patient.hex())
        if not map_is_verified:
            verify_class_map(class_map, session.chain_id, compartments)
        general_id = class_map.compartment(GENERAL)
    elif not (
        general_id := next(
            (
                compartment_id
                for compartment_id, compartment_state in compartments.items()
                if compartment_state.general
            ),
            b"",
        )
    ):
        raise Refused("records.unknown_compartment", f"patient {patient.hex()} has no general compartment")
    targets: dict[_TargetKey, Place] = {}
    keys_by_custodian: dict[bytes, bytes] = {}
    for key, payload in {_target_key(payload): payload for payload in payloads}.items():
        if payload.compartments:
            compartment_ids = list(payload.compartments)
        # A sensitive record is never also general.
        elif not (codes := sorted({code for code in payload.classes if code != GENERAL})):
            compartment_ids = [general_id]
        elif class_map is not None:
            compartment_ids = [class_map.compartment(code) for code in codes]
        elif unsorted:
            compartment_ids = sorted(
                compartment_id
                for compartment_id, compartment_state in compartments.items()
                if not compartment_state.general
            )
        else:
            raise Refused("records.class_map_missing", patient.hex())
        main_id, epoch_number, epoch = await _main_compartment(session, compartment_ids)
        await _add_custodian_keys(session, epoch, keys_by_custodian)
        targets[key] = Place(
            main_id,
            tuple(sorted(set(compartment_ids) - {main_id})),
            epoch_number,
            epoch.point,
            tuple(keys_by_custodian[custodian] for custodian in epoch.custodians),
        )
    return general_id, targets


async def _add_custodian_keys(
    session: Session, epoch: records.Epoch, keys_by_custodian: dict[bytes, bytes]
) -> None:
    """Add the encryption keys that are missing for an epoch. Most compartments have the same custodians."""
    if new_ids := [custodian for custodian in epoch.custodians if custodian not in keys_by_custodian]:
        custodian_states = await session.states(identities.IDENTITIES, new_ids)
        for custodian, state in zip(new_ids, custodian_states, strict=True):
            keys_by_custodian[custodian] = (state or await session.identity_of(custodian)).encryption_key


async def _main_compartment(
    session: Session, compartment_ids: Sequence[bytes]
) -> tuple[bytes, int, records.Epoch]:
    """Choose the compartment whose key encrypts a record, and return it with its current epoch.

    It is the first one whose key has not been erased. If there is none, the ledger refuses the record, and
    `epochs.renew_erased` creates the next key.
    """
    for compartment_id in compartment_ids[:-1]:
        epoch_number, epoch = await current_epoch(session, compartment_id)
        try:
            erasures = await session.state(tombstones.ERASED_COMPARTMENTS, compartment_id)
        except (
            Refused
        ) as refusal:  # A portal listener hides them from a writer who may not read the compartment.
            if refusal.code != "portal.unauthorised":
                raise
            erasures = None
        if erasures is None or all(tombstone.epoch < epoch_number for tombstone in erasures.stones):
            return compartment_id, epoch_number, epoch
    return compartment_ids[-1], *await current_epoch(session, compartment_ids[-1])


def _group_payloads(payloads: Sequence[Payload]) -> list[list[Payload]]:
    groups: list[list[Payload]] = []
    free_bytes = 0
    for payload in payloads:
        if not groups or len(groups[-1]) == ENVELOPES_PER_CALL_MAX or len(payload.raw) > free_bytes:
            groups.append([])
            free_bytes = ENVELOPE_CALL_BYTES
        groups[-1].append(payload)
        free_bytes -= len(payload.raw)
    return groups


async def _encrypt_and_store(
    session: Session,
    payloads: Sequence[Payload],
    targets: Mapping[_TargetKey, Place],
    other_vaults: Vaults,
    progress: Callable[[int], None],
    may_share_key: Callable[[Payload], bool],
) -> list[_Sealed]:
    """Encrypt and store the payloads. Return each record's id and digests, without the envelope, to bound memory.

    Later groups are encrypted while one is stored. Envelopes for `other_vaults` are batched across groups, because each
    call costs every vault an fsync.
    """
    own_key = session.wallet.encryption_public
    author = await author_of(session)
    sealed_records: list[_Sealed] = []
    pending_envelopes: list[bytes] = []
    group_stream = _sealed_groups(
        partial(_seal_group, session.chain_id, author, targets, may_share_key), payloads
    )
    async with aclosing(group_stream):
        async for group, sealed_group in group_stream:
            await session.rpc.put_envelopes([sealed_record.envelope for sealed_record in sealed_group])
            pending_envelopes += [
                sealed_record.envelope
                for sealed_record, payload in zip(sealed_group, group, strict=True)
                if targets[_target_key(payload)].custodians != (own_key,)
            ]
            if (
                len(pending_envelopes) >= ENVELOPES_PER_CALL_MAX
                or sum(map(len, pending_envelopes)) >= ENVELOPE_CALL_BYTES
            ):
                await other_vaults.put(pending_envelopes)
                pending_envelopes = []
            sealed_records.extend(sealed_record._replace(envelope=b"") for sealed_record in sealed_group)
            progress(len(sealed_records))
    if pending_envelopes:
        await other_vaults.put(pending_envelopes)
    return sealed_records


async def _sealed_groups(
    seal_group: Callable[[list[Payload]], list[_Sealed]], payloads: Sequence[Payload]
) -> AsyncGenerator[tuple[list[Payload], list[_Sealed]]]:
    """Yield groups of payloads with their encrypted records."""
    if (
        0 < len(payloads) <= SHARED_PAYLOADS_MAX
        and sum(len(payload.raw) for payload in payloads) <= SHARED_BYTES_MAX
    ):
        thread = _sealers.setdefault(
            asyncio.get_running_loop(), SharedThread(IMPORTS_TOGETHER_MAX, "rpc.busy")
        )
        for group in _group_payloads(payloads):
            yield group, await thread.run(partial(seal_group, group))
        return
    async with aclosing(in_threads(seal_group, _group_payloads(payloads))) as group_stream:
        async for group_and_records in group_stream:
            yield group_and_records


async def _submit_concurrently(
    session: Session, transactions: Sequence[anchoring.Anchors], progress: Callable[[int], None]
) -> list[Committed]:
    """Submit independent transactions with bounded concurrency. All have finished when this returns or raises."""
    semaphore = asyncio.Semaphore(ANCHORING_MAX)
    submitted_count = 0

    async def submit(anchors: anchoring.Anchors) -> Committed:
        nonlocal submitted_count
        async with semaphore:
            committed_transaction = await session.submit(anchors.operations)
        submitted_count += anchors.record_count
        progress(submitted_count)
        return committed_transaction

    outcomes = await asyncio.gather(*map(submit, transactions), return_exceptions=True)
    for outcome in outcomes:
        if isinstance(outcome, BaseException):
            raise outcome
    return [outcome for outcome in outcomes if not isinstance(outcome, BaseException)]


def _seal_group(
    chain_id: bytes,
    author: Author,
    targets: Mapping[_TargetKey, Place],
    may_share_key: Callable[[Payload], bool],
    group: Sequence[Payload],
) -> list[_Sealed]:
    """Encrypt payloads, and return them in the same order. Those with the same target form segments."""
    places = [targets[_target_key(payload)] for payload in group]
    for compartment_public_key, record_count in Counter(place.point for place in places).items():
        expect_multiplications(compartment_public_key, record_count)
    contexts = [
        Context(chain_id, payload.record or new_id(), place.compartment, place.epoch, author.institution)
        for payload, place in zip(group, places, strict=True)
    ]
    # Two payloads with one id would get the same key. The ledger refuses the second, but only after it is stored.
    id_counts = Counter(context.record for context in contexts)
    kinds_and_sizes = [
        (place if may_share_key(payload) and id_counts[context.record] == 1 else None, len(payload.raw))
        for payload, place, context in zip(group, places, contexts, strict=True)
    ]
    sealed_by_index = {}
    for indexes in anchoring.group_into_segments(kinds_and_sizes):
        place, secrets, head = places[indexes[0]], None, None
        if len(indexes) > 1:
            key, proof = new_segment(
                contexts[indexes[0]], [contexts[index].record for index in indexes], place.point
            )
            secrets, head = (
                SegmentSecrets(key, Ephemeral.new(author.keys.point)),
                anchoring.SegmentHead(key.point, proof),
            )
        for index in indexes:
            payload, context = group[index], contexts[index]
            header = part2_notice.labelled(payload.header, payload.classes)
            envelope, digest, anchor = seal(
                payload.raw, context, place.point, author.keys, place.custodians, header, segment=secrets
            )
            sealed_by_index[index] = _Sealed(context.record, envelope, Seals(digest, anchor), head)
    return [sealed_by_index[index] for index in range(len(group))]
