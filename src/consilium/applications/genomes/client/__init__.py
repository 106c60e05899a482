"""Call phenotypes, import a genome, permit single genes, and read or export what is permitted."""

from consilium.applications.genomes.client.gene_permissions import Granted, Permission, permissions, permit
from consilium.applications.genomes.client.importing import ImportedGenome, import_genome
from consilium.applications.genomes.client.panels import adopted_panel, publish_panel
from consilium.applications.genomes.client.reading import (
    Genome,
    choose,
    export_genome,
    read_genomes,
    select_vcf,
)
from consilium.applications.genomes.formats.encryption import read_public_key
from consilium.applications.genomes.formats.panels import read_panel
from consilium.applications.genomes.formats.scanning import call_file
from consilium.applications.genomes.model.calling import UNCERTAIN, Call
from consilium.applications.genomes.model.panel import Interval, Panel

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
