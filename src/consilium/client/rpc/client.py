"""The async client for a node's RPC, using HTTP for calls and WebSocket for events.

    async with RpcClient(["http://127.0.0.1:8080", "http://127.0.0.1:8081"]) as rpc:
        (answer,) = await rpc.submit([raw])
        committed = await rpc.wait(answer.id, certified=True)

With several URLs, calls go to the first node that responds and stay with it. Almost all calls are idempotent,
because transactions are identified by id and envelopes by digest. A lost connection is therefore retried within the
call's timeout, and if a node is slow the next is asked too (`failover`). The methods in ONCE are never sent to two
nodes concurrently. Reads include the client's own writes on any node (`own_writes`). Privileged calls go only to
the first URL, because the token belongs to one institution and must not be sent elsewhere.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
import ssl
from collections.abc import AsyncGenerator, Callable, Sequence
from typing import TYPE_CHECKING, Any, Final

from consilium.client.rpc import values as values
from consilium.client.rpc.failover import (
    ATTEMPTS_MAX,
    RETRY_MAX_S,
    RETRY_MIN_S,
    SILENCE_S,
    Failover,
    Unanswered,
)
from consilium.client.rpc.own_writes import BEHIND, TIP_UNAVAILABLE, OwnWrites
from consilium.client.rpc.quorum import outage_since_ms
from consilium.client.rpc.release_filter import ReleaseFilter
from consilium.client.rpc.results import (
    AccountingRow,
    Committed,
    EventAt,
    EventQuery,
    Released,
    StoredBlock,
    Submission,
    Withheld,
    committed_of,
    released_of,
    submission_of,
)
from consilium.client.rpc.subscription import follow
from consilium.client.rpc.transport import (
    ConnectionLost,
    Connections,
    RemoteRefusal,
    RpcSocket,
    decode_answer,
    decode_answers,
    open_session,
    post,
    request,
    result_of,
    results_of,
    rpc_url,
)
from consilium.client.rpc.values import (
    BEFORE_ALL,
    NOW,
    Cursor,
    Hex,
)
from consilium.ledger import codec
from consilium.ledger.block import (
    BLOCK_BYTES_MAX,
    CERTIFICATE_BYTES_MAX,
    Block,
    CommitCertificate,
    decode_block,
)
from consilium.ledger.errors import Refused
from consilium.ledger.execution import Event
from consilium.ledger.genesis import GENESIS_BYTES_MAX, Genesis
from consilium.runtime.clock import monotonic_s
from consilium.runtime.retry import Retry

if TYPE_CHECKING:
    import aiohttp

__all__ = [
    "ATTEMPTS_MAX",
    "BEFORE_ALL",
    "NOW",
    "RETRY_MAX_S",
    "RETRY_MIN_S",
    "AccountingRow",
    "Committed",
    "ConnectionLost",
    "Cursor",
    "EventAt",
    "Released",
    "RemoteRefusal",
    "RpcClient",
    "RpcSocket",
    "StoredBlock",
    "Submission",
    "Withheld",
]

CALL_TIMEOUT_S: Final = 30.0
WAIT_SLICE_S: Final = 20.0
"""Longer waits are split into long polls of this length, so that each can fail over to another node."""
WAIT_SPARE_S: Final = 5.0
GIVE_UP_S: Final = 60.0
NOT_RUN: Final = frozenset({"rpc.busy", "rpc.shutting_down", BEHIND})
"""The error codes that mean the node did not execute the call, so it can be retried there or elsewhere."""
ONCE: Final = frozenset({"acts.carry", "patients.leave", "patients.take"})
"""The methods that must not run on two nodes concurrently.

A one-time key must be stored and redeemed once, and two institutions must not relay the same operations.
"""
UPLOAD_BYTES_PER_S: Final = 1_000_000
"""The assumed minimum upload rate.

