"""The explorer's routes: blocks, transactions, identities and receipts.

Lists name no patient. `ledger_lookups` decides whether the caller may see the details that concern one.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Sequence
from functools import partial
from typing import Annotated, Any, Final

import msgspec

from consilium.appkit.ledger_decoding import decode_body, decode_event, decode_result, fields_of
from consilium.appkit.route_context import Context
from consilium.appkit.routes import Request, Response
from consilium.client.operations.network.history import in_parts, transaction_events
from consilium.client.parties import party_of
from consilium.client.rpc import Committed, Cursor, EventAt, RpcClient, StoredBlock
from consilium.contracts.people.identity import GUEST, IDENTITIES, PATIENT
from consilium.gateway.workflows.oversight.event_scan import first_height
from consilium.gateway.workflows.oversight.ledger_lookups import ids_in, look_up
from consilium.gateway.workflows.oversight.names import known_names
from consilium.ledger import codec
from consilium.ledger.catalogue import CATALOGUE
from consilium.ledger.errors import Refused
from consilium.ledger.execution import OK
from consilium.ledger.receipt_format import TransactionStatement, decode_receipt
from consilium.ledger.transaction import TRANSACTION_BYTES_MAX, Operation, Transaction

PAGE_ROWS: Final = 25
EVENTS_MAX: Final = 100
"""The maximum number of events on one page."""
HEIGHT_MAX: Final = 10**15 - 1

_HIDDEN_PATIENT: Final = (
    "this concerns a patient, and you have no role that allows lookups or she has blocked you"
)
_MISSING_BLOCK_REASONS: Final = {"chain.height_pruned": "pruned", "chain.before_snapshot": "snapshot"}
_HEIGHT: Final = re.compile(r"#?([0-9]{1,15}|[0-9]{1,3}(?:[,.][0-9]{3}){1,4})")
_ID: Final = re.compile(r"(?:did:consilium:[0-9a-f]+:|0x)?([0-9a-f]{32}|[0-9a-f]{64})")

Number = Annotated[int, msgspec.Meta(ge=0, le=HEIGHT_MAX)]


class BlockList(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The query of the list of blocks. `top` is the highest height to list."""

    top: Number = HEIGHT_MAX


