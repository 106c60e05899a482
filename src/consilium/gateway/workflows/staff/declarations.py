"""Emergency declarations that await a co-signer, who opens one on their own device with a short code.

A pending declaration grants no access: each person signs with the key bound to their licence. The code is random
and expires within minutes, so only a person who got it from the first signer can use it.
"""

from __future__ import annotations

import secrets
from collections.abc import Callable
from typing import Annotated, Final

import msgspec
from msgspec import Meta

from consilium.contracts.access.emergency import Declare
from consilium.contracts.people.attestation import attestation_digest
from consilium.database import Database
from consilium.gateway.shared.state.expiring_map import ExpiringMap
from consilium.ledger import codec
from consilium.ledger.crypto import verify
from consilium.ledger.errors import Refused

LIFE_MS: Final = 10 * 60 * 1_000
WAITING_MAX: Final = 1_000
LETTERS: Final = "23456789BCDFGHJKLMNPQRSTVWXZ"
"""The code alphabet. It avoids look-alike characters, and has no vowels so that codes cannot spell words."""
CODE_LETTERS: Final = 8
BODY_BYTES_MAX: Final = 1_024
ACCOUNTS_MAX: Final = 16
"""The most accounts of one patient for which two clinicians sign together."""

Id = Annotated[str, Meta(pattern="^[0-9a-f]{32}$")]
Body = Annotated[str, Meta(pattern="^([0-9a-f]{2})*$", max_length=2 * BODY_BYTES_MAX)]
Signature = Annotated[str, Meta(pattern="^[0-9a-f]{128}$")]


class DeclarationRequest(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A new emergency declaration: its hex-encoded body without the co-signer, and the patient's name if known.

    `other_bodies` declare the same emergency for her other accounts.
    """

    body: Body
    patient: Annotated[str, Meta(max_length=200)] = ""
    other_bodies: Annotated[list[Body], Meta(max_length=ACCOUNTS_MAX - 1)] = []


class Second(msgspec.Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """A co-signature: the signer's licence, identity, licence key and a signature for each body."""

    credential: Id
    identity: Id
    key: Annotated[str, Meta(pattern="^[0-9a-f]{64}$")]
    signature: Signature
    other_signatures: Annotated[list[Signature], Meta(max_length=ACCOUNTS_MAX - 1)] = []


class Waiting(msgspec.Struct):
    """An emergency access declaration that awaits a co-signer. `sender` and `name` identify the first signer."""

    sender: str
    name: str
    institution: str
    body: str
    patient: str
    until_ms: int
    second: Second | None = None
    other_bodies: list[str] = []


class Declarations:
    """The emergency access declarations that await a co-signer. The constructor and all methods block."""

    def __init__(
        self, database: Database, chain_id: bytes, institution: bytes, clock_ms: Callable[[], int]
    ) -> None:
        self._chain_id = chain_id
        self._institution = institution
        self._clock_ms = clock_ms
        self._database = database
        self._pending_by_code = ExpiringMap(database, "declarations", Waiting, WAITING_MAX, clock_ms)

    def begin(self, signer_id: bytes, signer_name: str, request: DeclarationRequest) -> tuple[str, Waiting]:
        """Store an emergency declaration; return its code and entry. Raises Refused `codec.malformed`, `smart.busy`."""
        first = decode_declaration(request.body)
        for other in map(decode_declaration, request.other_bodies):
            # The co-signer sees the reason and the end of the first body only.
            if msgspec.structs.replace(other, glass=first.glass, patient=first.patient) != first:
                raise Refused("codec.malformed", "other_bodies: only the id and the account may differ")
        code = "".join(secrets.choice(LETTERS) for _ in range(CODE_LETTERS))
        until_ms = self._clock_ms() + LIFE_MS
        declaration = Waiting(
            signer_id.hex(),
            signer_name,
            self._institution.hex(),
            request.body,
            request.patient,
            until_ms,
            other_bodies=request.other_bodies,
        )
        self._pending_by_code.add(code, declaration, until_ms, first.patient)
        return code, declaration

    def find(self, code: str) -> Waiting:
        """Return the pending emergency declaration with this code. Raises Refused `staffroom.unknown_code`."""
        declaration = self._pending_by_code.find(code.upper())
        if declaration is None:
            raise Refused("staffroom.unknown_code")
        return declaration

    def sign(self, code: str, co_signature: Second) -> None:
        """Verify and attach a co-signature.

        Raises:
            Refused: `staffroom.unknown_code`, `attestation.not_independent` or `attestation.bad_signature`.
        """
        declaration = self.find(code)
        self._verify(declaration, co_signature)
        with self._database.write():
            if self.find(code).second not in (None, co_signature):
                raise Refused("attestation.not_independent", co_signature.identity)
            self._pending_by_code.replace(
                code.upper(), msgspec.structs.replace(declaration, second=co_signature)
            )

    def _verify(self, declaration: Waiting, co_signature: Second) -> None:
        if co_signature.identity == declaration.sender or declaration.second not in (None, co_signature):
            raise Refused("attestation.not_independent", co_signature.identity)
        if len(co_signature.other_signatures) != len(declaration.other_bodies):
            raise Refused("attestation.bad_signature", co_signature.identity)
        for body_hex, signature in zip(
            [declaration.body, *declaration.other_bodies],
            [co_signature.signature, *co_signature.other_signatures],
            strict=True,
        ):
            body = msgspec.structs.replace(
                decode_declaration(body_hex), second_credential=bytes.fromhex(co_signature.credential)
            )
            digest = attestation_digest(
                chain_id=self._chain_id,
                sender=bytes.fromhex(declaration.sender),
                operation="emergency.declare",
                body=body,
            )
            if not verify(bytes.fromhex(co_signature.key), digest, bytes.fromhex(signature)):
                raise Refused("attestation.bad_signature", co_signature.identity)


def decode_declaration(body_hex: str) -> Declare:
    """Decode an emergency declaration and remove any co-signer fields. Raises Refused `codec.*`."""
    declaration = codec.decode(bytes.fromhex(body_hex), Declare, BODY_BYTES_MAX)
    return msgspec.structs.replace(declaration, second_credential=None, second=None)
