"""The calls with which the device of a patient who has claimed one account asks for her linked accounts.

The device lists them at the claimed account's institution, and tells it the key that it has made for each. It fetches
the second institution's identity check, and sends that with a claim to each holder. No representative may call.
"""

from __future__ import annotations

from typing import Annotated, Final

import msgspec
from msgspec.structs import replace

from consilium.appkit import PatientCall, PatientRequest, people
from consilium.applications.recovery.database import linked_claims as store
from consilium.applications.recovery.database.linked_claims import DeviceKey, IdentityCheck, LinkedClaim
from consilium.applications.recovery.errors import BAD_PIECE, HAS_OWN_KEY, NOT_LINKED, OTHER_CLAIM
from consilium.contracts.api import compartments_of, identity, representation
from consilium.database import DatabaseTransaction
from consilium.ledger.api import Refused, StateReader

CLAIM_BYTES_MAX: Final = 192 * 1024
REPLACED_KEYS_MAX: Final = 16
"""After so many claims with other keys have ended, the patient must enrol at this hospital's reception."""


class AccountName(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A linked account."""

    account: Annotated[str, msgspec.Meta(pattern=r"\A[0-9a-f]{32}\Z")]


class WantedKey(AccountName, frozen=True, forbid_unknown_fields=True):
    """A linked account, and the public signing key that the device has made for it."""

    key: Annotated[str, msgspec.Meta(pattern=r"\A[0-9a-f]{64}\Z")]


class ClaimPiece(WantedKey, frozen=True, forbid_unknown_fields=True):
    """The position of the call's data in an encrypted claim of `size` bytes. A relay cannot carry a whole claim."""

    offset: Annotated[int, msgspec.Meta(ge=0, lt=CLAIM_BYTES_MAX)]
    size: Annotated[int, msgspec.Meta(gt=0, le=CLAIM_BYTES_MAX)]
    check: IdentityCheck | None = None


class LinkedAccount(msgspec.Struct, frozen=True):
    """Another of the patient's accounts, with what a device needs to claim it."""

    account: str
    institution: str
    is_claimable: bool
    generation: int
    compartments: list[str]


class ClaimStatus(msgspec.Struct, frozen=True):
    """The progress of the caller's claim. `needs_identity_check` means that she must show the holder a document."""

    stage: store.Stage
    key: str
    ready_ms: int | None
    reason: str
    needs_identity_check: bool


def list_accounts(transaction: DatabaseTransaction, request: PatientRequest) -> list[LinkedAccount]:
    """Return the patient's other accounts that this institution knows of."""
    state, linked_accounts = _state_of(request), []
    own_account = representation.account_of(state, request.patient)
    own_holder = own_account.manager or identity.require(state, request.patient).sponsor
    for account_id in people.person_in(transaction, request.patient, state).accounts:
        account, entry = (
            representation.account_of(state, account_id),
            identity.IDENTITIES.get(state, account_id),
        )
        holder = account.manager or (entry.sponsor if entry else None)
        if account_id != request.patient and holder is not None:
            # The claimed account's institution is the second party, so it cannot also be the holder.
            is_claimable = own_account.manager is None and account.manager not in (None, own_holder)
            compartments = [compartment.hex() for compartment in compartments_of(state, account_id)]
            linked_accounts.append(
                LinkedAccount(account_id.hex(), holder.hex(), is_claimable, account.generation, compartments)
            )
    return linked_accounts


def fetch_check(transaction: DatabaseTransaction, request: PatientRequest) -> IdentityCheck | None:
    """Return the institution's check of the patient, if it concerns one of her current keys."""
    keys = identity.require(_state_of(request), request.patient).keys
    check = store.check_of(transaction, request.patient)
    return check if check is not None and bytes.fromhex(check.key) in keys else None


def announce_key(transaction: DatabaseTransaction, request: PatientRequest) -> None:
    """Store the device's key for a linked account, which this institution approves when the holder proposes it."""
    store.put_device_key(transaction, _device_key(transaction, request))


def upload_claim(transaction: DatabaseTransaction, request: PatientRequest) -> ClaimStatus:
    """Store a piece of a claim. The first piece begins a new claim, unless one with the same key is open."""
    piece: ClaimPiece = request.value
    device = _device_key(transaction, request)
    claim = store.claim_of(transaction, device.account)
    if claim is not None and claim.stage in ("received", *store.STAFF_STAGES):
        if claim.device.source != device.source or (claim.stage == "proposed" and claim.device != device):
            raise OTHER_CLAIM()
        if claim.device == device:
            return _status_of(claim)
    if piece.offset == 0:
        was_stopped = claim is not None and claim.was_stopped
        replaced_keys = () if claim is None else claim.replaced_keys
        if claim is not None and claim.stage in ("expired", "stopped"):
            replaced_keys = (*dict.fromkeys((*replaced_keys, claim.device.key)),)
        if len(replaced_keys) > REPLACED_KEYS_MAX:
            raise OTHER_CLAIM()
        claim = LinkedClaim(
            device, "uploading", request.time_ms, was_stopped=was_stopped, replaced_keys=replaced_keys
        )
    end = piece.offset + len(request.data)
    if claim is None or (claim.device, claim.stage) != (device, "uploading"):
        raise BAD_PIECE("the claim's first piece is missing")
    if piece.offset > len(claim.sealed) or end > piece.size:
        raise BAD_PIECE(f"{len(claim.sealed)} of {piece.size} bytes have arrived")
    claim = replace(claim, sealed=claim.sealed[: piece.offset] + request.data + claim.sealed[end:])
    if is_complete := len(claim.sealed) == piece.size:
        claim = replace(claim, stage="received", check=piece.check)
    store.put_claim(transaction, claim, request.time_ms if is_complete else None)
    return _status_of(claim)


def claim_status(transaction: DatabaseTransaction, request: PatientRequest) -> ClaimStatus | None:
    """Return the progress of the caller's claim of a linked account, or None if she has made none."""
    claim = _own_claim(transaction, request)
    return None if claim is None else _status_of(claim)


def withdraw_claim(transaction: DatabaseTransaction, request: PatientRequest) -> None:
    """Stop the caller's claim of a linked account, if she has made one."""
    if (claim := _own_claim(transaction, request)) is not None and claim.stage != "stopped":
        store.put_claim(transaction, claim.ended("stopped", "objection"), request.time_ms)


def _state_of(request: PatientRequest) -> StateReader:
    """Return the ledger's state. Raises Refused `representation.not_the_patient` if a representative calls."""
    if request.signer != request.patient or request.state is None:
        raise Refused("representation.not_the_patient", request.patient.hex())
    return request.state


def _device_key(transaction: DatabaseTransaction, request: PatientRequest) -> DeviceKey:
    wanted: WantedKey = request.value
    linked = next(
        (entry for entry in list_accounts(transaction, request) if entry.account == wanted.account), None
    )
    if linked is None:
        raise NOT_LINKED(wanted.account)
    if not linked.is_claimable:
        raise HAS_OWN_KEY(wanted.account)
    source_keys = tuple(identity.require(_state_of(request), request.patient).keys)
    return DeviceKey(bytes.fromhex(wanted.account), bytes.fromhex(wanted.key), request.patient, source_keys)


def _own_claim(transaction: DatabaseTransaction, request: PatientRequest) -> LinkedClaim | None:
    _state_of(request)
    claim = store.claim_of(transaction, bytes.fromhex(request.value.account))
    return claim if claim is not None and claim.device.source == request.patient else None


def _status_of(claim: LinkedClaim) -> ClaimStatus:
    needs_identity_check = claim.stage == "review" and claim.check is None
    return ClaimStatus(
        claim.stage, claim.device.key.hex(), claim.ready_ms, claim.reason, needs_identity_check
    )


CALLS: Final = {
    "linked_accounts": PatientCall(list_accounts),
    "identity_check": PatientCall(fetch_check),
    "announce_key": PatientCall(announce_key, WantedKey, is_write=True),
    "upload_claim": PatientCall(upload_claim, ClaimPiece, is_write=True),
    "claim_status": PatientCall(claim_status, AccountName),
    "withdraw_claim": PatientCall(withdraw_claim, AccountName, is_write=True),
}
