"""The handover file opens only for the successor, and only if it is whole."""

import pytest

from consilium.client.wallet import Wallet
from consilium.ledger.errors import Refused
from consilium.node.membership.keys.handover import MAGIC, read_handover, write_handover

SUCCESSOR, PATIENTS = Wallet.create("successor"), [Wallet.create("patient") for _ in range(3)]
ORIGIN = {"chain_id": bytes(32), "institution": b"l" * 16}


@pytest.fixture
def path(tmp_path):
    with (tmp_path / "wallets").open("wb") as file:
        assert write_handover(file, PATIENTS, **ORIGIN, recipient=SUCCESSOR.encryption_public) == 3
    return tmp_path / "wallets"


def test_only_the_successor_can_decrypt_the_wallets_in_a_handover_file(path):
    assert [one.root for one in read_handover(path, SUCCESSOR, **ORIGIN)] == [one.root for one in PATIENTS]
    assert not any(one.root in path.read_bytes() for one in PATIENTS)
    for reader, origin in ((PATIENTS[0], ORIGIN), (SUCCESSOR, {**ORIGIN, "institution": bytes(16)})):
        with pytest.raises(Refused, match=r"keys\.bad_handover"):
            list(read_handover(path, reader, **origin))


def test_a_damaged_handover_file_is_rejected(path):
    raw = path.read_bytes()
    second = len(MAGIC) + 4 + int.from_bytes(raw[len(MAGIC) : len(MAGIC) + 4], "big")
    for damaged in (b"", raw[:second], raw[:-1], MAGIC + raw[second:], MAGIC + b"\xff" * 64):
        path.write_bytes(damaged)
        with pytest.raises(Refused, match=r"keys\.bad_handover"):
            list(read_handover(path, SUCCESSOR, **ORIGIN))
