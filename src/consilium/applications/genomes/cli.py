"""`consilium genomes`: call phenotypes, import a genome, permit genes, and export what is permitted."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from pathlib import Path
from typing import Annotated, Any, Final

from consilium.appkit import (
    Answer,
    Node,
    Report,
    anybody,
    argument,
    committed,
    example,
    folder_of,
    group,
    identity_id,
    institution,
    open_wallet,
    option,
    options,
    person,
    plural,
    purpose_code,
    reported,
    signed,
    table,
    variant,
    when,
)
from consilium.applications.genomes import client
from consilium.applications.genomes.client.gene_permissions import OWN_PURPOSE
from consilium.applications.genomes.client.panels import DOCUMENT_NAME
from consilium.applications.genomes.model.calling import LISTED_MAX
from consilium.client import ClassMap, Session, records
from consilium.ledger.api import Refused

NOTICE: Final = "This is not a certified medical device. A clinician must review every result."

VcfFile = Annotated[Path, argument("FILE", "One person's VCF or BCF file on GRCh38. It may be compressed.")]
PanelFolder = Annotated[Path, option("--panel DIR", "The folder with the panel's files.")]

app = group()


@app.command("call", epilog=example("consilium genomes call ada.vcf.gz --panel panel"))
@reported
def call(report: Report, file: VcfFile, panel: PanelFolder) -> Answer:
    """Call the pharmacogenomic phenotypes in a VCF, without a node.

    A phenotype is `uncertain` unless exactly one fits. An absent position is never taken as the reference.
    """
    calls = client.call_file(file, client.read_panel(panel))
    report.note(NOTICE)
    return Answer(_calls_value(calls), _calls_table("Phenotypes", calls))


@app.command("publish", epilog=example("consilium genomes publish panel --version 1 --node demo/node-0"))
@signed(by=institution)
async def publish(
    session: Session,
    folder: Annotated[Path, argument("DIR", "The folder with the panel's files.")],
    version: Annotated[int, option("--version N", "A number that is higher than the last version.", min=1)],
) -> Answer:
    """Publish a panel, so that the network can adopt it with `consilium documents adopt`."""
    digest = (await client.publish_panel(session, folder, version)).hex()
    return Answer(
        {"name": DOCUMENT_NAME, "digest": digest}, f"The panel is published as {DOCUMENT_NAME}: {digest}"
    )


@app.command(
    "import",
    epilog=example("consilium genomes import ada.vcf.gz --patient 5b0c… --panel panel --node demo/node-0"),
)
@signed(by=institution)
async def import_genome(
    session: Session,
    report: Report,
    chosen: Node,
    file: VcfFile,
    patient: options.Patient,
    panel: Annotated[Path | None, variant(PanelFolder, show_default="the network's panel")] = None,
    patient_wallet: Annotated[
        Path | None,
        option(
            "--patient-wallet FILE",
            "The patient's wallet, which identifies the category `genetics`.",
            show_default="the wallet that the institution manages",
        ),
    ] = None,
) -> Answer:
    """Record a patient's genome, split by gene, and its phenotypes. This replaces your institution's earlier import."""
    used = await (asyncio.to_thread(client.read_panel, panel) if panel else client.adopted_panel(session))
    class_map = await _class_map(session, chosen, patient, patient_wallet)
    done = await client.import_genome(session, patient, file, used, class_map)
    if class_map is None and done.is_new:
        report.note("Without the patient's wallet, the genome is filed under all sensitive categories.")
    report.note(NOTICE)
    value = {
        "patient": patient.hex(),
        "imported": done.is_new,
        "unsorted": class_map is None and done.is_new,
        "panel": used.digest,
        "lines": done.lines,
        "remainder_lines": done.remainder_lines,
        "genes": _calls_value(done.calls),
    }
    lines = plural(sum(done.lines.values()) + done.remainder_lines, "line")
    title = f"Imported {lines}" if done.is_new else "This genome was already imported"
    return Answer(value, _calls_table(title, done.calls))


@app.command(
    "permit",
    epilog=example(
        "consilium genomes permit CYP2C19 --to 9c41… --until 90d --wallet ada.wallet --node demo/node-0"
    ),
)
@signed(by=person)
async def permit(
    session: Session,
    report: Report,
    genes: Annotated[list[str], argument("GENE…", "The genes that the reader may see.")],
    reader: Annotated[
        bytes, option("--to ID", "A practitioner, an institution or a team.", parser=identity_id)
    ],
    until: options.Until,
    purpose: Annotated[str, option("--purpose CODE", "The purpose of use.", parser=purpose_code)] = "TREAT",
) -> Answer:
    """Let a reader see some of your genes, and no others. `consilium consent revoke` ends the permission."""
    permission, done, unreached = await client.permit(session, reader, genes, until, [purpose])
    if unreached:
        report.note(f"{plural(len(unreached), 'custodian')} did not confirm it, and may release nothing.")
    return Answer(
        {**_permission_value(permission), "unreached": [one.hex() for one in unreached], **committed(done)},
        f"{reader.hex()} may read {_genes_text(permission)} until {when(until)}. "
        f"The consent is {permission.consent.hex()}.",
    )


@app.command(
    "permissions", epilog=example("consilium genomes permissions --wallet ada.wallet --node demo/node-0")
)
@signed(by=person)
async def permissions(session: Session) -> Answer:
    """List who may read single genes of yours. `consilium consent list` also shows your wider consents."""
    found = await client.permissions(session)
    rows = [
        (
            one.consent.hex(),
            one.reader.hex() if one.reader else "everybody",
            _genes_text(one),
            when(one.until_ms),
        )
        for one in found
    ]
    shown = table("Permissions", ("consent", "reader", "genes", "until"), rows)
    return Answer(
        list(map(_permission_value, found)), shown if found else "You have permitted no single gene."
    )


@app.command(
    "export",
    epilog=example(
        "consilium genomes export --to archive.pub --out ada.vcf.gz.c4gh --wallet ada.wallet --node demo/node-0"
    ),
)
@signed(by=anybody)
async def export(
    session: Session,
    key: Annotated[Path, option("--to FILE", "The recipient's Crypt4GH public key.")],
    out: options.OutFile,
    patient: Annotated[bytes | None, variant(options.Patient, show_default="the signer")] = None,
    genes: Annotated[
        list[str] | None,
        option("--gene NAME", "Only this gene. Repeatable.", show_default="all that is permitted"),
    ] = None,
    purpose: Annotated[
        str | None,
        option(
            "--purpose CODE",
            "The purpose of use.",
            parser=purpose_code,
            show_default="TREAT, or PATRQT for yours",
        ),
    ] = None,
) -> Answer:
    """Write what you may read of a genome as a bgzip VCF, encrypted with Crypt4GH for one recipient."""
    recipient = await asyncio.to_thread(client.read_public_key, key)
    patient = patient or session.identity
    purpose = purpose or (OWN_PURPOSE if patient == session.identity else "TREAT")
    genome = client.choose(await client.read_genomes(session, purpose, patient), genes or ())
    lines = await client.export_genome(session, purpose, genome, recipient, out)
    what = ", ".join(genome.regions) + (" and the rest of the genome" if genome.is_whole else " only")
    return Answer(
        {"file": str(out), "genes": list(genome.regions), "remainder": genome.is_whole, "lines": lines},
        f"Wrote {plural(lines, 'line')} to {out}: {what}.",
    )


async def _class_map(session: Session, node: Node, patient: bytes, given: Path | None) -> ClassMap | None:
    """Return the category map from the given wallet, or else from a managed wallet if the institution can open one."""
    if given is not None:
        return await records.class_map_from(session, await asyncio.to_thread(open_wallet, given, None))
    if (folder := folder_of(node)) is None:
        return None
    try:
        return await _class_map(session, node, patient, folder / "patients" / patient.hex())
    except Refused as error:
        if error.code in ("wallet.missing", "cli.no_passphrase", "records.class_map_wrong"):
            return None
        raise


def _calls_value(calls: Sequence[client.Call]) -> dict[str, Any]:
    return {one.gene: {"phenotype": one.phenotype, "diplotypes": list(one.diplotypes)} for one in calls}


def _calls_table(title: str, calls: Sequence[client.Call]) -> Any:
    def diplotypes(one: client.Call) -> str:
        count = len(one.diplotypes)
        return " or ".join(one.diplotypes) if 0 < count <= LISTED_MAX else f"{count} fit"

    rows = [(one.gene, one.phenotype, diplotypes(one), one.reason) for one in calls]
    return table(title, ("gene", "phenotype", "diplotypes", "reason"), rows)


def _genes_text(one: client.Permission) -> str:
    return ", ".join(one.genes or ["unknown"])


def _permission_value(one: client.Permission) -> dict[str, Any]:
    return {
        "consent": one.consent.hex(),
        "reader": one.reader and one.reader.hex(),
        "genes": one.genes,
        "purposes": list(one.purposes),
        "until_ms": one.until_ms,
    }
