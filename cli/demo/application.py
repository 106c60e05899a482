"""An application shows itself: on a fresh network of its own, of which nothing is left."""

from __future__ import annotations

from collections.abc import Sequence
from types import ModuleType

from consilium.appkit import plugins
from consilium.appkit.demo_output import Stage, Teller
from consilium.cli.demo.interruption import Interruption
from consilium.testkit.local_cluster import LocalCluster


def show(name: str, teller: Teller) -> None:
    """Found the network of `applications/<name>/demo.py`, and let it tell its story there.

    Raises Refused `cluster.*`, `application.broken` and what the story is refused; KeyboardInterrupt.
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
    teller.say("The network is gone again.")
