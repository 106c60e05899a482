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
from dataclasses import dataclass
from functools import partial
from typing import Final, NamedTuple
from weakref import WeakValueDictionary

from consilium.client.crypto.envelope import Context, HeaderFields
from consilium.client.crypto.group import expect_multiplications
from consilium.client.crypto.records import AuthorKeys, SealedRecord, seal
from consilium.client.crypto.sharing import CompartmentKey, encrypt_key_shares, make_compartment
from consilium.client.crypto.wallet_shares import encrypt_wallet_shares
from consilium.client.custody import placement
from consilium.client.custody.deposit_batches import DEPOSITS_PER_CALL_MAX, Deposit, deposit_together
from consilium.client.custody.fanout import Vaults, send_to_all
from consilium.client.documents import part2_notice
from consilium.client.rpc import Committed, RpcClient
from consilium.client.session import Session, new_id, slices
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
from consilium.contracts.records import records
from consilium.contracts.registry import operation
from consilium.ledger.errors import Refused
from consilium.ledger.transaction import (
    Operation,
    Transaction,
    Verified,
    identity_of,
)
from consilium.runtime.batching import SharedThread
from consilium.runtime.prefetch import in_threads
from consilium.runtime.transient_errors import is_transient_error

ENVELOPES_PER_CALL_MAX: Final = 128
ENVELOPE_CALL_BYTES: Final = 4 * 1024 * 1024
ANCHORING_MAX: Final = 4
"""The maximum number of an import's transactions in flight."""
SIGNED: Final = ("key", "encryption_key", "proof")
"""The fields of an enrolment request that was signed elsewhere."""
UNSORTED_PER_TRANSACTION: Final = 100
"""The number of unsorted records per transaction. They list all sensitive compartments, so they weigh more."""
DELIVERIES_AT_ONCE: Final = 2 * DEPOSITS_PER_CALL_MAX
"""The number of patients whose key shares one client delivers concurrently. With more, a custodian could seem late."""
_deliveries: Final[WeakValueDictionary[int, asyncio.Semaphore]] = WeakValueDictionary()
SHARED_PAYLOADS_MAX: Final = 32
SHARED_BYTES_MAX: Final = 32 * 1024
IMPORTS_TOGETHER_MAX: Final = 128
"""Concurrent imports within these limits share a thread switch, which would cost as much as their encryption."""
_sealers: Final[WeakValueDictionary[asyncio.AbstractEventLoop, SharedThread]] = WeakValueDictionary()
_NOBODY: Final[Mapping[bytes, RpcClient]] = {}


@dataclass(frozen=True, slots=True)
class Payload:
    """One record to import: its original bytes, its header and its sensitivity category codes in ascending order.

    `record` is the new record's 16-byte id, which lets an interrupted operation find it again. None generates one.
    """

    raw: bytes
    header: HeaderFields
    classes: tuple[int, ...] = (GENERAL,)
    record: bytes | None = None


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
        Refused: `codec.malformed`, `identity.bad_proof`.
    """
    try:
        key, encryption_key, proof = (bytes.fromhex(signed[name]) for name in SIGNED)
    except (KeyError, TypeError, ValueError):
        raise Refused(
            "codec.malformed", f"an enrolment must have {', '.join(SIGNED)}, in hexadecimal"
        ) from None
    new = operation("identity.enrol", identities.Enrol(kind, key, encryption_key, proof))
    return await _enrol(session, kind, identity_of(key), new)


async def _enrol(
    session: Session, kind: identities.EnrolledKind, newcomer: bytes, enrolling: Operation
) -> bytes:
    known = await session.state(identities.IDENTITIES, newcomer)
    if known is None:
        await session.submit([enrolling], certified=True)
    elif (known.kind, known.sponsor) != (kind, session.identity):
        raise Refused("identity.key_taken", newcomer.hex())
    return newcomer


async def open_compartments(
    session: Session,
    patient: Wallet,
    custodian: bytes,
    save: Callable[[Wallet], None],
    *,
    others: Mapping[bytes, RpcClient] = _NOBODY,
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

    Returns:
        The wallet with its compartment secrets.

    Raises:
        Refused: `records.*`, `erasure.erased`, and as `Session.submit` and `deliver_shares`.
    """
    opened = await session.state(records.PATIENTS, patient.identity)
    begun = epochs = None
    if opened is None:
        network = await placement.membership(session)
        fresh = {new_id(): code for code in CLASSES}
        made = []
        for identifier, code in sorted(fresh.items()):
            held, threshold = network.place(custodian, list(others), general=code == GENERAL)
            secret = make_compartment(threshold, len(held))
            patient = patient.keeping(KeptCompartment(identifier, 0, secret))
            made.append(
                records.NewCompartment(
                    identifier,
                    code == GENERAL,
                    committed(session.chain_id, patient, identifier, code),
                    list(secret.commitments),
                    list(held),
                )
            )
        await asyncio.to_thread(save, patient)
        body = records.OpenCompartments(patient.identity, made)
        begun = (await session.submit([operation("records.open_compartments", body)], certified=True)).id
        epochs = {one.compartment: (0, records.Epoch(one.commitments, one.custodians, 0)) for one in made}
    to = await placement.with_relays(session, {custodian: session.rpc, **others})
    await _deliver_shares(session, patient, to, begun, reshared=False, current=epochs)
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
    return await _deliver_shares(session, patient, to, after, reshared=True)


