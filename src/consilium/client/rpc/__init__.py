"""The RPC client: calls with failover between nodes, and event subscriptions that survive reconnects."""

from __future__ import annotations

from consilium.client.rpc.client import (
    ATTEMPTS_MAX as ATTEMPTS_MAX,
    CALL_TIMEOUT_S as CALL_TIMEOUT_S,
    GIVE_UP_S as GIVE_UP_S,
    NOT_RUN as NOT_RUN,
    PUT_BYTES_MAX as PUT_BYTES_MAX,
    PUT_ENVELOPES_MAX as PUT_ENVELOPES_MAX,
    RETRY_MAX_S as RETRY_MAX_S,
    RETRY_MIN_S as RETRY_MIN_S,
    WAIT_SLICE_S as WAIT_SLICE_S,
    WAIT_SPARE_S as WAIT_SPARE_S,
    RpcClient as RpcClient,
)
from consilium.client.rpc.results import (
    AccountingRow as AccountingRow,
    Committed as Committed,
    EventAt as EventAt,
    Released as Released,
    StoredBlock as StoredBlock,
    Submission as Submission,
    Withheld as Withheld,
)
from consilium.client.rpc.transport import (
    ConnectionLost as ConnectionLost,
    RemoteRefusal as RemoteRefusal,
)
from consilium.client.rpc.values import (
    BEFORE_ALL as BEFORE_ALL,
    NOW as NOW,
    Cursor as Cursor,
)
