"""Somebody who works at an institution of the cluster, at a browser."""

from __future__ import annotations

from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from typing import Any, Final

from consilium import sdk
from consilium.client.wallet import Wallet
from tests.cluster.endpoint import Endpoint, endpoint_of, gateway_command
from tests.portal.visitor import STOPPED_ENDPOINTS, Visitor

NO_PASSWORD: Final = {"demo": "true"}


@asynccontextmanager
async def endpoint_with(
    cluster: Any, index: int, *staff: Wallet, login: Mapping[str, str] = NO_PASSWORD
) -> AsyncIterator[Endpoint]:
    """The endpoint of a node, with these keys of `[login]`. `staff` are enrolled there, and log in by their wallets'
    labels."""
    node = str(cluster.nodes[index].path)
    for one in staff:
        await sdk.records.enrol(cluster.session(index), "practitioner", one)
        words = ("staff", "add", one.label, one.identity.hex(), "--node", node, "--name", one.label, "--yes")
        await gateway_command(*words)
    async with endpoint_of(cluster, index, None, login) as endpoint:
        origin = endpoint.url.removesuffix("/fhir")
        STOPPED_ENDPOINTS.discard(origin)
        yield endpoint
        STOPPED_ENDPOINTS.add(origin)


async def log_in(visitor: Visitor, cluster: Any, index: int, name: str) -> None:
    """At the portal of a node, as one of its staff."""
    await visitor.go(cluster, index)
    await visitor.page.get_by_role("button", name="I work here").click()
    await visitor.page.get_by_label("Log in as").select_option(label=name)
    await visitor.page.get_by_role("button", name="Log in").click()
    await visitor.page.locator("cs-place").wait_for()
    await visitor.loaded()


async def lock(visitor: Visitor) -> None:
    """Lock a staff member's page, and wait until it has saved their drafts and revoked their login."""
    visitor.is_locked = True
    async with visitor.page.expect_response("**/smart/revoke"):
        await visitor.page.get_by_role("button", name="Lock", exact=True).click()
