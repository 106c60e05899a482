"""Ask an institution's node to relay operations that a user without an identity has signed.

This serves users who act remotely, without a member's client nearby:

    book = carried.sign(slip, chain_id, "visits.book", body, not_after_ms=soon, carrier=clinic)
    done = await carry(client, [book])

The operations become one transaction of the institution that they name, or else of the one that runs the client's
node. If the ledger would reject them, the node returns the ledger's code and submits nothing. Repeating a request
is idempotent and returns the same result. Only operations marked `from_home` are accepted, and not every node
relays; see `acts.carry` in docs/reference/rpc.md.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Annotated, Any, Final

import msgspec

from consilium.client.operations.identity.carried import Carried
from consilium.client.rpc import Committed, RpcClient, values as rpc
from consilium.client.rpc.institutions import ask_institution
from consilium.client.rpc.results import committed_of
from consilium.client.rpc.values import Hex32
from consilium.contracts.people import identity
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.ledger.transaction import OPERATION_BODY_BYTES_MAX, OPERATION_NAME_CHARS_MAX
from consilium.runtime.retry import Retry

CARRY: Final = "acts.carry"
ACTS_MAX: Final = 8
TIMEOUT_RETRY: Final = Retry(attempts=6)
"""The node waits a few seconds per attempt. A repeated request waits for the same transaction, so it is safe."""


class ActValue(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A relayed operation in an RPC request. `body` includes the signature, and `key` is the signing key."""

    operation: Annotated[str, msgspec.Meta(min_length=1, max_length=OPERATION_NAME_CHARS_MAX)]
    key: Hex32
    body: Annotated[bytes, msgspec.Meta(max_length=OPERATION_BODY_BYTES_MAX)]


async def carry(
    client: RpcClient, acts: Sequence[Carried[Any]], *, institution: bytes | None = None
) -> Committed:
    """Ask an institution's node to submit relayed operations atomically and in order. Retrying is idempotent.

    Args:
        client: A client for any node.
        acts: The signed operations, at most ACTS_MAX.
        institution: The relaying institution, if the operations name none.

    Returns:
        The certified transaction.

    Raises:
        Refused: `carrying.*`, `carried.*`, `genesis.wrong_network`, `identity.unknown`, `institutions.unreached`,
            `rpc.*`, and the operations' own errors.
    """
    if not 0 < len(acts) <= ACTS_MAX:
        raise Refused(
            "codec.malformed", f"{len(acts)} operations were given; expected 1 to {ACTS_MAX} at a time"
        )
    chain_ids, relayers = (
        {relayed_operation.chain_id for relayed_operation in acts},
        {relayed_operation.act.carrier for relayed_operation in acts} | {institution},
    )
    if len(chain_ids) > 1:
        raise Refused("genesis.wrong_network", "the operations were signed for different networks")
    if len(relayers - {None}) > 1:
        raise Refused("carried.other_carrier", "the operations name different relaying institutions")
    # Fix the institution first. After a failover, another institution's node would submit the operations a second
    # time.
    relayer = next(filter(None, relayers), None) or await _own_institution(client)
    encryption_key = None if relayer is None else await _encryption_key(client, relayer)
    params = {
        "chain_id": chain_ids.pop().hex(),
        "acts": [
            {
                "operation": relayed_operation.operation,
                "key": relayed_operation.key.hex(),
                "body": codec.encode(relayed_operation.body),
            }
            for relayed_operation in acts
        ],
    }

    async def send_request() -> Committed:
        if relayer is None or encryption_key is None:
            return committed_of(await client.ask(CARRY, params, rpc.CommittedValue))
        committed = committed_of(
            await ask_institution(client, relayer, encryption_key, CARRY, params, rpc.CommittedValue)
        )
        client.note_write(committed)
        return committed

    return await TIMEOUT_RETRY.call(send_request, "rpc.timeout")


async def _own_institution(client: RpcClient) -> bytes | None:
    """Return the institution of the client's node, or None for an observer."""
    institution_hex = (await client.status()).get("institution")
    return bytes.fromhex(institution_hex) if isinstance(institution_hex, str) else None


async def _encryption_key(client: RpcClient, institution: bytes) -> bytes:
    """Return an institution's encryption key. Raises Refused `identity.unknown`."""
    raw, _ = await client.state(identity.IDENTITIES.key(institution))
    if raw is None:
        raise Refused("identity.unknown", institution.hex())
    return identity.IDENTITIES.decode(raw).encryption_key
