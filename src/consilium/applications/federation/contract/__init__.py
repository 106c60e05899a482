"""The federation contract: a light client for other networks, and the admission of their practitioners as readers.

Admission grants no access. The shared rules decide each request, and only a consent that names the reader or the
reader's institution permits it.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Annotated, Final, TypeVar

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
"""How long a vote waits for a quorum."""
PROOF_BYTES_MAX: Final = OPERATION_BODY_BYTES_MAX - 512
PROOF_WEIGHT: Final = 2
"""The charge for each byte of a proof. At worst, every 64 bytes are a signature to verify."""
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
    "Give two receipts whose signed headers differ at the same height, or of which the higher one is not the later.",
)
UNKNOWN_INSTITUTION: Final = Refusal(
    "federation.unknown_institution",
    "The recognition of the other network does not list this institution.",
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
    fields.Why("another network's signed headers and entries about its staff, which every node verifies"),
]

_TERMS: Final = Tag("consilium/federation-terms/1")
_ADMISSION: Final = Tag("consilium/federation-admission/1")
_T = TypeVar("_T")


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
    and all its readers. The headers differ at the same height, or the higher one is not the later one.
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
    """One institution's open vote. `terms` is None for a vote to end the link."""

    institution: fields.Runs
    terms: TermsDigest | None
    time_ms: fields.Time


class LinkVotes(codec.Wire, frozen=True):
    """The open votes about one network."""

    votes: Annotated[list[LinkVote], msgspec.Meta(max_length=VALIDATORS_MAX), fields.BALLOT]


class LinkTally(codec.Wire, frozen=True):
    """The result of a vote: the validators that agree, the quorum, and whether the decision is in force."""

    chain_id: ChainId
    agreeing: Annotated[codec.Uint, fields.BALLOT]
    needed: Annotated[codec.Uint, fields.BALLOT]
    is_decided: Annotated[bool, fields.BALLOT]


class LinkHeight(codec.Wire, frozen=True):
    """A network, and the height of a header that was accepted or that shows a fork."""

    chain_id: ChainId
    height: fields.Height


class Admitted(codec.Wire, frozen=True):
    """An admitted practitioner's local id, and the expiry of the key."""

    reader: fields.Reader
    not_after: fields.Instant


class Introduction(codec.Wire, frozen=True):
    """The digest of a reader's encrypted name. The reader stores it with `key`, within the `manager`'s quota."""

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
    """Return the digest on which the votes must agree."""
    return _TERMS.digest(codec.encode(body))


def admission_digest(chain_id: bytes, remote_chain_id: bytes, practitioner: bytes) -> Digest:
    """Return the digest that a reader's new key signs."""
    return _ADMISSION.digest(codec.encode((chain_id, remote_chain_id, practitioner)))


def proved_version(proof: light_client.ChainProof) -> int:
    """Return the protocol version that a proof with a verified header shows."""
    return _evaluate(proof, lambda state: protocol_version(state, proof.header.time_ms))


def _recognise(body: Recognise, context: OperationContext) -> LinkTally:
    chain_id, terms = body.network.chain_id, terms_digest(body)
    validators = _voters(context)
    if chain_id == context.chain_id:
        raise links.WRONG_CHAIN("a network cannot recognise itself")
    if len({one.institution for one in body.network.institutions}) < len(body.network.institutions):
        raise Refused("codec.malformed", "the description lists an institution twice")
    proof = _decode(body.proof, context)
    signers = links.verify(proof, chain_id, body.validators)[-1]
    links.require_recent(proof.header.time_ms, context.time_ms, links.TRUST_MS)
    version = _require_supported(proved_version(proof))
    before = LINKS.get(context.state, chain_id)
    if before is not None and before.terms == terms:
        if before.status != "active":
            raise links.STALE_HEADER("the link was frozen or ended after this description was accepted")
        return LinkTally(chain_id, validators.quorum, validators.quorum, True)
    tally = _vote(chain_id, terms, validators, context)
    if tally.is_decided:
        height, time_ms = proof.header.height, proof.header.time_ms
        institutions = list(body.network.local_institutions())
        link = Link(
            body.network,
            institutions,
            "active",
            terms,
            height,
            height,
            time_ms,
            version,
            list(signers.validators),
        )
        _establish(_without_rollback(link, before, context), before, context)
    return tally


