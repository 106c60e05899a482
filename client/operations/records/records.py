"""What an institution does: enrol a patient, open the compartments, seal records, anchor them.

The order is what makes it safe. Share and envelopes are durable at the custodian before anything on the chain names
them, so an anchor never points to nothing; a bundle's records become visible with its last anchor, so a crash in the
middle leaves envelopes that nothing names, and nothing half-recorded.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from contextlib import aclosing
from dataclasses import dataclass
from typing import Final, NamedTuple

from consilium.client.crypto.envelope import Context, HeaderFields
from consilium.client.crypto.records import AuthorKeys, SealedRecord, seal
from consilium.client.crypto.sharing import CompartmentKey, make_compartment, seal_parcels
from consilium.client.custody.fanout import Vaults, deposit, hand_over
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
from consilium.contracts.kernel import settings
from consilium.contracts.kernel.classes import (
    CLASSES,
    GENERAL,
)
from consilium.contracts.people import identity as identities
from consilium.contracts.records import records
from consilium.contracts.registry import operation
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.ledger.transaction import (
    OPERATION_BODY_BYTES_MAX,
    Operation,
    Transaction,
    Verified,
    identity_of,
)
from consilium.runtime.prefetch import in_threads

ENVELOPES_PER_CALL_MAX: Final = 64
ENVELOPE_CALL_BYTES: Final = 4 * 1024 * 1024
ANCHORING_MAX: Final = 4
"""So many transactions of an import wait for their blocks at a time."""
SIGNED: Final = ("key", "encryption_key", "proof")
"""What somebody hands over who wants to be enrolled."""
UNSORTED_PER_TRANSACTION: Final = 100
"""Records of all sensitive classes, which weigh more than others."""
_NOBODY: Final[Mapping[bytes, RpcClient]] = {}


@dataclass(frozen=True, slots=True)
class Payload:
    """One record to import: its original bytes, what its author says about it, and its classes (codes, ascending).

    `record` is the new record's id (16 bytes), by which an act that was cut off finds it again; None draws one.
    """

    raw: bytes
    header: HeaderFields
    classes: tuple[int, ...] = (GENERAL,)
    record: bytes | None = None


class Author(NamedTuple):
    """The institution that answers for a record, and the keys that it is sealed with."""

    institution: bytes
    keys: AuthorKeys


class Place(NamedTuple):
    """To what a record is sealed: a compartment, those of its further classes, epoch, point, the custodians' keys."""

    compartment: bytes
    also: tuple[bytes, ...]
    epoch: int
    point: bytes
    custodians: tuple[bytes, ...]


@dataclass(frozen=True, slots=True)
class Imported:
    """What an import did. `records` are the new ids in the order of the payloads, `compartments` what each is sealed
    to; `compartment` is the patient's general one."""

    patient: bytes
    compartment: bytes
    bundle: bytes
    records: tuple[bytes, ...]
    compartments: tuple[bytes, ...]
    transactions: tuple[bytes, ...]
    height: int


def enrolment(session: Session, kind: identities.EnrolledKind, newcomer: Wallet) -> Operation:
    """The operation with which this session's institution enrols the owner of a wallet."""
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
    """Enrol the owner of a wallet; enrolling again what this institution enrolled is no error. Returns the id."""
    return await _enrol(session, kind, newcomer.identity, enrolment(session, kind, newcomer))


