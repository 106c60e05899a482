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

Standing = Literal["active", "ended", "over", "suspended"]
"""A link's status. `over` means expired.

`ended` means that the patient cancelled it early, revoked its consent, erased everything or claimed the account.
`suspended` means that the link waits for confirmation after a loss of keys (`lost_keys`).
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
    shared_classes = await _compartments(session, patient, classes)
    owner_part = Own(
        share_link.new_secret(), share_link.new_passcode() if passcode is None else passcode, label
    )
    wallet = Wallet.create("", "guest")
    guest_part = Shared(
        wallet.root,
        patient,
        shared_classes,
        label,
        session.wallet.label[: share_link.TEXT_CHARS_MAX] if name is None else name,
    )
    sender = await session.identity_of(session.identity)
    private_data = share_link.seal(owner_part, guest_part, sender.encryption_key)
    link_key = share_link.link_key_of(owner_part.secret).public
    digest = guests.guest_digest(
        chain_id=session.chain_id,
        patient=session.identity,
        key=wallet.signing.public,
        encryption_key=wallet.encryption_public,
        not_after=not_after_ms,
    )
    invitation = guests.Invite(
        key=wallet.signing.public,
        encryption_key=wallet.encryption_public,
        proof=wallet.signing.sign(digest),
        not_after=not_after_ms,
        door=link_key,
        sealed=letter_digest(private_data),
    )
    permit = consent.Provision(
        depth=0,
        effect=consent.PERMIT,
        actors=[wallet.identity],
        purposes=[PURPOSE],
        compartments=sorted(shared_class.compartment for shared_class in shared_classes),
        not_before=0,
        not_after=not_after_ms,
        conditional=False,
    )
    grant = consent.GrantConsent(new_id(), patient, [permit])
    operations = [operation("guest.invite", invitation), operation("consent.grant", grant)]
    # nodes store only data that certified state references
    committed = await session.submit(operations, certified=True)
    try:
        await leave(session, clients, guests.LETTER, guests.share_link_id(link_key), private_data)
    except Refused:
        await dismiss(session, wallet.identity)  # the link is useless without its data
        raise
    return Invited(wallet.identity, share_link.token_of(owner_part.secret), owner_part.passcode, committed)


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
    for consent_id in grants.consents if grants is not None else []:
        operations.append(operation("consent.revoke", consent.RevokeConsent(consent_id)))
    return await session.submit(operations)


async def links(session: Session, clients: Sequence[RpcClient] = ()) -> list[Link]:
    """Return the patient's share links, including expired ones, oldest first.

    Args:
        clients: Additional nodes to ask for the link's private data.

    Returns:
        Each link's guest, status, end time and number of allowed reads.
    """
    invitations = [
        (
            codec.decode(logged_event.event.data, guests.GuestChanged, EVENT_BYTES_MAX),
            logged_event.event.time_ms,
        )
        async for logged_event in events_of(session.rpc, (guests.INVITED.name,), session.identity)
    ]
    if not invitations:
        return []
    now_ms, consent_lines = await session.tip_ms(), await consents_of(session.rpc, session.identity)
    # A guardian's link opens another patient's records.
    invited_ids = {invitation.guest for invitation, _ in invitations}
    patient_by_guest = {
        consent_line.grantee: consent_line.patient
        for consent_line in consent_lines
        if consent_line.grantee in invited_ids
    }
    patient_ids = sorted({session.identity, *patient_by_guest.values()})
    allowed_accesses = [
        access_line
        for patient in patient_ids
        for access_line in await accesses_of(session.rpc, patient)
        if access_line.allow
    ]
    closed_ms_by_patient = {patient: await _closed_ms(session, patient) for patient in patient_ids}

    async def link_of(invitation_event: tuple[guests.GuestChanged, int]) -> Link:
        invitation, created_ms = invitation_event
        guest_entry = await session.state(guests.GUESTS, invitation.door)
        patient = patient_by_guest.get(invitation.guest, session.identity)
        is_suspended = any(
            consent_line.grantee == invitation.guest and consent_line.standing(now_ms) == "suspended"
            for consent_line in consent_lines
        )
        consent_end_ms = (
            codec.UINT_MAX
            if is_suspended
            else await _consent_end_ms(session, patient, invitation.guest, consent_lines, now_ms)
        )
        end_ms = min(
            invitation.not_after if guest_entry is None else guest_entry.not_after,
            closed_ms_by_patient[patient],
            consent_end_ms,
        )
        status: Standing = (
            "ended"
            if end_ms < invitation.not_after
            else ("suspended" if is_suspended else "active")
            if now_ms < invitation.not_after
            else "over"
        )
        access_times_ms = [line.time_ms for line in allowed_accesses if line.reader == invitation.guest]
        is_data_retained = guest_entry is not None and now_ms < end_ms + guests.LABELS_MS
        owner_part = (
            await _fetch_owner_part(session, clients, invitation.door, guest_entry.sealed)
            if guest_entry is not None and is_data_retained
            else None
        )
        return Link(
            invitation.guest,
            status,
            end_ms,
            owner_part,
            len(access_times_ms),
            max(access_times_ms, default=None),
            created_ms,
        )

    return await in_parts(invitations, link_of)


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
    link_key, passcode_proof = share_link.link_key_of(secret), share_link.answer_of(secret, passcode)
    link_id = guests.share_link_id(link_key.public)
    guest_entry = await session.state(guests.GUESTS, link_id)
    if guest_entry is None:
        raise Refused(
            "guest.unknown",
            "the link belongs to another network, or the patient's invitation is not on this ledger",
        )
    if min(guest_entry.not_after, await _closed_ms(session, guest_entry.patient)) <= await session.tip_ms():
        raise Refused("guest.over")
    try:
        private_data = await fetch(
            session,
            clients,
            guests.LETTER,
            link_id,
            link_key,
            digest=guest_entry.sealed,
            answer=passcode_proof,
        )
    except Refused as refusal:
        if refusal.code == "letters.not_yours":  # nodes use their newest block, which is not yet certified
            raise Refused("guest.over") from refusal
        raise
    guest_part = share_link.open_shared(private_data, secret, passcode_proof)
    return Opened(
        Wallet.of_root(guest_part.root, guest_part.label, "guest"), guest_part, guest_entry.not_after
    )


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
    guest_session = Session(session.rpc, session.genesis, opened.wallet, clock_ms=lambda: session.clock_ms)
    compartments = {shared_class.compartment for shared_class in opened.shared.compartments}
    slice_stream = charts.read_patient(
        guest_session, custodian, PURPOSE, opened.shared.patient, places=compartments, with_files=with_files
    )
    async for slice_ in slice_stream:
        yield slice_


async def _compartments(session: Session, patient: bytes, classes: Sequence[int]) -> tuple[SharedClass, ...]:
    if list(classes) == [GENERAL]:  # the chain identifies the general compartment
        general_id, _, _ = await general_compartment(session, patient)
        return (SharedClass(general_id, GENERAL),)
    if patient != session.identity:
        raise Refused("consent.beyond_bounds", "a guardian's link can share only the general category")
    class_map = await class_map_from(session, session.wallet)
    return tuple(SharedClass(class_map.compartment(code), code) for code in sorted({*classes}))


async def _closed_ms(session: Session, patient: bytes) -> int:
    """Return when a full erasure or a death ends all of the patient's links, or UINT_MAX if there is neither."""
    erasure = await session.state(tombstones.ERASED_PATIENTS, patient)
    status = await session.state(vital_status.STATUSES, patient) or vital_status.LIVING
    erased_ms = codec.UINT_MAX if erasure is None else erasure.stones[0].until_ms
    return min(erased_ms, status.effective_ms or codec.UINT_MAX)


