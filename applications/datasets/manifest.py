"""The manifest of the datasets application."""

from consilium.appkit import Application

APPLICATION = Application(
    name="datasets",
    summary="Data sharing under agreed terms of use, consent and price.",
    contracts=("contract",),
    client="client",
    commands="cli.commands",
    errors="errors",
    routes="routes.declaration",
    portal="portal",
    demo="demo",
    demo_data="demo_data",
    converter="formats.converter",
)
