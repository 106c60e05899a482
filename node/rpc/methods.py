"""The RPC method table and the core handlers.

Handlers only convert between JSON values (`client.rpc.values`) and the node's types. `METHODS` is the complete
table. A test checks that docs/reference/rpc.md has a section for each method.
"""

from __future__ import annotations

from functools import lru_cache
from itertools import accumulate
from typing import Any, Final

import msgspec

from consilium.client.rpc import values as values
from consilium.client.rpc.release_filter import ReleaseFilter
from consilium.client.rpc.results import EventAt, Submission, committed_value
from consilium.client.rpc.values import (
    CursorText,
    Hex16,
    Hex32,
)
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.node.rpc import (
    chain,
    emergency,
    enrolment_tags,
    gateway_registrations,
    local_reads,
    patient_data,
    patient_requests,
    patients,
    private_data,
    signaling,
    staff,
)
from consilium.node.rpc.api import SubmitOutcome
from consilium.node.rpc.dependencies import DEPENDENCIES
from consilium.node.rpc.dispatch import (
    Context,
    Empty,
    Method,
)
from consilium.node.rpc.documents import LIST
from consilium.node.rpc.durability import DURABILITY
from consilium.node.rpc.exposure import EXPOSED
from consilium.node.rpc.identity import RESOLVE
from consilium.node.rpc.institutions import ASK
from consilium.node.rpc.jsonrpc import refusal_data
from consilium.node.rpc.params import (
    EVENTS_MAX,
    WAIT_MS_MAX,
    AccountingParams,
    BlockParams,
    CommitParams,
    ConditionsParams,
    DepositParams,
    EventsParams,
    ExtendParams,
    FindBlockParams,
    GetParams,
    HistoryParams,
    NewestParams,
    PackedStateParams,
    PieceParams,
    PutParams,
    ReleaseParams,
    StateParams,
    StateReceiptParams,
    SubmitParams,
    SubscribeParams,
    TransactionParams,
    TransactionReceiptParams,
    UnsubscribeParams,
    VerdictReceiptParams,
    WaitParams,
    cursor_of,
)
from consilium.node.rpc.reasons import REASONS
from consilium.node.rpc.relay import CARRYING

WAIT_SPARE_S: Final = 5.0


async def discover(context: Context, _: Empty) -> Any:
    """List the methods and their parameter schemas."""
    return {
        "methods": [
            {
                "name": method.name,
                "summary": method.summary,
                "privileged": method.privileged,
                "websocket": method.websocket,
                "params": values.json_schema(method.params),
            }
            for method in sorted(context.methods.values(), key=lambda method: method.name)
        ]
    }


async def status(context: Context, _: Empty) -> Any:
    return context.api.status()


async def tip(context: Context, _: Empty) -> Any:
    return context.api.tip_status()


async def history(context: Context, params: HistoryParams) -> Any:
    return {"points": await context.api.history(params.since_ms)}


async def genesis(context: Context, _: Empty) -> Any:
    document = context.api.genesis
    return values.GenesisValue(document.network, Hex32(document.chain_id), codec.encode(document))


async def submit(context: Context, params: SubmitParams) -> Any:
    submissions = await context.api.submit(params.transactions)
    return values.SubmitResult([_submission(submission) for submission in submissions])


async def commit(context: Context, params: CommitParams) -> Any:
    outcomes = await context.api.settle(params.transactions, params.timeout_ms / 1_000)
    return values.CommitResult([_settled(outcome) for outcome in outcomes])


async def wait(context: Context, params: WaitParams) -> Any:
    return committed_value(
        await context.api.wait(bytes(params.id), params.timeout_ms / 1_000, params.certified)
    )


async def newest(context: Context, params: NewestParams) -> Any:
    return values.NewestResult(await context.api.newest(bytes(params.nonce)))


async def transaction(context: Context, params: TransactionParams) -> Any:
    return committed_value(await context.api.transaction(bytes(params.id)))


async def block(context: Context, params: BlockParams) -> Any:
    height = context.api.status()["height"] if params.height is None else params.height
    stored_block = await context.api.block(height)
    header = stored_block.block.header
    return values.BlockValue(
        height=header.height,
        hash=Hex32(header.hash),
        header=values.header_value(header),
        transactions=[Hex32(transaction_id) for transaction_id in stored_block.transactions],
        block=codec.encode(stored_block.block),
        certificate=None if stored_block.certificate is None else codec.encode(stored_block.certificate),
    )


async def find_block(context: Context, params: FindBlockParams) -> Any:
    return {"height": await context.api.height_of(bytes(params.hash))}


async def packed_state(context: Context, params: PackedStateParams) -> Any:
    read = context.api.committed_states if params.committed else context.api.states
    state_values, height = await read([bytes(key) for key in params.keys])
    sizes = accumulate(len(value or b"") for value in state_values)
    return values.PackedStates(state_values[: sum(size <= values.PACKED_BYTES_MAX for size in sizes)], height)


async def state(context: Context, params: StateParams) -> Any:
    if context.caller.is_outdated:
        await context.api.require_understood(bytes(params.key))
    value, height = await context.api.state(bytes(params.key))
    return values.StateValue(params.key, value, height)


