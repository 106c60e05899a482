"""The way in: a session with a node, for the network that is meant."""

from __future__ import annotations

import inspect

import pytest

from consilium import sdk
from consilium.client.wallet import Wallet
from consilium.ledger.errors import Refused
from tests.architecture.rules import PROJECT
from tests.unit.node.fake_node import GENESIS, served


@pytest.mark.integration
async def test_connect_yields_a_session_for_the_wallet() -> None:
    wallet = Wallet.create("ada")
    async with served() as running:
        async with sdk.connect(running.url, wallet, chain_id=GENESIS.chain_id) as session:
            assert (session.identity, session.chain_id) == (wallet.identity, GENESIS.chain_id)
        async with sdk.connect([running.url], wallet, sender=bytes([7]) * 16) as session:
            assert session.identity == bytes([7]) * 16


@pytest.mark.integration
async def test_connecting_to_a_node_of_another_network_is_refused() -> None:
    async with served() as running:
        with pytest.raises(Refused, match=r"genesis\.wrong_network"):
            async with sdk.connect(running.url, Wallet.create("ada"), chain_id=bytes(32)):
                pass


SUPPORTING_MODULES = (
    *(
        "access_results",
        "conditional_consents",
        "decryption",
        "erasure_plan",
        "family",
        "moved_images",
        "plans",
        "record_links",
        "stays",
        "withholding_conditions",
    ),
)
"""Programs reach these only through `access`, `consent`, `erasure`, `parts` and `withholding`."""


def test_every_operations_module_is_a_documented_sdk_subject() -> None:
    """The one way in has all that applications do, whether the ledger hears of it or not."""
    acts = {
        path.stem for path in (PROJECT / "src" / "consilium" / "client" / "operations").glob("*/*.py")
    } - {"__init__", *SUPPORTING_MODULES}
    assert acts <= {*sdk.SUBJECTS} <= {*sdk.__all__}
    assert {one.__module__.rpartition(".")[2] for one in sdk.OPERATIONS.values()} <= acts
    assert [name for name in sdk.SUBJECTS if not inspect.getdoc(getattr(sdk, name))] == []
