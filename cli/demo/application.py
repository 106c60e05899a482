"""Run an application's demo on a temporary network."""

from __future__ import annotations

from collections.abc import Sequence
from types import ModuleType

from consilium.appkit import plugins
from consilium.appkit.demo_output import Stage, Teller
from consilium.cli.demo.interruption import Interruption
from consilium.testkit.local_cluster import LocalCluster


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
    async with LocalCluster(len(names), names=names) as cluster:
        await demo.tell(Stage([cluster.session(place) for place in range(len(names))], teller))
    teller.say("")
    teller.say("The demo network has been removed.")