async def _deliver_shares(
    session: Session,
    patient: Wallet,
    to: Mapping[bytes, RpcClient],
    after: bytes | None,
    *,
    reshared: bool,
    current: Mapping[bytes, tuple[int, records.Epoch]] | None = None,
) -> tuple[bytes, ...]:
    """Implement `deliver_shares`. Epochs that the custodians have re-shared are included only with `reshared`.

    A caller that has just created all epochs passes them as `current`, which saves reading them from the ledger.
    """
    parcels: dict[bytes, list[bytes]] = {}
    epochs: list[records.Epoch] = []
    keys: dict[bytes, bytes] = {}
    for identifier, (number, epoch) in (current or await _current_epochs(session, session.identity)).items():
        secret = patient.compartment_secret(identifier, number)
        if secret is None:
            continue
        # A sharing with a threshold of 1 keeps its commitments when it gets other custodians.
        own = secret.commitments
        original = (own, secret.custodians) == (tuple(epoch.commitments), len(epoch.custodians))
        is_reshared = own[0] == epoch.point and not original
        if is_reshared and not reshared:
            continue
        for one in epoch.custodians:
            if one not in keys:  # most compartments have the same custodians
                keys[one] = (await session.identity_of(one)).encryption_key
        commitments = tuple(epoch.commitments) if is_reshared else own
        key = CompartmentKey(session.chain_id, identifier, number, commitments)
        encrypt = encrypt_wallet_shares if is_reshared else encrypt_key_shares
        sealed = encrypt(secret, key, tuple(keys[one] for one in epoch.custodians))
        epochs.append(epoch)
        for custodian, parcel in zip(epoch.custodians, sealed, strict=True):
            if custodian in to:
                parcels.setdefault(custodian, []).append(parcel)

    async def hand(whom: bytes, custodian: RpcClient) -> None:
        await deposit_together(session.rpc, whom, Deposit(custodian, parcels[whom], after))

    def is_enough(served: Collection[bytes]) -> bool:
        return all(sum(one in served for one in epoch.custodians) >= epoch.threshold for epoch in epochs)

    async with _deliveries.setdefault(id(session.rpc), asyncio.Semaphore(DELIVERIES_AT_ONCE)):
        custodians = {one: to[one] for one in parcels}
        return await send_to_all(custodians, hand, is_enough, can_spare=is_transient_error)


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
        session, patient, await placement.with_relays(session, to), begun.id, reshared=False
    )


async def import_records(
    session: Session,
    patient: bytes,
    payloads: Sequence[Payload],
    progress: Callable[[int, int], None] = lambda done, total: None,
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
            f"{len(payloads)} records; a bundle has 1 to {records.BUNDLE_RECORDS_MAX}",
        )
    general, places = await _places(
        session, patient, payloads, class_map, unsorted=unsorted, map_is_verified=map_is_verified
    )
    bundle = bundle or new_id()
    total = 2 * len(payloads)
    sealed = await _stored(session, payloads, places, Vaults(vaults), lambda done: progress(done, total))
    operations = [
        operation(
            "records.anchor",
            records.AnchorRecord(
                record=identifier,
                compartment=places[payload.classes].compartment,
                also=list(places[payload.classes].also),
                epoch=places[payload.classes].epoch,
                bundle=bundle,
                position=position,
                count=len(payloads),
                anchor=record.anchor,
                envelope=record.digest,
            ),
        )
        for position, ((identifier, record), payload) in enumerate(zip(sealed, payloads, strict=True))
        if identifier not in anchored
    ]
    *most, last = _transactions(operations, heavy=unsorted)
    committed_ = await _anchored(session, most, lambda done: progress(len(payloads) + done, total))
    further = [] if closing is None else await closing()
    if len(last) > 1 and len(slices([*last, *further])) > 1:
        committed_.append(await session.submit(last[:-1]))
        last = last[-1:]
    last, *following = slices([*last, *further])
    committed_.append(await session.submit(last, keep=keep_last))
    committed_ += [await session.submit(part) for part in following]
    progress(total, total)
    return Imported(
        patient=patient,
        compartment=general,
        bundle=bundle,
        records=tuple(identifier for identifier, _ in sealed),
        compartments=tuple(places[payload.classes].compartment for payload in payloads),
        transactions=tuple(one.id for one in committed_),
        height=committed_[-1].height,
    )