async def enrol_signed(
    session: Session, signed: Mapping[str, str], kind: identities.EnrolledKind = identities.PATIENT
) -> bytes:
    """As `enrol`, for a wallet that is elsewhere, such as in a browser. `signed` is what it made for this institution:
    the `key`, the `encryption_key`, and the `proof` that both are its own, in hexadecimal.

    Raises Refused `codec.malformed`, `identity.bad_proof`.
    """
    try:
        key, encryption_key, proof = (bytes.fromhex(signed[name]) for name in SIGNED)
    except (KeyError, TypeError, ValueError):
        raise Refused("codec.malformed", f"an enrolment has {', '.join(SIGNED)}, in hexadecimal") from None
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
    """Open every class of compartment for a patient, with secrets that the patient's wallet makes and keeps.

    The general one is kept by `custodian` alone, at whose node `session` (the patient's) is. The sensitive ones are
    kept by it and by further custodians, one more than the network demands, so that one may be missing: those of
    `others`, who are reached by these clients, or else the next of genesis, who get their shares later
    (`deliver_shares`). `save` makes the wallet durable before anything is published: a secret that was lost after its
    point is on the chain could never be made again. Running it again after a crash goes on where it stopped. Returns
    the wallet with its secrets.
    """
    opened = await session.state(records.PATIENTS, patient.identity)
    begun = None
    if opened is None:
        settled = await session.state(settings.SETTINGS) or settings.DEFAULTS
        least = settled.sensitive_threshold_min
        several = _sensitive_custodians(session, custodian, list(others), least + 1)
        fresh = {new_id(): code for code in CLASSES}
        made = []
        for identifier, code in sorted(fresh.items()):
            held = [custodian] if code == GENERAL else several
            threshold = 1 if code == GENERAL else min(least, len(held))
            secret = make_compartment(threshold, len(held))
            patient = patient.keeping(KeptCompartment(identifier, 0, secret))
            made.append(
                records.NewCompartment(
                    identifier,
                    code == GENERAL,
                    committed(session.chain_id, patient, identifier, code),
                    list(secret.commitments),
                    held,
                )
            )
        await asyncio.to_thread(save, patient)
        body = records.OpenCompartments(patient.identity, made)
        begun = (await session.submit([operation("records.open_compartments", body)], certified=True)).id
    await deliver_shares(session, patient, {custodian: session.rpc, **others}, after=begun)
    return patient


async def deliver_shares(
    session: Session, patient: Wallet, to: Mapping[bytes, RpcClient], *, after: bytes | None = None
) -> tuple[bytes, ...]:
    """Hand the patient's custodians the shares of the current epochs, those of `to`: by the clients of their nodes.

    A share that a custodian has already is taken again without harm. `after` is the transaction that began the epochs,
    where that was just now. Returns who did not answer: the others are enough to open records, and those get theirs
    another time. Raises Refused where they are not, and as the custodians do.
    """
    parcels: dict[bytes, list[bytes]] = {}
    epochs: list[records.Epoch] = []
    keys: dict[bytes, bytes] = {}
    for identifier in (await _opened(session, session.identity)).compartments:
        number, epoch = await current_epoch(session, identifier)
        secret = patient.compartment_secret(identifier, number)
        if secret is None:
            continue
        for one in epoch.custodians:
            if one not in keys:  # most compartments have the same custodians
                keys[one] = (await session.identity_of(one)).encryption_key
        key = CompartmentKey(session.chain_id, identifier, number, secret.commitments)
        sealed = seal_parcels(secret, key, tuple(keys[one] for one in epoch.custodians))
        epochs.append(epoch)
        for custodian, parcel in zip(epoch.custodians, sealed, strict=True):
            if custodian in to:
                parcels.setdefault(custodian, []).append(parcel)

    async def hand(whom: bytes, custodian: RpcClient) -> None:
        await deposit(custodian, parcels[whom], after)

    def is_enough(served: Collection[bytes]) -> bool:
        return all(sum(one in served for one in epoch.custodians) >= epoch.threshold for epoch in epochs)

    return await hand_over({one: to[one] for one in parcels}, hand, is_enough)


async def deliver_begun(
    session: Session, patient: Wallet, begun: Committed, to: Mapping[bytes, RpcClient]
) -> None:
    """As `deliver_shares`, of epochs that `begun` has just begun: a custodian takes shares of what its own node knows
    as certified."""
    await deliver_shares(session, patient, to, after=begun.id)