async def receipt(
    context: Context, params: VerdictReceiptParams | TransactionReceiptParams | StateReceiptParams
) -> Any:
    match params:
        case VerdictReceiptParams():
            raw = await context.api.verdict_receipt(bytes(params.transaction), params.since)
        case TransactionReceiptParams():
            raw = await context.api.transaction_receipt(bytes(params.transaction), params.since)
        case StateReceiptParams():
            raw = await context.api.state_receipt(bytes(params.key), params.height, params.since)
    return values.ReceiptValue(raw)


async def extend(context: Context, params: ExtendParams) -> Any:
    return values.ReceiptValue(
        await context.api.extend_receipt(params.receipt, params.to_height, params.since)
    )


async def institution_ids(context: Context, params: Empty) -> Any:
    return [institution.hex() for institution in await context.api.institutions()]


async def erasure_backlog(context: Context, params: Empty) -> Any:
    return context.api.erasure_backlog.current


async def packed_events(context: Context, params: EventsParams) -> Any:
    subject = None if params.subject is None else bytes(params.subject)
    page = await context.api.events(cursor_of(params.after), params.limit, _kinds(params.kinds), subject)
    return values.PackedEvents(
        codec.encode([(row.cursor.height, row.cursor.index, row.event) for row in page])
    )


async def events(context: Context, params: EventsParams) -> Any:
    after = cursor_of(params.after)
    subject = None if params.subject is None else bytes(params.subject)
    page: list[EventAt] = []
    position, scan_limit = after, params.limit
    while len(page) < params.limit:  # Clients stop at a short page, so hidden events must not shorten it.
        candidates = await context.api.events(position, scan_limit, _kinds(params.kinds), subject)
        page += (await context.event_filter(candidates))[: params.limit - len(page)]
        if len(candidates) < scan_limit:
            break
        position, scan_limit = candidates[-1].cursor, EVENTS_MAX
    next_cursor = page[-1].cursor if page else after
    return values.EventsResult(
        [_event_at(event_at) for event_at in page], CursorText(next_cursor), len(page) >= params.limit
    )


async def subscribe(context: Context, params: SubscribeParams) -> Any:
    subscriber = context.caller.subscriber
    if subscriber is None:
        raise Refused("rpc.websocket_needed")
    subject = None if params.subject is None else bytes(params.subject)
    return await subscriber.subscribe(
        params.after or str(values.BEFORE_ALL), _kinds(params.kinds), subject, context.event_filter
    )


async def unsubscribe(context: Context, params: UnsubscribeParams) -> Any:
    subscriber = context.caller.subscriber
    if subscriber is None:
        raise Refused("rpc.websocket_needed")
    return {"ended": await subscriber.unsubscribe(params.subscription)}


async def vault_put(context: Context, params: PutParams) -> Any:
    digests = await context.api.put_envelopes(params.envelopes)
    return values.DigestsResult([Hex32(digest) for digest in digests])


async def vault_get(context: Context, params: GetParams) -> Any:
    return values.EnvelopeValue(await context.api.get_envelope(bytes(params.digest)))


async def deposit(context: Context, params: DepositParams) -> Any:
    await context.api.deposit_share(params.parcel, *params.more)
    return {}


async def conditions(context: Context, params: ConditionsParams) -> Any:
    await context.api.deposit_conditions(bytes(params.consent), params.sealed)
    return {}


async def release(context: Context, params: ReleaseParams) -> Any:
    released_page = await context.api.release(
        bytes(params.transaction),
        params.operation,
        bytes(params.signature),
        params.start,
        params.envelope_bytes_max,
        params.proofs,
        ReleaseFilter(
            frozenset(params.types),
            params.without_author and bytes(params.without_author),
            params.segments,
            params.envelopes,
        ),
    )
    withheld_values = [
        values.WithheldValue(
            withheld_record.verdict,
            None if withheld_record.record is None else Hex16(withheld_record.record),
            withheld_record.code,
            withheld_record.detail,
        )
        for withheld_record in released_page.withheld
    ]
    return values.ReleaseValue(
        released_page.sealed_partials, list(released_page.envelopes), withheld_values, released_page.next
    )


async def piece(context: Context, params: PieceParams) -> Any:
    released_chunk = await context.api.release_piece(
        bytes(params.transaction),
        params.operation,
        bytes(params.signature),
        bytes(params.record),
        params.start,
        params.bytes_max,
    )
    return values.PieceValue(released_chunk.sealed_partials, released_chunk.size, released_chunk.data)


async def accounting(context: Context, params: AccountingParams) -> Any:
    page = await context.api.accounting(
        bytes(params.transaction),
        params.operation,
        bytes(params.signature),
        cursor_of(params.after),
        params.limit,
    )
    rows = [
        values.AccountingRowValue(row.number, row.height, Hex32(row.digest), row.line) for row in page.rows
    ]
    return values.AccountingResult(rows, CursorText(page.next), not page.is_last)


def _kinds(kinds: list[str] | None) -> frozenset[str] | None:
    return None if kinds is None else frozenset(kinds)


