"""RPC types, request signatures and calls for private data.

Any node may be asked, so each request is signed and names the requester, the state object and the data's digest.
Responses are encrypted to a key in the request, so replaying a request gains nothing.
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
"""The size limit for private data that is stored by a patient or with a state object's own key."""
CHECK_BYTES: Final = 32
TRIES_MAX: Final = 5
"""The number of wrong passcodes that a node accepts for one item of private data."""

Letter = Annotated[bytes, msgspec.Meta(min_length=1, max_length=LETTER_BYTES_MAX)]

_LETTER: Final = Tag("consilium/letter/1")
_CHECK: Final = Tag("consilium/guest-check/1")
_REQUEST: Final = Tag("consilium/letter-request/1")
_KEPT: Final = b"consilium letter 1\n"
"""The prefix of private data in a vault. Envelopes and consent conditions never start with it."""


class LetterRequest(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A signed request to store or fetch private data. `thing` is the state key of the object that references it.

    `signature` covers `request_digest`. Without `asker`, `key` is the object's own key. `answer` is required for
    passcode-protected data.
    """

    thing: HexKey
    digest: Hex32
    key: Hex32
    time_ms: Annotated[int, msgspec.Meta(ge=0, le=codec.UINT_MAX)]
    signature: Hex64
    asker: Hex16 | None = None
    answer: Hex32 | None = None


class LetterValue(msgspec.Struct, frozen=True):
    """The result of `letters.fetch`: the data encrypted to the request's `reply_to` key, or the passcode attempts
    left.
    """

    sealed: bytes | None
    tries_left: int | None = None


@dataclass(frozen=True, slots=True)
class PrivateDataSigner:
    """The signer of private data requests. `identity` is None if `signing` is a state object's own key."""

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
        """Build a signed private data request as JSON."""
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
    """Return the tagged SHA-256 by which a state object references private data."""
    return _LETTER.digest(sealed)


def check_of(answer: bytes) -> Digest:
    """Return the 32-byte prefix of passcode-protected private data, against which nodes check a reader's `answer`."""
    return _CHECK.digest(answer)


def in_vault(sealed: bytes) -> tuple[bytes, bytes]:
    """Return the vault key and stored form of private data.

    The vault key cannot be derived from the chain, so an attacker cannot anchor or erase it as a record.
    """
    kept = _KEPT + sealed
    return envelope_digest(kept), kept


def from_vault(kept: bytes) -> bytes:
    """Strip the vault prefix from stored private data."""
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
    """Return the digest that a private data request signs.

    `payload` is the reply key followed by the passcode answer, if any. It is empty for requests that return no
    data.
    """
    return _REQUEST.digest(codec.encode((chain_id, method, thing, digest, asker, key, time_ms, payload)))


async def leave(rpc: RpcClient, who: PrivateDataSigner, thing: bytes, sealed: bytes, time_ms: int) -> None:
    """Store private data on a node for the state object with key `thing`."""
    request = who.request("letters.leave", thing, letter_digest(sealed), time_ms)
    await rpc.ask("letters.leave", {"request": request, "letter": sealed}, dict[str, Any])


async def fetch(
    rpc: RpcClient,
    who: PrivateDataSigner,
    thing: bytes,
    digest: bytes,
    time_ms: int,
    answer: bytes | None = None,
) -> bytes:
    """Fetch private data from a node. The caller must verify it against the digest.

    Raises Refused `letters.wrong_answer`, `letters.locked`, or the node's errors.
    """
    reply = boxes.new_box_key()
    request = who.request("letters.fetch", thing, digest, time_ms, reply.public, answer)
    found = await rpc.ask("letters.fetch", {"request": request, "reply_to": reply.public.hex()}, LetterValue)
    if found.sealed is None:
        if not found.tries_left:
            raise Refused("letters.locked", digest.hex())
        tries = "one more try" if found.tries_left == 1 else f"{found.tries_left} more tries"
        raise Refused("letters.wrong_answer", f"the node allows {tries}")
    return boxes.open_sealed(reply, found.sealed)