class BlockPage(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The query of a block. `start` is the index of the first transaction to list."""

    start: Number = 0


class EventPage(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The query of an identity. `after` is the cursor of the last event that was listed."""

    after: Annotated[str, msgspec.Meta(max_length=32)] = ""


class Search(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A height, an id, a DID, or the name of an institution or a staff member."""

    q: Annotated[str, msgspec.Meta(min_length=1, max_length=200)]


async def search(context: Context, request: Request) -> dict[str, Any]:
    """Return the `kind` and `id` of the object that a search text identifies.

    The kind is `ambiguous` if several objects match, and `none` if none does.
    """
    rpc, search_text = context.session.rpc, request.parameters.q.strip().casefold()
    status, compact_text = await rpc.status(), "".join(search_text.split())
    if match := _ID.fullmatch(compact_text):
        return await _find_id(context, bytes.fromhex(match[1]), first_height(status))
    if match := _HEIGHT.fullmatch(compact_text):
        height = int(re.sub("[,.]", "", match[1]))
        return {"kind": "block" if height <= status["height"] else "none", "id": str(height)}
    names = {
        identity_id: name.casefold() for identity_id, name in (await known_names(context, status)).items()
    }
    matches = [identity_id for identity_id, name in names.items() if name == search_text]
    matches = matches or [
        identity_id for identity_id, name in names.items() if search_text and search_text in name
    ]
    if len(matches) == 1:
        return {"kind": "identity", "id": matches[0]}
    return {"kind": "ambiguous" if matches else "none", "id": ""}


async def _find_id(context: Context, identifier: bytes, lowest_height: int) -> dict[str, Any]:
    rpc = context.session.rpc
    if len(identifier) == 16:
        is_known = await context.session.state(IDENTITIES, identifier) or await rpc.events(
            Cursor(lowest_height, -1), 1, None, identifier
        )
        return {"kind": "identity" if is_known else "none", "id": identifier.hex()}
    height = (await rpc.call("block.find", hash=identifier.hex()))["height"]
    if height is not None:
        return {"kind": "block", "id": str(height)}
    # The transaction's page explains why the node may not have it.
    is_unknown = await _load_outcome(rpc, identifier) == "unknown"
    return {"kind": "none" if is_unknown else "transaction", "id": identifier.hex()}


async def list_blocks(context: Context, request: Request) -> dict[str, Any]:
    """Return a page of blocks, newest first."""
    rpc = context.session.rpc
    status = await rpc.status()
    top_height = min(request.parameters.top, status["height"])
    heights = range(top_height, max(-1, top_height - PAGE_ROWS), -1)
    blocks = await in_parts(heights, lambda height: load_block(rpc, height))
    return {
        "height": status["height"],
        "blocks": [_summary(height, block, status) for height, block in zip(heights, blocks, strict=True)],
        "names": await known_names(context, status),
    }


async def read_block(context: Context, request: Request) -> dict[str, Any]:
    """Return a block with a page of its transactions. A pruned block has its events instead."""
    rpc, height_text = context.session.rpc, request.path["height"]
    status = await rpc.status()
    if not re.fullmatch("[0-9]{1,15}", height_text) or int(height_text) > status["height"]:
        raise Refused("gateway.not_found", f"the newest block is {status['height']}")
    height, start = int(height_text), request.parameters.start
    stored_block = await load_block(rpc, height)
    response = _summary(height, stored_block, status) | {
        "names": await known_names(context, status),
        "rows": [],
    }
    if isinstance(stored_block, str):
        events = (
            await rpc.events(Cursor(height, start - 1), EVENTS_MAX + 1) if stored_block == "pruned" else []
        )
        events = [event_at for event_at in events if event_at.cursor.height == height]
        next_start = start + EVENTS_MAX if len(events) > EVENTS_MAX else None
        return response | {"events": await _events(context, events[:EVENTS_MAX]), "next": next_start}
    response["header"] = fields_of(stored_block.block.header)
    if height == 0:
        return response | {"operations": await _operations(context.session.genesis.operations, ())}

    end = start + PAGE_ROWS
    rows = await in_parts(stored_block.transactions[start:end], partial(transaction_row, rpc))
    return response | {"rows": rows, "next": end if end < len(stored_block.transactions) else None}


async def transaction_row(rpc: RpcClient, transaction_id: bytes) -> dict[str, Any]:
    """Return a committed transaction's sender, the names of its operations and its outcome. A patient stays unnamed."""
    committed, transaction = await asyncio.gather(
        rpc.transaction(transaction_id), _load_transaction(rpc, transaction_id)
    )
    return {
        "id": transaction_id.hex(),
        **await _sender_in_list(rpc, transaction),
        "operations": list(dict.fromkeys(operation.name for operation in transaction.operations)),
        "code": committed.leaf.code,
    }


async def _sender_in_list(rpc: RpcClient, transaction: Transaction) -> dict[str, str]:
    sender = await party_of(rpc, transaction.sender)
    kind = "" if sender is None else sender.kind
    # A guest's id leads to the patient who invited them.
    return {"sender": "" if kind in (PATIENT, GUEST) else transaction.sender.hex(), "sender_kind": kind}


async def _admit_transaction(
    context: Context, committed: Committed, transaction: Transaction, operations: list[dict[str, Any]]
) -> bool:
    """Return whether the caller may see every patient whom a transaction concerns."""
    events = await transaction_events(context.session.rpc.events, committed)
    ids = {transaction.sender, *(subject for event_at in events for subject in event_at.event.subjects)}
    for operation in operations:
        ids.update(ids_in(operation["fields"]), ids_in(operation["result"]))
    return (await look_up(context, ids)).admit(ids, is_targeted=True)


async def read_transaction(context: Context, request: Request) -> dict[str, Any]:
    """Return a transaction with its decoded operations and results, or `missing` with the reason."""
    rpc, transaction_id = context.session.rpc, path_id(request, 32)
    committed = await _load_outcome(rpc, transaction_id)
    if isinstance(committed, str):
        return {"id": transaction_id.hex(), "missing": committed}
    transaction, leaf = await _load_transaction(rpc, transaction_id), committed.leaf
    operations, sender = await _operations(transaction.operations, leaf.results), transaction.sender.hex()
    if is_withheld := not await _admit_transaction(context, committed, transaction, operations):
        operations = [{"name": operation["name"], "fields": [], "result": []} for operation in operations]
        sender = (await _sender_in_list(rpc, transaction))["sender"]
    return {
        "id": transaction_id.hex(),
        "height": committed.height,
        "time_ms": committed.time_ms,
        "sender": sender,
        "is_withheld": is_withheld,
        "code": leaf.code,
        "cause": CATALOGUE[leaf.code].cause if leaf.code != OK and leaf.code in CATALOGUE else "",
        "failed": leaf.failed,
        "operations": operations,
        "names": await known_names(context, await rpc.status()),
    }


async def read_receipt(context: Context, request: Request) -> Response:
    """Return the receipt of a transaction's outcome. If necessary, wait until it is certified."""
    rpc, transaction_id = context.session.rpc, path_id(request, 32)
    if isinstance(committed := await _load_outcome(rpc, transaction_id), str):
        raise Refused("gateway.not_found", "this node has no such transaction")
    transaction = await _load_transaction(rpc, transaction_id)
    operations = await _operations(transaction.operations, committed.leaf.results)
    if not await _admit_transaction(context, committed, transaction, operations):
        raise Refused("gateway.denied", _HIDDEN_PATIENT)
    await rpc.wait(transaction_id, certified=True)
    return Response(await rpc.verdict_receipt(transaction_id))


async def read_identity(context: Context, request: Request) -> dict[str, Any]:
    """Return an identity's state entry, if the id is that of an identity, and a page of the events about the id."""
    rpc, identity_id = context.session.rpc, path_id(request, 16)
    status = await rpc.status()
    try:
        after = max(Cursor.parse(request.parameters.after or "0.-1"), Cursor(first_height(status), -1))
    except ValueError:
        raise Refused("gateway.bad_request", "after: expected a cursor such as 12.0") from None
    identity_state = await context.session.state(IDENTITIES, identity_id)
    ids = [identity_id, *([identity_state.sponsor] if identity_state and identity_state.sponsor else [])]
    if not (await look_up(context, ids)).admit(ids, is_targeted=True):
        raise Refused("gateway.denied", _HIDDEN_PATIENT)
    events = await rpc.events(after, EVENTS_MAX + 1, None, identity_id)
    return {
        "id": identity_id.hex(),
        "kind": identity_state.kind if identity_state else "",
        "fields": fields_of(identity_state) if identity_state else [],
        "events": await _events(context, events[:EVENTS_MAX]),
        "next": str(events[EVENTS_MAX - 1].cursor) if len(events) > EVENTS_MAX else None,
        "first_height": first_height(status),
        "names": await known_names(context, status),
    }


def path_id(request: Request, size: int) -> bytes:
    """Return the path parameter `id`, which has `size` bytes. Raises Refused `gateway.bad_request`."""
    if not re.fullmatch(f"[0-9a-fA-F]{{{2 * size}}}", request.path["id"]):
        raise Refused("gateway.bad_request", f"expected an id of {2 * size} hexadecimal digits")
    return bytes.fromhex(request.path["id"])


async def load_block(rpc: RpcClient, height: int) -> StoredBlock | str:
    """Return a block of the chain, or the reason why the node does not keep it."""
    try:
        return await rpc.block(height)
    except Refused as refusal:
        if refusal.code not in _MISSING_BLOCK_REASONS:
            raise
        status = await rpc.status()
        return "snapshot" if height < first_height(status) else _MISSING_BLOCK_REASONS[refusal.code]


async def _load_outcome(rpc: RpcClient, transaction_id: bytes) -> Committed | str:
    """Return a transaction's outcome, or the reason why the node does not have the transaction."""
    try:
        outcome = await rpc.transaction(transaction_id)
    except Refused as refusal:
        if refusal.code not in (*_MISSING_BLOCK_REASONS, "transaction.unknown"):
            raise
        return _MISSING_BLOCK_REASONS.get(refusal.code, "unknown")
    return outcome if outcome.height else "genesis"


async def _load_transaction(rpc: RpcClient, transaction_id: bytes) -> Transaction:
    """Return a committed transaction. The RPC serves its bytes only within a receipt."""
    statement = decode_receipt(await rpc.transaction_receipt(transaction_id)).statement
    if not isinstance(statement, TransactionStatement):
        raise Refused("receipt.invalid", "the node returned another kind of receipt")
    return codec.decode(statement.transaction, Transaction, TRANSACTION_BYTES_MAX)


def _summary(height: int, stored_block: StoredBlock | str, status: dict[str, Any]) -> dict[str, Any]:
    if not isinstance(stored_block, StoredBlock):
        return {"height": height, "missing": stored_block}
    header = stored_block.block.header
    institutions_by_key = {validator["key"]: validator["institution"] for validator in status["validators"]}
    return {
        "height": height,
        "id": header.hash.hex(),
        "time_ms": header.time_ms,
        "proposer": institutions_by_key.get(header.primary.hex(), "") if height else "",
        "transactions": len(stored_block.transactions) if height else 0,
    }


async def _operations(operations: Sequence[Operation], results: Sequence[bytes]) -> list[dict[str, Any]]:
    return await asyncio.to_thread(
        lambda: [
            {
                "name": operation.name,
                "fields": decode_body(operation.name, operation.body),
                "result": decode_result(operation.name, results[index] if results else b""),
            }
            for index, operation in enumerate(operations)
        ]
    )


async def _events(context: Context, events: Sequence[EventAt]) -> list[dict[str, Any]]:
    """Decode the events that concern no patient, or only patients whom the caller may see."""
    rows: list[dict[str, Any]] = await asyncio.to_thread(
        lambda: [
            {
                "cursor": str(event_at.cursor),
                "height": event_at.cursor.height,
                "kind": event_at.event.kind,
                "time_ms": event_at.event.time_ms,
                "transaction": event_at.event.transaction.hex(),
                "fields": decode_event(event_at.event.kind, event_at.event.data),
            }
            for event_at in events
        ]
    )
    ids_by_row = [
        {*event_at.event.subjects, *ids_in(row["fields"])} for event_at, row in zip(events, rows, strict=True)
    ]
    lookup = await look_up(context, set().union(*ids_by_row))
    return [row for row, ids in zip(rows, ids_by_row, strict=True) if lookup.admit(ids)]