async def empty_import(session: Session, patient: bytes) -> Imported:
    """Return the result of an import that had nothing new to record.

    Args:
        patient: The patient's id.

    Returns:
        A result without a bundle, records or transactions, at the node's current height.

    Raises:
        Refused: `records.unknown_compartment`.
    """
    general, _, _ = await general_compartment(session, patient)
    return Imported(patient, general, b"", (), (), (), int((await session.rpc.status())["height"]))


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
    known = await session.identity_of(session.identity)
    if known.kind != identities.PRACTITIONER or known.sponsor is None:
        return Author(session.identity, session.wallet.author_keys)
    employer = await session.identity_of(known.sponsor)
    if employer.author_point is None:
        raise Refused("identity.not_an_institution", known.sponsor.hex())
    return Author(known.sponsor, AuthorKeys(session.wallet.signing, employer.author_point))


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
    for identifier, compartment in (await _compartments(session, patient)).items():
        if compartment.general:
            return identifier, *(await current_epoch(session, identifier))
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
    known = await session.state(records.COMPARTMENTS, compartment)
    number = known.epoch if known is not None else 0
    epoch = await session.state(records.EPOCHS, compartment, records.epoch_bytes(number))
    if epoch is None:
        raise Refused("records.unknown_compartment", compartment.hex())
    return number, epoch


async def _current_epochs(session: Session, patient: bytes) -> dict[bytes, tuple[int, records.Epoch]]:
    """Return the result of `current_epoch` for each of a patient's compartments, with batched reads."""
    numbers = {one: known.epoch for one, known in (await _compartments(session, patient)).items()}
    keys = [records.EPOCHS.key(one, records.epoch_bytes(number)) for one, number in numbers.items()]
    found = {}
    for (one, number), raw in zip(numbers.items(), await session.rpc.states(keys), strict=True):
        if raw is None:
            raise Refused("records.unknown_compartment", one.hex())
        found[one] = number, records.EPOCHS.decode(raw)
    return found


async def _opened(session: Session, patient: bytes) -> records.PatientCompartments:
    opened = await session.state(records.PATIENTS, patient)
    if opened is None:
        raise Refused("records.unknown_compartment", f"patient {patient.hex()} has no compartments yet")
    return opened


async def _compartments(session: Session, patient: bytes) -> dict[bytes, records.Compartment]:
    named = (await _opened(session, patient)).compartments
    found = await session.states(records.COMPARTMENTS, named)
    return {identifier: known for identifier, known in zip(named, found, strict=True) if known is not None}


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
    _, places = await _places(session, patient, [payload], class_map, unsorted=class_map is None)
    return places[classes]


async def _places(
    session: Session,
    patient: bytes,
    payloads: Sequence[Payload],
    class_map: ClassMap | None,
    *,
    unsorted: bool = False,
    map_is_verified: bool = False,
) -> tuple[bytes, dict[tuple[int, ...], Place]]:
    """Return the general compartment, and the encryption target for each combination of the payloads' categories."""
    compartments = {} if class_map is not None and map_is_verified else await _compartments(session, patient)
    if class_map is not None:
        if class_map.patient != patient:
            raise Refused("records.class_map_wrong", class_map.patient.hex())
        if not map_is_verified:
            verify_class_map(class_map, session.chain_id, compartments)
        general = class_map.compartment(GENERAL)
    elif not (general := next((one for one, known in compartments.items() if known.general), b"")):
        raise Refused("records.unknown_compartment", f"patient {patient.hex()} has no general compartment")
    places: dict[tuple[int, ...], Place] = {}
    for classes in dict.fromkeys(payload.classes for payload in payloads):
        # A sensitive record is never also general.
        if not (codes := sorted({code for code in classes if code != GENERAL})):
            chosen = [general]
        elif class_map is not None:
            chosen = [class_map.compartment(code) for code in codes]
        elif unsorted:
            chosen = sorted(one for one, known in compartments.items() if not known.general)
        else:
            raise Refused("records.class_map_missing", patient.hex())
        number, epoch = await current_epoch(session, chosen[0])
        known = await session.states(identities.IDENTITIES, epoch.custodians)
        keys = [
            (one or await session.identity_of(custodian)).encryption_key
            for custodian, one in zip(epoch.custodians, known, strict=True)
        ]
        places[classes] = Place(chosen[0], tuple(sorted(chosen[1:])), number, epoch.point, tuple(keys))
    return general, places


