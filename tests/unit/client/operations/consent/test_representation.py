"""Who speaks for a patient: appointed, dismissed, and all gone with a take-over."""

from __future__ import annotations

import pytest

from consilium.client.operations.consent import representation
from consilium.client.operations.identity import identity
from consilium.client.operations.records import records
from consilium.client.wallet import Wallet
from consilium.contracts.kernel.classes import CLASSES
from consilium.testkit.memory.network import code_of, later, network, staff


async def test_a_delegate_is_appointed_and_dismissed() -> None:
    async with network() as care:
        friend = await staff(care.north, "paul", "patient")
        body = await representation.appointment(care.patient, friend.identity, "delegate", later(care))
        await representation.appoint(care.patient, body)
        assert await code_of(representation.appoint(care.patient, body)) != "ok", "it counts once"
        await care.tick()
        account = await representation.account_of(care.south, care.petra.identity)
        assert (account.manager, [one.identity for one in account.representatives]) == (
            care.north.identity,
            [friend.identity],
        )
        await representation.dismiss(care.session(friend), friend.identity, patient=care.petra.identity)
        await care.tick()
        assert (await representation.account_of(care.south, care.petra.identity)).representatives == []


async def test_an_account_claim_revokes_the_old_key_and_keeps_the_categories() -> None:
    async with network() as care:
        before = await records.class_map_from(care.patient, care.petra)
        saved: list[Wallet] = []
        taken = await representation.take_over(care.patient, Wallet.create("own"), saved.append)
        assert [one.root for one in saved] == [taken.wallet.root]
        await care.tick()
        account = await representation.account_of(care.south, care.petra.identity)
        assert (account.manager, account.representatives, account.generation) == (None, [], 1)
        late = representation.dismiss(care.patient, bytes(16))
        assert await code_of(late) == "identity.key_not_authorised"
        words = Wallet.of_root(taken.wallet.root).speaking_for(care.petra.identity)
        after = await records.class_map_from(care.session(words), words)
        assert [after.compartment(code) for code in CLASSES] == [before.compartment(code) for code in CLASSES]


async def test_an_account_claim_succeeds_without_the_category_map() -> None:
    """A key that was added has another root: it cannot hide anew what it does not know."""
    async with network() as care:
        card = Wallet.create("card").speaking_for(care.petra.identity)
        await identity.add_key(care.patient, card)
        await care.tick()
        before = await records.class_map_from(care.patient, care.petra)
        taken = await representation.take_over(care.session(card), Wallet.create("own"), lambda kept: None)
        await care.tick()
        assert await code_of(records.class_map_from(taken.session, taken.wallet)) == (
            "records.class_map_wrong"
        )
        # Whoever has the first wallet's file still opens what it hid.
        assert await records.class_map_from(care.south, care.petra) == before


async def test_an_account_claim_is_not_published_if_saving_the_wallet_fails() -> None:
    async with network() as care:

        def full(_: Wallet) -> None:
            raise OSError(28, "No space left on device")

        with pytest.raises(OSError, match="No space"):
            await representation.take_over(care.patient, Wallet.create("own"), full)
        await care.tick()
        account = await representation.account_of(care.south, care.petra.identity)
        assert (account.manager, account.generation) == (care.north.identity, 0)


async def test_an_identity_that_is_not_a_patient_has_no_manager() -> None:
    async with network() as care:
        doctor = await staff(care.north, "doris")
        await care.catch_up()
        account = await representation.account_of(care.south, doctor.identity)
        assert (account.manager, account.representatives) == (None, [])
        assert await code_of(representation.account_of(care.south, bytes(16))) == "identity.unknown"


async def test_each_appointment_of_a_delegate_states_the_accounts_current_change_counter() -> None:
    """The second appointment names the count that the first made."""
    async with network() as care:
        for name in ("paul", "pia"):
            friend = await staff(care.north, name, "patient")
            body = await representation.appointment(care.patient, friend.identity, "delegate", later(care))
            await representation.appoint(care.patient, body)
        await representation.dismiss(care.patient, friend.identity)
        body = await representation.appointment(care.patient, friend.identity, "delegate", later(care))
        assert body.changes == 3
        await representation.appoint(care.patient, body)
