"""The manifest of the agreements application."""

from consilium.appkit import Application

APPLICATION = Application(
    name="agreements",
    summary="Agreements between institutions: signed state machines that release payments from escrow.",
    contracts=("contract",),
    client="client",
    commands="cli",
    errors="errors",
    routes="routes",
    portal="portal",
    demo="demo.story",
    demo_data="demo.data",
)
