"""List the votes and key changes that await two operators, and pass on the statements that their browsers sign.

The gateway never sees an operator's key, so neither it nor a login can approve anything.
"""

from __future__ import annotations

from typing import Annotated, Any, Final

import msgspec
import structlog

from consilium.appkit.ledger_decoding import decode_body
from consilium.appkit.route_context import Context
from consilium.appkit.routes import Request, RouteError
from consilium.client.operations.network import operators
from consilium.client.rpc import Committed
from consilium.client.session import Keep, Session
from consilium.client.wallet.key_choice import NO_ONLINE_KEY, valid_uses
from consilium.contracts.kernel.key_uses import VOTING
from consilium.contracts.network.operator_list import RequestedOperation
from consilium.contracts.network.operators import REQUEST_LIFETIME_MS, OperatorStatement
from consilium.ledger.errors import Refused
from consilium.ledger.transaction import OPERATION_BODY_BYTES_MAX, OPERATION_NAME_CHARS_MAX

AWAITING_OPERATORS: Final = "awaiting_operators"
"""The outcome of a vote or proposal that takes effect only after two operators have approved it."""

_log: Final = structlog.get_logger("gateway")

Key = Annotated[str, msgspec.Meta(pattern=r"^[0-9a-f]{64}$", max_length=64)]
Signature = Annotated[str, msgspec.Meta(pattern=r"^[0-9a-f]{128}$", max_length=128)]
Instant = Annotated[int, msgspec.Meta(ge=0, le=2**53)]


class SignedStatement(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """An operator's approval or refusal of an operation. The byte strings are hexadecimal."""

    operation: Annotated[str, msgspec.Meta(min_length=1, max_length=OPERATION_NAME_CHARS_MAX)]
    body: Annotated[str, msgspec.Meta(pattern=r"^([0-9a-f]{2})*$", max_length=2 * OPERATION_BODY_BYTES_MAX)]
    approve: bool
    expires_ms: Instant
    key: Key
    signature: Signature


def require_voting_key(session: Session) -> None:
    """Raise RouteError if the gateway has no key for voting. Otherwise that error would look like an outage."""
    if VOTING not in valid_uses(session.wallet, session.clock_ms):
        detail = "the key for voting is not on this server; vote with `consilium governance` and its --wallet"
        raise RouteError(Refused(NO_ONLINE_KEY, detail), 409)


async def two_person_rule(session: Session) -> dict[str, Any] | None:
    """Return the institution's open requests and what an operator needs to sign one, or None if it has no operators."""
    current_list = await operators.declared(session, session.identity)
    if current_list is None:
        return None
    return {
        "version": current_list.version,
        "statements": {operator.key.hex(): operator.statements for operator in current_list.operators},
        "approval_expires_ms": await session.tip_ms() + REQUEST_LIFETIME_MS,
        "requests": [
            {
                "id": pending_request.request.hex(),
                "operation": pending_request.operation.name,
                "body": pending_request.operation.body.hex(),
                "fields": decode_body(pending_request.operation.name, pending_request.operation.body),
                "approved_by": [key.hex() for key in pending_request.approved_by],
                "expires_ms": pending_request.expires_ms,
            }
            for pending_request in await operators.requests(session, session.identity)
        ],
    }


async def submit_statement(context: Context, request: Request) -> dict[str, Any]:
    """Submit an operator's statement. The second approval also performs the operation."""
    signed: SignedStatement = request.value
    statement = OperatorStatement(
        context.session.identity,
        RequestedOperation(signed.operation, bytes.fromhex(signed.body)),
        signed.approve,
        signed.expires_ms,
        bytes.fromhex(signed.key),
        bytes.fromhex(signed.signature),
    )

    async def submit(keep: Keep) -> Committed:
        committed = await operators.submit(context.session, statement, keep=keep)
        _log.info("gateway.statement_submitted", approve=signed.approve, operator=context.caller.person.hex())
        return committed

    status, is_performed = operators.outcome(await context.once("statement", submit))
    return {"approvals": status.approvals, "is_performed": is_performed}
