"""The RPC's `identity.resolve`: an identity's DID document, as of the newest certified state."""

from __future__ import annotations

from typing import Annotated, Any, Final

import msgspec

from consilium.client.wallet.did import (
    DidKey,
    KeyKind,
)
from consilium.client.wallet.did_document import (
    DID_METHOD_CHARS_MAX,
    ShiftKey,
    parse_subject,
    resolution,
)
from consilium.contracts.kernel.operation import Slot
from consilium.contracts.people.identity import (
    IDENTITIES,
    KEYS,
    Identity,
    KeyEntry,
)
from consilium.contracts.people.sessions import SESSIONS
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.node.rpc.api import NodeApi
from consilium.node.rpc.dispatch import (
    Context,
    Method,
)

READS_MAX: Final = 3
"""The number of attempts to read a document at a single height, in case a block arrives between reads."""


class ResolveParams(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    did: Annotated[str, msgspec.Meta(min_length=1, max_length=DID_METHOD_CHARS_MAX)]


async def resolve(context: Context, params: ResolveParams) -> Any:
    chain_id = context.api.genesis.chain_id
    subject = parse_subject(params.did, chain_id)
    did_resolution: dict[str, Any] = {}
    for _ in range(READS_MAX):
        reader = _StateReader(context.api)
        identity_id = subject if isinstance(subject, bytes) else await _owner(reader, subject)
        stored_identity = await reader.value(IDENTITIES, identity_id)
        if stored_identity is None:
            raise Refused("identity.unknown", params.did)
        session_keys = await _session_keys(reader, identity_id, stored_identity)
        did_resolution = resolution(
            chain_id, identity_id, stored_identity, session_keys, min(reader.heights), params.did
        )
        if len(reader.heights) == 1:
            break
    return did_resolution


class _StateReader:
    """Reads certified state and records the heights that it saw."""

    def __init__(self, api: NodeApi) -> None:
        self._api = api
        self.heights: set[int] = set()

    async def value[W: codec.Wire](self, slot: Slot[W], part: bytes) -> W | None:
        raw, height = await self._api.state(slot.key(part))
        self.heights.add(height)
        return None if raw is None else slot.decode(raw)


async def _owner(reader: _StateReader, did_key: DidKey) -> bytes:
    key_entry = await reader.value(KEYS, did_key.key) if did_key.kind is KeyKind.ED25519 else None
    if key_entry is None or key_entry.revoked_ms is not None:
        raise Refused("identity.unknown", str(did_key))
    return key_entry.identity


async def _session_keys(
    reader: _StateReader, identity_id: bytes, stored_identity: Identity
) -> list[ShiftKey]:
    """Return the session keys that are not revoked. The document gives their expiry times for the caller to check."""
    sessions = await reader.value(SESSIONS, identity_id) if stored_identity.kind == "practitioner" else None
    session_keys: list[ShiftKey] = []
    for key in sessions.keys if sessions is not None else ():
        key_entry: KeyEntry | None = await reader.value(KEYS, key)
        if key_entry is not None and key_entry.revoked_ms is None and key_entry.not_after is not None:
            session_keys.append(ShiftKey(key, key_entry.not_after))
    return session_keys


RESOLVE: Final = Method(
    "identity.resolve",
    "Return the DID document of an identity, or of a key's identity.",
    ResolveParams,
    resolve,
)
