"""The requests that one provider sends to another's node with `discovery.call`, and their answers.

Each is MessagePack, and the sender signs it for one addressee.
"""

from __future__ import annotations

from typing import Annotated, Final, TypeAlias

import msgspec
from msgspec import Meta

from consilium.client.crypto.release import Partial
from consilium.client.crypto.sharing import CUSTODIANS_MAX
from consilium.client.crypto.tag_keys import DEAL_BYTES_MAX
from consilium.client.linking.document import DOCUMENT_BYTES_MAX
from consilium.contracts.access.sharing import Choose
from consilium.contracts.access.treatment import AttestTreatment
from consilium.formats.person_matching.discovery import Demographics
from consilium.ledger.codec import Bytes16, Bytes32
from consilium.ledger.errors import Refused

LOCATORS: Final = 12
"""The number of points and locators in each request, whatever the number of the patient's keys."""
BOX_BYTES_MAX: Final = 4_096

EncodedDeal = Annotated[bytes, Meta(max_length=DEAL_BYTES_MAX)]
EncodedLink = Annotated[bytes, Meta(max_length=DOCUMENT_BYTES_MAX)]
Box = Annotated[bytes, Meta(max_length=BOX_BYTES_MAX)]


class Locator(msgspec.Struct, frozen=True, array_like=True):
    """A hash of the addressee and one tag, and the key of a query encrypted under that tag."""

    id: Bytes32
    key: Annotated[bytes, Meta(max_length=128)] = b""


Locators = Annotated[list[Locator], Meta(max_length=LOCATORS)]


class _Request(msgspec.Struct, frozen=True, tag=True, forbid_unknown_fields=True):
    """A request. Unless its docstring names an answer, the answer is None."""


class GetDeals(_Request, frozen=True):
    """Asks for the contributions to the tag key. The answer is `Deals`."""


class Deals(msgspec.Struct, frozen=True):
    """The contributions that define a node's key if `is_installed`, and otherwise its own contribution."""

    deals: Annotated[list[EncodedDeal], Meta(max_length=CUSTODIANS_MAX)]
    is_installed: bool


class OfferDeal(_Request, frozen=True):
    """Passes on a contribution. A node without a key installs it once it has all, and one of them is its own."""

    deal: EncodedDeal


class Evaluate(_Request, frozen=True):
    """Asks for the partial evaluations of one patient's blinded keys. The answer is `Partials`.

    With `is_emergency`, the request counts against the sender's reserve for emergencies.
    """

    key_digest: Bytes32
    points: Annotated[list[Bytes32], Meta(min_length=LOCATORS, max_length=LOCATORS)]
    is_emergency: bool = False


Partials: TypeAlias = Annotated[list[Partial], Meta(min_length=LOCATORS, max_length=LOCATORS)]


class Search(_Request, frozen=True):
    """Asks whether the addressee knows a patient. The answer is a `Reply`.

    `linked_pair` asks to join a link, because the sender's staff have merged the query's account with the linked one.
    It has the addressee's account and the sender's, and the query is then encrypted under that link's tag.
    """

    locators: Locators
    query: Box
    linked_pair: tuple[Bytes16, Bytes16] | None = None


class Reply(msgspec.Struct, frozen=True):
    """The encrypted answer to a search. Unless the index `is_complete`, the answer *none* may be wrong."""

    box: Box
    is_complete: bool


class EmergencySearch(_Request, frozen=True):
    """Asks for a patient's accounts on behalf of a licensed clinician. The answer is a `Reply`."""

    locators: Locators
    query: Box
    clinician: Bytes16
    licence: Bytes16


class Announce(_Request, frozen=True):
    """Says that a patient has made a choice, so that it also reaches an account that the addressee creates later.

    A refusal has a `query`. An agreement has only a few locators, and lets the addressee search at the sender. The
    request replaces the sender's earlier one with the same `id`, and withdraws it if it has no locators.
    """

    id: Bytes16
    locators: Locators
    query: Box = b""


class CompleteLink(_Request, frozen=True):
    """Returns a link that the addressee has offered, with the sender's half."""

    link: EncodedLink


class EndLink(_Request, frozen=True):
    """Says that the link between the addressee's `account` and the sender's `other` has ended.

    `is_wrong` means that they are two people. Otherwise the link only needs a review.
    """

    account: Bytes16
    other: Bytes16
    is_wrong: bool


class SearchAgain(_Request, frozen=True):
    """Says that a reviewer has decided a doubtful match of the addressee's account."""

    account: Bytes16


class WithdrawJoin(_Request, frozen=True):
    """Says that the sender's `other` no longer asks to join a link of the addressee's `account`."""

    account: Bytes16
    other: Bytes16


class Witness(_Request, frozen=True):
    """Asks for the co-signature on a treatment. The answer is an `Attestation`.

    `link` connects the account with one that the sender holds. It is empty if the sender holds the account itself.
    A sender that has admitted her without an account of its own sends her `demographics` instead.
    """

    treatment: AttestTreatment
    link: EncodedLink = b""
    demographics: Demographics | None = None


class Countersign(_Request, frozen=True):
    """Asks for the co-signature on an agreement that the sender cannot record alone. The answer is an `Attestation`.

    It is None unless the patient has also agreed at the addressee's reception, for its `account` of hers.
    """

    agreement: Choose
    account: Bytes16


Request: TypeAlias = (
    GetDeals
    | OfferDeal
    | Evaluate
    | Search
    | EmergencySearch
    | Announce
    | CompleteLink
    | EndLink
    | SearchAgain
    | WithdrawJoin
    | Witness
    | Countersign
)


def decode[T](raw: bytes, value_type: type[T]) -> T:
    """Decode another member's message. Raises Refused `discovery.bad_request`."""
    try:
        return msgspec.msgpack.decode(raw, type=value_type)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise Refused("discovery.bad_request", str(error)) from None
