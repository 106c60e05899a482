"""The manifest of the directory application."""

from consilium.appkit import Application

APPLICATION = Application(
    name="directory",
    summary="A directory of services, clinicians, prices and free slots.",
    contracts=("contract",),
    client="client",
    commands="cli",
    errors="errors",
    routes="routes",
    portal="portal",
    demo="demo.story",
    demo_data="demo.data",
)
