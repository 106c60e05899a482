"""Finding patients over the RPC: what stands in JSON, the signature that a question carries, and the calls.

Nodes of other institutions are asked without a token, so each question is signed: by whom, to which institution, what.
The same question may be sent again; it counts once.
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
"""A nonce of 24 bytes, an id of 16, and the tag that says it is whole."""
CARD_CHARS_MAX: Final = 256

Agreed = Literal["patient", "representative"]
"""Who agreed that the patient is found by a number."""
Sealed = Annotated[bytes, msgspec.Meta(min_length=SEALED_PATIENT_BYTES, max_length=SEALED_PATIENT_BYTES)]
Deals = Annotated[
    list[Annotated[bytes, msgspec.Meta(max_length=DEAL_BYTES_MAX)]], msgspec.Meta(max_length=CUSTODIANS_MAX)
]
CardText = Annotated[str, msgspec.Meta(max_length=CARD_CHARS_MAX)]

_QUESTION: Final = Tag("consilium/patient-question/1")


class QuestionValue(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Who asks, when by their clock, and their signature over `question_digest`."""

    asker: Hex16
    key: Hex32
    time_ms: Annotated[int, msgspec.Meta(ge=0, le=codec.UINT_MAX)]
    signature: Hex64


class KeyValue(msgspec.Struct, frozen=True):
    """The result of `patients.key`: the deals that make the tag key, empty where the node has none."""

    deals: Deals


class PartValue(msgspec.Struct, frozen=True):
    """The result of `patients.part`: a member's part of a tag, as `client.crypto.release.Partial`."""

    index: Index
    point: Hex32
    proof: Hex64


class FoundValue(msgspec.Struct, frozen=True):
    """The result of `patients.look`: whom a locator finds, sealed for who knows the tag; None for nobody."""

    sealed: Sealed | None


class LineValue(msgspec.Struct, frozen=True):
    """That somebody looked for a patient, and found them."""

    time_ms: int
    institution: Hex16
    asker: Hex16


class SeenValue(msgspec.Struct, frozen=True):
    """The result of `patients.seen`: by how many numbers the patient is found, and who looked, the newest first."""

    numbers: int
    lines: list[LineValue]


class CardValue(msgspec.Struct, frozen=True):
    """The result of `patients.take`: what a one-time key stands for; None where it stands for nothing."""

    card: CardText | None


class CountValue(msgspec.Struct, frozen=True):
    """By how many numbers a patient was found until now."""

    numbers: int


@dataclass(frozen=True, slots=True)
class Asker:
    """Who signs questions: `identity` is whom the key speaks for."""

    chain_id: bytes
    identity: bytes
    signing: SigningKey

    def question(self, institution: bytes, method: str, payload: bytes, time_ms: int) -> dict[str, Any]:
        """A signed question, as JSON."""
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
    """What is signed (32 bytes): one question, to the node of one institution."""
    return _QUESTION.digest(codec.encode((chain_id, institution, method, asker, key, time_ms, payload)))


async def tag_key(rpc: RpcClient) -> tuple[Deal, ...]:
    """The deals that make the tag key, as the node has them: its word."""
    found = await rpc.ask("patients.key", {}, KeyValue)
    return tuple(codec.decode(raw, Deal, DEAL_BYTES_MAX) for raw in found.deals)


async def install_key(rpc: RpcClient, deals: Sequence[Deal], *, replace: bool = False) -> None:
    """Give the own institution's node the tag key, in place of one with another secret where `replace` says so.
    Privileged."""
    params = {"deals": [codec.encode(deal) for deal in deals], "replace": replace}
    await rpc.ask("patients.install", params, dict[str, Any], privileged=True)


async def part(
    rpc: RpcClient, asker: Asker, institution: bytes, key: bytes, point: bytes, time_ms: int
) -> Partial:
    """A member's part of a tag. `key` is the digest of the tag key."""
    question = asker.question(institution, "patients.part", key + point, time_ms)
    params = {"question": question, "key": key.hex(), "point": point.hex()}
    found = await rpc.ask("patients.part", params, PartValue)
    return Partial(found.index, bytes(found.point), bytes(found.proof))


async def look(
    rpc: RpcClient, asker: Asker, institution: bytes, locator: bytes, time_ms: int
) -> bytes | None:
    """Whom a locator finds, sealed."""
    question = asker.question(institution, "patients.look", locator, time_ms)
    params = {"question": question, "locator": locator.hex()}
    return (await rpc.ask("patients.look", params, FoundValue)).sealed


async def register(rpc: RpcClient, patient: bytes, locator: bytes, sealed: bytes, agreed: Agreed) -> None:
    """Have the own institution's node find a patient by a number. Privileged."""
    params = {"patient": patient.hex(), "locator": locator.hex(), "sealed": sealed, "agreed": agreed}
    await rpc.ask("patients.register", params, dict[str, Any], privileged=True)


async def forget(rpc: RpcClient, patient: bytes) -> int:
    """Have the own institution's node find a patient no more. Privileged."""
    found = await rpc.ask("patients.forget", {"patient": patient.hex()}, CountValue, privileged=True)
    return found.numbers


async def seen(rpc: RpcClient, asker: Asker, institution: bytes, time_ms: int) -> SeenValue:
    """Who looked for the asker, and found them at this institution."""
    question = asker.question(institution, "patients.seen", b"", time_ms)
    return await rpc.ask("patients.seen", {"question": question}, SeenValue)


async def withdraw(rpc: RpcClient, asker: Asker, institution: bytes, time_ms: int) -> int:
    """The asker wants to be found by a number no more."""
    question = asker.question(institution, "patients.withdraw", b"", time_ms)
    return (await rpc.ask("patients.withdraw", {"question": question}, CountValue)).numbers


async def leave_card(rpc: RpcClient, place: bytes, card: str) -> None:
    """Leave a card at a node, for who brings its one-time key; `place` is the key's hash."""
    await rpc.ask("patients.leave", {"place": place.hex(), "card": card}, dict[str, Any])


async def take_card(
    rpc: RpcClient, asker: Asker, institution: bytes, place: bytes, time_ms: int
) -> str | None:
    """What a one-time key stands for. It is gone then."""
    question = asker.question(institution, "patients.take", place, time_ms)
    return (await rpc.ask("patients.take", {"question": question, "place": place.hex()}, CardValue)).card
