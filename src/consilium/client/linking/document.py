"""The signed document that states that two accounts belong to the same patient.

It is stored only as an ordinary encrypted record in both accounts' general compartments, so any reader of one chart
learns of the other. It has one half per account, in which the account's key signs the id of the record that holds
the document. The patient's signatures suffice. An institution that manages an account's wallet must also sign, and
if both wallets are managed, two institutions must sign.

The link is valid while both records are visible and neither account has requested its erasure. Withdrawing one half
ends the link, even if a legal hold retains the record.

In a *provider link*, which discovery makes, the institution that holds each account signs its half, so it needs no
patient's wallet. It also ends if the ledger has a record with a half's id `end`. Its format has another name, so that
earlier releases ignore it.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Annotated, Final

import msgspec

from consilium.client.certified_state import CertifiedState
from consilium.client.crypto.envelope import HeaderFields
from consilium.client.format_version import refuse_newer
from consilium.client.rpc.values import Hex16, Hex32, Hex64, decode_json, encode_json
from consilium.client.session import Session
from consilium.client.wallet import Wallet
from consilium.client.wallet.derived_ids import own_id
from consilium.contracts.erasure import erasure_types
from consilium.contracts.people import choices, identity
from consilium.contracts.records import records
from consilium.ledger import codec
from consilium.ledger.crypto import Digest, Tag, verify
from consilium.ledger.errors import Refused
from consilium.ledger.state import StateReader

FORMAT: Final = "consilium-account-link"
PROVIDER_FORMAT: Final = "consilium-provider-link"
VERSION: Final = 1
DOCUMENT_BYTES_MAX: Final = 16 * 1024
REASON_CHARS_MAX: Final = 500
VOUCHERS_MAX: Final = 4
HEADER: Final = HeaderFields("Binary", "", "application/json")
"""The record header that custodians see, which is indistinguishable from any other JSON file."""

_LINK: Final = Tag("consilium/account-link/1")
_HALF: Final = Tag("consilium/account-link-half/1")
_PROVIDER_HALF: Final = Tag("consilium/provider-link-half/1")
_VOUCHER: Final = Tag("consilium/account-link-voucher/1")


class Half(msgspec.Struct, frozen=True):
    """One account's signed half of a link.

    `record` holds the document in that account, and the erasure with id `end` withdraws it. `kept_by` is the
    institution that manages the wallet, or None if the patient does.
    """

    account: Hex16
    record: Hex16
    end: Hex16
    kept_by: Hex16 | None
    key: Hex32
    signature: Hex64


class Voucher(msgspec.Struct, frozen=True):
    """An institution's signed attestation that two accounts belong to the same patient."""

    institution: Hex16
    key: Hex32
    signature: Hex64


class Link(msgspec.Struct, frozen=True):
    """A document that links two accounts (in ascending order). Signers pass it on as a file until it is complete."""

    format: str
    version: int
    chain: Hex32
    accounts: tuple[Hex16, Hex16]
    time_ms: Annotated[int, msgspec.Meta(ge=0, le=codec.UINT_MAX)]
    reason: Annotated[str, msgspec.Meta(max_length=REASON_CHARS_MAX)]
    halves: Annotated[tuple[Half, ...], msgspec.Meta(max_length=2)] = ()
    vouchers: Annotated[tuple[Voucher, ...], msgspec.Meta(max_length=VOUCHERS_MAX)] = ()

    def half(self, account: bytes) -> Half | None:
        """Return the part of the link document that an account has signed, or None if it has not signed."""
        return next((half for half in self.halves if half.account == account), None)

    def record_in(self, account: bytes) -> bytes:
        """Return the id of the record that holds the document in an account.

        Raises Refused `links.other_account` if it has not signed.
        """
        half = self.half(account)
        if half is None:
            raise Refused("links.other_account", account.hex())
        return bytes(half.record)

    def end_in(self, account: bytes) -> bytes | None:
        """Return the id of the erasure with which an account would withdraw its half, or None if it has not signed."""
        half = self.half(account)
        return None if half is None else bytes(half.end)

    def other(self, account: bytes) -> bytes:
        """Return the other linked account. Raises Refused `links.other_account` if `account` is not in the link."""
        if account not in self.accounts:
            raise Refused("links.other_account", account.hex())
        return bytes(self.accounts[0] if account == self.accounts[1] else self.accounts[1])

    @property
    def is_by_providers(self) -> bool:
        """Whether the accounts' holders have signed the halves. Nobody copies denials through such a link."""
        return self.format == PROVIDER_FORMAT

    @property
    def lacks(self) -> str | None:
        """A description of the next missing signature, or None if the link is complete."""
        unsigned_accounts = [account.hex() for account in self.accounts if self.half(account) is None]
        if unsigned_accounts:
            return f"the signature of account {unsigned_accounts[0]}"
        if self.is_by_providers:
            return None if len({half.kept_by for half in self.halves}) == 2 else "a second provider"
        vouching_institutions = {voucher.institution for voucher in self.vouchers}
        wallet_managers = [half.kept_by for half in self.halves if half.kept_by is not None]
        unsigned_managers = [
            manager.hex() for manager in wallet_managers if manager not in vouching_institutions
        ]
        if unsigned_managers:
            return f"the signature of institution {unsigned_managers[0]}"
        if len(wallet_managers) == 2 and len(vouching_institutions) < 2:
            return "the signature of a second institution"
        return None

    def to_json(self) -> bytes:
        """Encode the document as JSON."""
        return encode_json(self)