async def _consent_end_ms(
    session: Session, patient: bytes, guest_id: bytes, consent_lines: Sequence[ConsentLine], now_ms: int
) -> int:
    """Return when the guest's last permitting consent ended, or UINT_MAX while one is in force."""

    def has_permit(state: StateReader) -> bool:
        return any(
            provision.effect == consent.PERMIT and provision.not_after > 0
            for _, guest_consent in relatives.guest_consents(state, guest_id, patient, now_ms)
            for provision in guest_consent.provisions
        )

    if await CertifiedState(session.rpc).judge(has_permit):
        return codec.UINT_MAX
    revocation_times_ms = [
        consent_line.revoked_ms
        for consent_line in consent_lines
        if consent_line.grantee == guest_id and consent_line.revoked_ms is not None
    ]
    return max(revocation_times_ms, default=now_ms)


async def _fetch_owner_part(
    session: Session, clients: Sequence[RpcClient], link_id: bytes, digest: bytes
) -> Own | None:
    try:
        private_data = await fetch(session, clients, guests.LETTER, link_id, digest=digest)
        return share_link.open_own(private_data, session.wallet.encryption)
    except Refused as refusal:
        if refusal.code.partition(".")[0] not in ("letters", "sealing"):
            raise
        return None  # never stored, already deleted by nodes, or made by an earlier wallet
