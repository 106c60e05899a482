"""Create and withdraw the institution's proposals."""

from __future__ import annotations

from typing import Annotated, Any, Final

import msgspec
import structlog

from consilium.appkit import plugins
from consilium.appkit.route_context import Context
from consilium.appkit.routes import Request, RouteError
from consilium.client.certified_state import CertifiedState
from consilium.client.rpc import Committed
from consilium.client.session import ApprovalNeeded, Keep, Session
from consilium.contracts.access.sharing import ProposeSharing
from consilium.contracts.kernel import settings
from consilium.contracts.kernel.operation import ID_BYTES
from consilium.contracts.network import adoption, ballot, documents, quotas, research, rules
from consilium.contracts.network.admission import Admit
from consilium.contracts.network.allowances import ProposeAllowance
from consilium.contracts.network.offline_key import ProposeOfflineKey
from consilium.contracts.network.operators import ProposeOperators
from consilium.contracts.network.quotas import AllowanceBytes
from consilium.contracts.network.renewal import ProposeKeyChange
from consilium.contracts.network.replication import ProposeReplication
from consilium.contracts.network.research import ProposeResearch
from consilium.contracts.network.withdrawal import WithdrawProposal
from consilium.contracts.people import choices, identity
from consilium.contracts.registry import operation
from consilium.contracts.writing import writing
from consilium.gateway.workflows.oversight import direct_votes
from consilium.gateway.workflows.oversight.approvals import (
    AWAITING_OPERATORS,
    Instant,
    Key,
    Signature,
    require_voting_key,
)
from consilium.gateway.workflows.oversight.explorer import path_id
from consilium.ledger.errors import Refused
from consilium.ledger.transaction import OPERATION_NAME_CHARS_MAX, Operation

_log: Final = structlog.get_logger("gateway")

Id = Annotated[str, msgspec.Meta(pattern="^[0-9a-f]{32}$", max_length=32)]
Roles = Annotated[list[identity.Role], msgspec.Meta(max_length=identity.ROLES_MAX)]


class _Change(msgspec.Struct, frozen=True, forbid_unknown_fields=True, tag_field="kind"):
    """A change to propose. Its `kind` is the name of its class."""


class SuspendInstitution(_Change, frozen=True):
    """Suspend an institution and its staff."""

    institution: Id


class ReinstateInstitution(_Change, frozen=True):
    """Reinstate a suspended institution."""

    institution: Id


class RemoveValidator(_Change, frozen=True):
    """Remove a validator."""

    key: Key


class GrantAllowance(_Change, frozen=True):
    """Let an institution add ledger state beyond its quota."""

    institution: Id
    bytes: AllowanceBytes


class ChangeReplication(_Change, frozen=True):
    """Set the number of institutions that hold each record."""

    factor: Annotated[int, msgspec.Meta(ge=1, le=ballot.FACTOR_MAX)]


class ChangeResearch(_Change, frozen=True):
    """Decide whether research needs a consent. Without `person_budget`, the personal privacy budget stays as it is."""

    opt_out: bool
    person_budget: Annotated[int, msgspec.Meta(ge=1, le=ballot.PERSON_BUDGET_MAX)] | None = None


class ChangeSharing(_Change, frozen=True):
    """Set the default for patients who have not been asked about sharing, and replace the list of providers."""

    default: choices.Default
    providers: Annotated[list[Id], msgspec.Meta(min_length=1, max_length=choices.PROVIDERS_MAX)]


class ChangeSettings(_Change, frozen=True):
    """Change some network settings. The others stay as they are."""

    settings: Annotated[dict[str, Any], msgspec.Meta(min_length=1)]


class AddValidator(_Change, frozen=True):
    """Make a member's node a validator."""

    key: Key
    institution: Id


