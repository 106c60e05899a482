"""List the votes on proposals, upgrades and documents in one format, and cast the institution's vote."""

from __future__ import annotations

import sys
from collections import defaultdict
from collections.abc import Mapping, Sequence
from functools import partial
from typing import Annotated, Any, Final, Literal

import msgspec
import structlog

from consilium.appkit.hooks import OpenVote, VoteForm
from consilium.appkit.ledger_decoding import Field, fields_of
from consilium.appkit.route_context import Context
from consilium.appkit.routes import Request, RouteError
from consilium.client.certified_state import CertifiedState
from consilium.client.operations.network import governance
from consilium.client.operations.network.history import in_parts
from consilium.client.session import ApprovalNeeded, Keep, Session
from consilium.client.wallet.key_choice import valid_uses
from consilium.contracts.kernel import settings
from consilium.contracts.kernel.key_uses import VOTING
from consilium.contracts.network import adoption, ballot, documents, quotas, replication, research, rules
from consilium.contracts.network.governance import next_validators, votes_needed
from consilium.contracts.people import choices
from consilium.contracts.people.identity import IDENTITIES
from consilium.contracts.registry import operation
from consilium.gateway.workflows.oversight.approvals import (
    AWAITING_OPERATORS,
    require_voting_key,
    two_person_rule,
)
from consilium.gateway.workflows.oversight.direct_votes import describe_forms, offered_forms, open_bans
from consilium.gateway.workflows.oversight.event_scan import DAY_MS, scan
from consilium.gateway.workflows.oversight.names import known_names
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.ledger.execution import EVENT_BYTES_MAX
from consilium.ledger.state import StateReader
from consilium.ledger.validators import Validator, ValidatorSet

HISTORY_DAYS: Final = 90
HISTORY_TIMEOUT_S: Final = 5.0
PROPOSALS_MAX: Final = 200
"""The maximum number of closed proposals in the list."""

_log = structlog.get_logger("gateway")


class Ballot(msgspec.Struct, frozen=True, kw_only=True):
    """One vote of the network.

    Attributes:
        id: Identifies exactly what is voted on, so that a vote cannot apply to a proposal that has changed.
        subject: A proposal's type, a contract's name, a document's name, or the operation of a direct vote.
        outcome: `open`, `accepted`, `rejected`, `withdrawn` or `lapsed`.
        replaced: The current values that an open proposal would change.
        approving: The number of validators whose institutions approve.
        deadline_ms: When a proposal lapses or an upgrade takes effect.
        ready: The number of validators that support an upgrade.
        digest: The document's digest, or empty for a vote to withdraw the document.
        change: For a direct vote, the change to post to `proposals` to cast it, or None if that needs a file.
    """

    id: str
    kind: Literal["proposal", "upgrade", "document", "direct"]
    subject: str
    fields: list[Field]
    outcome: str
    replaced: list[Field] = []
    proposer: str = ""
    approvals: list[str] = []
    rejections: list[str] = []
    approving: int | None = None
    needed: int | None = None
    deadline_ms: int | None = None
    version: int | None = None
    ready: int | None = None
    digest: str = ""
    change: dict[str, str] | None = None


