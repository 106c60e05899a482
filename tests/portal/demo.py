"""A demo network with some applications' sample data, and its one-click login."""

from __future__ import annotations

import asyncio
import signal
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass, field
from pathlib import Path

from playwright.async_api import Page

from consilium.appkit.demo_network import DemoSite
from consilium.cli.demo.demo_folder import NETWORK, remove_network
from consilium.cli.demo.roles import seeding
from consilium.cli.demo.roles.application_view import ApplicationView
from consilium.cli.demo.roles.page import describe_roles
from consilium.cli.demo.roles.state import DemoState
from consilium.cli.demo.story import HOSPITALS
from consilium.client.events import wait_until_visible
from consilium.testkit.cluster.folder import create_cluster, start_cluster
from tests.portal.visitor import STOPPED_ENDPOINTS, Visitor


@dataclass
class Demo:
    """A running demo. `network` is what the applications' `seed` functions received."""

    folder: Path
    network: ApplicationView
    pages: set[Page] = field(default_factory=set)

    def codes(self, role: str) -> list[str]:
        """Return the codes that the roles page lists beside a role."""
        return [one.code for one in self.network.state.roles[role].codes]

    async def log_in(self, visitor: Visitor, role: str, page: str = "") -> None:
        """Follow a role's link, and wait until its first screen, or else `page`, has loaded."""
        await self.wait_level()
        roles = (await asyncio.to_thread(describe_roles, self.folder, self.network.state))["roles"]
        self.pages.add(visitor.page)
        await visitor.save_data()
        await visitor.page.goto("about:blank")
        await visitor.page.goto(next(one["link"] for one in roles if one["name"] == role))
        await wait_for_login(visitor.page)
        await visitor.loaded()
        if page:
            await visitor.turn_to(page)

    async def wait_level(self) -> None:
        """Wait until every running node shows everything that has been written."""
        running = [one for one in self.network.institutions if one.node.running()]
        await wait_until_visible(*(one.session.rpc for one in running))

    async def kill(self, site: DemoSite) -> None:
        """Kill a hospital's node. Its gateway keeps running."""
        process = self.network.institutions[site].node.running()
        assert process is not None
        process.send(signal.SIGKILL)
        await asyncio.to_thread(process.wait, 10)


async def wait_for_login(page: Page) -> None:
    """Wait until the portal shows a page to a user who is logged in."""
    await page.locator(".page[data-shown]").wait_for(state="attached")


@asynccontextmanager
async def demo_of(parent: Path, *applications: str) -> AsyncIterator[Demo]:
    """Start a demo network in a new folder below `parent`, and seed the named applications."""
    folder = parent / "demo"
    await asyncio.to_thread(create_cluster, folder, len(HOSPITALS), network=NETWORK, names=HOSPITALS)
    try:
        _, modules = await asyncio.gather(
            start_cluster(folder), asyncio.to_thread(seeding.demo_modules, applications)
        )
        assert sorted(modules) == sorted(applications), "an application has no `demo_data` in its manifest"
        async with AsyncExitStack() as stack:
            state = DemoState()
            network = await seeding.seed(folder, state, modules, stack)
            assert {name: step.error for name, step in state.steps.items() if step.status != "ready"} == {}
            gateways = {one.gateway_url for one in network.institutions}
            STOPPED_ENDPOINTS.difference_update(gateways)
            demo = Demo(folder, network)
            yield demo
            for page in demo.pages:  # An open page would keep polling the stopped nodes.
                if not page.is_closed():
                    await page.goto("about:blank")
            STOPPED_ENDPOINTS.update(gateways - {""})
    finally:
        await asyncio.to_thread(remove_network, folder)
