"""Share records by link with a guest, who needs no account on the network.

    link = await invite(session, "Dr Miller", not_after_ms=next_week)  # the patient
    print(link.token, link.passcode)  # send these separately
    opened = await open_link(any_session, token, passcode)  # the recipient
    async for part in read(any_session, custodians, opened): ...

The guest reads under their own identity like any reader: the ledger decides each request and adds it to the
patient's access log.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence
from dataclasses import dataclass
from typing import Final, Literal

from consilium.client.certified_state import CertifiedState
from consilium.client.documents import share_link
from consilium.client.documents.share_link import Own, Shared, SharedClass
from consilium.client.operations.charts import charts
from consilium.client.operations.network.history import (
    ConsentLine,
    accesses_of,
    consents_of,
    events_of,
    in_parts,
)
from consilium.client.operations.records.records import class_map_from, general_compartment
from consilium.client.private_data import fetch, leave, letter_digest
from consilium.client.rpc import Committed, RpcClient
from consilium.client.session import Session, new_id
from consilium.client.wallet import Wallet
from consilium.contracts.access import consent, relatives
from consilium.contracts.kernel.classes import GENERAL
from consilium.contracts.people import guests, vital_status
from consilium.contracts.records import tombstones
from consilium.contracts.registry import operation
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.ledger.execution import EVENT_BYTES_MAX
from consilium.ledger.state import StateReader

PURPOSE: Final = "PATRQT"
"""Guests read at the patient's request."""

Standing = Literal["active", "ended", "over"]
"""A link's status. `over` means expired.

`ended` means that the patient cancelled it early, revoked its consent, erased everything or claimed the account.
"""


@dataclass(frozen=True, slots=True)
class Invited:
    """A new share link. Send the `token` and the `passcode` (which may be empty) to the guest by separate channels."""

    guest: bytes
    token: str
    passcode: str
    done: Committed


@dataclass(frozen=True, slots=True)
class Link:
    """One of a patient's share links.

    `own` is None if no node has the link's private data. `opened` counts the guest's allowed requests, `opened_ms`
    is the time of the last one, and `made_ms` is the creation time.
    """

    guest: bytes
    standing: Standing
    not_after_ms: int
    own: Own | None
    opened: int
    opened_ms: int | None
    made_ms: int


@dataclass(frozen=True, slots=True)
class Opened:
    """An opened share link: the guest's wallet, what is shared, and the expiry time."""

    wallet: Wallet
    shared: Shared
    not_after_ms: int


async def invite(
    session: Session,
    label: str,
    *,
    not_after_ms: int,
    classes: Sequence[int] = (GENERAL,),
    name: str | None = None,
    passcode: str | None = None,
    clients: Sequence[RpcClient] = (),
    patient: bytes | None = None,
) -> Invited:
    """Create a share link that lets its holder read the patient's records for at most 90 days.

    Args:
        session: The session of the patient or a guardian.
        label: The intended recipient. The guest sees it; the ledger does not.
        not_after_ms: The expiry time.
        classes: The sensitivity categories to share.
        name: The sharer's name, shown only to the guest. The default is the wallet's label.
        passcode: The passcode. None generates six digits, and an empty string means no passcode.
        clients: Additional nodes that should store the link's private data.
        patient: The patient, if a guardian shares their general records (from protocol version 6).

    Returns:
        The link's token and passcode.

    Raises:
        Refused: `guest.bad_text`, or an error from the ledger or from storing the private data.
    """
    patient = patient or session.identity
    named = await _compartments(session, patient, classes)
    own = Own(share_link.new_secret(), share_link.new_passcode() if passcode is None else passcode, label)
    wallet = Wallet.create("", "guest")
    shared = Shared(
        wallet.root,
        patient,
        named,
        label,
        session.wallet.label[: share_link.TEXT_CHARS_MAX] if name is None else name,
    )
    sender = await session.identity_of(session.identity)
    letter = share_link.seal(own, shared, sender.encryption_key)
    door = share_link.link_key_of(own.secret).public
    digest = guests.guest_digest(
        chain_id=session.chain_id,
        patient=session.identity,
        key=wallet.signing.public,
        encryption_key=wallet.encryption_public,
        not_after=not_after_ms,
    )
    inviting = guests.Invite(
        key=wallet.signing.public,
        encryption_key=wallet.encryption_public,
        proof=wallet.signing.sign(digest),
        not_after=not_after_ms,
        door=door,
        sealed=letter_digest(letter),
    )
    permitting = consent.Provision(
        depth=0,
        effect=consent.PERMIT,
        actors=[wallet.identity],
        purposes=[PURPOSE],
        compartments=sorted(one.compartment for one in named),
        not_before=0,
        not_after=not_after_ms,
        conditional=False,
    )
    granting = consent.GrantConsent(new_id(), patient, [permitting])
    operations = [operation("guest.invite", inviting), operation("consent.grant", granting)]
    # nodes store only data that certified state references
    done = await session.submit(operations, certified=True)
    try:
        await leave(session, clients, guests.LETTER, guests.door_id(door), letter)
    except Refused:
        await dismiss(session, wallet.identity)  # the link is useless without its data
        raise
    return Invited(wallet.identity, share_link.token_of(own.secret), own.passcode, done)