def _without_rollback(voted: Link, before: Link | None, context: OperationContext) -> Link:
    """Keep the header that an active link has followed during the vote, so that former keys are not trusted again."""
    if before is None or before.status != "active":
        return voted
    if before.height <= voted.height or before.time_ms <= voted.time_ms:
        return voted
    _remember_signers(voted, ValidatorSet(voted.validators), context)
    return replace(
        voted,
        height=before.height,
        time_ms=before.time_ms,
        version=before.version,
        validators=before.validators,
    )


def _remember_signers(link: Link, replaced: ValidatorSet, context: OperationContext) -> None:
    former = links.FormerSigners(link.terms, list(replaced.validators), context.time_ms + links.TRUST_MS)
    context.charge(INSTITUTION_WEIGHT)
    links.FORMER_SIGNERS.put(context.state, former, link.network.chain_id, replaced.hash)


def _establish(link: Link, before: Link | None, context: OperationContext) -> None:
    state, network = context.state, link.network
    former = [] if before is None else before.institutions
    context.charge(INSTITUTION_WEIGHT * (len(network.institutions) + len(former)))
    _list(network.chain_id, context, is_listed=True)
    LINKS.put(state, link, network.chain_id)
    sponsor = foreign.activate(None, network.chain_id, context)
    for one in network.institutions:
        local = foreign.activate(sponsor, network.party(one.institution), context)
        links.INSTITUTIONS.put(
            state, links.ForeignInstitution(one.name, network.name, network.country), local
        )
    for local in former:
        if local not in link.institutions:
            foreign.suspend(local, context)


def _end(body: End, context: OperationContext) -> LinkTally:
    validators, link = _voters(context), LINKS.get(context.state, body.chain_id)
    if link is None:
        raise links.UNKNOWN_NETWORK()
    if link.status == "ended":
        return LinkTally(body.chain_id, validators.quorum, validators.quorum, True)
    tally = _vote(body.chain_id, None, validators, context)
    if tally.is_decided:
        _list(body.chain_id, context, is_listed=False)
        LINKS.put(context.state, replace(link, status="ended"), body.chain_id)
        foreign.suspend(link.network.local_id, context)
    return tally


def _follow(body: Follow, context: OperationContext) -> None:
    link = links.require_trusted(LINKS.get(context.state, body.chain_id), context.time_ms)
    proof = _decode(body.proof, context)
    sets = links.verify_recent(link, proof, context.time_ms, links.TRUST_MS)
    header = proof.header
    # The last step of a long proof may add only the protocol version.
    version = proved_version(proof) if proof.entries else link.version
    if header.time_ms < link.time_ms or header.height < link.height + (version == link.version):
        raise links.STALE_HEADER(
            f"the header has height {header.height}, and {link.height} is already trusted"
        )
    for replaced in sets[:-1]:
        _remember_signers(link, replaced, context)
    signers = list(sets[-1].validators)
    followed = replace(
        link, height=header.height, time_ms=header.time_ms, version=version, validators=signers
    )
    LINKS.put(context.state, followed, body.chain_id)
    FOLLOWED.emit(context, [link.network.local_id], LinkHeight(body.chain_id, header.height))


def _freeze(body: Freeze, context: OperationContext) -> None:
    link = links.require_trusted(LINKS.get(context.state, body.chain_id), context.time_ms)
    first, second = _decode(body.first, context), _decode(body.second, context)
    for proof in (first, second):
        signers = links.known_signers(context.state, link, proof.first.validators_hash, context.time_ms)
        links.verify(proof, body.chain_id, signers or link.validators)
    lower, higher = sorted((first.header, second.header), key=lambda one: one.height)
    height = higher.height
    # Block time increases with the height. This exposes a forger who picks a height that the chain has not reached.
    if lower == higher or (lower.height < height and lower.time_ms < higher.time_ms):
        raise NO_FORK(f"the headers have the heights {lower.height} and {height}, and do not conflict")
    if height < link.voted_height:
        raise links.STALE_HEADER("the members have voted for a later header since this fork")
    LINKS.put(context.state, replace(link, status="frozen"), body.chain_id)
    VOTES.put(context.state, LinkVotes([]), body.chain_id)
    foreign.suspend(link.network.local_id, context)
    FORKED.emit(context, [link.network.local_id], LinkHeight(body.chain_id, height))


