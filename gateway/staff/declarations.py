"""Emergency declarations that wait for the second person, who opens one on their own device by a short code.

What waits is no secret to the institution, and opens nothing: each person signs on their own device, with the key that
their licence is bound to. The code is random and good for minutes, so whoever has it was told by the first person.
"""

from __future__ import annotations

import secrets
from collections.abc import Callable
from typing import Annotated, Final

import msgspec
from msgspec import Meta

from consilium.contracts.access.emergency import Declare
from consilium.contracts.people.attestation import attestation_digest
from consilium.gateway.smart.words import Words
from consilium.ledger import codec
from consilium.ledger.crypto import verify
from consilium.ledger.errors import Refused

LIFE_MS: Final = 10 * 60 * 1_000
WAITING_MAX: Final = 1_000
LETTERS: Final = "23456789BCDFGHJKLMNPQRSTVWXZ"
"""None is taken for another, and no word comes of them."""
CODE_LETTERS: Final = 8
BODY_BYTES_MAX: Final = 1_024

Id = Annotated[str, Meta(pattern="^[0-9a-f]{32}$")]


class Asked(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A declaration without the second person, as the ledger writes it, in hexadecimal. `patient` is what the first
    person calls the patient, where they know."""

    body: Annotated[str, Meta(pattern="^([0-9a-f]{2})*$", max_length=2 * BODY_BYTES_MAX)]
    patient: Annotated[str, Meta(max_length=200)] = ""


class Second(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Who signed with them: the licence, whose it is, the key that it is bound to, and the signature."""

    credential: Id
    identity: Id
    key: Annotated[str, Meta(pattern="^[0-9a-f]{64}$")]
    signature: Annotated[str, Meta(pattern="^[0-9a-f]{128}$")]


class Waiting(msgspec.Struct):
    """`sender` and `name` are the first person, as the institution knows them."""

    sender: str
    name: str
    institution: str
    body: str
    patient: str
    until_ms: int
    second: Second | None = None


class Declarations:
    """See the module. In memory: after a restart one begins again."""

    def __init__(self, chain_id: bytes, institution: bytes, clock_ms: Callable[[], int]) -> None:
        self._chain_id = chain_id
        self._institution = institution
        self._clock_ms = clock_ms
        self._words = Words[Waiting]("declarations", WAITING_MAX, clock_ms)

    def begin(self, sender: bytes, name: str, asked: Asked) -> tuple[str, Waiting]:
        """The code of a new one. Raises Refused `codec.malformed`, `smart.busy`."""
        declared(asked.body)
        code = "".join(secrets.choice(LETTERS) for _ in range(CODE_LETTERS))
        until_ms = self._clock_ms() + LIFE_MS
        made = Waiting(sender.hex(), name, self._institution.hex(), asked.body, asked.patient, until_ms)
        self._words.add(code, made, until_ms)
        return code, made

    def find(self, code: str) -> Waiting:
        """Raises Refused `staffroom.unknown_code`."""
        found = self._words.find(code.upper())
        if found is None:
            raise Refused("staffroom.unknown_code")
        return found

    def sign(self, code: str, second: Second) -> None:
        """Raises Refused `staffroom.unknown_code`, `attestation.not_independent`, `attestation.bad_signature`."""
        found = self.find(code)
        if second.identity == found.sender or found.second not in (None, second):
            raise Refused("attestation.not_independent", second.identity)
        body = msgspec.structs.replace(
            declared(found.body), second_credential=bytes.fromhex(second.credential)
        )
        digest = attestation_digest(
            chain_id=self._chain_id,
            sender=bytes.fromhex(found.sender),
            operation="emergency.declare",
            body=body,
        )
        if not verify(bytes.fromhex(second.key), digest, bytes.fromhex(second.signature)):
            raise Refused("attestation.bad_signature", second.identity)
        found.second = second


def declared(body: str) -> Declare:
    """What somebody declares. Raises Refused `codec.*`."""
    found = codec.decode(bytes.fromhex(body), Declare, BODY_BYTES_MAX)
    return msgspec.structs.replace(found, second_credential=None, second=None)
