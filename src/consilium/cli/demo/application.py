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


def run_application_demo(application_name: str, teller: Teller) -> None:
    """Create a temporary network and run the named application's demo on it.

    Raises:
        Refused: `cluster.*`, `application.broken`, or any error of the demo.
        KeyboardInterrupt: If the user interrupts it.
    """
    plugin = plugins.installed()[application_name]
    demo = plugin.module(str(plugin.manifest.demo))
    with Interruption() as interruption:
        interruption.run(_run_demo(demo, teller))
    teller.say(f"`consilium {application_name} --help` has a command for each step.")


async def _run_demo(demo: ModuleType, teller: Teller) -> None:
    institution_names: Sequence[str] = demo.INSTITUTIONS
    teller.say(
        f"{len(institution_names)} institutions start a network on this computer: "
        f"{', '.join(institution_names[:-1])} and {institution_names[-1]}."
    )
    async with AsyncExitStack() as stack:
        witnessed_cluster = None
        if getattr(demo, "WITNESSED", False):
            witnessed_cluster = WitnessedCluster(await stack.enter_async_context(LocalWitness()))
        prepare = (lambda cluster: None) if witnessed_cluster is None else witnessed_cluster.prepare
        cluster = await stack.enter_async_context(
            LocalCluster(len(institution_names), names=institution_names, prepare=prepare)
        )
        second_network = None
        if second_network_names := getattr(demo, "SECOND_NETWORK", ()):
            teller.say(f"{' and '.join(second_network_names)} start a second network.")
            second_cluster = await stack.enter_async_context(
                LocalCluster(len(second_network_names), names=second_network_names)
            )
            second_network = LocalSecondNetwork(second_cluster, cluster)
        await demo.tell(
            Stage(
                [cluster.session(index) for index in range(len(institution_names))],
                teller,
                witnessed_cluster,
                second_network,
            )
        )
    teller.say("")
    teller.say("The demo network has been removed.")