def create_link(chain_id: bytes, accounts: Sequence[bytes], time_ms: int, reason: str) -> Link:
    """Create an unsigned link document. Raises Refused `links.one_account` or `links.bad_document`."""
    first, second = sorted(accounts)
    if first == second:
        raise Refused("links.one_account", first.hex())
    if len(reason) > REASON_CHARS_MAX:
        raise Refused("links.bad_document", f"a reason has at most {REASON_CHARS_MAX} characters")
    return Link(FORMAT, VERSION, Hex32(chain_id), (Hex16(first), Hex16(second)), time_ms, reason)


def read_link(raw: bytes) -> Link:
    """Parse a link document without verifying signatures.

    Raises Refused `links.bad_document` or `codec.newer_version`.
    """
    try:
        if len(raw) > DOCUMENT_BYTES_MAX:
            raise ValueError(f"the link document has more than {DOCUMENT_BYTES_MAX} bytes")
        refuse_newer(raw, "the link", FORMAT, VERSION)
        link = decode_json(raw, Link)
        if link.format not in (FORMAT, PROVIDER_FORMAT) or link.version != VERSION:
            raise ValueError(f"unsupported format {link.format[:40]!r} version {link.version}")
        signing_accounts = [half.account for half in link.halves]
        if link.accounts[0] >= link.accounts[1] or len({*signing_accounts}) != len(signing_accounts):
            raise ValueError("an account is named twice")
        if not {*signing_accounts} <= {*link.accounts}:
            raise ValueError("the document is signed by an account that it does not link")
    except (msgspec.DecodeError, ValueError, RecursionError) as error:
        raise Refused("links.bad_document", str(error)) from None
    return link


def signed_by_account(link: Link, wallet: Wallet, record_id: bytes, wallet_manager: bytes | None) -> Link:
    """Sign the link document for the wallet's account, and return the updated document. An earlier signature of that
    account is replaced.
    """
    link.other(wallet.identity)
    erasure_id = end_of(wallet, record_id)
    signature = wallet.signing.sign(
        _half_digest(link, wallet.identity, record_id, erasure_id, wallet_manager)
    )
    half = Half(
        Hex16(wallet.identity),
        Hex16(record_id),
        Hex16(erasure_id),
        None if wallet_manager is None else Hex16(wallet_manager),
        Hex32(wallet.signing.public),
        Hex64(signature),
    )
    other_halves = [
        existing_half for existing_half in link.halves if existing_half.account != wallet.identity
    ]
    return msgspec.structs.replace(link, halves=(*other_halves, half))


def signed_by_provider(link: Link, institution: Wallet, account: bytes, record_id: bytes, end: bytes) -> Link:
    """Sign an account's half as its holder, and return the document as a provider link."""
    link = msgspec.structs.replace(link, format=PROVIDER_FORMAT)
    key = institution.signing
    signature = key.sign(_half_digest(link, account, record_id, end, institution.identity))
    half = Half(
        Hex16(account),
        Hex16(record_id),
        Hex16(end),
        Hex16(institution.identity),
        Hex32(key.public),
        Hex64(signature),
    )
    other_halves = [existing_half for existing_half in link.halves if existing_half.account != account]
    return msgspec.structs.replace(link, halves=(*other_halves, half))


