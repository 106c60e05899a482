"""The manifest of the genomes application."""

from consilium.appkit import Application

APPLICATION = Application(
    name="genomes",
    summary="Genomes with consent by gene, and pharmacogenomic phenotypes.",
    contracts=("contract",),
    client="client",
    commands="cli",
    errors="errors",
    routes="routes",
    portal="portal",
    demo="demo.story",
    demo_data="demo.data",
)
