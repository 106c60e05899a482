"""Encrypted calls between institutions: the RPC method that forwards them, and the handler for incoming ones.

An encrypted call has the rights of an unauthenticated remote call. It can use only the few methods that clients
need from other institutions.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from dataclasses import replace
from functools import partial
from typing import Annotated, Any, Final

import msgspec

from consilium.client.crypto import boxes
from consilium.client.crypto.hybrid import HybridKey
from consilium.client.operations.identity.carrying import CARRY
from consilium.client.rpc import enrolment_tags, hybrid_calls, patient_requests
from consilium.client.rpc.encrypted_calls import (
    ANSWER_BYTES_MAX,
    CALL_BYTES_MAX,
    SEAL_BYTES,
    addressed_key,
    open_call,
    seal_answer,
)
from consilium.client.rpc.hybrid_calls import FROM_PORTAL
from consilium.client.rpc.values import Hex16, encode_json
from consilium.client.wallet import Wallet
from consilium.ledger.errors import InvariantBroken, Refused
from consilium.node.metrics.registry import Metrics
from consilium.node.rpc import signaling
from consilium.node.rpc.api import NodeApi
from consilium.node.rpc.dispatch import Caller, Context, Dispatcher, Method
from consilium.node.rpc.jsonrpc import encode_answer, refusal_response
from consilium.node.services.proxy.classical_calls import ClassicalCalls

ALLOWED_METHODS: Final = frozenset(
    {
        CARRY,
        "custodian.conditions",
        "custodian.deposit",
        "custodian.piece",
        "custodian.release",
        "disclosures.log",
        "discovery.call",
        *enrolment_tags.METHODS,
        *patient_requests.FORWARDED,
        "events.list",
        "letters.leave",
        "node.status",
        "patients.call",
        "patients.data",
        "patients.deposit",
        "patients.deposited",
        "patients.look",
        "patients.part",
        "patients.secrets",
        "patients.seen",
        "patients.take",
        "patients.withdraw",
        "readings.lines",
        *(row.name for row in signaling.ROWS),
        "staff.access",
        "staff.names",
    }
)
"""The methods that an encrypted call may use."""
RUNNING_MAX: Final = 64


class AskParams(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The parameters of `institutions.ask`."""

    institution: Hex16
    sealed: Annotated[bytes, msgspec.Meta(max_length=CALL_BYTES_MAX)]


class SealedValue(msgspec.Struct, frozen=True):
    """The result of `institutions.ask`."""

    sealed: bytes


async def ask(context: Context, params: AskParams) -> Any:
    return SealedValue(await context.api.calls.ask(bytes(params.institution), params.sealed))


ASK: Final = Method(
    "institutions.ask",
    "Forward an encrypted call to an institution's node.",
    AskParams,
    ask,
    waits=True,
)
"""A row of `methods.METHODS`."""


async def ask_from_portal(context: Context, params: AskParams) -> Any:
    """Forward a call, and tell its recipient to apply the portal listener's rules."""
    if len(prefixed_call := FROM_PORTAL + params.sealed) > CALL_BYTES_MAX:
        raise Refused("rpc.request_too_large", f"at most {CALL_BYTES_MAX - len(FROM_PORTAL)} bytes")
    return await ask(context, AskParams(params.institution, prefixed_call))


ASK_FROM_PORTAL: Final = replace(ASK, handler=ask_from_portal)


class EncryptedCallHandler:
    """Decrypts calls with the wallet's keys, dispatches them to `methods`, and encrypts the responses.

    A call that came through a portal listener is dispatched to `portal_methods` instead.
    """

    def __init__(
        self,
        wallet: Wallet,
        api: NodeApi,
        methods: dict[str, Method],
        *,
        metrics: Metrics,
        on_broken: Callable[[InvariantBroken], None],
        portal_methods: Mapping[str, Method] | None = None,
        requires_hybrid: bool = False,
    ) -> None:
        self._wallet = wallet
        self._keys_by_seed: dict[bytes, HybridKey] = {}
        self._classical_calls = ClassicalCalls(requires_hybrid)
        self._dispatcher, self._portal_dispatcher = (
            Dispatcher(
                api,
                {name: method for name, method in table.items() if name in ALLOWED_METHODS},
                metrics=metrics,
                in_flight_max=RUNNING_MAX,
                batch_requests_max=1,
                on_broken=on_broken,
            )
            for table in (methods, portal_methods or {})
        )

    async def answer(self, encrypted_call: bytes) -> bytes | None:
        """Return the encrypted response, or None for a notification.

        Raises Refused `sealing.*` if the call cannot be decrypted.
        """
        dispatcher = self._portal_dispatcher if encrypted_call.startswith(FROM_PORTAL) else self._dispatcher
        encrypted_call = encrypted_call.removeprefix(FROM_PORTAL)
        if encrypted_call.startswith(hybrid_calls.PREFIX):
            reply_key, call = hybrid_calls.open_call(self._hybrid_keys(), encrypted_call)
            encrypt = partial(boxes.lock, reply_key)
        else:
            own_key = addressed_key(self._wallet.encryption, encrypted_call)
            reply_key, call = open_call(own_key, encrypted_call)
            encrypt = partial(seal_answer, own_key, reply_key)
            if call == hybrid_calls.KEY_REQUEST:
                return encrypt(self._key_response(own_key))
            try:
                self._classical_calls.admit(ASK.name)
            except Refused as refusal:
                return encrypt(_error_response(refusal))
        response = await dispatcher.answer(call, Caller(privileged=False, passed_on=True))
        if response is None:
            return None
        if len(response) > ANSWER_BYTES_MAX - SEAL_BYTES:
            response = _error_response(
                Refused("rpc.answer_too_large", f"{len(response)} bytes is too large; request less data")
            )
        return await asyncio.to_thread(encrypt, response)

    def _hybrid_keys(self) -> list[HybridKey]:
        """Return the hybrid key of each of the wallet's generations, which can change while the node runs."""
        self._keys_by_seed = {
            seed: self._keys_by_seed.get(seed) or HybridKey(seed)
            for seed in self._wallet.secrets_for(hybrid_calls.KEY_PURPOSE)
        }
        return list(self._keys_by_seed.values())

    def _key_response(self, own_key: boxes.BoxKey) -> bytes:
        """Return the hybrid key of the generation that the caller addressed, so that both keys change together."""
        generation = boxes.key_pairs(self._wallet.encryption).index(own_key)
        key_value = hybrid_calls.KeyValue(self._hybrid_keys()[generation].public)
        return encode_json({"jsonrpc": "2.0", "id": hybrid_calls.KEY_REQUEST_ID, "result": key_value})


def _error_response(refusal: Refused) -> bytes:
    return encode_answer([refusal_response(refusal, None)], batch=False) or b""