def end_of(wallet: Wallet, record_id: bytes) -> bytes:
    """Derive the id of the erasure with which the wallet's account withdraws its half of a link."""
    return own_id(wallet, "end of an account link", record_id)


def vouched_for(link: Link, institution: Session) -> Link:
    """Return the link with an institution's attestation added."""
    signing_key = institution.wallet.signing
    signature = signing_key.sign(_voucher_digest(link, institution.identity))
    voucher = Voucher(Hex16(institution.identity), Hex32(signing_key.public), Hex64(signature))
    other_vouchers = [
        existing_voucher
        for existing_voucher in link.vouchers
        if existing_voucher.institution != institution.identity
    ]
    if len(other_vouchers) == VOUCHERS_MAX:
        raise Refused("links.bad_document", f"at most {VOUCHERS_MAX} institutions can sign a link")
    return msgspec.structs.replace(link, vouchers=(*other_vouchers, voucher))


def _core_digest(link: Link) -> Digest:
    accounts = [bytes(account) for account in link.accounts]
    return _LINK.digest(codec.encode((bytes(link.chain), accounts, link.time_ms, link.reason)))


def _half_digest(
    link: Link, account: bytes, record_id: bytes, erasure_id: bytes, wallet_manager: bytes | None
) -> Digest:
    manager_id = None if wallet_manager is None else bytes(wallet_manager)
    return (_PROVIDER_HALF if link.is_by_providers else _HALF).digest(
        codec.encode((_core_digest(link), bytes(account), bytes(record_id), bytes(erasure_id), manager_id))
    )


def _voucher_digest(link: Link, institution: bytes) -> Digest:
    return _VOUCHER.digest(codec.encode((_core_digest(link), bytes(institution))))


# --- verification -----------------------------------------------------------------------------------------------------


def require_signed(state: StateReader, link: Link, chain_id: bytes, at_ms: int) -> None:
    """Verify the signatures on a link against the keys that were valid at block time `at_ms`.

    This does not check for missing signatures (see `Link.lacks`). Raises Refused `links.bad_document`.
    """
    if link.chain != chain_id:
        raise Refused("links.bad_document", "the link document belongs to another network")
    for half in link.halves:
        digest = _half_digest(link, half.account, half.record, half.end, half.kept_by)
        if link.is_by_providers:
            holder = _require_holder(state, half)
            _require_signature(state, holder, half.key, half.signature, digest, identity.INSTITUTION, at_ms)
        else:
            _require_signature(state, half.account, half.key, half.signature, digest, identity.PATIENT, at_ms)
    for voucher in link.vouchers:
        digest = _voucher_digest(link, voucher.institution)
        _require_signature(
            state, voucher.institution, voucher.key, voucher.signature, digest, identity.INSTITUTION, at_ms
        )


def require_recorded_signatures(state: StateReader, link: Link, chain_id: bytes, now_ms: int) -> None:
    """Verify a link like `require_signed`, at the time at which it was first recorded, or else now."""
    link_records = filter(None, (records.RECORDS.get(state, half.record) for half in link.halves))
    require_signed(
        state, link, chain_id, min((record.anchored_ms for record in link_records), default=now_ms)
    )


def _require_holder(state: StateReader, half: Half) -> bytes:
    """Return the signer of a provider link's half, which must hold the account or have enrolled it."""
    account, holder = identity.IDENTITIES.get(state, half.account), choices.holder_of(state, half.account)
    if (
        half.kept_by is None
        or account is None
        or holder is None
        or half.kept_by not in (holder, account.sponsor)
    ):
        raise Refused("links.bad_document", f"the signer does not hold account {half.account.hex()}")
    return bytes(half.kept_by)


