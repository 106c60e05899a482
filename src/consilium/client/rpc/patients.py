"""RPC types, request signatures and calls for patient discovery.

Other institutions' nodes are called without a token, so each request is signed and names the requester and the
institution. A repeated request counts only once.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Annotated, Any, Final, Literal

import msgspec

from consilium.client.crypto.release import Partial
from consilium.client.crypto.sharing import CUSTODIANS_MAX, Index
from consilium.client.crypto.tag_keys import DEAL_BYTES_MAX, Deal
from consilium.client.rpc.client import RpcClient
from consilium.client.rpc.values import Hex16, Hex32, Hex64
from consilium.ledger import codec
from consilium.ledger.crypto import Digest, SigningKey, Tag

SEALED_PATIENT_BYTES: Final = 56
"""The size of an encrypted patient id: a 24-byte nonce, the 16-byte id and the authentication tag."""
CARD_CHARS_MAX: Final = 256
DISCOVERY_CALL: Final = "discovery.call"
CALL_BYTES_MAX: Final = 10 * 1024

Agreed = Literal["patient", "representative"]
"""Who agreed that the patient may be found by national identifier."""
Sealed = Annotated[bytes, msgspec.Meta(min_length=SEALED_PATIENT_BYTES, max_length=SEALED_PATIENT_BYTES)]
Deals = Annotated[
    list[Annotated[bytes, msgspec.Meta(max_length=DEAL_BYTES_MAX)]], msgspec.Meta(max_length=CUSTODIANS_MAX)
]
CardText = Annotated[str, msgspec.Meta(max_length=CARD_CHARS_MAX)]

_QUESTION: Final = Tag("consilium/patient-question/1")


class QuestionValue(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The authentication of a discovery request: requester, key, timestamp and signature over `question_digest`."""

    asker: Hex16
    key: Hex32
    time_ms: Annotated[int, msgspec.Meta(ge=0, le=codec.UINT_MAX)]
    signature: Hex64


class KeyValue(msgspec.Struct, frozen=True):
    """The result of `patients.key`: the institutions' contributions to the shared OPRF key that pseudonymises national
    identifiers. The list is empty if the node has no key.
    """

    deals: Deals


class PartValue(msgspec.Struct, frozen=True):
    """The result of `patients.part`: a member's partial OPRF evaluation (see `client.crypto.release.Partial`)."""

    index: Index
    point: Hex32
    proof: Hex64


class FoundValue(msgspec.Struct, frozen=True):
    """The result of `patients.look`: the matching patient's id, encrypted under the identifier's tag, or None."""

    sealed: Sealed | None


class LineValue(msgspec.Struct, frozen=True):
    """A log entry for a search that found the patient."""

    time_ms: int
    institution: Hex16
    asker: Hex16


class SeenValue(msgspec.Struct, frozen=True):
    """The result of `patients.seen`: the number of registered identifiers and the searches that matched, newest
    first."""

    numbers: int
    lines: list[LineValue]


class CardValue(msgspec.Struct, frozen=True):
    """The result of `patients.take`: the patient card stored under a one-time key, or None."""

    card: CardText | None


class CallResult(msgspec.Struct, frozen=True):
    """The result of `discovery.call`, which `client.discovery.messages` describes."""

    answer: bytes


class CountValue(msgspec.Struct, frozen=True):
    """The number of national identifiers that were removed for a patient."""

    numbers: int


@dataclass(frozen=True, slots=True)
class Asker:
    """The signer of patient discovery requests: an identity and a key that is authorised to sign for it."""

    chain_id: bytes
    identity: bytes
    signing: SigningKey

    def question(self, institution: bytes, method: str, payload: bytes, time_ms: int) -> dict[str, Any]:
        """Build the signed authentication of a discovery request as JSON."""
        digest = question_digest(
            self.chain_id, institution, method, self.identity, self.signing.public, time_ms, payload
        )
        return {
            "asker": self.identity.hex(),
            "key": self.signing.public.hex(),
            "time_ms": time_ms,
            "signature": self.signing.sign(digest).hex(),
        }


