"""The manifest of the vaccination application."""

from consilium.appkit import Application

APPLICATION = Application(
    name="vaccination",
    summary="Vaccination certificates that verify offline and disclose only chosen fields.",
    contracts=("contract",),
    client="client",
    commands="cli.commands",
    errors="errors",
    hooks="hooks",
    portal="portal",
    demo="demo",
    converter="formats.readers",
)
