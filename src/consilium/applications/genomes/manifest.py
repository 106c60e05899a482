"""The manifest of the genomes application."""

from consilium.appkit import Application, hooks

APPLICATION = Application(
    name="genomes",
    summary="Genomes with consent by gene, and pharmacogenomic phenotypes.",
    contracts=("contract",),
    client="client",
    commands="cli",
    errors="errors",
    hooks="hooks",
    provides=(hooks.DOCUMENT_REVIEWER,),
    routes="routes",
    portal="portal",
    demo="demo.story",
    demo_data="demo.data",
)