def question_digest(
    chain_id: bytes, institution: bytes, method: str, asker: bytes, key: bytes, time_ms: int, payload: bytes
) -> Digest:
    """Return the digest that authenticates one discovery request to one institution."""
    return _QUESTION.digest(codec.encode((chain_id, institution, method, asker, key, time_ms, payload)))


async def tag_key(rpc: RpcClient) -> tuple[Deal, ...]:
    """Return the contributions that form the identifier OPRF key, as the node reports them."""
    response = await rpc.ask("patients.key", {}, KeyValue)
    return tuple(codec.decode(raw, Deal, DEAL_BYTES_MAX) for raw in response.deals)


async def install_key(rpc: RpcClient, deals: Sequence[Deal], *, replace: bool = False) -> None:
    """Install the identifier OPRF key on the institution's own node.

    `replace` overwrites a different key. Privileged.
    """
    params = {"deals": [codec.encode(deal) for deal in deals], "replace": replace}
    await rpc.ask("patients.install", params, dict[str, Any], privileged=True)


async def part(
    rpc: RpcClient,
    requester: Asker,
    institution: bytes,
    key_digest: bytes,
    blinded_point: bytes,
    time_ms: int,
) -> Partial:
    """Request a member's partial OPRF evaluation of a blinded point. `key_digest` is the OPRF key's digest."""
    signed_request = requester.question(institution, "patients.part", key_digest + blinded_point, time_ms)
    params = {"question": signed_request, "key": key_digest.hex(), "point": blinded_point.hex()}
    response = await rpc.ask("patients.part", params, PartValue)
    return Partial(response.index, bytes(response.point), bytes(response.proof))


async def look(
    rpc: RpcClient, requester: Asker, institution: bytes, locator: bytes, time_ms: int
) -> bytes | None:
    """Look up a locator in an institution's directory. Return the encrypted patient id, or None."""
    signed_request = requester.question(institution, "patients.look", locator, time_ms)
    params = {"question": signed_request, "locator": locator.hex()}
    return (await rpc.ask("patients.look", params, FoundValue)).sealed


async def register(
    rpc: RpcClient, patient: bytes, locator: bytes, encrypted_patient_id: bytes, agreed: Agreed
) -> None:
    """Add a patient to the directory on the institution's own node. Privileged."""
    params = {
        "patient": patient.hex(),
        "locator": locator.hex(),
        "sealed": encrypted_patient_id,
        "agreed": agreed,
    }
    await rpc.ask("patients.register", params, dict[str, Any], privileged=True)


async def forget(rpc: RpcClient, patient: bytes) -> int:
    """Remove a patient from the directory on the institution's own node, and return the identifier count.

    Privileged.
    """
    response = await rpc.ask("patients.forget", {"patient": patient.hex()}, CountValue, privileged=True)
    return response.numbers


async def seen(rpc: RpcClient, requester: Asker, institution: bytes, time_ms: int) -> SeenValue:
    """Return the searches that found the requesting patient at this institution."""
    signed_request = requester.question(institution, "patients.seen", b"", time_ms)
    return await rpc.ask("patients.seen", {"question": signed_request}, SeenValue)


async def withdraw(rpc: RpcClient, requester: Asker, institution: bytes, time_ms: int) -> int:
    """Remove the requesting patient from an institution's directory, and return the identifier count."""
    signed_request = requester.question(institution, "patients.withdraw", b"", time_ms)
    return (await rpc.ask("patients.withdraw", {"question": signed_request}, CountValue)).numbers


async def leave_card(rpc: RpcClient, key_hash: bytes, card: str) -> None:
    """Store a patient card on a node under the hash of its one-time key."""
    await rpc.ask("patients.leave", {"place": key_hash.hex(), "card": card}, dict[str, Any])


async def take_card(
    rpc: RpcClient, requester: Asker, institution: bytes, key_hash: bytes, time_ms: int
) -> str | None:
    """Retrieve and delete the patient card stored under a one-time key's hash."""
    signed_request = requester.question(institution, "patients.take", key_hash, time_ms)
    return (
        await rpc.ask("patients.take", {"question": signed_request, "place": key_hash.hex()}, CardValue)
    ).card
