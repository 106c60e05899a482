"""The manifest of the datasets application."""

from consilium.appkit import Application

APPLICATION = Application(
    name="datasets",
    summary="Data sharing under agreed terms of use, consent and price.",
    contracts=("contract",),
    client="client",
    commands="cli.commands",
    errors="errors",
    demo="demo",
    converter="formats.converter",
)
