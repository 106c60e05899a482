"""The manifest of the vaccination application."""

from consilium.appkit import Application, Store, hooks

APPLICATION = Application(
    name="vaccination",
    summary="Vaccination certificates and SMART Health Cards that verify offline.",
    contracts=("contract",),
    client="client",
    commands="cli.commands",
    errors="errors",
    stores=(
        Store("vaccination", "Doses, health cards and the keys that sign them.", schema="database.schema"),
    ),
    privacy="privacy",
    unlinked="The revocation ids of health cards, with the keys of their certificates. They name no patient, and they "
    "remain so that a card can still be revoked.",
    routes="routes",
    hooks="hooks",
    provides=(hooks.EARNED_BY, hooks.EARNING_KEY, hooks.LOSSES),
    portal="portal",
    demo="demo.story",
    demo_data="demo.data",
    converter="formats.readers",
)
