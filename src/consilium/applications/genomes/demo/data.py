"""A generated genome for the patient of `consilium demo`, who can then share single genes in the portal."""

from __future__ import annotations

import asyncio
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

from consilium.appkit import DemoNetwork, DemoSite
from consilium.applications.genomes import client
from consilium.applications.genomes.demo import sample
from consilium.applications.genomes.formats import libraries
from consilium.applications.genomes.formats.panels import parse_panel
from consilium.client import Session, records

ROLES: Final = ()


async def seed(demo: DemoNetwork) -> None:
    """Import the sample genome at the patient's hospital. Without the extra `genomes`, the page stays empty."""
    if libraries.is_installed():
        await import_sample(demo.session(DemoSite.HOSPITAL), demo.patients[0].session, sample.vcf())


async def import_sample(institution: Session, patient: Session, vcf: str) -> client.ImportedGenome:
    """Import the text of a VCF with the sample panel, for a patient who is present."""
    class_map = await records.class_map_from(patient, patient.wallet)
    with TemporaryDirectory() as folder:
        path = Path(folder) / "sample.vcf"
        await asyncio.to_thread(path.write_text, vcf)
        panel = parse_panel(sample.PANEL_FILES)
        return await client.import_genome(institution, patient.identity, path, panel, class_map)
