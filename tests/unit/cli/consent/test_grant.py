"""The default purposes of `consilium consent grant`, against the in-memory network."""

from pathlib import Path

import pytest

from consilium.appkit.cli.inputs import PASSPHRASE_VARIABLE
from consilium.cli.consent.commands import app
from consilium.client import wallet as wallets
from consilium.client.operations.consent import consent as consenting
from consilium.testkit.memory.chain import wallet_of
from consilium.testkit.memory.commands import MemoryNode


@pytest.mark.parametrize(
    ("options", "purposes"),
    [
        ((), ["TREAT"]),
        (("--deny",), None),
        (("--deny", "--class", "hiv"), None),
        (("--deny", "--purpose", "HRESCH"), ["HRESCH"]),
    ],
)
def test_by_default_a_permit_is_for_treatment_and_a_denial_for_every_purpose(
    options, purposes, monkeypatch, tmp_path
):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv(PASSPHRASE_VARIABLE, "a sentence of words")
    wallets.save(wallet_of("petra"), Path("petra.wallet"), "a sentence of words", wallets.Cost(1, 8 * 1024))
    grant_provisions, signed_provisions = consenting.grant_provisions, []

    async def record_provisions(session, provisions, **arguments):
        signed_provisions.extend(provisions)
        return await grant_provisions(session, provisions, **arguments)

    monkeypatch.setattr(consenting, "grant_provisions", record_provisions)
    node = MemoryNode()
    grantee = ("--grantee", node.institution().identity.hex(), "--until", "30d")
    result = node.run(app, "grant", "--wallet", "petra.wallet", *grantee, *options)
    assert [provision.purposes for provision in signed_provisions] == [purposes]
    assert result["purposes"] == (purposes or [])
    assert ("for any purpose" in result["says"][0]) is (purposes is None)
