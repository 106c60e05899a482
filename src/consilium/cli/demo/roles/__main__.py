"""The background process of `consilium demo`: it serves the roles page, and seeds a new network's data."""

from __future__ import annotations

import asyncio
import sys
from contextlib import AsyncExitStack
from importlib import import_module
from pathlib import Path

from consilium.cli.demo import doctor
from consilium.cli.demo.roles.page import serve_page
from consilium.cli.demo.roles.state import PEOPLE, DemoState, Step, load_state, save_state
from consilium.testkit.cluster.folder import open_cluster


async def main(folder: Path) -> None:
    """Run until `consilium demo --stop` ends the process."""
    state = await asyncio.to_thread(load_state, folder)
    is_new = not state.steps
    if is_new:
        # Seeding cannot be repeated, so a later process must know if this one was interrupted.
        interrupted_state = DemoState(state.port, steps={PEOPLE: Step("failed", "the demo was interrupted")})
        await asyncio.to_thread(save_state, folder, interrupted_state)
        state.steps = {PEOPLE: Step()}
    async with serve_page(folder, state), AsyncExitStack() as stack:
        if is_new:
            await _seed(folder, state, stack)
        else:
            await _restart_gateways(folder, state)
        await asyncio.Event().wait()


async def _seed(folder: Path, state: DemoState, stack: AsyncExitStack) -> None:
    # These imports take seconds, during which the page must already answer.
    await asyncio.to_thread(import_module, "consilium.cli.demo.roles.seeding")
    from consilium.cli.demo.roles import institutions, seeding

    modules = await asyncio.to_thread(seeding.demo_modules)
    demo = await seeding.seed(folder, state, modules, await institutions.open_institutions(folder, stack))
    await asyncio.to_thread(save_state, folder, state)
    await seeding.keep_running(demo, modules)


async def _restart_gateways(folder: Path, state: DemoState) -> None:
    previous_step, state.steps[PEOPLE] = state.steps[PEOPLE], Step()
    nodes = await asyncio.to_thread(open_cluster, folder)
    sites = {role.site for role in state.roles.values()}
    start_results = await asyncio.gather(
        *(asyncio.to_thread(doctor.open_endpoint, nodes[site]) for site in sites)
    )
    state.steps[PEOPLE] = previous_step if all(start_results) else Step("failed", "a gateway did not start")


if __name__ == "__main__":
    asyncio.run(main(Path(sys.argv[1])))
