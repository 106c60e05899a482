"""The federation contract: a light client for other networks, and the admission of their practitioners as readers.

Admission grants no access. The shared rules decide each request, and only a consent that names the reader or the
reader's institution permits it.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Annotated, Final

import msgspec
from msgspec.structs import replace

from consilium.applications.federation.contract import links
from consilium.applications.federation.contract.links import (
    LINKS,
    NAME,
    ChainId,
    Link,
    RemoteNetwork,
    TermsDigest,
    Validators,
)
from consilium.contracts.api import (
    DAY_MS,
    ID_BYTES,
    CarriedAct,
    Contract,
    EventKind,
    LetterKind,
    OperationSpec,
    Quota,
    Rank,
    Refusal,
    application_slot,
    carried,
    fields,
    foreign,
    identity,
    is_permitted,
    protocol_version,
)
from consilium.ledger.api import (
    DIGEST_BYTES,
    OPERATION_BODY_BYTES_MAX,
    VALIDATORS_MAX,
    Digest,
    OperationContext,
    Refused,
    StateReader,
    Tag,
    ValidatorSet,
    codec,
    light_client,
    verify,
)

ADMISSION_MS: Final = 60 * 60 * 1000
VOTE_MS: Final = 30 * DAY_MS
"""How long a vote remains valid while it waits for a quorum."""
PROOF_BYTES_MAX: Final = OPERATION_BODY_BYTES_MAX - 512
PROOF_WEIGHT: Final = 2
"""The execution cost of each byte of a light-client proof. In the worst case, every 64 bytes are a signature to verify.
"""
LINK_WEIGHT: Final = 1_000
INSTITUTION_WEIGHT: Final = 150

TOO_MANY: Final = Refusal(
    "federation.too_many",
    f"The network already has {links.LINKS_MAX} links.",
    "End one by vote with `consilium federation end`.",
)
NO_FORK: Final = Refusal(
    "federation.no_fork",
    "The two headers do not conflict.",
    "Provide two receipts whose signed headers differ at the same height, or in which the header with the greater "
    "height does not have the later time.",
)
UNKNOWN_INSTITUTION: Final = Refusal(
    "federation.unknown_institution",
    "The other network's recognised description does not list this institution.",
    "Ask that network for a new description, and vote for it with `consilium federation recognise`.",
)
NO_CONSENT: Final = Refusal(
    "federation.no_consent",
    "The sender is not a reader from another network whom the patient has permitted.",
    "Ask the patient to consent, in the portal or with `consilium federation consent`.",
)

Proof = Annotated[
    bytes,
    msgspec.Meta(max_length=PROOF_BYTES_MAX),
    fields.Impersonal(
        "another network's signed headers and entries about its staff, which every node verifies"
    ),
]

_TERMS: Final = Tag("consilium/federation-terms/1")
_ADMISSION: Final = Tag("consilium/federation-admission/1")


class Recognise(codec.Wire, frozen=True):
    """`federation.recognise`: an institution that runs a validator votes to trust another network, from a header that
    `validators` signed. A quorum of identical votes creates, updates or revives the link.
    """

    network: Annotated[RemoteNetwork, fields.PARTS]
    validators: Validators
    proof: Proof


class End(codec.Wire, frozen=True):
    """`federation.end`: an institution that runs a validator votes to end a link."""

    chain_id: ChainId


class Follow(codec.Wire, frozen=True):
    """`federation.follow`: anyone submits a newer header of a recognised network, with the validator set changes that
    lead to it. If the proof has state entries, they prove the protocol version.
    """

    chain_id: ChainId
    proof: Proof


class Freeze(codec.Wire, frozen=True):
    """`federation.freeze`: anyone submits two signed headers that cannot belong to one chain, which suspends the link
    and all its readers. The headers differ at the same height, or the header with the greater height does not have the
    later time.
    """

    chain_id: ChainId
    first: Proof
    second: Proof


class Admit(codec.Wire, frozen=True):
    """`federation.admit`: a member relays the request of a foreign institution, signed with `employer_key`, to let
    `key` read for one of its licensed practitioners for an hour. `possession` is that key's signature over
    `admission_digest`.
    """

    chain_id: ChainId
    practitioner: fields.Who
    licence: fields.Id
    proof: Proof
    key: fields.SigningKey
    possession: fields.Proof
    employer_key: fields.SigningKey
    act: Annotated[CarriedAct | None, fields.PROOF]


class Introduce(codec.Wire, frozen=True):
    """`federation.introduce`: an admitted reader whom the patient has permitted registers the digest of their name,
    which is private data encrypted to the patient.
    """

    patient: fields.Patient
    sealed: fields.Letter


class LinkVote(codec.Wire, frozen=True):
    """One institution's pending vote. `terms` is the digest of the description, or None for a vote to end the link."""

    institution: fields.Runs
    terms: TermsDigest | None
    time_ms: fields.Time


