"""The manifest of the directory application."""

from consilium.appkit import Application, hooks

APPLICATION = Application(
    name="directory",
    summary="A directory of services, clinicians, prices and free slots.",
    contracts=("contract",),
    client="client",
    commands="cli",
    errors="errors",
    hooks="hooks",
    provides=(hooks.LISTED_SERVICES,),
    uses=(hooks.DEMO_SALE, hooks.DEMO_SLOTS, hooks.DEMO_VISIT, hooks.ESTIMATE, hooks.FREE_SLOTS, hooks.TAKE),
    routes="routes",
    portal="portal",
    demo="demo.story",
    demo_data="demo.data",
)
