"""Epochs: the new key is saved before it is published, and what is recorded next is sealed to it."""

from __future__ import annotations

import pytest

from consilium.client.operations.records import epochs, records
from consilium.client.wallet import Wallet
from consilium.contracts.classes import CLASSES
from consilium.testkit.memory.network import code_of, network


async def test_a_new_epoch_is_saved_first_and_then_used_for_encryption() -> None:
    async with network() as care:
        compartment, before, _ = await records.general_compartment(care.north, care.petra.identity)
        saved: list[Wallet] = []
        wallet, done = await epochs.begin_epoch(
            care.patient,
            care.petra,
            compartment,
            saved.append,
            to={care.north.identity: care.rpc},  # type: ignore[dict-item]
        )
        assert [one.compartment_secret(compartment, before + 1) for one in saved] == [
            wallet.compartment_secret(compartment, before + 1)
        ]
        await care.tick()
        _, now, epoch = await records.general_compartment(care.north, care.petra.identity)
        secret = wallet.compartment_secret(compartment, now)
        assert secret is not None
        assert (now, epoch.point) == (before + 1, secret.point)
        assert done.certified
        # Its custodian had its share with it.
        assert care.custodian._shares.share(compartment, now) is not None
        assert care.custodian.compartments == len(CLASSES), "a compartment counts once, whatever its epochs"
        await care.import_notes(1)


async def test_an_epoch_is_not_published_if_saving_the_wallet_fails() -> None:
    async with network() as care:
        compartment, before, _ = await records.general_compartment(care.north, care.petra.identity)

        def full(_: Wallet) -> None:
            raise OSError(28, "No space left on device")

        with pytest.raises(OSError, match="No space"):
            await epochs.begin_epoch(care.patient, care.petra, compartment, full)
        await care.tick()
        assert (await records.general_compartment(care.north, care.petra.identity))[1] == before


async def test_another_identity_cannot_begin_an_epoch() -> None:
    async with network() as care:
        compartment, *_ = await records.general_compartment(care.north, care.petra.identity)
        begun = epochs.begin_epoch(care.south, care.petra, compartment, lambda kept: None)
        assert await code_of(begun) == "records.not_yours"