def _require_signature(
    state: StateReader,
    signer_id: bytes,
    key: bytes,
    signature: bytes,
    digest: Digest,
    signer_kind: str,
    at_ms: int,
) -> None:
    signer, key_entry = identity.IDENTITIES.get(state, signer_id), identity.KEYS.get(state, key)
    if signer is None or signer.kind != signer_kind or key_entry is None or key_entry.identity != signer_id:
        raise Refused(
            "links.bad_document", f"{key.hex()[:16]}… is not a key of {signer_kind} {signer_id.hex()}"
        )
    has_ended = any(
        end_ms is not None and end_ms <= at_ms for end_ms in (key_entry.revoked_ms, key_entry.not_after)
    )
    is_session_key = key_entry.not_after is not None and signer.kind != identity.INSTITUTION
    if has_ended or is_session_key:
        raise Refused(
            "links.bad_document",
            f"the key of {signer_id.hex()} was revoked or temporary at the time of linking",
        )
    if not verify(key, digest, signature):
        raise Refused("links.bad_document", f"the signature of {signer_id.hex()} on this link is invalid")


@dataclass(frozen=True, slots=True)
class LinkedAccount:
    """An account linked since block time `since_ms`.

    `record` holds the link document, and the erasure `end` withdraws it. `other_end` is the other account's `end`, if
    the document has been read.
    """

    account: bytes
    record: bytes
    end: bytes
    since_ms: int
    other_end: bytes | None = field(default=None, compare=False)


@dataclass(frozen=True, slots=True)
class VerifiedLink:
    """A verified link document found in a chart, with its status.

    `stands` means that both halves exist and neither was withdrawn. `is_pending` means that one half is not
    anchored yet. `linked` is the other account, or None if this account withdrew its half.
    """

    link: Link
    other: bytes
    stands: bool
    is_pending: bool
    linked: LinkedAccount | None


def is_link(payload: bytes) -> bool:
    """Return whether a record's content claims to be a link document."""
    return any(name.encode() in payload[:100] for name in (FORMAT, PROVIDER_FORMAT))


def is_active(state: StateReader, link: Link) -> bool:
    """Return whether both accounts have recorded a link, and neither has withdrawn it."""
    return all(_is_half_active(state, half) for half in link.halves) and not (
        link.is_by_providers and any(records.RECORDS.get(state, half.end) for half in link.halves)
    )


async def verified_link_in(
    session: Session, record_id: bytes, header: HeaderFields, payload: bytes
) -> VerifiedLink | None:
    """Return the verified link in a record, or None if it holds none.

    Any author can add a forged document to a chart.
    """
    resource_and_media_type = (header.resource_type, header.media_type)
    if resource_and_media_type != (HEADER.resource_type, HEADER.media_type) or not is_link(payload):
        return None
    try:
        link = read_link(payload)
        return await CertifiedState(session.rpc).judge(
            lambda state: _verify_link(state, link, session.chain_id, record_id)
        )
    except Refused as refusal:
        if refusal.code != "links.bad_document":
            raise
        return None


def _verify_link(state: StateReader, link: Link, chain_id: bytes, record_id: bytes) -> VerifiedLink:
    own_half = next((half for half in link.halves if half.record == record_id), None)
    link_record = records.visible_record(state, record_id)
    if own_half is None or link_record is None or records.patient_of(state, link_record) != own_half.account:
        raise Refused("links.bad_document", "the link document belongs to another record")
    if link.lacks is not None:
        raise Refused("links.bad_document", link.lacks)
    require_signed(state, link, chain_id, link_record.anchored_ms)
    is_pending = any(records.RECORDS.get(state, half.record) is None for half in link.halves)
    other_account = link.other(own_half.account)
    linked_account = LinkedAccount(
        other_account,
        bytes(own_half.record),
        bytes(own_half.end),
        link_record.anchored_ms,
        link.end_in(other_account),
    )
    return VerifiedLink(
        link,
        other_account,
        is_active(state, link),
        is_pending,
        None if is_withdrawn(state, own_half.account, own_half.end) else linked_account,
    )


def _is_half_active(state: StateReader, half: Half) -> bool:
    link_record = records.visible_record(state, half.record)
    is_in_account = link_record is not None and records.patient_of(state, link_record) == half.account
    return is_in_account and not is_withdrawn(state, half.account, half.end)


def is_withdrawn(state: StateReader, account: bytes, erasure_id: bytes) -> bool:
    """Return whether an account requested the erasure that ends a link, regardless of the erasure's outcome."""
    erasure = erasure_types.ERASURES.get(state, erasure_id)
    return erasure is not None and erasure.requested_by == account
