"""Send discovery's requests to the providers' nodes."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from typing import Any, Final

import msgspec

from consilium.client.custody import institutions
from consilium.client.discovery import messages
from consilium.client.operations.identity.patients import asker_of
from consilium.client.rpc import RpcClient
from consilium.client.rpc.patients import DISCOVERY_CALL, CallResult
from consilium.client.session import Session
from consilium.contracts.access.treatment import AttestTreatment
from consilium.contracts.people.attestation import Attestation
from consilium.ledger.errors import Refused

CALL_TIMEOUT_S: Final = 5.0


class Members:
    """The members that a provider can call, which are those with a validator. Methods raise Refused."""

    def __init__(self, session: Session, nodes: dict[bytes, RpcClient]) -> None:
        self.session = session
        self.nodes = nodes

    @classmethod
    async def of(cls, session: Session) -> Members:
        """Find the active members with the role `manager`, through the session's node."""
        return cls(session, await institutions.discover(session.rpc, "manager"))

    async def call(self, member: bytes, request: messages.Request, answer_type: Any = None) -> Any:
        """Send a request, and return its answer."""
        if (node := self.nodes.get(member)) is None:
            raise Refused("institutions.unreached", member.hex())
        body = msgspec.msgpack.encode(request)
        question = asker_of(self.session).question(member, DISCOVERY_CALL, body, self.session.clock_ms)
        try:
            async with asyncio.timeout(CALL_TIMEOUT_S):
                result = await node.ask(DISCOVERY_CALL, {"question": question, "body": body}, CallResult)
        except TimeoutError:
            raise Refused("institutions.unreached", f"{member.hex()} did not answer in time") from None
        return None if answer_type is None else messages.decode(result.answer, answer_type)

    async def witnessed(self, witnesses: Iterable[bytes], request: messages.Witness) -> AttestTreatment:
        """Return a treatment with the signature of the first witness that answers. A refusal to witness is final."""
        error = Refused("discovery.not_witnessed", "no other member holds or stores the account")
        for witness in [member for member in witnesses if member != self.session.identity]:
            try:
                attestation = await self.call(witness, request, Attestation | None)
            except Refused as refusal:
                if refusal.code == "discovery.not_witnessed":
                    raise
                error = refusal
                continue
            if attestation is None:
                raise Refused("discovery.not_witnessed", request.treatment.patient.hex())
            return msgspec.structs.replace(request.treatment, witness=attestation)
        raise error


async def ask_each[T](
    members: Iterable[bytes], ask: Callable[[bytes], Awaitable[T]]
) -> dict[bytes, T | Refused]:
    """Ask members at the same time, and return each one's answer or error."""

    async def answer_of(member: bytes) -> T | Refused:
        try:
            return await ask(member)
        except Refused as refusal:
            return refusal

    async with asyncio.TaskGroup() as group:
        tasks = {member: group.create_task(answer_of(member)) for member in members}
    return {member: task.result() for member, task in tasks.items()}
