"""Run an application's demo on a temporary network."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import AsyncExitStack
from types import ModuleType

from consilium.appkit import plugins
from consilium.appkit.demo_output import Stage, Teller
from consilium.cli.demo.interruption import Interruption
from consilium.cli.demo.second_network import LocalSecondNetwork
from consilium.cli.demo.witness import WitnessedCluster
from consilium.testkit.local_cluster import LocalCluster
from consilium.testkit.witness import LocalWitness


def show(name: str, teller: Teller) -> None:
    """Create a temporary network and run the named application's demo on it.

    Raises:
        Refused: `cluster.*`, `application.broken`, or any error of the demo.
        KeyboardInterrupt: If the user interrupts it.
    """
    plugin = plugins.installed()[name]
    demo = plugin.module(str(plugin.manifest.demo))
    with Interruption() as interruption:
        interruption.run(_show(demo, teller))
    teller.say(f"`consilium {name} --help` has a command for each step.")


async def _show(demo: ModuleType, teller: Teller) -> None:
    names: Sequence[str] = demo.INSTITUTIONS
    teller.say(
        f"{len(names)} institutions start a network on this computer: {', '.join(names[:-1])} and {names[-1]}."
    )
    async with AsyncExitStack() as stack:
        witnessed = None
        if getattr(demo, "WITNESSED", False):
            witnessed = WitnessedCluster(await stack.enter_async_context(LocalWitness()))
        prepare = (lambda cluster: None) if witnessed is None else witnessed.prepare
        cluster = await stack.enter_async_context(LocalCluster(len(names), names=names, prepare=prepare))
        second = None
        if others := getattr(demo, "SECOND_NETWORK", ()):
            teller.say(f"{' and '.join(others)} start a second network.")
            other = await stack.enter_async_context(LocalCluster(len(others), names=others))
            second = LocalSecondNetwork(other, cluster)
        await demo.tell(
            Stage([cluster.session(place) for place in range(len(names))], teller, witnessed, second)
        )
    teller.say("")
    teller.say("The demo network has been removed.")