On a slower link, a node may be considered unresponsive while it receives a request.
"""
PUT_BYTES_MAX: Final = 8 * 1024 * 1024
"""The envelope bytes per request, before base64. A larger envelope is sent alone."""
UNSTREAMED_BYTES_MAX: Final = 8 * 1024 * 1024
"""The largest envelope that is sent in a call. A larger one would exceed a node's default limit, so it is streamed."""
PUT_ENVELOPES_MAX: Final = 512
PARCELS_PER_CALL_MAX: Final = 48
TRANSACTIONS_PER_CALL: Final = 512
STATES_PER_MESSAGE: Final = 50
"""A node's default limit on requests per batch."""
PACKED_KEYS_MIN: Final = 8
"""The number of keys from which one packed call costs a node less than a batch that its cache can answer."""
MESSAGES_AT_ONCE: Final = 4
EVENTS_PER_CALL: Final = 1_000
"""The maximum number of events that a node returns per call."""
UNUSED_KEY: Final = bytes(1)
"""A state key with no value. Reading it is the cheapest way to learn a node's certified height."""


class RpcClient:
    """A client for one or more nodes, used as an async context manager.

    `token` is sent only to the first URL, and `tls` verifies the certificates of https URLs. Every method raises
    Refused with the node's own code (RemoteRefusal, with `retry_after_ms`), `rpc.unreachable`, `rpc.timeout` or
    `rpc.remote_error`. A read raises `rpc.behind` if no node catches up with this client's last write.
    """

    def __init__(
        self,
        urls: str | Sequence[str],
        token: str | None = None,
        *,
        timeout_s: float = CALL_TIMEOUT_S,
        tls: ssl.SSLContext | None = None,
    ) -> None:
        addresses = [urls] if isinstance(urls, str) else list(urls)
        self.urls: tuple[str, ...] = tuple(rpc_url(url) for url in addresses)
        if not self.urls:
            raise Refused("rpc.unreachable", "no node address was given")
        self._token = token
        self._timeout_s = timeout_s
        self._tls = tls
        self._current_index = 0
        self._has_packed_methods = True
        self._has_tip_method = True
        self._own_writes = OwnWrites()
        self._session: aiohttp.ClientSession | None = None

    async def __aenter__(self) -> RpcClient:
        self._session = open_session(self._tls)
        return self

    async def __aexit__(self, *_: object) -> None:
        session, self._session = self._session, None
        if session is not None:
            await session.close()

    def share_writes(self, other: RpcClient) -> None:
        """Share read-your-writes tracking with another client. This client's earlier writes are no longer tracked."""
        self._own_writes = other._own_writes

    def note_write(self, committed: Committed) -> None:
        """Make later reads include a transaction that another node submitted for this client."""
        self._own_writes.require(committed.height, committed.id)

    async def certified_height(self, at_least: int = 0) -> int:
        """Return a node's certified height, once it is `at_least`. Later reads include that height, on any node.

        Raises Refused `rpc.behind` if no node gets there in time. Later reads are then unaffected.
        """
        request_id, body = request("state.get", {"key": UNUSED_KEY.hex()})

        def decode_response(raw: bytes, url: str) -> values.StateValue:
            return result_of(decode_answer(raw, url), request_id, values.StateValue, url)

        height = (await self._exchange("state.get", body, decode_response, at_least=at_least)).height
        self._own_writes.require(height)
        return height

    @property
    def has_token(self) -> bool:
        """Whether the client has a token for the first node's privileged methods."""
        return self._token is not None

    @property
    def token(self) -> str | None:
        """The token for the first node's privileged methods, for use by streaming HTTP transfers."""
        return self._token

    @property
    def tls(self) -> ssl.SSLContext | None:
        """The TLS context, for use by streaming HTTP transfers."""
        return self._tls

    async def call(self, method: str, /, **params: Any) -> Any:
        """Call a public method by name with JSON values. Bytes must already be in their JSON form."""
        return await self._call(method, params, Any)

    async def ask[T](
        self, method: str, params: dict[str, Any], kind: type[T], *, privileged: bool = False
    ) -> T:
        """Call a method by name and decode its result as `kind`. Privileged calls go to the first URL."""
        return await self._call(method, params, kind, privileged=privileged)

    async def status(self) -> dict[str, Any]:
        """Return the node's identity and sync status (see `NodeApi.status`)."""
        return await self._call("node.status", {}, dict[str, Any])

    async def tip_status(self) -> dict[str, Any]:
        """Return the parts of `status` that describe the newest block, and its section `recovery`.

        This costs the node far less. If the node does not offer it to this client, it returns its whole status.
        """
        if self._has_tip_method:
            try:
                return await self._call("node.tip", {}, dict[str, Any])
            except Refused as refusal:
                if refusal.code not in TIP_UNAVAILABLE:
                    raise
            self._has_tip_method = False
        return await self.status()

    async def genesis(self) -> Genesis:
        """Return the network's genesis document. If the node is untrusted, compare the chain id with a known one."""
        response = await self._call("node.genesis", {}, values.GenesisValue)
        return codec.decode(response.genesis, Genesis, GENESIS_BYTES_MAX)

    async def submit(self, transactions: Sequence[bytes]) -> list[Submission]:
        """Submit any number of raw transactions. On a retry, those already admitted report `transaction.duplicate`."""
        submissions: list[Submission] = []
        for start in range(0, max(len(transactions), 1), TRANSACTIONS_PER_CALL):
            batch = list(transactions[start : start + TRANSACTIONS_PER_CALL])
            response = await self._call("transaction.submit", {"transactions": batch}, values.SubmitResult)
            if len(response.results) != len(batch):
                detail = f"the node returned {len(response.results)} results for {len(batch)} transactions"
                raise Refused("rpc.remote_error", detail)
            submissions += [submission_of(submission_value) for submission_value in response.results]
        return submissions

    async def commit(
        self, transactions: Sequence[bytes], timeout_s: float
    ) -> list[tuple[Submission, Committed | None]]:
        """Submit raw transactions as `submit` does, and add the outcome of each that commits within `timeout_s`."""
        outcomes: list[values.SettledValue] = []
        for start in range(0, len(transactions), TRANSACTIONS_PER_CALL):
            batch = list(transactions[start : start + TRANSACTIONS_PER_CALL])
            params = {"transactions": batch, "timeout_ms": int(timeout_s * 1_000)}
            response = await self._call(
                "transaction.commit", params, values.CommitResult, timeout_s=timeout_s + self._timeout_s
            )
            if len(response.results) != len(batch):
                detail = f"the node returned {len(response.results)} results for {len(batch)} transactions"
                raise Refused("rpc.remote_error", detail)
            outcomes += response.results
        return [
            (submission_of(outcome), None if outcome.committed is None else committed_of(outcome.committed))
            for outcome in outcomes
        ]

    async def submit_to_all(self, transaction: bytes) -> None:
        """Send an admitted transaction to all configured nodes, ignoring errors. The ledger executes it only once."""

        async def submit(url: str) -> None:
            with contextlib.suppress(Refused):
                token = self._token if url == self.urls[0] else None
                async with RpcClient(url, token, timeout_s=self._timeout_s, tls=self._tls) as client:
                    await client.submit([transaction])

        if len(self.urls) > 1:
            await asyncio.gather(*map(submit, self.urls))

    async def wait(
        self, transaction: bytes, timeout_s: float = CALL_TIMEOUT_S, certified: bool = False
    ) -> Committed:
        """Wait until a transaction is committed, or also certified. Raises Refused `rpc.timeout`."""
        deadline_s = monotonic_s() + timeout_s

        async def long_poll() -> values.CommittedValue:
            remaining_s = max(0.0, min(WAIT_SLICE_S, deadline_s - monotonic_s()))
            timeout_ms = math.ceil(remaining_s * 1_000)  # A wait of 0 ms would be repeated without a pause.
            params = {"id": transaction.hex(), "timeout_ms": timeout_ms, "certified": certified}
            return await self._call(
                "transaction.wait", params, values.CommittedValue, timeout_s=remaining_s + WAIT_SPARE_S
            )

        return committed_of(await Retry(within_s=timeout_s).call(long_poll, "rpc.timeout"))

    async def transaction(self, transaction: bytes) -> Committed:
        """Return a committed transaction. Raises Refused `transaction.unknown`."""
        return committed_of(
            await self._call("transaction.get", {"id": transaction.hex()}, values.CommittedValue)
        )

    async def block(self, height: int) -> StoredBlock:
        """Return the block at a height with its commit certificate."""
        response = await self._call("block.get", {"height": height}, values.BlockValue)
        certificate = None
        if response.certificate is not None:
            certificate = codec.decode(response.certificate, CommitCertificate, CERTIFICATE_BYTES_MAX)
        block = (
            codec.decode(response.block, Block, BLOCK_BYTES_MAX)
            if height == 0
            else decode_block(response.block)
        )
        return StoredBlock(
            block, certificate, tuple(bytes(transaction_id) for transaction_id in response.transactions)
        )

    async def state(self, key: bytes) -> tuple[bytes | None, int]:
        """Return a state key's certified value (None if absent) and height, as the node reports them without proof.

        During an outage that `Quorum.without_waiting` has found, the value includes the last block. That block is
        final, and may hold a denial, but no later block can certify it.
        """
        if outage_since_ms() is not None:
            return (await self.state_entries([key]))[0]
        response = await self._call("state.get", {"key": key.hex()}, values.StateValue)
        return response.value, response.height

    async def states(self, keys: Sequence[bytes]) -> list[bytes | None]:
        """Return the certified values of any number of state keys in order, using batched requests."""
        return [value for value, _ in await self.state_entries(keys)]

    async def state_entries(self, keys: Sequence[bytes]) -> list[tuple[bytes | None, int]]:
        """Return what `state` returns for each of any number of keys, using batched requests."""
        entries: list[tuple[bytes | None, int]] = []
        options, keys_min = ({}, PACKED_KEYS_MIN) if outage_since_ms() is None else ({"committed": True}, 1)
        while len(page_keys := keys[len(entries) : len(entries) + values.PACKED_KEYS_MAX]) >= keys_min:
            page = await self._call_packed(
                "state.packed", {"keys": [key.hex() for key in page_keys], **options}, values.PackedStates
            )
            if page is None:
                break
            if not 0 < len(page.values) <= len(page_keys):
                raise Refused(
                    "rpc.remote_error",
                    f"the node returned {len(page.values)} values for {len(page_keys)} keys",
                )
            entries += [(value, page.height) for value in page.values]
        responses = await self._call_each(
            "state.get", [{"key": key.hex()} for key in keys[len(entries) :]], values.StateValue
        )
        return entries + [(response.value, response.height) for response in responses]

    async def resolve(self, did: str) -> dict[str, Any]:
        """Resolve a DID (see `client.wallet.did_document`). The result comes from the node without proof.

        Raises Refused `did.*` or `identity.unknown`.
        """
        return await self._call("identity.resolve", {"did": did}, dict[str, Any])

    async def verdict_receipt(self, transaction: bytes, since: int | None = None) -> bytes:
        """Return a receipt that proves a transaction's outcome.

        In all receipt methods, `since` is the height of a header that the verifier trusts instead of genesis.
        """
        return await self._receipt({"kind": "verdict", "transaction": transaction.hex(), "since": since})

    async def transaction_receipt(self, transaction: bytes, since: int | None = None) -> bytes:
        """Return a receipt that proves a transaction's inclusion in a block."""
        return await self._receipt({"kind": "transaction", "transaction": transaction.hex(), "since": since})

    async def state_receipt(self, key: bytes, height: int | None = None, since: int | None = None) -> bytes:
        """Return a receipt that proves a state key's value or absence at `height`."""
        return await self._receipt({"kind": "state", "key": key.hex(), "height": height, "since": since})

    async def outsiders_state_receipt(self, key: bytes) -> bytes:
        """Return a public entry's receipt for a third party. Under `rpc.require_token`, it reveals no other entry."""
        try:
            return await self._receipt({"kind": "state", "key": key.hex(), "for_outsider": True})
        except Refused as refusal:
            if refusal.code != "rpc.invalid_params":  # A node of an earlier release has only Merkle proofs.
                raise
        return await self.state_receipt(key)

    async def newest(self, nonce: bytes) -> list[bytes]:
        """Ask the validators for their newest block and time. Return their signed, encoded
        `consensus.freshness.Newest` replies.

        `nonce` is 16 random bytes.
        """
        return (await self._call("node.newest", {"nonce": nonce.hex()}, values.NewestResult)).answers

    async def extend_receipt(
        self, receipt: bytes, to_height: int | None = None, since: int | None = None
    ) -> bytes:
        """Re-anchor a receipt to the header at `to_height`, by default the trusted header or else the tip."""
        params = {"receipt": receipt, "to_height": to_height, "since": since}
        return (await self._call("receipt.extend", params, values.ReceiptValue)).receipt

    async def events(
        self,
        after: Cursor = BEFORE_ALL,
        limit: int | None = None,
        kinds: Sequence[str] | None = None,
        subject: bytes | None = None,
    ) -> list[EventAt]:
        """Return the committed events after a cursor, up to `limit`. Use `subscribe` to stream them."""
        params: dict[str, Any] = {"kinds": None if kinds is None else list(kinds)}
        params["subject"] = None if subject is None else subject.hex()
        events: list[EventAt] = []
        while True:
            page_size = EVENTS_PER_CALL if limit is None else min(limit - len(events), EVENTS_PER_CALL)
            page = await self._event_page({**params, "after": str(after), "limit": page_size})
            events += page
            if len(page) < page_size or len(events) == limit:
                return events
            after = events[-1].cursor

    async def event_pages(self, queries: Sequence[EventQuery]) -> list[list[EventAt]]:
        """Return one page of at most EVENTS_PER_CALL events for each query, using batched requests."""
        query_params = [
            {
                "after": str(query.after),
                "limit": query.limit,
                "kinds": query.kinds,
                "subject": None if query.subject is None else query.subject.hex(),
            }
            for query in queries
        ]
        return [
            _events_in(page)
            for page in await self._call_each("events.list", query_params, values.EventsResult)
        ]

    def subscribe(
        self,
        after: Cursor | str | None = None,
        kinds: Sequence[str] | None = None,
        subject: bytes | None = None,
        *,
        give_up_s: float = GIVE_UP_S,
    ) -> AsyncGenerator[EventAt]:
        """Stream each event after a cursor exactly once, across reconnects. None starts at the first event and NOW at
        the next.

        Raises Refused `rpc.unreachable` if no node is reachable for `give_up_s`.
        """
        if isinstance(after, str) and after != NOW:
            after = Cursor.parse(after)
        return follow(self._open(), self.urls, after, kinds, subject, give_up_s, monotonic_s, self._token)

    def socket(self) -> RpcSocket:
        """Return a WebSocket to the first URL for concurrent calls: `async with rpc.socket() as socket`."""
        return RpcSocket(self._open(), self.urls[0], self._token)

    async def put_envelopes(self, envelopes: Sequence[bytes]) -> list[bytes]:
        """Store envelopes durably on the institution's own node and return their digests. Privileged."""
        digests: list[bytes] = []
        for batch in _batch_envelopes(envelopes):
            if len(batch[0]) <= UNSTREAMED_BYTES_MAX:
                try:
                    response = await self._call(
                        "vault.put", {"envelopes": batch}, values.DigestsResult, privileged=True
                    )
                except Refused as refusal:
                    if refusal.code != "rpc.request_too_large":  # The operator may have lowered the limit.
                        raise
                else:
                    digests += [bytes(digest) for digest in response.digests]
                    continue
            digests += [await self._stream_envelope(envelope) for envelope in batch]
        return digests

    async def _stream_envelope(self, envelope: bytes) -> bytes:
        """Upload an envelope that is too large for a call, and return its digest."""
        # Most commands need neither module, and the first is slow to import.
        from consilium.client.crypto.envelope import envelope_digest
        from consilium.client.rpc.streaming import LARGE_PIECE_BYTES, put_envelope

        async def pieces() -> AsyncGenerator[bytes]:
            for start in range(0, len(envelope), LARGE_PIECE_BYTES):
                yield envelope[start : start + LARGE_PIECE_BYTES]

        digest = await asyncio.to_thread(envelope_digest, envelope)
        await put_envelope(self.urls[0], digest, self._token, pieces(), self._tls)
        return digest

    async def get_envelope(self, digest: bytes) -> bytes:
        """Return the envelope with this digest from the node's vault. Privileged."""
        response = await self._call(
            "vault.get", {"digest": digest.hex()}, values.EnvelopeValue, privileged=True
        )
        return response.envelope

    async def envelope_range(self, digest: bytes, start: int, end: int) -> bytes:
        """Return the bytes of a stored envelope from `start`, up to `end` or its last byte. Privileged."""
        from consilium.client.rpc.streaming import get_range

        return await get_range(self._open(), self.urls[0], digest, self._token, start, end)

    async def deposit_share(self, parcel: bytes, *more: bytes) -> None:
        """Deposit up to PARCELS_PER_CALL_MAX encrypted key shares with the custodian at the first URL.

        This needs no token.
        """
        params: dict[str, Any] = {"parcel": parcel, "more": more} if more else {"parcel": parcel}
        try:
            await self._call("custodian.deposit", params, dict[str, Any], privileged=True)
        except Refused as refusal:
            if not more or refusal.code != "rpc.invalid_params":
                raise
            for encrypted_share in (parcel, *more):  # Nodes of earlier releases take one share per call.
                await self.deposit_share(encrypted_share)

    async def release(
        self,
        transaction: bytes,
        operation: int,
        signature: bytes,
        start: int = 0,
        envelope_bytes_max: int | None = None,
        proofs: bool = True,
        only: ReleaseFilter | None = None,
    ) -> Released:
        """Fetch one page, from position `start`, of what a custodian releases under a committed access decision.

        `signature` is the reader's signature over the decision. Envelopes above `envelope_bytes_max` are only
        listed; read them with `files.fetch`. Without `proofs`, the partial decryptions have blank proofs.
        `only` narrows the release to some types or authors.
        """
        params: dict[str, Any] = {
            "transaction": transaction.hex(),
            "operation": operation,
            "signature": Hex(signature).hex(),
            "start": start,
        }
        if envelope_bytes_max is not None:  # nodes of older releases reject this parameter
            params["envelope_bytes_max"] = envelope_bytes_max
        if not proofs:  # They reject this parameter too.
            params["proofs"] = False
        if only is not None:  # Nodes before 0.5.0 reject these parameters.
            params["types"] = sorted(only.types)
            params["without_author"] = None if only.without_author is None else only.without_author.hex()
            params["segments"], params["envelopes"] = only.segments, only.envelopes
        response = await self._call("custodian.release", params, values.ReleaseValue)
        return released_of(response)

    async def accounting(
        self,
        transaction: bytes,
        operation: int,
        signature: bytes,
        after: Cursor = BEFORE_ALL,
        limit: int = 1_000,
    ) -> tuple[list[AccountingRow], Cursor, bool]:
        """Fetch a page of a patient's accounting of disclosures under a committed `disclosure.consult` request.

        `signature` covers that request. Returns the entries, the next cursor, and whether more may follow.
        """
        params: dict[str, Any] = {
            "transaction": transaction.hex(),
            "operation": operation,
            "signature": Hex(signature).hex(),
            "after": str(after),
            "limit": limit,
        }
        response = await self._call("accounting.list", params, values.AccountingResult)
        rows = [AccountingRow(row.number, row.height, bytes(row.digest), row.line) for row in response.rows]
        return rows, Cursor.parse(response.next), response.more

    async def _receipt(self, params: dict[str, Any]) -> bytes:
        present_params = {name: value for name, value in params.items() if value is not None}
        return (await self._call("receipt.get", present_params, values.ReceiptValue)).receipt

    def _open(self) -> aiohttp.ClientSession:
        if self._session is None:
            raise RuntimeError("RpcClient is an async context manager: `async with RpcClient(...) as rpc`")
        return self._session

    def _connections(self) -> Connections:
        """Return the pool for calls over HTTP."""
        return self._open()

    async def _call[T](
        self,
        method: str,
        params: dict[str, Any],
        result_type: type[T],
        *,
        timeout_s: float | None = None,
        privileged: bool = False,
    ) -> T:
        request_id, body = request(method, params)

        def decode_response(raw: bytes, url: str) -> T:
            return result_of(decode_answer(raw, url), request_id, result_type, url)

        return await self._exchange(method, body, decode_response, timeout_s=timeout_s, privileged=privileged)

    async def _event_page(self, params: dict[str, Any]) -> list[EventAt]:
        """Fetch one page of events. A subject's history can be long, so it is requested in the cheaper format."""
        is_history = params["subject"] is not None and params["limit"] == EVENTS_PER_CALL
        if is_history and (page := await self._call_packed("events.packed", params, values.PackedEvents)):
            rows = codec.decode(page.events, list[tuple[int, int, Event]], len(page.events))
            return [EventAt(Cursor(height, index), event) for height, index, event in rows]
        return _events_in(await self._call("events.list", params, values.EventsResult))

    async def _call_packed[T](self, method: str, params: dict[str, Any], result_type: type[T]) -> T | None:
        """Call a packed method. Return None if the node lacks it, as portal listeners and nodes before 0.5.0 do."""
        if not self._has_packed_methods:
            return None
        try:
            return await self._call(method, params, result_type)
        except Refused as refusal:
            if refusal.code != "rpc.unknown_method":
                raise
        self._has_packed_methods = False
        return None

    async def _call_each[T](
        self, method: str, params: Sequence[dict[str, Any]], result_type: type[T]
    ) -> list[T]:
        """Call one public method any number of times, in batches that the node accepts."""
        semaphore = asyncio.Semaphore(MESSAGES_AT_ONCE)

        async def call_batch(batch_params: Sequence[dict[str, Any]]) -> list[T]:
            try:
                async with semaphore:
                    return await self._batch(method, batch_params, result_type)
            except Refused as refusal:
                if refusal.code != "rpc.invalid_request" or len(batch_params) == 1:
                    raise
            # The node is configured with a smaller batch limit.
            half = len(batch_params) // 2
            return [*await call_batch(batch_params[:half]), *await call_batch(batch_params[half:])]

        batches = (
            params[start : start + STATES_PER_MESSAGE] for start in range(0, len(params), STATES_PER_MESSAGE)
        )
        return [
            call_result
            for batch_results in await asyncio.gather(*map(call_batch, batches))
            for call_result in batch_results
        ]

    async def _batch[T](self, method: str, params: Sequence[dict[str, Any]], result_type: type[T]) -> list[T]:
        """Call one public method many times in a batch. The first error fails the whole batch."""
        request_ids, bodies = zip(*(request(method, call_params) for call_params in params), strict=True)

        def decode_response(raw: bytes, url: str) -> list[T]:
            return results_of(decode_answers(raw, url), request_ids, result_type, url)

        return await self._exchange(method, b"[" + b",".join(bodies) + b"]", decode_response)

    async def _exchange[T](
        self,
        method: str,
        body: bytes,
        decode_response: Callable[[bytes, str], T],
        *,
        timeout_s: float | None = None,
        privileged: bool = False,
        at_least: int = 0,
    ) -> T:
        """Send a request to the first node that answers and has caught up. `decode_response` decodes a URL's
        response.
        """
        limit_s = self._timeout_s if timeout_s is None else timeout_s
        session = self._connections()
        # An outage can begin between this client's last write and its certification.
        height = max(self._own_writes.height - (outage_since_ms() is not None), at_least)
        tried_urls: list[str] = []
        lag_errors: list[Refused] = []

        async def call_node(node_index: int, on_data: Callable[[], None]) -> T:
            url = self.urls[node_index]
            token = self._token if node_index == 0 else None
            tried_urls.append(url)
            try:
                await self._own_writes.wait_for_height(session, url, method, height, token)
                raw = await post(session, url, body, token, on_data)
                response = decode_response(raw, url)
                self._own_writes.observe(url, response, height)
                return response
            except ConnectionLost as error:
                raise Unanswered(Refused("rpc.unreachable", f"{url}: {error.reason}")) from None
            except RemoteRefusal as refusal:
                if refusal.code not in NOT_RUN:
                    raise
                if refusal.code == BEHIND:
                    lag_errors.append(refusal)
                raise Unanswered(refusal) from None

        first_index, node_count = (0, 1) if privileged else (self._current_index, len(self.urls))
        silence_s = math.inf if method in ONCE else SILENCE_S + len(body) / UPLOAD_BYTES_PER_S
        try:
            async with asyncio.timeout(limit_s):
                node_index, response = await Failover(call_node, first_index, node_count, silence_s).answer()
        except Refused as refusal:
            # If one node is down and the other lags, the error must not depend on which was tried last.
            if lag_errors and refusal.code == "rpc.unreachable":
                raise lag_errors[-1] from None
            raise
        except TimeoutError:
            if lag_errors:
                raise lag_errors[-1] from None
            urls_text = ", ".join(dict.fromkeys(tried_urls))
            raise Refused(
                "rpc.timeout", f"no response to {method} at {urls_text} within {limit_s:g} s"
            ) from None
        if not privileged:
            self._current_index = node_index
        return response


def _events_in(page: values.EventsResult) -> list[EventAt]:
    return [
        EventAt(Cursor.parse(event_entry.cursor), values.event_of(event_entry.event))
        for event_entry in page.events
    ]


def _batch_envelopes(envelopes: Sequence[bytes]) -> list[list[bytes]]:
    batches: list[list[bytes]] = []
    free_bytes = 0
    for envelope in envelopes:
        if not batches or len(envelope) > free_bytes or len(batches[-1]) == PUT_ENVELOPES_MAX:
            batches.append([])
            free_bytes = PUT_BYTES_MAX
        batches[-1].append(envelope)
        free_bytes -= len(envelope)
    return batches