def _grouped(payloads: Sequence[Payload]) -> list[list[Payload]]:
    groups: list[list[Payload]] = []
    room = 0
    for payload in payloads:
        if not groups or len(groups[-1]) == ENVELOPES_PER_CALL_MAX or len(payload.raw) > room:
            groups.append([])
            room = ENVELOPE_CALL_BYTES
        groups[-1].append(payload)
        room -= len(payload.raw)
    return groups


async def _stored(
    session: Session,
    payloads: Sequence[Payload],
    places: Mapping[tuple[int, ...], Place],
    others: Vaults,
    progress: Callable[[int], None],
) -> list[tuple[bytes, SealedRecord]]:
    """Encrypt and store the payloads. Return each record's id and digests, without the envelope, to bound memory.

    Later groups are encrypted while one is stored. Envelopes for `others` are batched across groups, because each
    call costs every vault an fsync.
    """
    own = session.wallet.encryption_public
    author = await author_of(session)
    sealed: list[tuple[bytes, SealedRecord]] = []
    shared: list[bytes] = []
    sealing = _sealed_groups(lambda group: _seal_group(session, author, group, places), payloads)
    async with aclosing(sealing):
        async for group, part in sealing:
            await session.rpc.put_envelopes([record.envelope for _, record in part])
            shared += [
                record.envelope
                for (_, record), payload in zip(part, group, strict=True)
                if places[payload.classes].custodians != (own,)
            ]
            if len(shared) >= ENVELOPES_PER_CALL_MAX or sum(map(len, shared)) >= ENVELOPE_CALL_BYTES:
                await others.put(shared)
                shared = []
            sealed.extend((identifier, record._replace(envelope=b"")) for identifier, record in part)
            progress(len(sealed))
    if shared:
        await others.put(shared)
    return sealed


async def _sealed_groups(
    seal_group: Callable[[list[Payload]], list[tuple[bytes, SealedRecord]]], payloads: Sequence[Payload]
) -> AsyncGenerator[tuple[list[Payload], list[tuple[bytes, SealedRecord]]], None]:
    """Yield groups of payloads with their encrypted records."""
    if 0 < len(payloads) <= SHARED_PAYLOADS_MAX and sum(len(one.raw) for one in payloads) <= SHARED_BYTES_MAX:
        thread = _sealers.setdefault(
            asyncio.get_running_loop(), SharedThread(IMPORTS_TOGETHER_MAX, "rpc.busy")
        )
        for group in _grouped(payloads):
            yield group, await thread.run(partial(seal_group, group))
        return
    async with aclosing(in_threads(seal_group, _grouped(payloads))) as sealing:
        async for one in sealing:
            yield one


def _transactions(operations: list[Operation], *, heavy: bool) -> list[list[Operation]]:
    most = UNSORTED_PER_TRANSACTION if heavy else len(operations)
    parts = [operations[start : start + most] for start in range(0, len(operations), most)]
    return [one for part in parts for one in slices(part)]


async def _anchored(
    session: Session, transactions: Sequence[list[Operation]], progress: Callable[[int], None]
) -> list[Committed]:
    """Submit independent transactions with bounded concurrency. All have finished when this returns or raises."""
    free = asyncio.Semaphore(ANCHORING_MAX)
    done = 0

    async def submit(operations: list[Operation]) -> Committed:
        nonlocal done
        async with free:
            committed_ = await session.submit(operations)
        done += len(operations)
        progress(done)
        return committed_

    results = await asyncio.gather(*map(submit, transactions), return_exceptions=True)
    for result in results:
        if isinstance(result, BaseException):
            raise result
    return [result for result in results if not isinstance(result, BaseException)]


def _seal_group(
    session: Session, author: Author, group: Sequence[Payload], places: Mapping[tuple[int, ...], Place]
) -> list[tuple[bytes, SealedRecord]]:
    for point, count in Counter(places[payload.classes].point for payload in group).items():
        expect_multiplications(point, count)
    sealed = []
    for payload in group:
        place = places[payload.classes]
        identifier = payload.record or new_id()
        context = Context(session.chain_id, identifier, place.compartment, place.epoch, author.institution)
        header = part2_notice.labelled(payload.header, payload.classes)
        record = seal(payload.raw, context, place.point, author.keys, place.custodians, header)
        sealed.append((identifier, record))
    return sealed
