"""Create and withdraw the institution's proposals. A proposal that needs a new key requires the command line."""

from __future__ import annotations

from typing import Annotated, Any, Final

import msgspec
import structlog

from consilium.appkit.route_context import Context
from consilium.appkit.routes import Request, RouteError
from consilium.client.certified_state import CertifiedState
from consilium.client.session import Keep, Session
from consilium.contracts.kernel import settings
from consilium.contracts.kernel.operation import ID_BYTES
from consilium.contracts.network import ballot, research
from consilium.contracts.network.allowances import ProposeAllowance
from consilium.contracts.network.quotas import AllowanceBytes
from consilium.contracts.network.replication import ProposeReplication
from consilium.contracts.network.research import ProposeResearch
from consilium.contracts.network.withdrawal import WithdrawProposal
from consilium.contracts.registry import operation
from consilium.gateway.oversight.explorer import path_id
from consilium.ledger.errors import Refused
from consilium.ledger.transaction import Operation

_log: Final = structlog.get_logger("gateway")

Id = Annotated[str, msgspec.Meta(pattern="^[0-9a-f]{32}$", max_length=32)]
Key = Annotated[str, msgspec.Meta(pattern="^[0-9a-f]{64}$", max_length=64)]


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
    """Decide whether research needs a consent. The personal privacy budget stays as it is."""

    opt_out: bool


class ChangeSettings(_Change, frozen=True):
    """Change some network settings. The others stay as they are."""

    settings: Annotated[dict[str, Any], msgspec.Meta(min_length=1)]


Change = (
    SuspendInstitution
    | ReinstateInstitution
    | RemoveValidator
    | GrantAllowance
    | ChangeReplication
    | ChangeResearch
    | ChangeSettings
)


class NewProposal(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The request body of a new proposal. Submitting it also counts as the institution's approval."""

    change: Change


async def make_proposal(context: Context, request: Request) -> dict[str, str]:
    """Sign a proposal with the institution's key, and return its id."""
    session, proposal_id = context.session, context.stable_secret("proposal")[:ID_BYTES]

    async def submit(keep: Keep) -> None:
        await session.submit(
            [await _proposal_operation(session, proposal_id, request.value.change)], keep=keep
        )
        _log.info("gateway.proposal_made", ballot=proposal_id.hex(), operator=context.caller.person.hex())

    await context.once("propose", submit)
    return {"ballot": proposal_id.hex()}


async def withdraw_proposal(context: Context, request: Request) -> dict[str, str]:
    """Withdraw one of the institution's open proposals."""
    proposal_id = path_id(request, ID_BYTES)

    async def submit(keep: Keep) -> None:
        await context.session.submit(
            [operation("governance.withdraw", WithdrawProposal(proposal_id))], keep=keep
        )
        _log.info(
            "gateway.proposal_withdrawn", ballot=proposal_id.hex(), operator=context.caller.person.hex()
        )

    await context.once("withdraw", submit)
    return {"outcome": "withdrawn"}


async def _proposal_operation(session: Session, proposal_id: bytes, requested_change: Change) -> Operation:
    change: ballot.Change
    match requested_change:
        case GrantAllowance():
            allowance_change = ballot.GrantAllowance(
                bytes.fromhex(requested_change.institution), requested_change.bytes
            )
            return operation("allowance.propose", ProposeAllowance(proposal_id, allowance_change))
        case ChangeReplication():
            replication_change = ballot.ChangeReplication(requested_change.factor)
            return operation("replication.propose", ProposeReplication(proposal_id, replication_change))
        case ChangeResearch():
            budget = (await session.state(ballot.RESEARCH) or research.DEFAULTS).person_budget
            research_change = ballot.ChangeResearch(requested_change.opt_out, budget)
            return operation("research.propose", ProposeResearch(proposal_id, research_change))
        case SuspendInstitution():
            change = ballot.SuspendInstitution(bytes.fromhex(requested_change.institution))
        case ReinstateInstitution():
            change = ballot.ReinstateInstitution(bytes.fromhex(requested_change.institution))
        case RemoveValidator():
            change = ballot.RemoveValidator(bytes.fromhex(requested_change.key))
        case ChangeSettings():
            current_settings = await CertifiedState(session.rpc).judge(settings.current)
            change = ballot.ChangeSettings(_with_changes(current_settings, requested_change.settings))
    return operation("governance.propose", ballot.Propose(proposal_id, change))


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
