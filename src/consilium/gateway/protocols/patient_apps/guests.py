"""Verify a patient's approval of a SMART application, and sign that application's reads as a guest (the recipient of a
share link from the patient).

The portal creates an ordinary share link and hands it to the gateway. A link does not prove who sent it, because its
recipient could forward it. The patient therefore also signs the approval.
"""

from __future__ import annotations

from collections.abc import Mapping
from functools import partial
from typing import Annotated, Final, NamedTuple

import msgspec

from consilium.client.certified_state import CertifiedState
from consilium.client.crypto import boxes
from consilium.client.operations.charts.guests import open_link
from consilium.client.session import Session
from consilium.client.wallet import Wallet
from consilium.contracts.access import consent
from consilium.contracts.people import identity
from consilium.contracts.records import tombstones
from consilium.gateway.protocols.smart import scopes
from consilium.gateway.protocols.smart.store import Grant, Store
from consilium.ledger import codec
from consilium.ledger.crypto import Digest, Tag, verify
from consilium.ledger.errors import Refused
from consilium.ledger.state import StateReader
from consilium.runtime.transient_errors import is_node_error

PASSCODE: Final = "SMART app"
"""The passcode of every application's link. It is not secret: the portal uses it to distinguish applications from
people.
"""

_TAG: Final = Tag("consilium/app-approval/1")
_ROOT_BYTES: Final = 32


class Approval(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A patient's approval of an authorisation request.

    Attributes:
        endpoint: The FHIR base URL for which the approval is meant.
        link: The token of the share link that the patient created for the application.
        scope: The chosen scopes, separated by spaces.
        key: The patient's public signing key, in hexadecimal.
        signature: That key's signature of `approval_digest`, in hexadecimal.
    """

    endpoint: Annotated[str, msgspec.Meta(max_length=2_048)]
    link: Annotated[str, msgspec.Meta(max_length=64)]
    scope: Annotated[str, msgspec.Meta(max_length=scopes.SCOPE_CHARS_MAX)]
    key: Annotated[str, msgspec.Meta(pattern=r"^[0-9a-f]{64}\Z")]
    signature: Annotated[str, msgspec.Meta(pattern=r"^[0-9a-f]{128}\Z")]


class GuestSession(Session):
    """A guest's session. `categories` has the sensitivity category of each shared compartment, if it is known."""

    categories: Mapping[bytes, int]


class Guest(NamedTuple):
    """The guest identity that an application reads as. `sealed_root` is its wallet's root, followed by the shared
    compartments' categories, encrypted to the institution. Earlier releases stored only the root.
    """

    identity: bytes
    patient: bytes
    sealed_root: bytes
    until_ms: int


def approval_digest(*, chain_id: bytes, endpoint: str, request: str, link: str, scope: str) -> Digest:
    """Return the digest that a patient signs to approve an authorisation request."""
    return _TAG.digest(codec.encode((chain_id, endpoint, request, link, scope)))


async def approved_guest(institution_session: Session, request_id: str, approval: Approval) -> Guest:
    """Verify that the approval is signed by the patient who created its link, and return the link's guest.

    Raises:
        Refused: `gateway.bad_request`, or a transient error if the node is unavailable.
    """
    public_key = bytes.fromhex(approval.key)
    digest = approval_digest(
        chain_id=institution_session.chain_id,
        endpoint=approval.endpoint,
        request=request_id,
        link=approval.link,
        scope=approval.scope,
    )
    if not verify(public_key, digest, bytes.fromhex(approval.signature)):
        raise Refused("gateway.bad_request", "the approval's signature is not valid")
    try:
        opened_link = await open_link(institution_session, approval.link, PASSCODE)
    except Refused as refusal:
        if is_node_error(refusal):
            raise
        raise Refused("gateway.bad_request", f"the link cannot be opened: {refusal.code}") from None
    wallet, patient = opened_link.wallet, opened_link.shared.patient

    def is_valid(state: StateReader) -> bool:
        # The link's creator chose its content, so only the ledger can say whose guest this is.
        guest_identity = identity.IDENTITIES.get(state, wallet.identity)
        return (
            guest_identity is not None
            and (guest_identity.kind, guest_identity.sponsor) == (identity.GUEST, patient)
            and identity.key_standing(state, patient, public_key, institution_session.clock_ms) is None
            and not _has_ended(wallet, patient, institution_session.clock_ms, state)
        )

    if not await CertifiedState(institution_session.rpc).judge(is_valid):
        raise Refused("gateway.bad_request", "the link is not an active link of the patient who signed")
    categories = {shared.compartment: shared.class_code for shared in opened_link.shared.compartments}
    sealed_root = boxes.seal_to(
        institution_session.wallet.encryption_public, wallet.root + msgspec.msgpack.encode(categories)
    )
    return Guest(wallet.identity, patient, sealed_root, opened_link.not_after_ms)


async def guest_session(institution_session: Session, store: Store, grant: Grant) -> Session | None:
    """Return a ledger session that signs as the guest (share-link identity) of a patient application's OAuth grant.

    If the guest's access has ended on the ledger, revoke the grant and return None.

    Raises:
        Refused: `gateway.unreachable` if the ledger's state cannot be read.
    """
    plaintext = boxes.open_sealed(institution_session.wallet.encryption, grant.guest_key)
    wallet, encoded_categories = (
        Wallet.of_root(plaintext[:_ROOT_BYTES], "app", "guest"),
        plaintext[_ROOT_BYTES:],
    )
    try:
        check_ended = partial(_has_ended, wallet, grant.patient or b"", institution_session.clock_ms)
        has_ended = await CertifiedState(institution_session.rpc).judge(check_ended)
    except Refused as refusal:
        if not is_node_error(refusal):
            raise
        has_ended = None
    if has_ended is None:
        raise Refused("gateway.unreachable", "the patient's consent cannot be checked at present")
    if has_ended:
        await store.database.run(store.end, grant)
        return None
    session = GuestSession(
        institution_session.rpc,
        institution_session.genesis,
        wallet,
        clock_ms=lambda: institution_session.clock_ms,
    )
    session.categories = (
        msgspec.msgpack.decode(encoded_categories, type=dict[bytes, int]) if encoded_categories else {}
    )
    return session


def _has_ended(guest_wallet: Wallet, patient: bytes, time_ms: int, state: StateReader) -> bool | None:
    """Return whether a share-link recipient's access has ended, or None if the node lags so far that it does not have
    the recipient's key yet.
    """
    ledger_key = identity.KEYS.get(state, guest_wallet.signing.public)
    if ledger_key is None:
        return None
    if ledger_key.revoked_ms is not None or time_ms >= (ledger_key.not_after or 0):
        return True
    return tombstones.patient_erased(state, patient) or not any(
        consent.stands(state, guest_consent)
        and consent.opens(state, guest_consent)
        and any(provision.effect == consent.PERMIT for provision in guest_consent.provisions)
        for _, guest_consent in consent.consents_between(state, patient, guest_wallet.identity)
    )
