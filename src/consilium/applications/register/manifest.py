"""The manifest of the register application."""

from consilium.appkit import Application

APPLICATION = Application(
    name="register",
    summary="A trial registry that shows every version of each registration.",
    contracts=("contract",),
    client="client",
    commands="cli.commands",
    errors="errors",
    portal="portal",
    demo="demo",
    converter="formats.converter",
)
