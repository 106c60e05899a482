"""The document that says that two accounts are one person's, and who says so.

It is sealed as an ordinary record into the general compartment of both accounts, and stands nowhere else: whoever may
read one chart learns of the other. It has two halves, one for each account: the account's own key signs which record of
it has the document. The patient's word is enough. Where an institution keeps an account's wallet for the patient, that
institution signs as well; and where it is so with both, there must be two institutions that sign.

The document counts while both records can be seen and neither account ordered its erasure: who takes back one half ends
the link for everybody, also where a law keeps the record itself.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Annotated, Final

import msgspec

from consilium.client.certified_state import CertifiedState
from consilium.client.crypto.envelope import HeaderFields
from consilium.client.format_version import refuse_newer
from consilium.client.rpc.values import Hex16, Hex32, Hex64, decode_json, encode_json
from consilium.client.session import Session
from consilium.client.wallet import Wallet
from consilium.client.wallet.own_ids import own_id
from consilium.contracts.erasure import forgetting
from consilium.contracts.people import identity
from consilium.contracts.records import records
from consilium.ledger import codec
from consilium.ledger.crypto import Digest, Tag, verify
from consilium.ledger.errors import Refused
from consilium.ledger.state import StateReader

FORMAT: Final = "consilium-account-link"
VERSION: Final = 1
DOCUMENT_BYTES_MAX: Final = 16 * 1024
REASON_CHARS_MAX: Final = 500
VOUCHERS_MAX: Final = 4
HEADER: Final = HeaderFields("Binary", "", "application/json")
"""What custodians see of it: a file like any other."""

_LINK: Final = Tag("consilium/account-link/1")
_HALF: Final = Tag("consilium/account-link-half/1")
_VOUCHER: Final = Tag("consilium/account-link-voucher/1")


class Half(msgspec.Struct, frozen=True):
    """One account's word: `record` has the document there, and an erasure `end` of that record takes it back. `kept_by`
    is the institution that keeps the account's wallet, None where the patient does."""

    account: Hex16
    record: Hex16
    end: Hex16
    kept_by: Hex16 | None
    key: Hex32
    signature: Hex64


class Voucher(msgspec.Struct, frozen=True):
    """An institution's word that the two are one person's."""

    institution: Hex16
    key: Hex32
    signature: Hex64


class Link(msgspec.Struct, frozen=True):
    """See the module. `accounts` ascend. Half done, it goes from one who signs to the next as a file."""

    format: str
    version: int
    chain: Hex32
    accounts: tuple[Hex16, Hex16]
    time_ms: Annotated[int, msgspec.Meta(ge=0, le=codec.UINT_MAX)]
    reason: Annotated[str, msgspec.Meta(max_length=REASON_CHARS_MAX)]
    halves: Annotated[tuple[Half, ...], msgspec.Meta(max_length=2)] = ()
    vouchers: Annotated[tuple[Voucher, ...], msgspec.Meta(max_length=VOUCHERS_MAX)] = ()

    def half(self, account: bytes) -> Half | None:
        """An account's half; None where it is missing."""
        return next((one for one in self.halves if one.account == account), None)

    def record_in(self, account: bytes) -> bytes:
        """The record that has the document in an account which signed. Raises Refused `links.other_account`."""
        half = self.half(account)
        if half is None:
            raise Refused("links.other_account", account.hex())
        return bytes(half.record)

    def other(self, account: bytes) -> bytes:
        """The other account. Raises Refused `links.other_account` where this is neither."""
        if account not in self.accounts:
            raise Refused("links.other_account", account.hex())
        return bytes(self.accounts[0] if account == self.accounts[1] else self.accounts[1])

    @property
    def lacks(self) -> str | None:
        """What is missing until the link is whole, in words; None where nothing is."""
        unsigned = [one.hex() for one in self.accounts if self.half(one) is None]
        if unsigned:
            return f"the signature of account {unsigned[0]}"
        said = {one.institution for one in self.vouchers}
        keepers = [one.kept_by for one in self.halves if one.kept_by is not None]
        silent = [one.hex() for one in keepers if one not in said]
        if silent:
            return f"the signature of institution {silent[0]}"
        if len(keepers) == 2 and len(said) < 2:
            return "the signature of a second institution"
        return None

    def to_json(self) -> bytes:
        """The document's bytes."""
        return encode_json(self)