class Application(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The contents of the file from `consilium governance apply`."""

    key: Key
    encryption_key: Key
    author_point: Key
    roles: Roles
    proof: Signature


class AdmitInstitution(_Change, frozen=True):
    """Admit an institution without a name or a validator, which every protocol version allows."""

    application: Application


class AdmitMember(_Change, frozen=True):
    """Admit an institution under a name, and optionally make its node a validator."""

    name: Annotated[str, msgspec.Meta(min_length=1, max_length=ballot.MEMBER_NAME_CHARS_MAX)]
    application: Application
    validator: Key | None = None


class ChangeRoles(_Change, frozen=True):
    """Replace an institution's roles."""

    institution: Id
    roles: Roles


class ChangeQuotas(_Change, frozen=True):
    """Set how much ledger state a member and a patient may add."""

    member_bytes: quotas.Bytes
    patient_bytes: quotas.Bytes


class RenewKeys(_Change, frozen=True):
    """Let `renewer` renew the record keys that an institution held."""

    institution: Id
    renewer: Id


class ReplaceValidator(_Change, frozen=True):
    """Replace the lost key of one of the institution's own validators."""

    institution: Id
    old: Key
    new: Key
    proof: Signature


class RestoreKeys(_Change, frozen=True):
    """Replace all keys of an institution that can no longer sign."""

    institution: Id
    key: Key
    encryption_key: Key
    author_point: Key
    proof: Signature


class ReplaceOfflineKey(_Change, frozen=True):
    """Replace an institution's offline key."""

    institution: Id
    offline_key: Key
    proof: Signature


class NewOperator(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """An operator's key. A current operator needs no proof."""

    key: Key
    proof: Signature | None = None


class ReplaceOperators(_Change, frozen=True):
    """Set an institution's operators."""

    institution: Id
    operators: Annotated[list[NewOperator], msgspec.Meta(max_length=ballot.OPERATORS_MAX)]


class SwitchRules(_Change, frozen=True):
    """Activate a version of the protocol or of an application. Version 0 deactivates an application."""

    name: rules.Name
    version: rules.Version
    from_ms: Instant


class Adopt(_Change, frozen=True):
    """Adopt a published document under a name, or none."""

    name: documents.Name
    document: Key | None = None


class StopWriting(_Change, frozen=True):
    """Vote to ban an institution from writing to charts without a basis."""

    institution: Id


class ApplicationVote(_Change, frozen=True):
    """Cast a vote that an application offers. `input` is the chosen value, or the text of the uploaded file."""

    operation: Annotated[str, msgspec.Meta(max_length=OPERATION_NAME_CHARS_MAX)]
    input: Annotated[str, msgspec.Meta(max_length=direct_votes.INPUT_CHARS_MAX)]


ProposedChange = (
    AddValidator
    | AdmitInstitution
    | AdmitMember
    | ChangeRoles
    | ChangeQuotas
    | RenewKeys
    | ReplaceValidator
    | RestoreKeys
    | ReplaceOfflineKey
    | ReplaceOperators
    | SuspendInstitution
    | ReinstateInstitution
    | RemoveValidator
    | GrantAllowance
    | ChangeReplication
    | ChangeResearch
    | ChangeSettings
    | ChangeSharing
)
Change = ProposedChange | SwitchRules | Adopt
DirectVote = StopWriting | ApplicationVote


class NewProposal(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The request body of a new proposal. Submitting it also counts as the institution's approval."""

    change: Change | DirectVote


async def make_proposal(context: Context, request: Request) -> dict[str, str]:
    """Sign a proposal with the institution's key. Return the id of its ballot, and whether it awaits the operators.

    A direct vote has no ballot, so its response has only the outcome.
    """
    session, change = context.session, request.value.change
    require_voting_key(session)
    if isinstance(change, DirectVote):
        return {"outcome": await _cast_direct_vote(context, change)}
    proposal_id = context.stable_secret("proposal")[:ID_BYTES]
    ballot_id = _ballot_id(change, proposal_id)

    async def submit(keep: Keep) -> None:
        await session.submit([await _operation(session, proposal_id, change)], keep=keep)
        _log.info("gateway.proposal_made", ballot=ballot_id, operator=context.caller.person.hex())

    try:
        await context.once("propose", submit)
    except ApprovalNeeded:
        return {"ballot": ballot_id, "outcome": AWAITING_OPERATORS}
    return {"ballot": ballot_id}


async def _cast_direct_vote(context: Context, vote: DirectVote) -> str:
    """Cast a vote that has no proposal. Return `open`, `accepted` or AWAITING_OPERATORS."""
    session = context.session

    async def submit(keep: Keep) -> Committed:
        vote_operation = await _direct_operation(session, vote)
        committed = await session.submit([vote_operation], keep=keep)
        _log.info(
            "gateway.vote_cast",
            ballot=vote_operation.name,
            approve=True,
            operator=context.caller.person.hex(),
        )
        return committed

    try:
        committed = await context.once("propose", submit)
    except ApprovalNeeded:
        return AWAITING_OPERATORS
    if isinstance(vote, StopWriting):
        is_decided = await direct_votes.is_ban_decided(session, bytes.fromhex(vote.institution))
    else:
        is_decided = await direct_votes.is_decided(session, vote.operation, committed.leaf.results[0])
    return "accepted" if is_decided else "open"


async def _direct_operation(session: Session, vote: DirectVote) -> Operation:
    if isinstance(vote, StopWriting):
        return operation("writing.stop", writing.Stop(bytes.fromhex(vote.institution)))
    return direct_votes.operation_of(await direct_votes.require_form(session, vote.operation), vote.input)


async def withdraw_proposal(context: Context, request: Request) -> dict[str, str]:
    """Withdraw one of the institution's open proposals."""
    proposal_id = path_id(request, ID_BYTES)
    require_voting_key(context.session)

    async def submit(keep: Keep) -> None:
        await context.session.submit(
            [operation("governance.withdraw", WithdrawProposal(proposal_id))], keep=keep
        )
        _log.info(
            "gateway.proposal_withdrawn", ballot=proposal_id.hex(), operator=context.caller.person.hex()
        )

    try:
        await context.once("withdraw", submit)
    except ApprovalNeeded:
        return {"outcome": AWAITING_OPERATORS}
    return {"outcome": "withdrawn"}


def _ballot_id(change: Change, proposal_id: bytes) -> str:
    """Return the id under which `votes.list_votes` shows a change."""
    match change:
        case SwitchRules():
            return f"upgrade:{change.name}:{change.version}:{change.from_ms}"
        case Adopt():
            return f"document:{change.name}:{change.document or ''}"
    return proposal_id.hex()


async def _operation(session: Session, proposal_id: bytes, requested: Change) -> Operation:
    if isinstance(requested, SwitchRules):
        if not plugins.rulebook().has(requested.name, requested.version):
            message = f"version {requested.version} of {requested.name!r} is not installed here"
            raise RouteError(Refused("gateway.bad_request", message), 422, field="version")
        return operation(
            "rules.switch", rules.SwitchRules(requested.name, requested.version, requested.from_ms)
        )
    if isinstance(requested, Adopt):
        return operation(
            "documents.adopt", adoption.Adopt(requested.name, _optional_bytes(requested.document))
        )
    match change := await _ledger_change(session, requested):
        case ballot.AdmitMember():
            return operation("governance.admit", Admit(proposal_id, change))
        case ballot.GrantAllowance():
            return operation("allowance.propose", ProposeAllowance(proposal_id, change))
        case ballot.ChangeReplication():
            return operation("replication.propose", ProposeReplication(proposal_id, change))
        case ballot.ChangeResearch():
            return operation("research.propose", ProposeResearch(proposal_id, change))
        case ballot.ChangeSharing():
            return operation("sharing.propose", ProposeSharing(proposal_id, change))
        case ballot.RenewKeys() | ballot.ReplaceValidator() | ballot.RestoreKeys():
            return operation("keys.propose", ProposeKeyChange(proposal_id, change))
        case ballot.ReplaceOfflineKey():
            return operation("offline_key.propose", ProposeOfflineKey(proposal_id, change))
        case ballot.ReplaceOperators():
            return operation("operators.propose", ProposeOperators(proposal_id, change))
        case _:
            return operation("governance.propose", ballot.Propose(proposal_id, change))


async def _ledger_change(session: Session, requested: ProposedChange) -> ballot.Votable:
    match requested:
        case AdmitInstitution():
            return _admission(requested.application)
        case AdmitMember():
            admission = _admission(requested.application)
            return ballot.AdmitMember(requested.name, admission, _optional_bytes(requested.validator))
        case ChangeRoles():
            return ballot.ChangeRoles(bytes.fromhex(requested.institution), sorted({*requested.roles}))
        case ChangeQuotas():
            return ballot.ChangeQuotas(quotas.Quotas(requested.member_bytes, requested.patient_bytes))
        case GrantAllowance():
            return ballot.GrantAllowance(bytes.fromhex(requested.institution), requested.bytes)
        case ChangeReplication():
            return ballot.ChangeReplication(requested.factor)
        case ChangeResearch():
            current_rules = await session.state(ballot.RESEARCH) or research.DEFAULTS
            return ballot.ChangeResearch(
                requested.opt_out, requested.person_budget or current_rules.person_budget
            )
        case ChangeSharing():
            return ballot.ChangeSharing(
                requested.default, sorted(set(map(bytes.fromhex, requested.providers)))
            )
        case ChangeSettings():
            current_settings = await CertifiedState(session.rpc).judge(settings.current)
            return ballot.ChangeSettings(_with_changes(current_settings, requested.settings))
        case ReplaceOperators():
            new_operators = [
                ballot.OperatorKey(bytes.fromhex(operator.key), _optional_bytes(operator.proof))
                for operator in requested.operators
            ]
            return ballot.ReplaceOperators(bytes.fromhex(requested.institution), new_operators)
    # The other kinds have the ledger's class name and fields, which are all hexadecimal.
    values_by_name = {name: bytes.fromhex(text) for name, text in msgspec.structs.asdict(requested).items()}
    change: ballot.Votable = getattr(ballot, type(requested).__name__)(**values_by_name)
    return change


def _admission(application: Application) -> ballot.AdmitInstitution:
    return ballot.AdmitInstitution(
        bytes.fromhex(application.key),
        bytes.fromhex(application.encryption_key),
        bytes.fromhex(application.author_point),
        application.roles,
        bytes.fromhex(application.proof),
    )


def _optional_bytes(text: str | None) -> bytes | None:
    return None if text is None else bytes.fromhex(text)


def _with_changes(current_settings: settings.Settings, changes: dict[str, Any]) -> settings.Settings:
    values_by_name = msgspec.structs.asdict(current_settings)
    if unknown_names := sorted(changes.keys() - values_by_name.keys()):
        raise RouteError(
            Refused("gateway.bad_request", f"there is no setting {unknown_names[0][:64]!r}"), 422
        )
    values_by_name |= changes
    try:
        # The conversion validates the constraints on each field.
        return msgspec.convert(list(values_by_name.values()), settings.Settings)
    except msgspec.ValidationError as error:
        message = f"the ledger does not allow this value of {', '.join(changes)}: {error}"
        raise RouteError(Refused("gateway.bad_request", message), 422, field="value") from None