async def dismiss(session: Session, guest: bytes) -> Committed:
    """Cancel a share link and revoke its consents. From that block on, the guest gets no decisions or releases.

    Args:
        guest: The guest's id, as in `links`.

    Returns:
        The committed transaction.

    Raises:
        Refused: `guest.unknown`, `consent.unknown`, `consent.already_revoked`, `consent.not_the_patient`, and as
            `Session.submit`.
    """
    operations = [operation("guest.dismiss", guests.Dismiss(guest))]
    grants = await session.state(consent.GRANTS, session.identity, guest)
    for identifier in grants.consents if grants is not None else []:
        operations.append(operation("consent.revoke", consent.RevokeConsent(identifier)))
    return await session.submit(operations)


async def links(session: Session, clients: Sequence[RpcClient] = ()) -> list[Link]:
    """Return the patient's share links, including expired ones, oldest first.

    Args:
        clients: Additional nodes to ask for the link's private data.

    Returns:
        Each link's guest, status, end time and number of allowed reads.
    """
    invited = [
        (codec.decode(item.event.data, guests.GuestChanged, EVENT_BYTES_MAX), item.event.time_ms)
        async for item in events_of(session.rpc, (guests.INVITED.name,), session.identity)
    ]
    if not invited:
        return []
    now_ms, granted = await session.tip_ms(), await consents_of(session.rpc, session.identity)
    # A guardian's link opens another patient's records.
    invited_ids = {one.guest for one, _ in invited}
    patients = {one.grantee: one.patient for one in granted if one.grantee in invited_ids}
    concerned = sorted({session.identity, *patients.values()})
    read = [one for patient in concerned for one in await accesses_of(session.rpc, patient) if one.allow]
    closed_ms = {patient: await _closed_ms(session, patient) for patient in concerned}

    async def link_of(made: tuple[guests.GuestChanged, int]) -> Link:
        one, made_ms = made
        known = await session.state(guests.GUESTS, one.door)
        patient = patients.get(one.guest, session.identity)
        shut_ms = await _shut_ms(session, patient, one.guest, granted, now_ms)
        end_ms = min(one.not_after if known is None else known.not_after, closed_ms[patient], shut_ms)
        standing: Standing = (
            "ended" if end_ms < one.not_after else "active" if now_ms < one.not_after else "over"
        )
        times = [line.time_ms for line in read if line.reader == one.guest]
        is_kept = known is not None and now_ms < end_ms + guests.LABELS_MS
        own = await _own(session, clients, one.door, known.sealed) if known is not None and is_kept else None
        return Link(one.guest, standing, end_ms, own, len(times), max(times, default=None), made_ms)

    return await in_parts(invited, link_of)


