"""Read the parts of a genome that the patient has permitted, and return them as a VCF or a Crypt4GH file."""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Mapping, Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final, NamedTuple

from consilium.applications.genomes.errors import NOT_FOUND, TOO_LARGE
from consilium.applications.genomes.formats import encryption, merging
from consilium.applications.genomes.formats.splitting import bgzip_writer
from consilium.applications.genomes.formats.vcf import open_vcf
from consilium.applications.genomes.model.naming import region_name
from consilium.applications.genomes.model.panel import Interval
from consilium.client import Session, charts, files, read_sensitive, whole_file

VCF_BYTES_MAX: Final = 32 * 1024 * 1024
"""The largest VCF that is built in memory."""
NOTHING_READABLE: Final = "there is nothing that you may read"
"""The only message for a missing patient, genome, gene or consent, so that a reader cannot tell them apart."""


class Region(NamedTuple):
    """A region's bgzip file, and the compartments that a consent must cover to release it."""

    data: bytes
    compartments: tuple[bytes, ...]


@dataclass(frozen=True, slots=True)
class Genome:
    """The parts of one imported genome that a reader may see.

    Attributes:
        remainder: The bgzip file with the lines outside all regions, if it was released and is small.
        large_remainder: The id of that record, if it is permitted but must be downloaded as a file.
    """

    regions: Mapping[str, Region]
    remainder: bytes | None = None
    large_remainder: bytes | None = None

    @property
    def is_whole(self) -> bool:
        """Whether the reader may see the whole genome, including the VCF lines outside the panel's regions."""
        return bool(self.remainder or self.large_remainder)


async def read_genomes(
    session: Session, purpose: str, patient: bytes, asker: charts.Asker = charts.BY_HAND
) -> list[Genome]:
    """Return the parts of a patient's genomes that the custodians release to the reader. The request does not reveal
    which gene the reader wants.

    Args:
        session: The reader's session.
        purpose: The purpose of use code.
        patient: The patient's id.
        asker: The application and automation flag for the access log.

    Returns:
        The current genome from each institution, newest first. The list is empty if nothing is permitted.

    Raises:
        Refused: as `charts.read_records`, if a permitted record cannot be read.
    """
    released_records = await read_sensitive(session, purpose, patient, asker)
    payloads_by_record = {
        (record_line.author, record_line.record): opened_record.payload
        for record_line, opened_record in released_records.opened
    }
    regions_by_genome: dict[tuple[bytes, bytes], dict[str, Region]] = {}
    for record_line, opened_record in reversed(released_records.opened):
        if parsed_name := region_name(opened_record.header.fields.full_url):
            region = Region(opened_record.payload, (record_line.compartment, *record_line.also))
            regions_by_genome.setdefault((record_line.author, parsed_name.genome), {})[parsed_name.region] = (
                region
            )
    return [
        Genome(
            dict(sorted(regions.items())),
            payloads_by_record.get((author, record_id)),
            record_id if record_id in released_records.large else None,
        )
        for (author, record_id), regions in regions_by_genome.items()
    ]


def choose(genomes: Sequence[Genome], genes: Collection[str] = ()) -> Genome:
    """Return the newest genome, or only the named genes of the newest genome that has them all.

    Args:
        genomes: The result of `read_genomes`.
        genes: The names of regions, in upper or lower case.

    Returns:
        The chosen parts.

    Raises:
        Refused: `genomes.not_found`.
    """
    requested_genes = {gene.upper() for gene in genes}
    for genome in genomes:
        regions = {name: region for name, region in genome.regions.items() if name.upper() in requested_genes}
        if requested_genes == set(map(str.upper, regions)):
            return Genome(regions) if requested_genes else genome
    raise NOT_FOUND(NOTHING_READABLE)


def select_vcf(
    genomes: Sequence[Genome], wanted: Interval | None = None, *, header_only: bool = False
) -> tuple[bytes, bytes]:
    """Build a VCF from the newest genome that has permitted data in a range. This call blocks.

    Args:
        genomes: The result of `read_genomes`.
        wanted: The range. The default is everything that the reader may see.
        header_only: Whether to leave out the lines.

    Returns:
        The header, which names the regions that are included, and the lines.

    Raises:
        Refused: `genomes.not_found`, or `genomes.too_large` if the result needs an export.
    """
    for genome in genomes:
        parts = [merging.open_part(region.data) for region in genome.regions.values()]
        parts = [
            part for part in parts if not wanted or any(map(wanted.overlaps, merging.intervals_of(part)))
        ]
        if not parts and not genome.is_whole:
            continue
        remainder = merging.open_part(genome.remainder) if genome.remainder else None
        header, body = merging.merged_header(parts, remainder), bytearray()
        if header_only and (parts or remainder):
            return header, b""
        covered_intervals = (interval for part in parts for interval in merging.intervals_of(part))
        if genome.large_remainder and not (
            wanted and any(covered_interval.contains(wanted) for covered_interval in covered_intervals)
        ):
            raise TOO_LARGE(
                "the range is not within one region of the panel, and the rest of the genome is large"
            )
        lines = merging.merged_lines(parts, remainder)
        for line in merging.within(lines, wanted) if wanted else lines:
            body += line.encode()
            if len(body) > VCF_BYTES_MAX:
                raise TOO_LARGE(f"the range has more than {VCF_BYTES_MAX} bytes")
        return header, bytes(body)
    raise NOT_FOUND(NOTHING_READABLE)


async def export_genome(
    session: Session, purpose: str, genome: Genome, recipient: bytes, target: Path
) -> int:
    """Write a genome as a bgzip VCF in a Crypt4GH file, which appears only when it is complete.

    Args:
        session: The reader's session.
        purpose: The purpose of use code, with which a large remainder is requested.
        genome: The parts to write, from `choose`.
        recipient: The recipient's public key, from `read_public_key`.
        target: The new file.

    Returns:
        The number of data lines.

    Raises:
        Refused: `cli.unwritable`, `genomes.extra_missing`, and as `files.read`.
    """
    with TemporaryDirectory(prefix="consilium-genome-") as folder:
        remainder_path = Path(folder) / "remainder.vcf.gz"
        if genome.large_remainder:
            await files.read(session, (), purpose, genome.large_remainder, remainder_path)
        return await asyncio.to_thread(_write_encrypted, genome, remainder_path, recipient, target)


def _write_encrypted(genome: Genome, remainder_path: Path, recipient_key: bytes, target_path: Path) -> int:
    merged_path, line_count = remainder_path.with_name("merged.vcf.gz"), 0
    with ExitStack() as stack:
        parts = [merging.open_part(region.data) for region in genome.regions.values()]
        remainder = merging.open_part(genome.remainder) if genome.remainder else None
        if genome.large_remainder:
            remainder = stack.enter_context(open_vcf(remainder_path))
        file = stack.enter_context(bgzip_writer(merged_path))
        file.write(merging.merged_header(parts, remainder))
        for line in merging.merged_lines(parts, remainder):
            file.write(line.encode())
            line_count += 1
    with merged_path.open("rb") as source, whole_file(target_path) as encrypted_file:
        encryption.encrypt(source, encrypted_file, recipient_key)
    return line_count