def _sensitive_custodians(
    session: Session, custodian: bytes, others: Sequence[bytes], wanted: int
) -> list[bytes]:
    """Who keeps sensitive compartments: the custodian, the others, then the next founders that are custodians, up to
    as many as are wanted, or all of the others."""
    founders = []
    for founding in session.genesis.operations:
        if founding.name == "identity.found":
            body = codec.decode(founding.body, identities.FoundInstitution, OPERATION_BODY_BYTES_MAX)
            if identities.CUSTODIAN in body.roles:
                founders.append(identity_of(body.key))
    start = founders.index(custodian) + 1 if custodian in founders else 0
    ring = [*founders[start:], *founders[:start]]
    return list(dict.fromkeys([custodian, *others, *ring]))[: max(wanted, 1 + len(others))]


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
) -> Imported:
    """Seal payloads to the compartments of their classes, store the envelopes, anchor them as one bundle.

    A practitioner records for the employer. `class_map` is the patient's; without one, payloads of the general class
    alone can be sealed, and with `unsorted` the others too, as `deliver` says. The envelopes go to the session's node;
    those that others keep too, or alone, to `vaults`, their nodes. Without these the nodes fetch from the author's what
    is theirs. `bundle` is the new bundle's id, by which it can be asked for on the chain where the answer was lost;
    None makes one. `keep_last` is awaited with the transaction that makes the bundle whole before that leaves: until
    then nothing can. Raises Refused where the patient has no compartment, a map is missing or wrong, or the ledger
    refuses. `progress(done, total)` counts payloads twice: once sealed and stored, once anchored."""
    if not 1 <= len(payloads) <= records.BUNDLE_RECORDS_MAX:
        raise Refused(
            "records.bundle_too_large",
            f"{len(payloads)} records; a bundle has 1 to {records.BUNDLE_RECORDS_MAX}",
        )
    places = await _places(session, patient, payloads, class_map, unsorted=unsorted)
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
    ]
    *most, last = _transactions(operations, heavy=unsorted)
    committed_ = await _anchored(session, most, lambda done: progress(len(payloads) + done, total))
    committed_.append(await session.submit(last, keep=keep_last))
    progress(total, total)
    general, _, _ = await general_compartment(session, patient)
    return Imported(
        patient=patient,
        compartment=general,
        bundle=bundle,
        records=tuple(identifier for identifier, _ in sealed),
        compartments=tuple(places[payload.classes].compartment for payload in payloads),
        transactions=tuple(one.id for one in committed_),
        height=committed_[-1].height,
    )


async def deliver(
    session: Session, patient: bytes, payloads: Sequence[Payload], *, vaults: Sequence[RpcClient] = ()
) -> Imported:
    """Record for a patient of whom nothing is known but the id, as a laboratory does.

    What is general is sealed to the general class, and whoever treats the patient can read it. What is sensitive is
    sealed under all sensitive classes at once, since the author cannot know which compartment has which: the patient
    reads it, and others with a permit for each, until `moving.move` gives it its own classes. Raises Refused as
    `import_records`.
    """
    return await import_records(session, patient, payloads, vaults=vaults, unsorted=True)


async def author_of(session: Session) -> Author:
    """For whom this session records, and with which keys: a practitioner for the employer, with the own key."""
    known = await session.identity_of(session.identity)
    if known.kind != identities.PRACTITIONER or known.sponsor is None:
        return Author(session.identity, session.wallet.author_keys)
    employer = await session.identity_of(known.sponsor)
    if employer.author_point is None:
        raise Refused("identity.not_an_institution", known.sponsor.hex())
    return Author(known.sponsor, AuthorKeys(session.wallet.signing, employer.author_point))


async def class_map_from(session: Session, patient: Wallet) -> ClassMap:
    """The class map of a patient whose wallet is at hand. Raises Refused `records.unknown_compartment`."""
    return class_map_of(session.chain_id, patient, await _compartments(session, patient.identity))


async def general_compartment(session: Session, patient: bytes) -> tuple[bytes, int, records.Epoch]:
    """The patient's compartment of the general class: its id, current epoch number and epoch."""
    for identifier, compartment in (await _compartments(session, patient)).items():
        if compartment.general:
            return identifier, *(await current_epoch(session, identifier))
    raise Refused("records.unknown_compartment", f"patient {patient.hex()} has no general compartment")