async def open_link(
    session: Session, link: str, passcode: str = "", clients: Sequence[RpcClient] = ()
) -> Opened:
    """Open a share link with its passcode. Any session can be used.

    Args:
        link: The share link.
        passcode: The link's passcode, if it has one.
        clients: Additional nodes to ask for the link's private data.

    Returns:
        The guest's wallet and what is shared, for use with `read`.

    Raises:
        Refused: `guest.bad_link`, `guest.unknown`, `guest.over`, `letters.wrong_answer`, `letters.locked`, and as
            `private_data.fetch`.
    """
    secret = share_link.secret_in(link)
    door, answer = share_link.link_key_of(secret), share_link.answer_of(secret, passcode)
    place = guests.door_id(door.public)
    known = await session.state(guests.GUESTS, place)
    if known is None:
        raise Refused(
            "guest.unknown",
            "the link belongs to another network, or the patient's invitation is not on this ledger",
        )
    if min(known.not_after, await _closed_ms(session, known.patient)) <= await session.tip_ms():
        raise Refused("guest.over")
    try:
        letter = await fetch(session, clients, guests.LETTER, place, door, digest=known.sealed, answer=answer)
    except Refused as refusal:
        if refusal.code == "letters.not_yours":  # nodes use their newest block, which is not yet certified
            raise Refused("guest.over") from refusal
        raise
    shared = share_link.open_shared(letter, secret, answer)
    return Opened(Wallet.of_root(shared.root, shared.label, "guest"), shared, known.not_after)


async def read(
    session: Session, custodian: charts.Custodians, opened: Opened, *, with_files: bool = False
) -> AsyncIterator[charts.Slice]:
    """Read the records that a share link allows, in slices like `charts.read_patient`. Any session can be used.

    Args:
        custodian: The custodians to fetch from.
        opened: The result of `open_link`.
        with_files: Whether to list large records in `Slice.files` instead of loading them.

    Yields:
        One slice for each access decision.

    Raises:
        Refused: as `charts.read_patient`.
    """
    guest = Session(session.rpc, session.genesis, opened.wallet, clock_ms=lambda: session.clock_ms)
    places = {one.compartment for one in opened.shared.compartments}
    parts = charts.read_patient(
        guest, custodian, PURPOSE, opened.shared.patient, places=places, with_files=with_files
    )
    async for part in parts:
        yield part


async def _compartments(session: Session, patient: bytes, classes: Sequence[int]) -> tuple[SharedClass, ...]:
    if list(classes) == [GENERAL]:  # the chain identifies the general compartment
        general, _, _ = await general_compartment(session, patient)
        return (SharedClass(general, GENERAL),)
    if patient != session.identity:
        raise Refused("consent.beyond_bounds", "a guardian's link can share only the general category")
    known = await class_map_from(session, session.wallet)
    return tuple(SharedClass(known.compartment(code), code) for code in sorted({*classes}))


async def _closed_ms(session: Session, patient: bytes) -> int:
    """Return when a full erasure or a death ends all of the patient's links, or UINT_MAX if there is neither."""
    found = await session.state(tombstones.ERASED_PATIENTS, patient)
    status = await session.state(vital_status.STATUSES, patient) or vital_status.LIVING
    erased_ms = codec.UINT_MAX if found is None else found.stones[0].until_ms
    return min(erased_ms, status.effective_ms or codec.UINT_MAX)


async def _shut_ms(
    session: Session, patient: bytes, guest: bytes, granted: Sequence[ConsentLine], now_ms: int
) -> int:
    """Return when the guest's last permitting consent ended, or UINT_MAX while one is in force."""

    def opens(state: StateReader) -> bool:
        return any(
            provision.effect == consent.PERMIT and provision.not_after > 0
            for _, one in relatives.guest_consents(state, guest, patient, now_ms)
            for provision in one.provisions
        )

    if await CertifiedState(session.rpc).judge(opens):
        return codec.UINT_MAX
    revoked = [one.revoked_ms for one in granted if one.grantee == guest and one.revoked_ms is not None]
    return max(revoked, default=now_ms)


async def _own(session: Session, clients: Sequence[RpcClient], place: bytes, digest: bytes) -> Own | None:
    try:
        letter = await fetch(session, clients, guests.LETTER, place, digest=digest)
        return share_link.open_own(letter, session.wallet.encryption)
    except Refused as refusal:
        if refusal.code.partition(".")[0] not in ("letters", "sealing"):
            raise
        return None  # never stored, already deleted by nodes, or made by an earlier wallet