def _admit(body: Admit, context: OperationContext) -> Admitted:
    link = links.require_trusted(LINKS.get(context.state, body.chain_id), context.time_ms)
    _require_supported(link.version)
    proof = _decode(body.proof, context)
    links.verify_recent(link, proof, context.time_ms, links.PROOF_AGE_MS_MAX)
    employer, keys, licence_ms = _evaluate(
        proof, lambda state: links.licensed(state, body.practitioner, body.licence, context.time_ms)
    )
    if all(one.institution != employer for one in link.network.institutions):
        raise UNKNOWN_INSTITUTION(employer.hex())
    if body.act is None or body.employer_key not in keys:
        raise Refused("carried.bad_signature", "the practitioner's employer must sign the admission")
    carried.require(
        body.act, "federation.admit", replace(body, act=None), body.employer_key, context, once=False
    )
    if not verify(
        body.key, admission_digest(context.chain_id, body.chain_id, body.practitioner), body.possession
    ):
        raise Refused("identity.bad_proof")
    institution = foreign.local_id(link.network.local_id, link.network.party(employer))
    reader = foreign.activate(institution, body.practitioner, context)
    admitted = Admitted(reader, min(context.time_ms + ADMISSION_MS, licence_ms, link.expires_ms))
    foreign.add_key(reader, body.key, admitted.not_after, context)
    ADMITTED.emit(context, [reader, institution], admitted)
    return admitted


def _introduce(body: Introduce, context: OperationContext) -> None:
    state, reader = context.state, context.sender
    if foreign.employer(state, reader) is None or not is_permitted(
        state, reader, body.patient, context.time_ms
    ):
        raise NO_CONSENT(body.patient.hex())
    manager = identity.require(state, body.patient).sponsor
    INTRODUCTIONS.put(
        state, Introduction(body.patient, manager, context.key, body.sealed), body.patient, reader
    )


def _voters(context: OperationContext) -> ValidatorSet:
    """Return the validator set, if the sender runs one of its validators."""
    if context.validators is None:
        raise ValueError("the operation context has no validator set")
    validators = context.validators
    if all(one.institution != context.sender for one in validators.validators):
        raise Refused("governance.no_validator", context.sender.hex())
    context.charge(LINK_WEIGHT)
    return validators


def _vote(
    chain_id: bytes, terms: bytes | None, validators: ValidatorSet, context: OperationContext
) -> LinkTally:
    """Replace the sender's vote, and count the validators whose institutions agree with it."""
    members = [one.institution for one in validators.validators]
    votes = [
        one
        for one in (VOTES.get(context.state, chain_id) or LinkVotes([])).votes
        if one.institution != context.sender
        and one.institution in members
        and context.time_ms < one.time_ms + VOTE_MS
    ]
    votes.append(LinkVote(context.sender, terms, context.time_ms))
    agreeing = sum(members.count(one.institution) for one in votes if one.terms == terms)
    tally = LinkTally(chain_id, agreeing, validators.quorum, agreeing >= validators.quorum)
    VOTES.put(context.state, LinkVotes([] if tally.is_decided else votes), chain_id)
    VOTED.emit(context, [context.sender], tally)
    return tally


def _list(chain_id: bytes, context: OperationContext, *, is_listed: bool) -> None:
    listed = (links.NETWORKS.get(context.state) or links.Links([])).networks
    others = [one for one in listed if one != chain_id]
    if is_listed and len(others) >= links.LINKS_MAX:
        raise TOO_MANY()
    links.NETWORKS.put(context.state, links.Links([*others, chain_id] if is_listed else others))


def _require_supported(version: int) -> int:
    if version not in links.SUPPORTED_VERSIONS:
        raise links.UNSUPPORTED_VERSION(f"the other network runs protocol version {version}")
    return version


def _decode(raw: bytes, context: OperationContext) -> light_client.ChainProof:
    context.charge(LINK_WEIGHT + PROOF_WEIGHT * len(raw))
    try:
        return codec.decode(raw, light_client.ChainProof, PROOF_BYTES_MAX)
    except Refused as refusal:
        raise links.FORGED_PROOF(refusal.words) from None


def _evaluate(proof: light_client.ChainProof, rule: Callable[[StateReader], _T]) -> _T:
    try:
        return light_client.evaluate(proof, rule)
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
