"""The state of a link to another network, and the checks of that network's proofs. Nodes and clients share them."""

from __future__ import annotations

from typing import Annotated, Final, Literal

import msgspec

from consilium.contracts.api import (
    DAY_MS,
    ID_BYTES,
    Refusal,
    application_slot,
    credentials,
    fields,
    foreign,
    has_care_rules,
    has_sharing_rules,
    has_strict_powers,
    identity,
)
from consilium.ledger.api import (
    DIGEST_BYTES,
    VALIDATORS_MAX,
    Refused,
    StateReader,
    Validator,
    ValidatorSet,
    codec,
    light_client,
)

NAME: Final = "federation"
TRUST_MS: Final = 90 * DAY_MS
"""How long a header's signers are trusted. After that, they may have left the network and could forge headers."""
SKEW_MS_MAX: Final = 5 * 60 * 1000
PROOF_AGE_MS_MAX: Final = 60 * 60 * 1000
SUPPORTED_VERSIONS: Final = (6,)
"""The other network's protocol versions that this network accepts before it activates version 7."""
SUPPORTED_VERSIONS_FROM_7: Final = (6, 7)
SUPPORTED_VERSIONS_FROM_8: Final = (6, 7, 8, 9)
"""Every node that supports version 8 also understands version 9."""
SUPPORTED_VERSIONS_FROM_10: Final = (*SUPPORTED_VERSIONS_FROM_8, 10)
LINKS_MAX: Final = 32
INSTITUTIONS_MAX: Final = 64
ADDRESSES_MAX: Final = 8

UNKNOWN_NETWORK: Final = Refusal(
    "federation.unknown_network",
    "This network does not recognise the other network.",
    "`consilium federation list` shows the links. The members create one with `consilium federation recognise`.",
)
FROZEN: Final = Refusal(
    "federation.frozen",
    "The link is frozen, because the other network's validators signed two conflicting headers.",
    "Once its operators have removed the cause, get a new description and vote with `consilium federation recognise`.",
)
LAPSED: Final = Refusal(
    "federation.lapsed",
    "Trust in the other network has lapsed, because its newest known header is older than 90 days.",
    "Get a new description from its operators, and vote for it with `consilium federation recognise`.",
)
WRONG_CHAIN: Final = Refusal(
    "federation.wrong_chain",
    "The proof belongs to another chain.",
    "Check that the address or the file belongs to the recognised network.",
)
FORGED_PROOF: Final = Refusal(
    "federation.forged_proof",
    "The proof is malformed, or the trusted validators did not sign it.",
    "Get the proof from another node of that network, and tell its operators.",
)
STALE_HEADER: Final = Refusal(
    "federation.stale_header",
    "The header is too old, or this network already trusts a newer one.",
    "Get a new proof from a node that is in sync, and check the clocks of both networks.",
)
FUTURE_HEADER: Final = Refusal(
    "federation.future_header",
    "The header's time is more than five minutes ahead of this network's.",
    "Check the clocks of both networks.",
)
UNSUPPORTED_VERSION: Final = Refusal(
    "federation.unsupported_version",
    "The other network runs a protocol version whose state this application cannot interpret.",
    "Upgrade the network that is behind.",
)
NOT_LICENSED: Final = Refusal(
    "federation.not_licensed",
    "The practitioner is not active, or has no valid licence in their own network.",
    "Ask an issuer in the practitioner's network for a licence.",
)

ChainId = Annotated[
    codec.Bytes32, fields.Impersonal("the hash of another network's genesis file, which identifies it")
]
TermsDigest = Annotated[codec.Bytes32, fields.BALLOT]
Name = Annotated[
    str, msgspec.Meta(min_length=1, max_length=64, pattern=r"^[^\x00-\x1f\x7f-\x9f]+\Z"), fields.PUBLISHED
]
Country = Annotated[str, msgspec.Meta(max_length=2, pattern=r"^[A-Z]{2}\Z"), fields.PUBLISHED]
Address = Annotated[
    str,
    msgspec.Meta(
        max_length=200,
        pattern=r"^(https://[A-Za-z0-9.:\[\]-]+|http://(127\.0\.0\.1|localhost):[0-9]+)(/[A-Za-z0-9._~/-]*)?\Z",
    ),
]
Validators = Annotated[
    list[Validator], msgspec.Meta(min_length=1, max_length=VALIDATORS_MAX), fields.VALIDATOR
]
ProtocolVersion = Annotated[
    codec.Uint, fields.Why("the other network's protocol version, which defines its state")
]