class LinkVotes(codec.Wire, frozen=True):
    """The pending votes about one network."""

    votes: Annotated[list[LinkVote], msgspec.Meta(max_length=VALIDATORS_MAX), fields.BALLOT]


class LinkTally(codec.Wire, frozen=True):
    """The result of a vote: the validators that agree, the quorum, and whether the decision is in force."""

    chain_id: ChainId
    agreeing: Annotated[codec.Uint, fields.BALLOT]
    needed: Annotated[codec.Uint, fields.BALLOT]
    is_decided: Annotated[bool, fields.BALLOT]


class LinkHeight(codec.Wire, frozen=True):
    """A linked network's chain id, and the height of one of its headers that this network has accepted or that shows a
    fork.
    """

    chain_id: ChainId
    height: fields.Height


class Admitted(codec.Wire, frozen=True):
    """An admitted practitioner's local id, and the expiry of the key."""

    reader: fields.Reader
    not_after: fields.Instant


class Introduction(codec.Wire, frozen=True):
    """The state entry for the name that a reader from another network gives a patient. It holds the digest of the
    encrypted name, which is stored off-chain. The reader uploads the name with the signing key `key`, within the
    storage quota of `manager`.
    """

    patient: fields.Patient
    manager: fields.Who | None
    key: fields.SigningKey
    sealed: fields.Letter


VOTES: Final = application_slot(NAME, "votes", (DIGEST_BYTES,), LinkVotes, 4 * 1024)
INTRODUCTIONS: Final = application_slot(NAME, "introductions", (ID_BYTES, ID_BYTES), Introduction, 128)
READER_NAME: Final = LetterKind(
    INTRODUCTIONS, digest="sealed", readers=("patient", "manager", "key"), patient="patient"
)
VOTED: Final = EventKind("federation.voted", LinkTally)
FOLLOWED: Final = EventKind("federation.followed", LinkHeight)
FORKED: Final = EventKind("federation.forked", LinkHeight)
ADMITTED: Final = EventKind("federation.admitted", Admitted)


def terms_digest(body: Recognise) -> Digest:
    """Return the digest of a network description. Votes count together only if they have the same digest."""
    return _TERMS.digest(codec.encode(body))


def admission_digest(chain_id: bytes, remote_chain_id: bytes, practitioner: bytes) -> Digest:
    """Return the digest that a reader's new key signs."""
    return _ADMISSION.digest(codec.encode((chain_id, remote_chain_id, practitioner)))


def proved_version(proof: light_client.ChainProof) -> int:
    """Return the other network's protocol version from a proof whose header the caller has already verified."""
    return _evaluate(proof, lambda state: protocol_version(state, proof.header.time_ms))


