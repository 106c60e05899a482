"""Somebody logs in at their institution: a key of the browser speaks for them until they leave, and nothing stays."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest

from consilium.client.wallet import Wallet
from consilium.contracts.people.sessions import SESSIONS
from tests.portal.at_work import endpoint_with, lock, log_in
from tests.portal.visitor import Visitor
from tests.unit.gateway.protocols.smart.hospital import SingleSignOnProvider, serving

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300)]


async def test_a_shift_ends_when_the_screen_is_locked(one_node: Any, visitor: Visitor) -> None:
    lee = Wallet.create("Dr Lee", "practitioner")
    async with endpoint_with(one_node, 0, lee):
        await log_in(visitor, one_node, 0, "Dr Lee")
        await visitor.look("patients")

        async def keys() -> int:
            found = await one_node.session(0).state(SESSIONS, lee.identity)
            return 0 if found is None else len(found.keys)

        # The portal registers its key in the background.
        await visitor.page.evaluate("() => document.querySelector('cs-portal').session.keyIsRegistered()")
        assert await keys() == 2  # the browser's, and the endpoint's
        await lock(visitor)
        await visitor.page.get_by_role("button", name="I work here").wait_for()
        async with asyncio.timeout(30):
            while True:
                if not await keys():
                    break
                await asyncio.sleep(0.2)
        left = "() => [localStorage.length, sessionStorage.length, location.search]"
        assert await visitor.page.evaluate(left) == [0, 0, ""]


async def test_the_next_person_must_authenticate_although_the_provider_keeps_its_session(
    one_node: Any, visitor: Visitor
) -> None:
    staff = [Wallet.create(name, "practitioner") for name in ("Dr Ito", "Dr Roy")]
    provider = SingleSignOnProvider()

    async def start_work(name: str) -> None:
        provider.subject = name
        await visitor.page.get_by_role("button", name="I work here").click()
        await visitor.page.locator("cs-place").wait_for()
        await visitor.loaded()
        await visitor.page.get_by_text(name).first.wait_for()

    async with serving(provider.routes()) as provider.issuer:
        login = {"issuer": provider.issuer, "client_id": "consilium"}
        async with endpoint_with(one_node, 0, *staff, login=login):
            await visitor.go(one_node, 0)
            await start_work("Dr Ito")
            await lock(visitor)
            await start_work("Dr Roy")
            await visitor.page.reload()
            await start_work("Dr Ito")
            await lock(visitor)
    assert provider.authentications == ["Dr Ito", "Dr Roy", "Dr Ito"]