class RemoteInstitution(codec.Wire, frozen=True):
    """An institution whose practitioners may be admitted: its id in its own network, and its name."""

    institution: fields.Who
    name: Name


class RemoteNetwork(codec.Wire, frozen=True):
    """The description of another network that the members have voted to accept.

    `country` is an ISO 3166-1 code. Nodes and gateways contact the network only at `addresses`.
    """

    chain_id: ChainId
    name: Name
    country: Country
    addresses: Annotated[
        list[Address], msgspec.Meta(min_length=1, max_length=ADDRESSES_MAX), fields.PUBLISHED
    ]
    institutions: Annotated[
        list[RemoteInstitution], msgspec.Meta(max_length=INSTITUTIONS_MAX), fields.PUBLISHED
    ]

    @property
    def local_id(self) -> bytes:
        """The network's identity on this ledger."""
        return foreign.local_id(None, self.chain_id)

    def party(self, institution: bytes) -> bytes:
        """Return the bytes from which a foreign institution's id on this ledger is derived: the country code, followed
        by its id in its own network.

        They include the country, because a consent applies to one country only.
        """
        return self.country.encode() + institution

    def local_institutions(self) -> dict[bytes, RemoteInstitution]:
        """Return the institutions by their ids on this ledger."""
        network_id = self.local_id
        return {
            foreign.local_id(network_id, self.party(remote_institution.institution)): remote_institution
            for remote_institution in self.institutions
        }


class Link(codec.Wire, frozen=True):
    """A recognised network, and the newest of its headers that this network trusts, with that header's signers.

    `terms` is the digest of the last vote, and `voted_height` is the height of that vote's header. `institutions`
    has the local ids of the network's institutions in the same order, for browsers.
    """

    network: Annotated[RemoteNetwork, fields.PARTS]
    institutions: Annotated[list[codec.Bytes16], msgspec.Meta(max_length=INSTITUTIONS_MAX), fields.WHO]
    status: Annotated[Literal["active", "ended", "frozen"], fields.CLOSED]
    terms: TermsDigest
    voted_height: fields.Height
    height: fields.Height
    time_ms: fields.Time
    version: ProtocolVersion
    validators: Validators

    @property
    def expires_ms(self) -> int:
        """When trust lapses, unless a newer header arrives."""
        return self.time_ms + TRUST_MS


class Links(codec.Wire, frozen=True):
    """The networks that are recognised and have not been ended by vote."""

    networks: Annotated[list[codec.Bytes32], msgspec.Meta(max_length=LINKS_MAX), fields.LIST]


class FormerSigners(codec.Wire, frozen=True):
    """A validator set that has been replaced. Until `until_ms`, its signatures are accepted only as evidence of a
    fork.
    """

    terms: TermsDigest
    validators: Validators
    until_ms: fields.Instant


class ForeignInstitution(codec.Wire, frozen=True):
    """The names that the access log shows for an institution of another network, even after the link has ended.

    `called` is the network's name.
    """

    name: Name
    called: Name
    country: Country


LINKS: Final = application_slot(NAME, "links", (DIGEST_BYTES,), Link, 32 * 1024)
NETWORKS: Final = application_slot(NAME, "networks", (), Links, 2 * 1024)
FORMER_SIGNERS: Final = application_slot(
    NAME, "signers", (DIGEST_BYTES, DIGEST_BYTES), FormerSigners, 4 * 1024
)
INSTITUTIONS: Final = application_slot(NAME, "institutions", (ID_BYTES,), ForeignInstitution, 1024)


def require_supported(state: StateReader, remote_version: int, time_ms: int) -> int:
    """Return the other network's protocol version, or raise Refused `federation.unsupported_version`.

    Versions 7, 8 and 10 are accepted only after this network's own vote, because older nodes refuse such a link.
    """
    versions: tuple[int, ...] = SUPPORTED_VERSIONS
    if has_sharing_rules(state, time_ms):
        versions = SUPPORTED_VERSIONS_FROM_10
    elif has_care_rules(state, time_ms):
        versions = SUPPORTED_VERSIONS_FROM_8
    elif has_strict_powers(state, time_ms):
        versions = SUPPORTED_VERSIONS_FROM_7
    if remote_version not in versions:
        raise UNSUPPORTED_VERSION(f"the other network runs protocol version {remote_version}")
    return remote_version


