"""Replace a validator's lost key by vote. Its node cannot run, so the institution signs through another member's."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence

from consilium.client.operations.identity import keys
from consilium.client.operations.network import governance, operators
from consilium.client.session import ApprovalNeeded, Session
from consilium.client.wallet import Wallet
from consilium.config.loader import Config
from consilium.config.node_key_file import open_node_key
from consilium.contracts.network import ballot
from consilium.contracts.network.key_switch import replacement_digest
from consilium.contracts.network.operator_list import APPROVALS_NEEDED, RequestedOperation
from consilium.contracts.network.operators import APPROVAL_NEEDED, OperatorStatement
from consilium.contracts.network.renewal import ProposeKeyChange
from consilium.ledger import codec
from consilium.ledger.crypto import SigningKey
from consilium.ledger.errors import Refused
from consilium.ledger.transaction import OPERATION_BODY_BYTES_MAX
from consilium.node.membership.keys import node_key
from consilium.node.membership.keys.rotation import require_supported
from consilium.node.stores.disk import CHAIN_FOLDER, PROMISE_FOLDER
from consilium.runtime.files import exists, sync_folder
from consilium.runtime.locks import folder_lock


async def replace_lost_key(
    session: Session, config: Config, lost_key: bytes | None, approvals: Sequence[OperatorStatement] = ()
) -> tuple[SigningKey, bytes | None]:
    """Propose a new key for the institution's validator, or install it if the members have accepted it.

    Args:
        session: The institution's session on another member's node.
        config: The configuration of the stopped node.
        lost_key: The validator's key. It may be None if the institution has one validator.
        approvals: The operators' statements about the proposal, if the institution requires two operators.

    Returns:
        The new key, and the open proposal, or None once the key is installed.

    Raises:
        Refused: `governance.*`, `operators.*`, `keys.needs_upgrade`, or `store.locked` if the node is running.
    """
    await require_supported(session)
    own_keys = await _own_keys(session)
    current_key = None if exists(node_key.pending_key_path(config)) else _readable_key(config, session.wallet)
    if current_key is not None and current_key.public in own_keys and lost_key is None:
        return current_key, None
    new_key = await asyncio.to_thread(node_key.pending_key, config, session.wallet)
    proposals, time_ms = await governance.proposals(session.rpc), await session.tip_ms()
    for proposal_entry in proposals:
        change = proposal_entry.value.change
        if isinstance(change, ballot.ReplaceValidator) and change.new == new_key.public:
            if proposal_entry.standing(time_ms) == "open":
                return new_key, proposal_entry.proposal
            if proposal_entry.value.outcome == "accepted" and (
                retirement := await session.state(ballot.RETIRED, change.old)
            ):
                await asyncio.to_thread(_install, config, retirement.height)
                return new_key, None
    return new_key, await _propose(session, await replacement_request(session, config, lost_key), approvals)


async def _propose(
    session: Session, change: ballot.ReplaceValidator, approvals: Sequence[OperatorStatement]
) -> bytes:
    """Propose a change, and return the proposal's id. Raises ApprovalNeeded until two operators have approved it.

    An approval covers the proposal's random id, so a repeated command continues the request that is already open.
    """
    for approval in approvals:
        if _proposal_in(approval.operation, change) is None:
            raise Refused("cli.bad_value", "a file of --approval is not about this node's new key")
    for approval in approvals:
        open_request = await _open_request(session, change)
        if approval.approve and open_request and approval.key in open_request[0].approved_by:
            continue
        _, is_performed = operators.outcome(await operators.submit(session, approval))
        if is_performed and (proposal_id := _proposal_in(approval.operation, change)):
            return proposal_id
    if (open_request := await _open_request(session, change)) is None:
        try:
            return (await keys.propose(session, change))[0]
        except ApprovalNeeded:
            if (open_request := await _open_request(session, change)) is None:
                raise
    request, proposal_id = open_request
    if len(request.approved_by) < APPROVALS_NEEDED:
        raise ApprovalNeeded(
            APPROVAL_NEEDED,
            f"{len(request.approved_by)} of {APPROVALS_NEEDED} operators approve the new key. Each runs "
            f"`consilium operators sign {request.request.hex()} --institution {session.identity.hex()}` "
            "at the other member's address. Then run this again, with --approval for each of their files",
        )
    await operators.perform(session, request.operation)
    return proposal_id


async def _open_request(
    session: Session, change: ballot.ReplaceValidator
) -> tuple[operators.PendingRequest, bytes] | None:
    """Return the request for this change that has the most approvals, with the id of its proposal."""
    requests = await operators.requests(session, session.identity)
    for request in sorted(requests, key=lambda request: -len(request.approved_by)):
        if proposal_id := _proposal_in(request.operation, change):
            return request, proposal_id
    return None


def _proposal_in(operation: RequestedOperation, change: ballot.ReplaceValidator) -> bytes | None:
    """Return the proposal's id if an operation proposes exactly this change."""
    if operation.name != "keys.propose":
        return None
    body = codec.decode(operation.body, ProposeKeyChange, OPERATION_BODY_BYTES_MAX)
    return body.proposal if body.change == change else None


async def replacement_request(
    session: Session, config: Config, lost_key: bytes | None
) -> ballot.ReplaceValidator:
    """Return the change that gives the validator its pending key. The arguments are those of `replace_lost_key`."""
    own_keys, new_key = (
        await _own_keys(session),
        await asyncio.to_thread(node_key.pending_key, config, session.wallet),
    )
    if lost_key is None and len(own_keys) != 1:
        raise Refused(
            "governance.not_validator",
            f"the institution has {len(own_keys)} validators; name one with --old-key",
        )
    old_key = lost_key or own_keys[0]
    digest = replacement_digest(
        chain_id=session.chain_id, institution=session.identity, old=old_key, new=new_key.public
    )
    return ballot.ReplaceValidator(session.identity, old_key, new_key.public, new_key.sign(digest))


async def _own_keys(session: Session) -> list[bytes]:
    validators = (await session.rpc.status())["validators"]
    return [
        bytes.fromhex(validator["key"])
        for validator in validators
        if validator["institution"] == session.identity.hex()
    ]


def _readable_key(config: Config, wallet: Wallet) -> SigningKey | None:
    try:
        return open_node_key(config, wallet)
    except Refused:
        return None


def _install(config: Config, height: int) -> None:
    """Switch the stopped node to its pending key, which votes from `height`."""
    if not exists(config.data_dir / PROMISE_FOLDER) and not exists(config.data_dir / node_key.LEFT_FOLDER):
        node_key.pending_key_path(config).replace(
            config.key_path
        )  # The data is lost too, and a restore follows.
        sync_folder(config.key_path.parent)
        return
    with folder_lock(config.data_dir / CHAIN_FOLDER):
        node_key.finish(config)
        node_key.begin(config, height)
