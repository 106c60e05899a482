"""Call an application at one institution, as a patient or representative (`appkit.patient_calls`).

The request is signed, and then encrypted for the institution's key on the ledger. The response is an authenticated box
from that key to a one-time key. No other node can read or forge either of them.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

import msgspec

from consilium.client.crypto import boxes
from consilium.client.custody import institutions
from consilium.client.request_keys import request_key
from consilium.client.rpc import RpcClient
from consilium.client.rpc.patient_call_format import (
    DATA_BYTES_MAX,
    Call,
    CallValue,
    SignedCall,
    call_digest,
)
from consilium.client.rpc.proxy import ProxyClient
from consilium.client.session import Session
from consilium.ledger import codec
from consilium.ledger.errors import Refused

RELAYED_DATA_BYTES_MAX: Final = 10 * 1024
"""The number of data bytes that fit in a relayed call together with short arguments, even at an older relay."""


@dataclass(frozen=True, slots=True)
class PatientChannel:
    """A channel from a session to an application at one institution, for calls about one patient."""

    session: Session
    application: str
    institution: bytes
    patient: bytes
    node: RpcClient
    encryption_key: bytes

    @classmethod
    async def open(
        cls, session: Session, application: str, institution: bytes, patient: bytes | None = None
    ) -> PatientChannel:
        """Return a channel. `patient` defaults to the session's identity. Raises Refused `institutions.unreached`."""
        if (node := await institutions.node_of(session.rpc, institution)) is None:
            raise Refused("institutions.unreached", f"{institution.hex()} is no member")
        encryption_key = (await session.identity_of(institution)).encryption_key
        return cls(session, application, institution, patient or session.identity, node, encryption_key)

    @property
    def data_bytes_max(self) -> int:
        """The most binary data that one call can carry."""
        return RELAYED_DATA_BYTES_MAX if isinstance(self.node, ProxyClient) else DATA_BYTES_MAX

    async def call(self, name: str, arguments: object = None, data: bytes = b"") -> bytes:
        """Call the application at the institution and return the result, which is JSON unless the application sends
        bytes.

        Raises Refused `identity.*`, `representation.not_appointed`, `rpc.*`, and the application's errors.
        """
        session, reply_key = self.session, boxes.new_box_key()
        signing_key = await request_key(session)
        call = Call(
            self.application,
            name,
            self.patient,
            session.identity,
            signing_key.public,
            session.clock_ms,
            reply_key.public,
            msgspec.json.encode(arguments).decode(),
            data,
        )
        signed_call = SignedCall(
            call, signing_key.sign(call_digest(session.chain_id, self.institution, call))
        )
        encrypted_call = boxes.seal_to(self.encryption_key, codec.encode(signed_call))
        response = await self.node.ask("patients.call", {"sealed": encrypted_call}, CallValue)
        return boxes.open_between(reply_key, self.encryption_key, response.sealed)