def current_links(state: StateReader) -> list[Link]:
    """Return the links that no vote has ended, including frozen and lapsed ones."""
    stored_links = (LINKS.get(state, chain_id) for chain_id in (NETWORKS.get(state) or Links([])).networks)
    return [link for link in stored_links if link is not None]


def require_trusted(link: Link | None, time_ms: int) -> Link:
    """Return the link if it is active and has not lapsed. Otherwise raise Refused with the reason."""
    if link is None or link.status == "ended":
        raise UNKNOWN_NETWORK()
    if link.status == "frozen":
        raise FROZEN(f"the link to {link.network.name} is frozen after a fork")
    if time_ms >= link.expires_ms:
        raise LAPSED(f"trust in {link.network.name} has lapsed")
    return link


def verify(
    proof: light_client.ChainProof, chain_id: bytes, trusted_validators: list[Validator]
) -> list[ValidatorSet]:
    """Verify a proof's headers like `light_client.verify_header`, with this application's error codes."""
    try:
        return light_client.verify_header(proof, chain_id, ValidatorSet(trusted_validators))
    except ValueError:
        raise FORGED_PROOF("two validators have the same key") from None
    except Refused as refusal:
        if refusal.code == "receipt.wrong_chain":
            raise WRONG_CHAIN(refusal.words) from None
        raise FORGED_PROOF(refusal.words) from None


def verify_recent(
    link: Link, proof: light_client.ChainProof, time_ms: int, age_ms_max: int
) -> list[ValidatorSet]:
    """Verify a light-client proof, starting from the validators that the link trusts. Also check that its header is not
    older than `age_ms_max`.
    """
    header = proof.header
    is_replaced = header.height < link.height and header.validators_hash != ValidatorSet(link.validators).hash
    if is_replaced and header.chain_id == link.network.chain_id:
        raise STALE_HEADER("the validators that signed the header have been replaced")
    validator_sets = verify(proof.since(link.height), link.network.chain_id, link.validators)
    require_recent(header.time_ms, time_ms, age_ms_max)
    return validator_sets


def require_recent(header_ms: int, time_ms: int, age_ms_max: int) -> None:
    """Raise Refused if a header's time is too far ahead of this network's time, or older than `age_ms_max`."""
    if header_ms > time_ms + SKEW_MS_MAX:
        raise FUTURE_HEADER(f"the header is {(header_ms - time_ms) // 1000} s ahead")
    if header_ms + age_ms_max <= time_ms:
        raise STALE_HEADER(f"the header is {(time_ms - header_ms) // 60_000} minutes old")


def known_signers(
    state: StateReader, link: Link, validators_hash: bytes, time_ms: int
) -> list[Validator] | None:
    """Return the linked network's validator set with this hash if it is the current set, or a replaced set whose
    signatures still count as evidence of a fork. Otherwise return None.
    """
    if validators_hash == ValidatorSet(link.validators).hash:
        return link.validators
    former_signers = FORMER_SIGNERS.get(state, link.network.chain_id, validators_hash)
    is_valid = (
        former_signers is not None
        and former_signers.terms == link.terms
        and time_ms < former_signers.until_ms
    )
    return former_signers.validators if former_signers is not None and is_valid else None


def require_licensed(
    state: StateReader, practitioner: bytes, licence_id: bytes, time_ms: int
) -> tuple[bytes, list[bytes], int]:
    """Check that a practitioner is active and licensed, and return the employer's id, its keys and the licence's
    expiry.

    `state` is the state of the other network.
    """
    practitioner_identity = identity.IDENTITIES.get(state, practitioner)
    if (
        practitioner_identity is None
        or practitioner_identity.kind != identity.PRACTITIONER
        or practitioner_identity.sponsor is None
    ):
        raise NOT_LICENSED("the identity is not a practitioner")
    problem = identity.standing(state, practitioner) or credentials.problem_of(
        state, licence_id, practitioner, credentials.LICENCE, time_ms
    )
    employer = identity.IDENTITIES.get(state, practitioner_identity.sponsor)
    credential = credentials.CREDENTIALS.get(state, licence_id)
    if problem is not None or employer is None or credential is None:
        raise NOT_LICENSED(f"the practitioner's own network reports {problem}")
    return practitioner_identity.sponsor, employer.keys, credential.not_after
