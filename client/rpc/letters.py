"""Sealed letters over the RPC: what stands in JSON, the signature that a request carries, and the calls.

Any node is asked, so each request is signed: by whom, for which thing in state, which letter. What is fetched comes
sealed to a key that the request names, so whoever sends a request again has nothing of the answer.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Annotated, Any, Final

import msgspec

from consilium.client.crypto import boxes
from consilium.client.crypto.envelope import envelope_digest
from consilium.client.rpc.client import RpcClient
from consilium.client.rpc.values import Hex16, Hex32, Hex64, HexKey
from consilium.ledger import codec
from consilium.ledger.crypto import Digest, SigningKey, Tag
from consilium.ledger.errors import Refused

LETTER_BYTES_MAX: Final = 64 * 1024
THING_LETTER_BYTES_MAX: Final = 4 * 1024
"""Of what patients leave, and whoever has a thing's own key."""
CHECK_BYTES: Final = 32
TRIES_MAX: Final = 5
"""So many wrong answers a node takes for a letter."""

Letter = Annotated[bytes, msgspec.Meta(min_length=1, max_length=LETTER_BYTES_MAX)]

_LETTER: Final = Tag("consilium/letter/1")
_CHECK: Final = Tag("consilium/guest-check/1")
_REQUEST: Final = Tag("consilium/letter-request/1")
_KEPT: Final = b"consilium letter 1\n"
"""Before a letter in a vault: no envelope and no conditions begin like this."""


class LetterRequest(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The state key of the thing, the letter's digest, who asks with which key and when by their clock, and their
    signature over `request_digest`. Without `asker` the key speaks for itself: it is the thing's own. A guarded reader
    gives the letter's `answer`."""

    thing: HexKey
    digest: Hex32
    key: Hex32
    time_ms: Annotated[int, msgspec.Meta(ge=0, le=codec.UINT_MAX)]
    signature: Hex64
    asker: Hex16 | None = None
    answer: Hex32 | None = None


class LetterValue(msgspec.Struct, frozen=True):
    """The result of `letters.fetch`: the letter, sealed to the key `reply_to` of the request; or how many wrong answers
    the node still takes, where this was one, or where it takes none."""

    sealed: bytes | None
    tries_left: int | None = None


@dataclass(frozen=True, slots=True)
class Correspondent:
    """Who signs requests: `identity` is whom the key speaks for, None where it is a thing's own."""

    chain_id: bytes
    identity: bytes | None
    signing: SigningKey

    def request(
        self,
        method: str,
        thing: bytes,
        digest: bytes,
        time_ms: int,
        reply_to: bytes = b"",
        answer: bytes | None = None,
    ) -> dict[str, Any]:
        """A signed request, as JSON."""
        key, payload = self.signing.public, reply_to + (answer or b"")
        signed = request_digest(self.chain_id, method, thing, digest, self.identity, key, time_ms, payload)
        return {
            "thing": thing.hex(),
            "digest": digest.hex(),
            "key": key.hex(),
            "time_ms": time_ms,
            "signature": self.signing.sign(signed).hex(),
            "asker": None if self.identity is None else self.identity.hex(),
            "answer": None if answer is None else answer.hex(),
        }


def letter_digest(sealed: bytes) -> Digest:
    """By which a thing in state names a letter: a tagged SHA-256 of all its bytes (32)."""
    return _LETTER.digest(sealed)


def check_of(answer: bytes) -> Digest:
    """What a guarded letter begins with (CHECK_BYTES), from the answer that its readers give (32)."""
    return _CHECK.digest(answer)


def in_vault(sealed: bytes) -> tuple[bytes, bytes]:
    """As what a vault keeps a letter, and under which digest. Who knows the chain alone does not know that digest, and
    so can neither anchor nor erase it as a record's."""
    kept = _KEPT + sealed
    return envelope_digest(kept), kept


def from_vault(kept: bytes) -> bytes:
    """The letter."""
    return kept.removeprefix(_KEPT)


def request_digest(
    chain_id: bytes,
    method: str,
    thing: bytes,
    digest: bytes,
    asker: bytes | None,
    key: bytes,
    time_ms: int,
    payload: bytes,
) -> Digest:
    """What is signed (32 bytes). `payload` is the key to reply to, and behind it the letter's answer where there is
    one; empty where nothing is replied."""
    return _REQUEST.digest(codec.encode((chain_id, method, thing, digest, asker, key, time_ms, payload)))


async def leave(rpc: RpcClient, who: Correspondent, thing: bytes, sealed: bytes, time_ms: int) -> None:
    """Have a node keep a letter that the thing under a state key names."""
    request = who.request("letters.leave", thing, letter_digest(sealed), time_ms)
    await rpc.ask("letters.leave", {"request": request, "letter": sealed}, dict[str, Any])


async def fetch(
    rpc: RpcClient,
    who: Correspondent,
    thing: bytes,
    digest: bytes,
    time_ms: int,
    answer: bytes | None = None,
) -> bytes:
    """The letter, as the node gives it: hold it against the digest. Raises Refused `letters.wrong_answer`,
    `letters.locked`, and what the node says."""
    reply = boxes.new_box_key()
    request = who.request("letters.fetch", thing, digest, time_ms, reply.public, answer)
    found = await rpc.ask("letters.fetch", {"request": request, "reply_to": reply.public.hex()}, LetterValue)
    if found.sealed is None:
        if not found.tries_left:
            raise Refused("letters.locked", digest.hex())
        tries = "one more try" if found.tries_left == 1 else f"{found.tries_left} more tries"
        raise Refused("letters.wrong_answer", f"the node takes {tries}")
    return boxes.open_sealed(reply, found.sealed)
