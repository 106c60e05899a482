"""`consilium demo genomes`: a patient shares one gene with one doctor, exports her genome, and revokes the consent."""

from __future__ import annotations

from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

from consilium.appkit import DOCTOR, PATIENT, Stage, advise, demo_actors
from consilium.applications.genomes import client
from consilium.applications.genomes.demo import sample
from consilium.applications.genomes.demo.data import import_sample
from consilium.applications.genomes.formats import libraries
from consilium.client import Session, boxes, consent
from consilium.contracts.api import DAY_MS
from consilium.formats import decision_support, terminology
from consilium.ledger.api import Refused

INSTITUTIONS: Final = ("Harbour Laboratory", "Linden Cardiology", "North Hospital", "Medical Board")
LABORATORY, CARDIOLOGY = range(2)
GENE: Final = "CYP2C19"
UNPERMITTED_GENE: Final = "APOE"


async def tell(stage: Stage) -> None:
    """Run the demo, printing each step after it has happened."""
    libraries.pysam()
    teller, laboratory, cardiology = stage.teller, stage.sessions[LABORATORY], stage.sessions[CARDIOLOGY]
    ada = await demo_actors.patient(laboratory)
    doctor = demo_actors.acting_as(cardiology, await demo_actors.practitioner(cardiology))
    teller.say(
        "The genome is generated, and the panel is only a sample. This is not a certified medical device."
    )

    teller.heading(f"{INSTITUTIONS[LABORATORY]} imports the genome of {PATIENT}")
    import_result = await import_sample(laboratory, ada, sample.vcf())
    teller.tell(
        f"It encrypts {', '.join(import_result.lines)} and the rest separately, and records the phenotypes:"
    )
    for gene_call in import_result.calls:
        teller.tell(gene_call.conclusion)

    teller.heading("A file from another genome build is refused")
    with stage.refusal("genomes"):
        await import_sample(laboratory, ada, sample.vcf().replace("GRCh38", "GRCh37"))

    teller.heading(f"{PATIENT} permits one gene to {DOCTOR}")
    grant_result = await client.permit(ada, doctor.identity, [GENE], await ada.tip_ms() + 90 * DAY_MS)
    teller.tell(
        f"{DOCTOR} wants to prescribe clopidogrel, and asks for the whole genome. The custodians release:"
    )
    genomes = await client.read_genomes(doctor, "TREAT", ada.identity)
    if list(client.choose(genomes).regions) != [GENE] or genomes[0].is_whole:
        raise Refused("demo.failed", "the doctor received more than the permitted gene")
    for line in client.select_vcf(genomes)[1].decode().splitlines():
        teller.row("  ".join(line.split("\t")))
    teller.tell(
        f"The ledger logs the request, but does not show the gene. {DOCTOR} now asks for {UNPERMITTED_GENE}."
    )
    with stage.refusal("genomes"):
        client.choose(genomes, [UNPERMITTED_GENE])
    teller.command(
        "bcftools view https://HOST/apps/genomes/variants/PATIENT",
        "A gateway serves the same lines by htsget:",
    )

    teller.heading(f"{DOCTOR} drafts the prescription")
    for card in await _cards(doctor, ada.identity):
        text = card.text().replace(laboratory.identity.hex(), INSTITUTIONS[LABORATORY])
        for paragraph in text.splitlines():
            teller.tell(paragraph)

    teller.heading(f"{PATIENT} exports her genome for an archive")
    teller.tell(f"The Crypt4GH file has all {await _export(ada)} lines, and only the archive's key opens it.")

    teller.heading(f"{PATIENT} revokes the permission")
    await consent.revoke(ada, grant_result.permission.consent)
    teller.tell(f"{DOCTOR} asks for {GENE} again.")
    with stage.refusal("genomes"):
        client.choose(await client.read_genomes(doctor, "TREAT", ada.identity), [GENE])


async def _cards(doctor: Session, patient: bytes) -> list[decision_support.Card]:
    """Return the decision support cards for a clopidogrel order, and check that they include the drug-gene result."""
    table = decision_support.read_rules(sample.ADVICE.encode(), "sample-advice.csv")
    order = {"resourceType": "MedicationRequest", "medicationCodeableConcept": {"text": "Clopidogrel 75 mg"}}
    cards = await advise(doctor, patient, [order], terminology.Tables([table] if table else []))
    if not any(card.kind == "gene" for card in cards):
        raise Refused("demo.failed", "decision support did not report the drug-gene result")
    return cards


async def _export(patient: Session) -> int:
    genome = client.choose(await client.read_genomes(patient, "PATRQT", patient.identity))
    archive_key = boxes.new_box_key()
    with TemporaryDirectory() as folder:
        return await client.export_genome(
            patient, "PATRQT", genome, archive_key.public, Path(folder) / "ada.c4gh"
        )
