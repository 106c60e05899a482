"""Sign a request about a patient, and send it to an institution's node (`client.rpc.patient_requests`)."""

from __future__ import annotations

import msgspec

from consilium.client.custody import institutions
from consilium.client.request_keys import request_key
from consilium.client.rpc import RpcClient
from consilium.client.rpc.patient_requests import request_digest
from consilium.client.session import Session
from consilium.client.wallet.managed import ManagedWallet
from consilium.ledger.errors import Refused


async def send[T](
    session: Session,
    institution: bytes,
    method: str,
    patient: bytes,
    body: bytes | msgspec.Struct,
    result_type: type[T],
    node: RpcClient | None = None,
) -> T:
    """Send a request through `node`, or else through the session's node, and return its result.

    Raises:
        Refused: `institutions.unreached`, `rpc.*`, and the method's own errors.
    """
    node = node or (await institutions.discover(session.rpc)).get(institution)
    if node is None:
        raise Refused("institutions.unreached", institution.hex())
    raw = body if isinstance(body, bytes) else msgspec.json.encode(body)
    signing_key, request_ms = await request_key(session), session.clock_ms
    signature = signing_key.sign(
        request_digest(session.chain_id, institution, method, patient, raw, request_ms)
    )
    params = {
        "patient": patient.hex(),
        "body": raw,
        "key": signing_key.public.hex(),
        "asked_ms": request_ms,
        "signature": signature.hex(),
    }
    if (
        patient != session.identity
        and isinstance(session.wallet, ManagedWallet)
        and signing_key.public != session.wallet.signing.public
    ):
        params["sender"] = session.identity.hex()
    return await node.ask(method, params, result_type)