def _recognise(body: Recognise, context: OperationContext) -> LinkTally:
    chain_id, description_digest = body.network.chain_id, terms_digest(body)
    validators = _require_voter(context)
    if chain_id == context.chain_id:
        raise links.WRONG_CHAIN("a network cannot recognise itself")
    if len({institution.institution for institution in body.network.institutions}) < len(
        body.network.institutions
    ):
        raise Refused("codec.malformed", "the description lists an institution twice")
    proof = _decode_proof(body.proof, context)
    signers = links.verify(proof, chain_id, body.validators)[-1]
    links.require_recent(proof.header.time_ms, context.time_ms, links.TRUST_MS)
    version = links.require_supported(context.state, proved_version(proof), context.time_ms)
    previous_link = LINKS.get(context.state, chain_id)
    if previous_link is not None and previous_link.terms == description_digest:
        if previous_link.status != "active":
            raise links.STALE_HEADER("the link was frozen or ended after this description was accepted")
        return LinkTally(chain_id, validators.quorum, validators.quorum, True)
    tally = _vote(chain_id, description_digest, validators, context)
    if tally.is_decided:
        height, time_ms = proof.header.height, proof.header.time_ms
        institutions = list(body.network.local_institutions())
        link = Link(
            body.network,
            institutions,
            "active",
            description_digest,
            height,
            height,
            time_ms,
            version,
            list(signers.validators),
        )
        _store_link(_without_rollback(link, previous_link, context), previous_link, context)
    return tally


def _without_rollback(voted_link: Link, previous_link: Link | None, context: OperationContext) -> Link:
    """Return the link that the members voted for. If the existing active link has accepted a newer header during the
    vote, keep that header and its validators.

    Otherwise the vote would make replaced validator keys trusted again.
    """
    if previous_link is None or previous_link.status != "active":
        return voted_link
    if previous_link.height <= voted_link.height or previous_link.time_ms <= voted_link.time_ms:
        return voted_link
    _remember_signers(voted_link, ValidatorSet(voted_link.validators), context)
    return replace(
        voted_link,
        height=previous_link.height,
        time_ms=previous_link.time_ms,
        version=previous_link.version,
        validators=previous_link.validators,
    )


def _remember_signers(link: Link, replaced_set: ValidatorSet, context: OperationContext) -> None:
    former_signers = links.FormerSigners(
        link.terms, list(replaced_set.validators), context.time_ms + links.TRUST_MS
    )
    context.charge(INSTITUTION_WEIGHT)
    links.FORMER_SIGNERS.put(context.state, former_signers, link.network.chain_id, replaced_set.hash)


def _store_link(link: Link, previous_link: Link | None, context: OperationContext) -> None:
    state, network = context.state, link.network
    previous_institutions = [] if previous_link is None else previous_link.institutions
    context.charge(INSTITUTION_WEIGHT * (len(network.institutions) + len(previous_institutions)))
    _set_listed(network.chain_id, context, is_listed=True)
    LINKS.put(state, link, network.chain_id)
    network_id = foreign.activate(None, network.chain_id, context)
    for institution in network.institutions:
        local_id = foreign.activate(network_id, network.party(institution.institution), context)
        links.INSTITUTIONS.put(
            state, links.ForeignInstitution(institution.name, network.name, network.country), local_id
        )
    for local_id in previous_institutions:
        if local_id not in link.institutions:
            foreign.suspend(local_id, context)


def _end(body: End, context: OperationContext) -> LinkTally:
    validators, link = _require_voter(context), LINKS.get(context.state, body.chain_id)
    if link is None:
        raise links.UNKNOWN_NETWORK()
    if link.status == "ended":
        return LinkTally(body.chain_id, validators.quorum, validators.quorum, True)
    tally = _vote(body.chain_id, None, validators, context)
    if tally.is_decided:
        _set_listed(body.chain_id, context, is_listed=False)
        LINKS.put(context.state, replace(link, status="ended"), body.chain_id)
        foreign.suspend(link.network.local_id, context)
    return tally


