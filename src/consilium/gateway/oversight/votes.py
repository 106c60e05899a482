"""List the network's votes of all three kinds in one form, and cast the institution's vote."""

from __future__ import annotations

import sys
from collections.abc import Mapping, Sequence
from functools import partial
from typing import Annotated, Any, Final, Literal

import msgspec
import structlog

from consilium.appkit.route_context import Context
from consilium.appkit.routes import Request, RouteError
from consilium.client.certified_state import CertifiedState
from consilium.client.operations.network import governance
from consilium.client.operations.network.history import in_parts
from consilium.client.session import Keep, Session
from consilium.contracts.kernel import settings
from consilium.contracts.network import adoption, ballot, documents, quotas, replication, research, rules
from consilium.contracts.network.governance import needed, next_validators
from consilium.contracts.people.identity import IDENTITIES
from consilium.contracts.registry import operation
from consilium.gateway.oversight.decoding import Field, fields_of
from consilium.gateway.oversight.event_scan import DAY_MS, scan
from consilium.gateway.oversight.names import known_names
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.ledger.execution import EVENT_BYTES_MAX
from consilium.ledger.state import StateReader
from consilium.ledger.validators import Validator, ValidatorSet

HISTORY_DAYS: Final = 90
HISTORY_TIMEOUT_S: Final = 5.0
PROPOSALS_MAX: Final = 200
"""The most closed proposals that the list has."""

_log = structlog.get_logger("gateway")


class Ballot(msgspec.Struct, frozen=True, kw_only=True):
    """One vote of the network.

    Attributes:
        id: Identifies exactly what is voted on, so that a vote cannot apply to a proposal that has changed.
        subject: A proposal's type, a contract's name, or a document's name.
        outcome: `open`, `accepted`, `rejected`, `withdrawn` or `lapsed`.
        replaced: The current values that an open proposal would change.
        approving: The number of validators whose institutions approve.
        deadline_ms: When a proposal lapses or an upgrade takes effect.
        ready: The number of validators that support an upgrade.
        digest: That of the document, or empty for a vote to have none.
    """

    id: str
    kind: Literal["proposal", "upgrade", "document"]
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
    past = await scan(session.rpc, status, [ballot.PROPOSED.name], period, timeout_s=HISTORY_TIMEOUT_S)
    proposals = [codec.decode(one.data, ballot.VoteCounted, EVENT_BYTES_MAX).proposal for one in past.events]
    return {
        "ballots": await ballots(session, status, proposals[-PROPOSALS_MAX:]),
        "is_complete": past.is_complete and len(proposals) <= PROPOSALS_MAX,
        "history_days": HISTORY_DAYS,
        "institution": session.identity.hex(),
        "voters": sorted({one["institution"] for one in status["validators"]}),
        "names": await known_names(context, status),
        "validators": {one["key"]: one["institution"] for one in status["validators"]},
    }


async def cast_vote(context: Context, request: Request) -> dict[str, str]:
    """Sign a vote with the institution's key, and return the outcome once it is certified."""
    session, choice = context.session, request.value

    async def current() -> Ballot | None:
        named = [bytes.fromhex(choice.ballot)] if _is_proposal(choice.ballot) else []
        found = await ballots(session, await session.rpc.status(), named)
        return next((one for one in found if one.id == choice.ballot), None)

    async def submit(keep: Keep) -> None:
        chosen = await current()
        if chosen is None:
            raise RouteError(Refused("governance.proposal_unknown", "it has changed or ended"), 409)
        await _submit(session, chosen, choice.approve, keep)
        person = context.caller.person.hex()
        _log.info("gateway.vote_cast", ballot=chosen.id, approve=choice.approve, operator=person)

    await context.once("vote", submit)
    after = await current()
    return {"outcome": after.outcome if after else await _outcome_without_ballot(session, choice.ballot)}


async def _outcome_without_ballot(session: Session, identifier: str) -> str:
    """Return `accepted` if a vote for no document has taken effect, which deletes it. Otherwise return `unknown`."""
    if identifier.startswith("document:") and identifier.endswith(":"):
        adopted = await CertifiedState(session.rpc).judge(adoption.in_force)
        if all(f"document:{one.name}:" != identifier for one in adopted):
            return "accepted"
    return "unknown"


def _is_proposal(identifier: str) -> bool:
    return len(identifier) == 32 and set(identifier) <= set("0123456789abcdef")


async def _submit(session: Session, chosen: Ballot, approve: bool, keep: Keep) -> None:
    if chosen.kind == "proposal":
        await governance.vote(session, bytes.fromhex(chosen.id), approve=approve, keep=keep)
        return
    if not approve:
        message = "an upgrade or a document can only be approved; to oppose it, do not vote"
        raise RouteError(Refused("gateway.bad_request", message), 422, field="approve")
    if chosen.kind == "upgrade":
        switch = rules.SwitchRules(chosen.subject, chosen.version or 0, chosen.deadline_ms or 0)
        signed = operation("rules.switch", switch)
    else:
        signed = operation(
            "documents.adopt", adoption.Adopt(chosen.subject, bytes.fromhex(chosen.digest) or None)
        )
    await session.submit([signed], keep=keep)


