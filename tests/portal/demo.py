"""A demo network with some applications' sample data, and its one-click login."""

from __future__ import annotations

import asyncio
import signal
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from msgspec.structs import replace
from playwright.async_api import Page

from consilium.appkit.demo_network import DemoRole, DemoSite
from consilium.cli.demo.demo_folder import NETWORK, remove_network
from consilium.cli.demo.roles import seeding
from consilium.cli.demo.roles.application_view import ApplicationView
from consilium.cli.demo.roles.institutions import Institution, open_institutions
from consilium.cli.demo.roles.page import login_link
from consilium.cli.demo.roles.seeding import EVERYONE, People
from consilium.cli.demo.roles.state import DemoState
from consilium.cli.demo.story import HOSPITALS
from consilium.client.events import wait_until_visible
from consilium.database import open_at
from consilium.database.schema import CORE
from consilium.runtime.net.listener import LOOPBACK
from consilium.testkit.cluster.folder import NodeFolder, create_cluster, start_cluster
from consilium.testkit.synthetic.patients import RESOURCES_MIN
from tests.cluster.guests import admit_guest
from tests.portal.visitor import STOPPED_ENDPOINTS, Visitor

ALL_SITES: Final = tuple(DemoSite)
INSTITUTION_ROLES: Final = {DemoSite.PHARMACY: ("issuer",), DemoSite.INSURER: ("authority", "issuer")}


@dataclass
class Demo:
    """A running demo. `network` is what the applications' `seed` functions received."""

    folder: Path
    network: ApplicationView
    pages: set[Page] = field(default_factory=set)

    def codes(self, role: str) -> list[str]:
        """Return the codes that the roles page lists beside a role."""
        return [entry.code for entry in self.network.state.roles[role].codes]

    async def log_in(self, visitor: Visitor, role: str, page: str = "") -> None:
        """Follow a role's link, and wait until the page has loaded. `page` replaces the role's first page."""
        await self.wait_level()
        state = self.network.state
        config = await asyncio.to_thread(self.network.institutions[state.roles[role].site].node.config)
        first_page = page or state.roles[role].page
        link = login_link(
            f"http://{LOOPBACK}:{config.rpc.port}/",
            replace(state.roles[role], page=first_page),
            state.patient_data,
        )
        self.pages.add(visitor.page)
        await visitor.save_data()
        await visitor.page.goto("about:blank")
        await visitor.page.goto(link)
        if page:
            await visitor.page.locator(f".page[data-shown='{page.partition('/')[0]}']").wait_for(
                state="attached"
            )
        await visitor.loaded()

    async def reopen(self, visitor: Visitor, page: str) -> None:
        """Show a page with current data, even if it is already open. This costs much less than another login."""
        await self.wait_level()
        await reopen(visitor, page)

    async def wait_level(self) -> None:
        """Wait until every running node shows everything that has been written."""
        running = [institution for institution in self.network.institutions if institution.node.running()]
        await wait_until_visible(*(institution.session.rpc for institution in running))

    async def kill(self, site: DemoSite) -> None:
        """Kill a hospital's node. Its gateway keeps running."""
        process = self.network.institutions[site].node.running()
        assert process is not None
        process.send(signal.SIGKILL)
        await asyncio.to_thread(process.wait, 10)


class GuestInstitution(Institution):
    """An institution that signs at another's node. It has a database, but no node or gateway."""

    async def start_gateway(self) -> None:
        """Do nothing, because nobody logs in here."""


def few_people(patient_count: int, *roles: DemoRole, chart_size: int = RESOURCES_MIN) -> People:
    """Return the demo's first patients, with short charts. `roles` may be `PATIENT`, `PARENT` and `DOCTOR`."""
    return People(roles=roles, patient_count=patient_count, chart_size=chart_size)


async def reopen(visitor: Visitor, page: str) -> None:
    """Open a page, and make the portal create it again if it is already open."""
    await visitor.page.evaluate(
        "() => { history.replaceState(null, '', '#/'); delete document.querySelector('.page').dataset.shown; }"
    )
    await visitor.turn_to(page)


async def wait_for_login(page: Page) -> None:
    """Wait until the portal shows a page to a user who is logged in."""
    await page.locator(".page[data-shown]").wait_for(state="attached")


@asynccontextmanager
async def demo_of(
    parent: Path,
    *applications: str,
    nodes: Sequence[DemoSite] = ALL_SITES,
    people: People = EVERYONE,
    prepare: Callable[[Path], None] = lambda folder: None,
) -> AsyncIterator[Demo]:
    """Start a demo network in a new folder below `parent`, and seed the named applications.

    Only the sites in `nodes` run a node, and only their staff can log in. The others sign at the first node, and
    the portal shows their ids instead of their names. `prepare` receives the network's folder before the nodes start.
    """
    folder = parent / "demo"
    names = [HOSPITALS[site] for site in nodes]
    await asyncio.to_thread(create_cluster, folder, len(nodes), network=NETWORK, names=names)
    try:
        await asyncio.to_thread(prepare, folder)
        _, modules = await asyncio.gather(
            start_cluster(folder), asyncio.to_thread(seeding.demo_modules, applications)
        )
        assert sorted(modules) == sorted(applications), "an application has no `demo_data` in its manifest"
        async with AsyncExitStack() as stack:
            state = DemoState()
            members = await open_institutions(folder, stack, nodes)
            guests = await asyncio.gather(
                *(_admit_guest(site, members, folder, stack) for site in DemoSite if site not in nodes)
            )
            institutions = sorted([*members, *guests], key=lambda institution: institution.site)
            network = await seeding.seed(folder, state, modules, institutions, people)
            errors = {name: step.error for name, step in state.steps.items() if step.status != "ready"}
            assert not errors, errors
            gateways = {institution.gateway_url for institution in members}
            STOPPED_ENDPOINTS.difference_update(gateways)
            demo = Demo(folder, network)
            yield demo
            for page in demo.pages:  # An open page would keep polling the stopped nodes.
                if not page.is_closed():
                    await page.goto("about:blank")
            STOPPED_ENDPOINTS.update(gateways - {""})
    finally:
        await asyncio.to_thread(remove_network, folder)


async def _admit_guest(
    site: DemoSite, members: Sequence[Institution], folder: Path, stack: AsyncExitStack
) -> GuestInstitution:
    """Let the members vote a site in, with the roles that it has in the whole demo."""
    sessions = [member.session for member in members]
    session = await admit_guest(sessions, HOSPITALS[site], *INSTITUTION_ROLES.get(site, ()))
    node = NodeFolder(site, folder / f"guest-{site:d}")
    node.path.mkdir()
    database = stack.enter_context(
        await asyncio.to_thread(open_at, node.path / "store", CORE, session.wallet)
    )
    return GuestInstitution(site, node, session, database, members[0]._http)