def _event_at(event_at: EventAt) -> values.EventAtValue:
    return values.EventAtValue(CursorText(event_at.cursor), values.event_value(event_at.event))


def _submission(submission: Submission) -> values.SubmissionValue:
    transaction_id = None if submission.id is None else Hex32(submission.id)
    if submission.code is None:
        return values.SubmissionValue(transaction_id, accepted=True)
    return values.SubmissionValue(
        transaction_id,
        False,
        _error(submission.code, submission.detail, submission.retry_after_ms),
        submission.is_pending,
    )


@lru_cache(maxsize=1)  # A full mempool returns the same error for thousands of transactions.
def _error(code: str, detail: str, retry_after_ms: int | None) -> values.ErrorData:
    return msgspec.structs.replace(refusal_data(Refused(code, detail)), retry_after_ms=retry_after_ms)


def _settled(outcome: SubmitOutcome) -> values.SettledValue:
    submission_value = _submission(outcome.submission)
    committed = None if outcome.committed is None else committed_value(outcome.committed)
    return values.SettledValue(
        submission_value.id, submission_value.accepted, submission_value.error, committed
    )


_ROWS: Final = (
    Method("rpc.discover", "List the methods with the JSON schema of their parameters.", Empty, discover),
    Method("node.status", "Return the node's identity, height and health.", Empty, status),
    Method("node.tip", "Return the height and time of the node's newest block.", Empty, tip),
    Method("node.history", "Return the node's lag and replication over time.", HistoryParams, history),
    Method("node.genesis", "Return the network's genesis document and chain id.", Empty, genesis),
    Method(
        "node.newest",
        "Return validators' signed statements of their newest block and time.",
        NewestParams,
        newest,
    ),
    Method("transaction.submit", "Submit signed transactions.", SubmitParams, submit),
    Method(
        "transaction.commit",
        "Submit signed transactions, and wait until they are committed.",
        CommitParams,
        commit,
        timeout_s=WAIT_MS_MAX / 1_000 + WAIT_SPARE_S,
        waits=True,
    ),
    Method(
        "transaction.wait",
        "Wait until a transaction is committed, or also certified.",
        WaitParams,
        wait,
        timeout_s=WAIT_MS_MAX / 1_000 + WAIT_SPARE_S,
        waits=True,
    ),
    Method(
        "transaction.get", "Return a committed transaction and its outcome.", TransactionParams, transaction
    ),
    Method("block.get", "Return a block with its commit certificate.", BlockParams, block),
    Method("block.find", "Return the height of the block with a hash.", FindBlockParams, find_block),
    *chain.ROWS,
    RESOLVE,
    LIST,
    REASONS,
    DEPENDENCIES,
    DURABILITY,
    Method("state.get", "Return the certified value under a state key.", StateParams, state),
    Method(
        "state.packed", "Return the certified values under many state keys.", PackedStateParams, packed_state
    ),
    Method(
        "receipt.get",
        "Return a receipt that proves one fact offline.",
        VerdictReceiptParams | TransactionReceiptParams | StateReceiptParams,
        receipt,
    ),
    Method("receipt.extend", "Extend a receipt to a later header.", ExtendParams, extend),
    Method("institutions.list", "List the ids of all institutions.", Empty, institution_ids),
    Method("erasures.backlog", "List the erasures that may still be pending.", Empty, erasure_backlog),
    Method("events.list", "List the events of committed blocks after a cursor.", EventsParams, events),
    Method("events.packed", "List events like events.list, in MessagePack.", EventsParams, packed_events),
    Method(
        "events.subscribe",
        "Stream events, starting from a cursor.",
        SubscribeParams,
        subscribe,
        websocket=True,
    ),
    Method("events.unsubscribe", "End a subscription.", UnsubscribeParams, unsubscribe, websocket=True),
    Method("vault.put", "Store encrypted envelopes durably.", PutParams, vault_put, privileged=True),
    Method("vault.get", "Return an envelope by its digest.", GetParams, vault_get, privileged=True),
    Method("custodian.deposit", "Give a custodian its encrypted key share.", DepositParams, deposit),
    Method(
        "custodian.conditions",
        "Give a custodian a consent's encrypted conditions.",
        ConditionsParams,
        conditions,
    ),
    Method(
        "accounting.list",
        "List a patient's accounting of disclosures, after a committed consultation.",
        AccountingParams,
        accounting,
    ),
    Method(
        "custodian.release",
        "Release the records that a committed access decision allows.",
        ReleaseParams,
        release,
    ),
    Method("custodian.piece", "Release one large record in chunks.", PieceParams, piece),
    ASK,
    *staff.ROWS,
    EXPOSED,
    *emergency.ROWS,
    *patients.ROWS,
    *enrolment_tags.ROWS,
    *gateway_registrations.ROWS,
    *local_reads.ROWS,
    *patient_data.ROWS,
    *patient_requests.ROWS,
    *private_data.ROWS,
    CARRYING,
    *signaling.ROWS,
)

METHODS: Final[dict[str, Method]] = {row.name: row for row in _ROWS}