def draw_up(chain_id: bytes, accounts: Sequence[bytes], time_ms: int, reason: str) -> Link:
    """A link that nobody signed yet. Raises Refused `links.one_account`, `links.bad_document`."""
    first, second = sorted(accounts)
    if first == second:
        raise Refused("links.one_account", first.hex())
    if len(reason) > REASON_CHARS_MAX:
        raise Refused("links.bad_document", f"a reason has at most {REASON_CHARS_MAX} characters")
    return Link(FORMAT, VERSION, Hex32(chain_id), (Hex16(first), Hex16(second)), time_ms, reason)


def read_link(raw: bytes) -> Link:
    """A link from its bytes; its signatures are not checked. Raises Refused `links.bad_document`,
    `codec.newer_version`."""
    try:
        if len(raw) > DOCUMENT_BYTES_MAX:
            raise ValueError(f"more than {DOCUMENT_BYTES_MAX} bytes")
        refuse_newer(raw, "the link", FORMAT, VERSION)
        link = decode_json(raw, Link)
        if (link.format, link.version) != (FORMAT, VERSION):
            raise ValueError(f"{link.format[:40]!r} version {link.version}")
        named = [one.account for one in link.halves]
        if link.accounts[0] >= link.accounts[1] or len({*named}) != len(named):
            raise ValueError("an account is named twice")
        if not {*named} <= {*link.accounts}:
            raise ValueError("a half is of another account")
    except (msgspec.DecodeError, ValueError, RecursionError) as error:
        raise Refused("links.bad_document", str(error)) from None
    return link


def signed_by_account(link: Link, wallet: Wallet, record: bytes, kept_by: bytes | None) -> Link:
    """The link with the half of the wallet's account, in place of an earlier one."""
    link.other(wallet.identity)
    end = end_of(wallet, record)
    signature = wallet.signing.sign(_half_digest(link, wallet.identity, record, end, kept_by))
    half = Half(
        Hex16(wallet.identity),
        Hex16(record),
        Hex16(end),
        None if kept_by is None else Hex16(kept_by),
        Hex32(wallet.signing.public),
        Hex64(signature),
    )
    others = [one for one in link.halves if one.account != wallet.identity]
    return msgspec.structs.replace(link, halves=(*others, half))


def end_of(wallet: Wallet, record: bytes) -> bytes:
    """The id of the erasure by which a wallet's account takes its half back."""
    return own_id(wallet, "end of an account link", record)


def vouched_for(link: Link, institution: Session) -> Link:
    """The link with an institution's word beside the others'."""
    signing = institution.wallet.signing
    signature = signing.sign(_voucher_digest(link, institution.identity))
    voucher = Voucher(Hex16(institution.identity), Hex32(signing.public), Hex64(signature))
    others = [one for one in link.vouchers if one.institution != institution.identity]
    if len(others) == VOUCHERS_MAX:
        raise Refused("links.bad_document", f"at most {VOUCHERS_MAX} institutions sign")
    return msgspec.structs.replace(link, vouchers=(*others, voucher))


def _core(link: Link) -> Digest:
    accounts = [bytes(one) for one in link.accounts]
    return _LINK.digest(codec.encode((bytes(link.chain), accounts, link.time_ms, link.reason)))


def _half_digest(link: Link, account: bytes, record: bytes, end: bytes, kept_by: bytes | None) -> Digest:
    keeper = None if kept_by is None else bytes(kept_by)
    return _HALF.digest(codec.encode((_core(link), bytes(account), bytes(record), bytes(end), keeper)))


def _voucher_digest(link: Link, institution: bytes) -> Digest:
    return _VOUCHER.digest(codec.encode((_core(link), bytes(institution))))


# --- whom to believe ------------------------------------------------------------------------------------------------