def _follow(body: Follow, context: OperationContext) -> None:
    link = links.require_trusted(LINKS.get(context.state, body.chain_id), context.time_ms)
    proof = _decode_proof(body.proof, context)
    validator_sets = links.verify_recent(link, proof, context.time_ms, links.TRUST_MS)
    header = proof.header
    # The last step of a long proof may add only the protocol version.
    version = proved_version(proof) if proof.entries else link.version
    if header.time_ms < link.time_ms or header.height < link.height + (version == link.version):
        raise links.STALE_HEADER(
            f"the header has height {header.height}, and {link.height} is already trusted"
        )
    for replaced_set in validator_sets[:-1]:
        _remember_signers(link, replaced_set, context)
    signers = list(validator_sets[-1].validators)
    updated_link = replace(
        link, height=header.height, time_ms=header.time_ms, version=version, validators=signers
    )
    LINKS.put(context.state, updated_link, body.chain_id)
    FOLLOWED.emit(context, [link.network.local_id], LinkHeight(body.chain_id, header.height))


def _freeze(body: Freeze, context: OperationContext) -> None:
    link = links.require_trusted(LINKS.get(context.state, body.chain_id), context.time_ms)
    first_proof, second_proof = _decode_proof(body.first, context), _decode_proof(body.second, context)
    for proof in (first_proof, second_proof):
        signers = links.known_signers(context.state, link, proof.first.validators_hash, context.time_ms)
        links.verify(proof, body.chain_id, signers or link.validators)
    lower_header, higher_header = sorted(
        (first_proof.header, second_proof.header), key=lambda header: header.height
    )
    height = higher_header.height
    # Block time increases with the height. This exposes a forger who picks a height that the chain has not reached.
    if lower_header == higher_header or (
        lower_header.height < height and lower_header.time_ms < higher_header.time_ms
    ):
        raise NO_FORK(f"the headers have the heights {lower_header.height} and {height}, and do not conflict")
    if height < link.voted_height:
        raise links.STALE_HEADER("the members have voted for a later header since this fork")
    LINKS.put(context.state, replace(link, status="frozen"), body.chain_id)
    VOTES.put(context.state, LinkVotes([]), body.chain_id)
    foreign.suspend(link.network.local_id, context)
    FORKED.emit(context, [link.network.local_id], LinkHeight(body.chain_id, height))


def _admit(body: Admit, context: OperationContext) -> Admitted:
    link = links.require_trusted(LINKS.get(context.state, body.chain_id), context.time_ms)
    links.require_supported(context.state, link.version, context.time_ms)
    proof = _decode_proof(body.proof, context)
    links.verify_recent(link, proof, context.time_ms, links.PROOF_AGE_MS_MAX)
    employer_id, employer_keys, licence_expiry_ms = _evaluate(
        proof, lambda state: links.require_licensed(state, body.practitioner, body.licence, context.time_ms)
    )
    if all(remote_institution.institution != employer_id for remote_institution in link.network.institutions):
        raise UNKNOWN_INSTITUTION(employer_id.hex())
    if body.act is None or body.employer_key not in employer_keys:
        raise Refused("carried.bad_signature", "the practitioner's employer must sign the admission")
    carried.require(
        body.act, "federation.admit", replace(body, act=None), body.employer_key, context, once=False
    )
    if not verify(
        body.key, admission_digest(context.chain_id, body.chain_id, body.practitioner), body.possession
    ):
        raise Refused("identity.bad_proof")
    institution_id = foreign.local_id(link.network.local_id, link.network.party(employer_id))
    reader_id = foreign.activate(institution_id, body.practitioner, context)
    admission = Admitted(reader_id, min(context.time_ms + ADMISSION_MS, licence_expiry_ms, link.expires_ms))
    foreign.add_key(reader_id, body.key, admission.not_after, context)
    ADMITTED.emit(context, [reader_id, institution_id], admission)
    return admission


def _introduce(body: Introduce, context: OperationContext) -> None:
    state, reader_id = context.state, context.sender
    if foreign.employer(state, reader_id) is None or not is_permitted(
        state, reader_id, body.patient, context.time_ms
    ):
        raise NO_CONSENT(body.patient.hex())
    manager_id = identity.require(state, body.patient).sponsor
    INTRODUCTIONS.put(
        state, Introduction(body.patient, manager_id, context.key, body.sealed), body.patient, reader_id
    )


