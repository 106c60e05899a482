"""The manifest of the trials application."""

from consilium.appkit import Application, Store

APPLICATION = Application(
    name="trials",
    summary="Clinical trials with versioned consent, verifiable randomisation and an audit trail.",
    contracts=("contract",),
    client="client",
    commands="cli.commands",
    errors="errors",
    stores=(Store("trials", "A site's participants and trial data.", schema="database.schema"),),
    privacy="privacy",
    hooks="hooks",
    portal="portal",
    demo="demo",
    converter="formats.readers",
)