def require_signed(state: StateReader, link: Link, chain_id: bytes, at_ms: int) -> None:
    """Whether what is signed was signed by who it says, with keys that spoke for them at block time `at_ms`.

    What is missing is not asked (`Link.lacks`). Raises Refused `links.bad_document`.
    """
    if link.chain != chain_id:
        raise Refused("links.bad_document", "it is of another network")
    for half in link.halves:
        digest = _half_digest(link, half.account, half.record, half.end, half.kept_by)
        _require_word(state, half.account, half.key, half.signature, digest, identity.PATIENT, at_ms)
    for one in link.vouchers:
        digest = _voucher_digest(link, one.institution)
        _require_word(state, one.institution, one.key, one.signature, digest, identity.INSTITUTION, at_ms)


def _require_word(
    state: StateReader, who: bytes, key: bytes, signature: bytes, digest: Digest, kind: str, at_ms: int
) -> None:
    known, entry = identity.IDENTITIES.get(state, who), identity.KEYS.get(state, key)
    if known is None or known.kind != kind or entry is None or entry.identity != who:
        raise Refused("links.bad_document", f"{key.hex()[:16]}… is no key of a {kind} {who.hex()}")
    if (entry.revoked_ms is not None and entry.revoked_ms <= at_ms) or entry.not_after is not None:
        raise Refused("links.bad_document", f"the key of {who.hex()} no longer spoke for it")
    if not verify(key, digest, signature):
        raise Refused("links.bad_document", f"the signature of {who.hex()} is not over this link")


@dataclass(frozen=True, slots=True)
class Linked:
    """An account that another one is linked with since `since_ms` (block time). `record` has the document there, and an
    erasure `end` takes it back."""

    account: bytes
    record: bytes
    end: bytes
    since_ms: int


@dataclass(frozen=True, slots=True)
class Sealed:
    """A document that was found in a chart, and whether the link stands: both halves are there, and nobody took one
    back. `is_pending` says that one is not there yet. `linked` is the other account, None where this one took its half
    back."""

    link: Link
    other: bytes
    stands: bool
    is_pending: bool
    linked: Linked | None


async def sealed_in(session: Session, record: bytes, header: HeaderFields, payload: bytes) -> Sealed | None:
    """The link that a record has; None where it is something else, or nobody's word whom readers believe: any author
    may put any document into a chart."""
    kind = (header.resource_type, header.media_type)
    if kind != (HEADER.resource_type, HEADER.media_type) or FORMAT.encode() not in payload[:100]:
        return None
    try:
        link = read_link(payload)
        return await CertifiedState(session.rpc).judge(
            lambda state: _judged(state, link, session.chain_id, record)
        )
    except Refused as refusal:
        if refusal.code != "links.bad_document":
            raise
        return None


def _judged(state: StateReader, link: Link, chain_id: bytes, record: bytes) -> Sealed:
    here = next((one for one in link.halves if one.record == record), None)
    known = records.visible_record(state, record)
    if here is None or known is None or records.patient_of(state, known) != here.account:
        raise Refused("links.bad_document", "it is of another record")
    if link.lacks is not None:
        raise Refused("links.bad_document", link.lacks)
    require_signed(state, link, chain_id, known.anchored_ms)
    is_pending = any(records.RECORDS.get(state, one.record) is None for one in link.halves)
    other = link.other(here.account)
    linked = Linked(other, bytes(here.record), bytes(here.end), known.anchored_ms)
    return Sealed(
        link,
        other,
        all(_is_there(state, one) for one in link.halves),
        is_pending,
        None if is_taken_back(state, here.account, here.end) else linked,
    )


def _is_there(state: StateReader, half: Half) -> bool:
    known = records.visible_record(state, half.record)
    is_here = known is not None and records.patient_of(state, known) == half.account
    return is_here and not is_taken_back(state, half.account, half.end)


def is_taken_back(state: StateReader, account: bytes, end: bytes) -> bool:
    """Whether an account ordered the erasure that ends a link, whatever became of it."""
    ordered = forgetting.ERASURES.get(state, end)
    return ordered is not None and ordered.requested_by == account
