"""Second signatures: on one computer or two, the same bytes; what was changed on the way is not submitted."""

from __future__ import annotations

from typing import Any

import msgspec
import pytest

from consilium.client.format_version import with_unknown
from consilium.client.operations.consent import emergency
from consilium.client.operations.identity import attestation
from consilium.client.operations.identity.attestation import FIELDS
from consilium.client.session import Session
from consilium.client.wallet import Wallet
from consilium.contracts.people.attestation import (
    Attestation,
    attestation_digest,
)
from consilium.contracts.registry import CONTRACTS, Registry
from consilium.ledger.crypto import verify
from consilium.ledger.errors import Refused
from consilium.ledger.genesis import GENESIS_VERSION, Genesis
from consilium.ledger.validators import Validator

GENESIS = Genesis(
    GENESIS_VERSION, "test", 1, [Validator(Wallet.create("node").signing.public, bytes(16))], []
)
NOBODY: Any = None
SENDER, OTHER = Wallet.create("sender"), Wallet.create("other")
BODY = emergency.declaration(bytes(16), "danger-to-life", bytes(16), 1_000, bytes(16))


class Told(Session):
    """A session that keeps what it would submit."""

    def __init__(self, wallet: Wallet, sender: bytes | None = None) -> None:
        super().__init__(NOBODY, GENESIS, wallet, sender=sender)
        self.acts: list[tuple[str, Any]] = []

    async def act(self, name: str, body: Any, *, certified: bool = False) -> Any:
        self.acts.append((name, body))


def test_the_fields_table_lists_every_operation_that_takes_a_co_signature() -> None:
    found = {
        name: [field.name for field in msgspec.structs.fields(spec.body) if "Attestation" in str(field.type)]
        for name, spec in Registry(CONTRACTS).operations.items()
    }
    assert {name: fields[0] for name, fields in found.items() if fields} == FIELDS


async def test_local_and_draft_co_signing_submit_the_same_operation() -> None:
    session = Told(SENDER)
    at_once = attestation.attested(session, "emergency.declare", BODY, OTHER)
    raw = attestation.draft_to_json(attestation.drafted(session, "emergency.declare", BODY))
    signed = attestation.sign_draft(attestation.draft_from_json(raw), OTHER)
    back = attestation.draft_from_json(attestation.draft_to_json(signed))
    await attestation.submit_draft(session, back)
    assert session.acts == [("emergency.declare", at_once)]
    second = at_once.second
    assert isinstance(second, Attestation)
    digest = attestation_digest(
        chain_id=session.chain_id, sender=SENDER.identity, operation="emergency.declare", body=BODY
    )
    assert (second.identity, second.key) == (OTHER.identity, OTHER.signing.public)
    assert verify(second.key, digest, second.signature)


async def test_a_draft_is_rejected_if_unsigned_or_for_another_sender_or_network() -> None:
    session = Told(SENDER)
    draft = attestation.drafted(session, "emergency.declare", BODY)
    with pytest.raises(Refused, match=r"attestation\.missing"):
        await attestation.submit_draft(session, draft)
    signed = attestation.sign_draft(draft, OTHER, who=bytes([7]) * 16)
    assert signed.attestation is not None
    assert bytes(signed.attestation.identity) == bytes([7]) * 16
    for other in (Told(OTHER), Told(SENDER, sender=OTHER.identity)):
        with pytest.raises(Refused, match=r"attestation\.wrong_draft"):
            await attestation.submit_draft(other, signed)
    assert any("danger-to-life" in line for line in attestation.describe_draft(draft))


def test_rewriting_a_draft_preserves_fields_from_a_later_release() -> None:
    raw = attestation.draft_to_json(attestation.drafted(Told(SENDER), "emergency.declare", BODY))
    later = msgspec.json.encode({**msgspec.json.decode(raw), "language": "de"})
    again = with_unknown(later, attestation.draft_to_json(attestation.draft_from_json(later)))
    assert msgspec.json.decode(again) == msgspec.json.decode(later)
    assert with_unknown(raw, raw) == raw


@pytest.mark.parametrize(
    "change",
    [
        {"format": "consilium-draft/2"},
        {"operation": "consent.revoke"},
        {"operation": "mandate.issue"},
        {"body": "AAAA"},
        {"chain_id": "00"},
        {"body": 5},
    ],
)
def test_an_invalid_draft_is_refused(change: dict[str, Any]) -> None:
    raw = attestation.draft_to_json(attestation.drafted(Told(SENDER), "emergency.declare", BODY))
    value = {**msgspec.json.decode(raw), **change}
    with pytest.raises(Refused):
        attestation.draft_from_json(msgspec.json.encode(value))
    with pytest.raises(Refused, match=r"attestation\.wrong_draft"):
        attestation.draft_from_json(b"{")