async def current_epoch(session: Session, compartment: bytes) -> tuple[int, records.Epoch]:
    """The epoch of a compartment that records are sealed to now, and its number."""
    known = await session.state(records.COMPARTMENTS, compartment)
    number = known.epoch if known is not None else 0
    epoch = await session.state(records.EPOCHS, compartment, records.epoch_bytes(number))
    if epoch is None:
        raise Refused("records.unknown_compartment", compartment.hex())
    return number, epoch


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
    """Where a record of these classes is sealed to. Without the patient's class map what is sensitive is sealed under
    all sensitive classes, as `deliver` says. Raises Refused `records.*`."""
    payload = Payload(b"", HeaderFields("Binary", "", "application/octet-stream"), classes)
    places = await _places(session, patient, [payload], class_map, unsorted=class_map is None)
    return places[classes]


async def _places(
    session: Session,
    patient: bytes,
    payloads: Sequence[Payload],
    class_map: ClassMap | None,
    *,
    unsorted: bool = False,
) -> dict[tuple[int, ...], Place]:
    """Where the payloads of each combination of classes are sealed to."""
    compartments = await _compartments(session, patient)
    if class_map is not None:
        if class_map.patient != patient:
            raise Refused("records.class_map_wrong", class_map.patient.hex())
        verify_class_map(class_map, session.chain_id, compartments)
    places: dict[tuple[int, ...], Place] = {}
    for classes in dict.fromkeys(payload.classes for payload in payloads):
        if not [code for code in classes if code != GENERAL]:
            identifier, number, epoch = await general_compartment(session, patient)
            further: tuple[bytes, ...] = ()
        elif class_map is None and unsorted:
            identifier, *rest = sorted(one for one, known in compartments.items() if not known.general)
            number, epoch = await current_epoch(session, identifier)
            further = tuple(rest)
        elif class_map is None:
            raise Refused("records.class_map_missing", patient.hex())
        else:
            # what is sensitive is never general as well
            codes = sorted({code for code in classes if code != GENERAL})
            identifier, *rest = [class_map.compartment(code) for code in codes]
            number, epoch = await current_epoch(session, identifier)
            further = tuple(sorted(rest))
        custodians = tuple([(await session.identity_of(one)).encryption_key for one in epoch.custodians])
        places[classes] = Place(identifier, further, number, epoch.point, custodians)
    return places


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
    """Seal and store: each record's id, with what is left to say of it, which is short whatever the bundle's size.

    While a group is stored, the next ones are sealed. What `others` keep too is a few records of each group, and every
    call is a synced write at each of them: so it is gathered until it fills a call.
    """
    own = session.wallet.encryption_public
    author = await author_of(session)
    sealed: list[tuple[bytes, SealedRecord]] = []
    shared: list[bytes] = []
    sealing = in_threads(lambda group: _seal_group(session, author, group, places), _grouped(payloads))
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


def _transactions(operations: list[Operation], *, heavy: bool) -> list[list[Operation]]:
    most = UNSORTED_PER_TRANSACTION if heavy else len(operations)
    parts = [operations[start : start + most] for start in range(0, len(operations), most)]
    return [one for part in parts for one in slices(part)]


async def _anchored(
    session: Session, transactions: Sequence[list[Operation]], progress: Callable[[int], None]
) -> list[Committed]:
    """Submit transactions whose order does not matter, some at a time. All are decided when this returns or raises."""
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
    sealed = []
    for payload in group:
        place = places[payload.classes]
        identifier = payload.record or new_id()
        context = Context(session.chain_id, identifier, place.compartment, place.epoch, author.institution)
        header = part2_notice.labelled(payload.header, payload.classes)
        record = seal(payload.raw, context, place.point, author.keys, place.custodians, header)
        sealed.append((identifier, record))
    return sealed
