"""A name is taken from the institution alone that somebody works for, and nothing fails without one."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest

from consilium.client.operations.identity import staff
from consilium.client.rpc.staff_names import SignedNames, StaffName, StaffNamesRequest, names_digest
from consilium.client.wallet import Wallet
from consilium.testkit.memory.network import network, staff as employed


async def test_a_name_is_accepted_only_with_the_employers_signature(monkeypatch: pytest.MonkeyPatch) -> None:
    async with network() as care:
        lee, kim = await employed(care.north, "lee"), await employed(care.south, "kim")
        await care.tick()
        people = [lee.identity, kim.identity, care.petra.identity]

        def answered_by(signer: Wallet) -> None:
            async def answer(_: Any, institution: bytes, __: bytes, asked: StaffNamesRequest) -> SignedNames:
                names = tuple(
                    StaffName(one, "Dr. Lee") for one in (*asked.practitioners, care.petra.identity)
                )
                digest = names_digest(asked.digest(care.harness.chain_id, institution), names)
                return SignedNames(institution, names, signer.signing.public, signer.signing.sign(digest))

            monkeypatch.setattr(staff, "staff_names", answer)

        north, south = care.harness.wallets[:2]
        answered_by(north)
        named = await staff.names_of(care.patient, people)
        assert named == {lee.identity: staff.DisplayName("Dr. Lee", north.identity)}
        answered_by(south)
        assert list(await staff.names_of(care.patient, people)) == [kim.identity]
        answered_by(lee)
        assert await staff.names_of(care.patient, people) == {}


async def test_an_unresponsive_institution_does_not_block_the_name_lookup(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async def answer(*_: Any) -> SignedNames:
        await asyncio.Event().wait()
        raise AssertionError

    monkeypatch.setattr(staff, "staff_names", answer)
    monkeypatch.setattr(staff, "WAIT_S", 0.01)
    async with network() as care:
        lee = await employed(care.north, "lee")
        await care.tick()
        assert await staff.names_of(care.patient, [lee.identity]) == {}
