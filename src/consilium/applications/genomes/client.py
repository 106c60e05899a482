"""Call phenotypes, import a genome, permit single genes, and read or export what is permitted."""

from consilium.applications.genomes.formats.encryption import read_public_key
from consilium.applications.genomes.formats.panels import read_panel
from consilium.applications.genomes.formats.scanning import call_file
from consilium.applications.genomes.model.calling import UNCERTAIN, Call
from consilium.applications.genomes.model.panel import Interval, Panel
from consilium.applications.genomes.operations.importing import ImportedGenome, import_genome
from consilium.applications.genomes.operations.panels import adopted_panel, publish_panel
from consilium.applications.genomes.operations.permissions import Granted, Permission, permissions, permit
from consilium.applications.genomes.operations.reading import (
    Genome,
    choose,
    export_genome,
    read_genomes,
    select_vcf,
)

__all__ = [
    "UNCERTAIN",
    "Call",
    "Genome",
    "Granted",
    "ImportedGenome",
    "Interval",
    "Panel",
    "Permission",
    "adopted_panel",
    "call_file",
    "choose",
    "export_genome",
    "import_genome",
    "permissions",
    "permit",
    "publish_panel",
    "read_genomes",
    "read_panel",
    "read_public_key",
    "select_vcf",
]