class Choice(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The institution's vote. Only a proposal can be rejected."""

    ballot: Annotated[str, msgspec.Meta(max_length=256)]
    approve: bool


async def list_votes(context: Context, _: Request) -> dict[str, Any]:
    """Return every open vote, and the closed ones of the last HISTORY_DAYS."""
    session = context.session
    status = await session.rpc.status()
    today = status["tip_time_ms"] // DAY_MS
    period = range((today - HISTORY_DAYS) * DAY_MS, (today + 2) * DAY_MS)
    forms = await offered_forms(session)
    kinds = sorted({ballot.PROPOSED.name, *(form.event for form in forms if form.event)})
    event_scan = await scan(session.rpc, status, kinds, period, timeout_s=HISTORY_TIMEOUT_S)
    data_by_kind: dict[str, list[bytes]] = defaultdict(list)
    for event_at in event_scan.events:
        data_by_kind[event_at.event.kind].append(event_at.event.data)
    proposal_ids = [
        codec.decode(data, ballot.VoteCounted, EVENT_BYTES_MAX).proposal
        for data in data_by_kind[ballot.PROPOSED.name]
    ]
    listed_ballots = await ballots(session, status, proposal_ids[-PROPOSALS_MAX:])
    return {
        "ballots": [
            *listed_ballots,
            *await _direct_ballots(session, status, proposal_ids, forms, data_by_kind),
        ],
        "has_voting_key": VOTING in valid_uses(session.wallet, status["tip_time_ms"]),
        "is_complete": event_scan.is_complete and len(proposal_ids) <= PROPOSALS_MAX,
        "operators": await two_person_rule(session),
        "application_votes": describe_forms(forms),
        "history_days": HISTORY_DAYS,
        "institution": session.identity.hex(),
        "voters": sorted({validator["institution"] for validator in status["validators"]}),
        "names": await known_names(context, status),
        "validators": {validator["key"]: validator["institution"] for validator in status["validators"]},
    }


async def cast_vote(context: Context, request: Request) -> dict[str, str]:
    """Sign a vote with the institution's key, and return the outcome once it is certified."""
    session, choice = context.session, request.value

    async def read_ballot() -> Ballot | None:
        proposal_ids = [bytes.fromhex(choice.ballot)] if _is_proposal(choice.ballot) else []
        current_ballots = await ballots(session, await session.rpc.status(), proposal_ids)
        return next(
            (listed_ballot for listed_ballot in current_ballots if listed_ballot.id == choice.ballot), None
        )

    async def submit(keep: Keep) -> None:
        chosen_ballot = await read_ballot()
        if chosen_ballot is None:
            raise RouteError(
                Refused("governance.proposal_unknown", "the proposal has changed or its vote has ended"), 409
            )
        await _submit_vote(session, chosen_ballot, choice.approve, keep)
        operator_id = context.caller.person.hex()
        _log.info("gateway.vote_cast", ballot=chosen_ballot.id, approve=choice.approve, operator=operator_id)

    require_voting_key(session)
    try:
        await context.once("vote", submit)
    except ApprovalNeeded:
        return {"outcome": AWAITING_OPERATORS}
    updated_ballot = await read_ballot()
    return {
        "outcome": updated_ballot.outcome
        if updated_ballot
        else await _outcome_without_ballot(session, choice.ballot)
    }


async def _outcome_without_ballot(session: Session, ballot_id: str) -> str:
    """Return the outcome of a vote that is no longer listed.

    An accepted vote to withdraw a document deletes its own ballot, so this returns `accepted` in that case and
    `unknown` otherwise.
    """
    if ballot_id.startswith("document:") and ballot_id.endswith(":"):
        adopted_documents = await CertifiedState(session.rpc).judge(adoption.in_force)
        if all(f"document:{document.name}:" != ballot_id for document in adopted_documents):
            return "accepted"
    return "unknown"


def _is_proposal(ballot_id: str) -> bool:
    return len(ballot_id) == 32 and set(ballot_id) <= set("0123456789abcdef")


async def _submit_vote(session: Session, chosen_ballot: Ballot, approve: bool, keep: Keep) -> None:
    if chosen_ballot.kind == "proposal":
        await governance.vote(session, bytes.fromhex(chosen_ballot.id), approve=approve, keep=keep)
        return
    if not approve:
        message = "an upgrade or a document can only be approved; to oppose it, do not vote"
        raise RouteError(Refused("gateway.bad_request", message), 422, field="approve")
    if chosen_ballot.kind == "upgrade":
        switch = rules.SwitchRules(
            chosen_ballot.subject, chosen_ballot.version or 0, chosen_ballot.deadline_ms or 0
        )
        vote_operation = operation("rules.switch", switch)
    else:
        vote_operation = operation(
            "documents.adopt",
            adoption.Adopt(chosen_ballot.subject, bytes.fromhex(chosen_ballot.digest) or None),
        )
    await session.submit([vote_operation], keep=keep)


async def ballots(session: Session, status: Mapping[str, Any], proposal_ids: Sequence[bytes]) -> list[Ballot]:
    """Return all the ballots listed in certified state, plus those of the proposals with the given ids."""
    state, now_ms = CertifiedState(session.rpc), status["tip_time_ms"]
    validators = await _voting_validators(session, status)

    def open_proposals(reader: StateReader) -> list[bytes]:
        proposal_lists = (
            ballot.OPEN_PROPOSALS.get(reader, validator.institution) for validator in validators.validators
        )
        return [
            proposal_id
            for proposal_list in proposal_lists
            if proposal_list is not None
            for proposal_id in proposal_list.proposals
        ]

    proposal_ballots = await in_parts(
        dict.fromkeys([*await state.judge(open_proposals), *proposal_ids]),
        lambda proposal_id: state.judge(partial(_proposal_ballot, proposal_id, validators, status)),
    )
    return [
        *(proposal_ballot for proposal_ballot in proposal_ballots if proposal_ballot is not None),
        *await state.judge(partial(_upgrade_ballots, validators, now_ms)),
        *await state.judge(partial(_document_ballots, validators)),
    ]


async def _voting_validators(session: Session, status: Mapping[str, Any]) -> ValidatorSet:
    running_validators = [
        Validator(bytes.fromhex(validator["key"]), bytes.fromhex(validator["institution"]))
        for validator in status["validators"]
    ]
    return await CertifiedState(session.rpc).judge(
        partial(next_validators, current=ValidatorSet(running_validators))
    )


async def _direct_ballots(
    session: Session,
    status: Mapping[str, Any],
    proposal_ids: Sequence[bytes],
    forms: Sequence[VoteForm],
    data_by_kind: Mapping[str, list[bytes]],
) -> list[Ballot]:
    """Return the open votes that have no proposal: bans on writing, and the votes of applications."""
    validators = await _voting_validators(session, status)

    def to_ballot(subject: str, vote: OpenVote, field: Field, change: dict[str, str] | None) -> Ballot:
        return Ballot(
            id=f"direct:{subject}:{vote.id}",
            kind="direct",
            subject=subject,
            fields=[field],
            outcome="open",
            approvals=[voter.hex() for voter in vote.approvals],
            approving=_count_validators(vote.approvals, validators),
            needed=validators.quorum,
            deadline_ms=vote.deadline_ms,
            change=change,
        )

    direct_ballots = [
        to_ballot(
            "writing.stop",
            vote,
            Field("institution", "id", vote.id),
            {"kind": "StopWriting", "institution": vote.id},
        )
        for vote in await open_bans(session, status, proposal_ids)
    ]
    for form in forms:
        for vote in await form.open_votes(data_by_kind.get(form.event, [])) if form.open_votes else ():
            change = {"kind": "ApplicationVote", "operation": form.operation, "input": vote.choice or ""}
            field = Field("name", "text", vote.label)
            direct_ballots.append(to_ballot(form.operation, vote, field, change if vote.choice else None))
    return direct_ballots


def _count_validators(institutions: Sequence[bytes], validators: ValidatorSet) -> int:
    return sum(validator.institution in institutions for validator in validators.validators)


def _proposal_ballot(
    proposal_id: bytes, validators: ValidatorSet, status: Mapping[str, Any], state: StateReader
) -> Ballot | None:
    proposal = ballot.PROPOSALS.get(state, proposal_id)
    if proposal is None:
        return None
    outcome = governance.ProposalLine(proposal_id, proposal).standing(status["tip_time_ms"])
    is_open = outcome == "open"  # The validator set may have changed since a proposal was closed.
    return Ballot(
        id=proposal_id.hex(),
        kind="proposal",
        subject=type(proposal.change).__name__,
        fields=fields_of(proposal.change, sys.maxsize),
        outcome=outcome,
        replaced=_replaced_fields(proposal.change, state, status["tip_time_ms"]) if is_open else [],
        proposer=proposal.proposer.hex(),
        approvals=[institution.hex() for institution in proposal.approvals],
        rejections=[institution.hex() for institution in proposal.rejections],
        approving=_count_validators(proposal.approvals, validators) if is_open else None,
        needed=votes_needed(proposal.change, validators, state, status["height"]) if is_open else None,
        deadline_ms=proposal.expires_ms,
    )


def _replaced_fields(change: ballot.Votable, state: StateReader, now_ms: int) -> list[Field]:
    match change:
        case ballot.ChangeSettings():
            current_fields, proposed_fields = fields_of(settings.current(state)), fields_of(change.settings)
        case ballot.ChangeQuotas():
            current_fields, proposed_fields = fields_of(quotas.current(state)), fields_of(change.quotas)
        case ballot.ChangeResearch():
            current_fields, proposed_fields = fields_of(research.current(state)), fields_of(change)
        case ballot.ChangeSharing() if sharing_rule := choices.RULE.get(state):
            current_fields, proposed_fields = fields_of(sharing_rule), fields_of(change)
        case ballot.ChangeReplication():
            factor = ballot.ChangeReplication(replication.factor(state, now_ms))
            current_fields, proposed_fields = fields_of(factor), fields_of(change)
        case ballot.ChangeRoles() if institution := IDENTITIES.get(state, change.institution):
            current_fields, proposed_fields = (
                fields_of(ballot.ChangeRoles(change.institution, institution.roles)),
                fields_of(change),
            )
        case _:
            return []
    return [field for field in current_fields if field not in proposed_fields]


def _upgrade_ballots(validators: ValidatorSet, now_ms: int, state: StateReader) -> list[Ballot]:
    def to_ballot(upgrade: rules.Switch | rules.Switched, outcome: str, **counts: Any) -> Ballot:
        return Ballot(
            id=f"upgrade:{upgrade.name}:{upgrade.version}:{upgrade.from_ms}",
            kind="upgrade",
            subject=upgrade.name,
            fields=[],
            outcome=outcome,
            version=upgrade.version,
            deadline_ms=upgrade.from_ms,
            **counts,
        )

    pending_ballots = [
        to_ballot(
            upgrade,
            "accepted" if upgrade.is_accepted else "open",
            proposer=upgrade.approvals[0].hex(),
            approvals=[voter.hex() for voter in upgrade.approvals],
            approving=_count_validators(upgrade.approvals, validators),
            needed=validators.quorum,
            ready=len(upgrade.equipped) if upgrade.version else None,
        )
        for upgrade in rules.waiting(state, now_ms)
    ]
    # The versions of the genesis document have the time 0, and were never voted on.
    past_upgrades = [upgrade for upgrade in rules.past(state, now_ms) if upgrade.from_ms]
    return [
        *pending_ballots,
        *(to_ballot(upgrade, "accepted" if upgrade.is_due else "lapsed") for upgrade in past_upgrades),
    ]


def _document_ballots(validators: ValidatorSet, state: StateReader) -> list[Ballot]:
    digests_by_name = {
        adopted_document.name: adopted_document.document for adopted_document in adoption.in_force(state)
    }
    voters_by_document: dict[tuple[str, bytes | None], list[bytes]] = {
        name_and_digest: [] for name_and_digest in digests_by_name.items()
    }
    for institution in dict.fromkeys(validator.institution for validator in validators.validators):
        for vote in adoption.wanted_by(state, institution):
            voters_by_document.setdefault((vote.name, vote.document), []).append(institution)
    return [
        Ballot(
            id=f"document:{name}:{(digest or b'').hex()}",
            kind="document",
            subject=name,
            fields=fields_of(documents.about(state, digest)) if digest else [],
            outcome="accepted" if digests_by_name.get(name) == digest else "open",
            approvals=[voter.hex() for voter in institutions],
            approving=_count_validators(institutions, validators),
            needed=validators.quorum,
            digest=(digest or b"").hex(),
        )
        for (name, digest), institutions in voters_by_document.items()
    ]
