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
    one_line,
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
from consilium.applications.genomes.formats import panels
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

    The result is `uncertain` unless exactly one phenotype matches. A position that is missing from the file is never
    assumed to have the reference allele.
    """
    calls = client.call_file(file, client.read_panel(panel))
    report.note(NOTICE)
    return Answer(_calls_json(calls), _calls_table("Phenotypes", calls))


@app.command("publish", epilog=example("consilium genomes publish panel --version 1 --node demo/node-0"))
@signed(by=institution)
async def publish(
    session: Session,
    folder: Annotated[Path, argument("DIR", "The folder with the panel's files.")],
    version: Annotated[int, option("--version N", "A number that is higher than the last version.", min=1)],
) -> Answer:
    """Publish a panel, so that the network can adopt it with `consilium documents adopt`."""
    digest = (await client.publish_panel(session, folder, version)).hex()
    description = map(one_line, panels.describe(await asyncio.to_thread(client.read_panel, folder)))
    return Answer(
        {"name": DOCUMENT_NAME, "digest": digest},
        "\n".join([*description, f"The panel is published as {DOCUMENT_NAME}: {digest}"]),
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
    """Record a patient's genome, split by gene, and its phenotypes. This replaces your institution's earlier import.

    The panel's genes can take up 400,000 lines of the file, and 3 MiB each after compression. If the rest of the
    genome exceeds 3 MiB, readers download it with `export`, or one region at a time. A failed import can leave an
    unused file in the chart.
    """
    selected_panel = await (
        asyncio.to_thread(client.read_panel, panel) if panel else client.adopted_panel(session)
    )
    class_map = await _class_map(session, chosen, patient, patient_wallet)
    import_result = await client.import_genome(session, patient, file, selected_panel, class_map)
    if class_map is None and import_result.is_new:
        report.note("Without the patient's wallet, the genome is filed under all sensitive categories.")
    report.note(NOTICE)
    json_value = {
        "patient": patient.hex(),
        "imported": import_result.is_new,
        "unsorted": class_map is None and import_result.is_new,
        "panel": selected_panel.digest,
        "lines": import_result.lines,
        "remainder_lines": import_result.remainder_lines,
        "genes": _calls_json(import_result.calls),
    }
    line_count_text = plural(sum(import_result.lines.values()) + import_result.remainder_lines, "line")
    title = f"Imported {line_count_text}" if import_result.is_new else "This genome was already imported"
    return Answer(json_value, _calls_table(title, import_result.calls))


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
    permission, committed_transaction, unreached_custodians = await client.permit(
        session, reader, genes, until, [purpose]
    )
    if unreached_custodians:
        report.note(
            f"{plural(len(unreached_custodians), 'custodian')} did not confirm the permission and may release nothing."
        )
    return Answer(
        {
            **_permission_json(permission),
            "unreached": [custodian.hex() for custodian in unreached_custodians],
            **committed(committed_transaction),
        },
        f"{reader.hex()} may read {_genes_text(permission)} until {when(until)}. "
        f"The consent is {permission.consent.hex()}.",
    )


@app.command(
    "permissions", epilog=example("consilium genomes permissions --wallet ada.wallet --node demo/node-0")
)
@signed(by=person)
async def permissions(session: Session) -> Answer:
    """List the readers to whom you have permitted individual genes. `consilium consent list` also shows your wider
    consents.
    """
    gene_permissions = await client.permissions(session)
    rows = [
        (
            permission.consent.hex(),
            permission.reader.hex() if permission.reader else "everybody",
            _genes_text(permission),
            when(permission.until_ms),
        )
        for permission in gene_permissions
    ]
    permissions_table = table("Permissions", ("consent", "reader", "genes", "until"), rows)
    return Answer(
        list(map(_permission_json, gene_permissions)),
        permissions_table if gene_permissions else "You have not permitted any individual genes.",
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
            show_default="TREAT, or PATRQT for your own genome",
        ),
    ] = None,
) -> Answer:
    """Export the parts of a genome that you may read as a bgzip VCF, encrypted with Crypt4GH for one recipient."""
    recipient_key = await asyncio.to_thread(client.read_public_key, key)
    patient = patient or session.identity
    purpose = purpose or (OWN_PURPOSE if patient == session.identity else "TREAT")
    genome = client.choose(await client.read_genomes(session, purpose, patient), genes or ())
    line_count = await client.export_genome(session, purpose, genome, recipient_key, out)
    contents_text = ", ".join(genome.regions) + (
        " and the rest of the genome" if genome.is_whole else " only"
    )
    return Answer(
        {"file": str(out), "genes": list(genome.regions), "remainder": genome.is_whole, "lines": line_count},
        f"Wrote {plural(line_count, 'line')} to {out}: {contents_text}.",
    )


async def _class_map(
    session: Session, node: Node, patient: bytes, wallet_path: Path | None
) -> ClassMap | None:
    """Return the category map from the given wallet, or else from a managed wallet if the institution can open one."""
    if wallet_path is not None:
        return await records.class_map_from(session, await asyncio.to_thread(open_wallet, wallet_path, None))
    if (folder := folder_of(node)) is None:
        return None
    try:
        return await _class_map(session, node, patient, folder / "patients" / patient.hex())
    except Refused as error:
        if error.code in ("wallet.missing", "cli.no_passphrase", "records.class_map_wrong"):
            return None
        raise


def _calls_json(gene_calls: Sequence[client.Call]) -> dict[str, Any]:
    return {
        gene_call.gene: {"phenotype": gene_call.phenotype, "diplotypes": list(gene_call.diplotypes)}
        for gene_call in gene_calls
    }


def _calls_table(title: str, gene_calls: Sequence[client.Call]) -> Any:
    def diplotypes(gene_call: client.Call) -> str:
        count = len(gene_call.diplotypes)
        return " or ".join(gene_call.diplotypes) if 0 < count <= LISTED_MAX else f"{count} fit"

    rows = [
        (gene_call.gene, gene_call.phenotype, diplotypes(gene_call), gene_call.reason)
        for gene_call in gene_calls
    ]
    return table(title, ("gene", "phenotype", "diplotypes", "reason"), rows)


def _genes_text(permission: client.Permission) -> str:
    return ", ".join(permission.genes or ["unknown"])


def _permission_json(permission: client.Permission) -> dict[str, Any]:
    return {
        "consent": permission.consent.hex(),
        "reader": permission.reader and permission.reader.hex(),
        "genes": permission.genes,
        "purposes": list(permission.purposes),
        "until_ms": permission.until_ms,
    }
