"""The manifest of the supply application."""

from consilium.appkit import Application, Store, hooks

APPLICATION = Application(
    name="supply",
    summary="Track and trace for packs of medicines and devices, with recalls.",
    contracts=("contract", "contract.version_2", "contract.version_3"),
    client="client",
    commands="cli.commands",
    errors="errors",
    stores=(
        Store(
            "supply.sqlite",
            "Serial numbers, packaging and supply chain events.",
            schema="database.schema",
            personal=False,
        ),
    ),
    converter="formats.converter",
    hooks="hooks",
    provides=(hooks.LOSSES, hooks.PACKS),
    routes="routes",
    portal="portal",
    demo_data="demo.data",
    demo="demo.story",
)