def _require_voter(context: OperationContext) -> ValidatorSet:
    """Return the validator set, if the sender runs one of its validators."""
    if context.validators is None:
        raise ValueError("the operation context has no validator set")
    validators = context.validators
    if all(validator.institution != context.sender for validator in validators.validators):
        raise Refused("governance.no_validator", context.sender.hex())
    context.charge(LINK_WEIGHT)
    return validators


def _vote(
    chain_id: bytes, description_digest: bytes | None, validators: ValidatorSet, context: OperationContext
) -> LinkTally:
    """Record the sender's vote about another network, replacing its earlier vote. Return the tally of the validators
    whose institutions voted the same way.
    """
    member_ids = [validator.institution for validator in validators.validators]
    votes = [
        vote
        for vote in (VOTES.get(context.state, chain_id) or LinkVotes([])).votes
        if vote.institution != context.sender
        and vote.institution in member_ids
        and context.time_ms < vote.time_ms + VOTE_MS
    ]
    votes.append(LinkVote(context.sender, description_digest, context.time_ms))
    agreeing_count = sum(
        member_ids.count(vote.institution) for vote in votes if vote.terms == description_digest
    )
    tally = LinkTally(chain_id, agreeing_count, validators.quorum, agreeing_count >= validators.quorum)
    VOTES.put(context.state, LinkVotes([] if tally.is_decided else votes), chain_id)
    VOTED.emit(context, [context.sender], tally)
    return tally


def _set_listed(chain_id: bytes, context: OperationContext, *, is_listed: bool) -> None:
    chain_ids = (links.NETWORKS.get(context.state) or links.Links([])).networks
    other_ids = [listed_id for listed_id in chain_ids if listed_id != chain_id]
    if is_listed and len(other_ids) >= links.LINKS_MAX:
        raise TOO_MANY()
    links.NETWORKS.put(context.state, links.Links([*other_ids, chain_id] if is_listed else other_ids))


def _decode_proof(raw: bytes, context: OperationContext) -> light_client.ChainProof:
    context.charge(LINK_WEIGHT + PROOF_WEIGHT * len(raw))
    try:
        return codec.decode(raw, light_client.ChainProof, PROOF_BYTES_MAX)
    except Refused as refusal:
        raise links.FORGED_PROOF(refusal.words) from None


def _evaluate[T](proof: light_client.ChainProof, read_state: Callable[[StateReader], T]) -> T:
    try:
        return light_client.evaluate(proof, read_state)
    except Refused as refusal:
        if refusal.code != "receipt.invalid":
            raise
        raise links.FORGED_PROOF(refusal.words) from None


CONTRACT: Final = Contract(
    name=NAME,
    operations=(
        OperationSpec("federation.recognise", Recognise, _recognise, LinkTally, quota=Quota.CARE),
        OperationSpec(
            "federation.end", End, _end, LinkTally, rank=Rank.TAKES_RIGHTS, quota=Quota.NEVER_REFUSED
        ),
        OperationSpec("federation.follow", Follow, _follow, quota=Quota.CARE),
        OperationSpec(
            "federation.freeze", Freeze, _freeze, rank=Rank.TAKES_RIGHTS, quota=Quota.NEVER_REFUSED
        ),
        OperationSpec("federation.admit", Admit, _admit, Admitted, quota=Quota.CARE, from_home=True),
        OperationSpec("federation.introduce", Introduce, _introduce, quota=Quota.CARE),
    ),
    slots=(LINKS, links.NETWORKS, links.FORMER_SIGNERS, links.INSTITUTIONS, VOTES, INTRODUCTIONS),
    events=(VOTED, FOLLOWED, FORKED, ADMITTED),
    letters=(READER_NAME,),
    refusals=(
        links.FORGED_PROOF,
        links.FROZEN,
        links.FUTURE_HEADER,
        links.LAPSED,
        links.NOT_LICENSED,
        links.STALE_HEADER,
        links.UNKNOWN_NETWORK,
        links.UNSUPPORTED_VERSION,
        links.WRONG_CHAIN,
        NO_CONSENT,
        NO_FORK,
        TOO_MANY,
        UNKNOWN_INSTITUTION,
    ),
)