async def ballots(session: Session, status: Mapping[str, Any], proposals: Sequence[bytes]) -> list[Ballot]:
    """Return the votes that certified state lists, and the named proposals."""
    state, now_ms = CertifiedState(session.rpc), status["tip_time_ms"]
    running = [
        Validator(bytes.fromhex(one["key"]), bytes.fromhex(one["institution"]))
        for one in status["validators"]
    ]
    validators = await state.judge(partial(next_validators, current=ValidatorSet(running)))

    def open_proposals(reader: StateReader) -> list[bytes]:
        lists = (ballot.OPEN_PROPOSALS.get(reader, one.institution) for one in validators.validators)
        return [proposal for one in lists if one is not None for proposal in one.proposals]

    found = await in_parts(
        dict.fromkeys([*await state.judge(open_proposals), *proposals]),
        lambda one: state.judge(partial(_proposal, one, validators, status)),
    )
    return [
        *(one for one in found if one is not None),
        *await state.judge(partial(_upgrades, validators, now_ms)),
        *await state.judge(partial(_documents, validators)),
    ]


def _weight(institutions: Sequence[bytes], validators: ValidatorSet) -> int:
    return sum(one.institution in institutions for one in validators.validators)


def _proposal(
    identifier: bytes, validators: ValidatorSet, status: Mapping[str, Any], state: StateReader
) -> Ballot | None:
    known = ballot.PROPOSALS.get(state, identifier)
    if known is None:
        return None
    outcome = governance.ProposalLine(identifier, known).standing(status["tip_time_ms"])
    is_open = outcome == "open"  # The validator set may have changed since a proposal was closed.
    return Ballot(
        id=identifier.hex(),
        kind="proposal",
        subject=type(known.change).__name__,
        fields=fields_of(known.change, sys.maxsize),
        outcome=outcome,
        replaced=_replaced(known.change, state, status["tip_time_ms"]) if is_open else [],
        proposer=known.proposer.hex(),
        approvals=[one.hex() for one in known.approvals],
        rejections=[one.hex() for one in known.rejections],
        approving=_weight(known.approvals, validators) if is_open else None,
        needed=needed(known.change, validators, state, status["height"]) if is_open else None,
        deadline_ms=known.expires_ms,
    )


def _replaced(change: ballot.Votable, state: StateReader, now_ms: int) -> list[Field]:
    match change:
        case ballot.ChangeSettings():
            current, proposed = fields_of(settings.current(state)), fields_of(change.settings)
        case ballot.ChangeQuotas():
            current, proposed = fields_of(quotas.current(state)), fields_of(change.quotas)
        case ballot.ChangeResearch():
            current, proposed = fields_of(research.current(state)), fields_of(change)
        case ballot.ChangeReplication():
            factor = ballot.ChangeReplication(replication.factor(state, now_ms))
            current, proposed = fields_of(factor), fields_of(change)
        case ballot.ChangeRoles() if known := IDENTITIES.get(state, change.institution):
            current, proposed = (
                fields_of(ballot.ChangeRoles(change.institution, known.roles)),
                fields_of(change),
            )
        case _:
            return []
    return [one for one in current if one not in proposed]


def _upgrades(validators: ValidatorSet, now_ms: int, state: StateReader) -> list[Ballot]:
    def upgrade(one: rules.Switch | rules.Switched, outcome: str, **counts: Any) -> Ballot:
        return Ballot(
            id=f"upgrade:{one.name}:{one.version}:{one.from_ms}",
            kind="upgrade",
            subject=one.name,
            fields=[],
            outcome=outcome,
            version=one.version,
            deadline_ms=one.from_ms,
            **counts,
        )

    pending = [
        upgrade(
            one,
            "accepted" if one.is_accepted else "open",
            proposer=one.approvals[0].hex(),
            approvals=[voter.hex() for voter in one.approvals],
            approving=_weight(one.approvals, validators),
            needed=validators.quorum,
            ready=len(one.equipped) if one.version else None,
        )
        for one in rules.waiting(state, now_ms)
    ]
    # The versions of the genesis document have the time 0, and were never voted on.
    past = [one for one in rules.past(state, now_ms) if one.from_ms]
    return [*pending, *(upgrade(one, "accepted" if one.is_due else "lapsed") for one in past)]


def _documents(validators: ValidatorSet, state: StateReader) -> list[Ballot]:
    adopted = {one.name: one.document for one in adoption.in_force(state)}
    voters: dict[tuple[str, bytes | None], list[bytes]] = {one: [] for one in adopted.items()}
    for institution in dict.fromkeys(one.institution for one in validators.validators):
        for wish in adoption.wanted_by(state, institution):
            voters.setdefault((wish.name, wish.document), []).append(institution)
    return [
        Ballot(
            id=f"document:{name}:{(digest or b'').hex()}",
            kind="document",
            subject=name,
            fields=fields_of(documents.about(state, digest)) if digest else [],
            outcome="accepted" if adopted.get(name) == digest else "open",
            approvals=[one.hex() for one in institutions],
            approving=_weight(institutions, validators),
            needed=validators.quorum,
            digest=(digest or b"").hex(),
        )
        for (name, digest), institutions in voters.items()
    ]
