"""An invitation is whole or refused, and a refusal says what it is: cut off, over, or for a later program."""

from __future__ import annotations

from pathlib import Path

import msgspec
import pytest

from consilium.config.loader import Config
from consilium.ledger.errors import Refused
from consilium.node.membership.invitations.invitation import (
    Invitation,
    read_invitation,
    to_json,
    with_checksum,
)


def refused(tmp_path: Path, raw: bytes) -> str:
    path = tmp_path / "an.invite"
    path.write_bytes(raw)
    with pytest.raises(Refused) as found:
        read_invitation(path)
    return found.value.code


def test_an_invitation_file_round_trips(tmp_path: Path, invitation: Invitation) -> None:
    path = tmp_path / "an.invite"
    path.write_bytes(to_json(invitation))
    assert read_invitation(path) == invitation
    path.write_bytes(to_json(invitation).replace(b"\n", b"\r\n"))
    assert read_invitation(path) == invitation
    assert invitation.inviting.address == "west.example:7100"


def test_a_truncated_or_modified_invitation_is_reported_as_damaged(
    tmp_path: Path, invitation: Invitation
) -> None:
    raw = to_json(invitation)
    for end in range(0, len(raw) - 3, 211):
        assert refused(tmp_path, raw[:end]) == "invitation.damaged"
    for before, after in (
        (b"west.example", b"east.example"),
        (b"St. Anna", b"St. Anne"),
        (b'"author"', b'"issuer"'),
    ):
        assert before in raw
        assert refused(tmp_path, raw.replace(before, after)) == "invitation.damaged"


def test_another_consilium_file_type_is_named_in_the_error(tmp_path: Path, host: Config) -> None:
    assert refused(tmp_path, (host.folder / "card.json").read_bytes()) == "cli.bad_value"
    assert refused(tmp_path, (host.folder / "genesis.json").read_bytes()) == "cli.bad_value"


def test_an_unsupported_or_expired_invitation_gets_its_own_error(
    tmp_path: Path, invitation: Invitation
) -> None:
    later = to_json(invitation).replace(b"consilium-invitation/1", b"consilium-invitation/2")
    assert refused(tmp_path, later) == "codec.newer_version"
    unknown = with_checksum(msgspec.structs.replace(invitation, rules={"shared": 65_000}))
    assert refused(tmp_path, to_json(unknown)) == "rules.missing"
    over = with_checksum(msgspec.structs.replace(invitation, ends_ms=1_000))
    assert refused(tmp_path, to_json(over)) == "invitation.over"
