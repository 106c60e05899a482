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
        """Whether the reader may also see the lines outside the regions."""
        return bool(self.remainder or self.large_remainder)


async def read_genomes(
    session: Session, purpose: str, patient: bytes, asker: charts.Asker = charts.BY_HAND
) -> list[Genome]:
    """Read what the custodians release of a patient's genomes. The request does not show which gene is wanted.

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
    released = await read_sensitive(session, purpose, patient, asker)
    payloads = {(line.author, line.record): one.payload for line, one in released.opened}
    found: dict[tuple[bytes, bytes], dict[str, Region]] = {}
    for line, one in reversed(released.opened):
        if name := region_name(one.header.fields.full_url):
            region = Region(one.payload, (line.compartment, *line.also))
            found.setdefault((line.author, name.genome), {})[name.region] = region
    return [
        Genome(
            dict(sorted(regions.items())),
            payloads.get((author, record)),
            record if record in released.large else None,
        )
        for (author, record), regions in found.items()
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
    wanted = {one.upper() for one in genes}
    for genome in genomes:
        regions = {name: one for name, one in genome.regions.items() if name.upper() in wanted}
        if wanted == set(map(str.upper, regions)):
            return Genome(regions) if wanted else genome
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
        parts = [merging.open_part(one.data) for one in genome.regions.values()]
        parts = [one for one in parts if not wanted or any(map(wanted.overlaps, merging.intervals_of(one)))]
        if not parts and not genome.is_whole:
            continue
        remainder = merging.open_part(genome.remainder) if genome.remainder else None
        header, body = merging.merged_header(parts, remainder), bytearray()
        if header_only and (parts or remainder):
            return header, b""
        covered = (interval for one in parts for interval in merging.intervals_of(one))
        if genome.large_remainder and not (wanted and any(one.contains(wanted) for one in covered)):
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
    with TemporaryDirectory(prefix="consilium-genome-") as name:
        downloaded = Path(name) / "remainder.vcf.gz"
        if genome.large_remainder:
            await files.read(session, (), purpose, genome.large_remainder, downloaded)
        return await asyncio.to_thread(_write, genome, downloaded, recipient, target)


def _write(genome: Genome, downloaded: Path, recipient: bytes, target: Path) -> int:
    merged, count = downloaded.with_name("merged.vcf.gz"), 0
    with ExitStack() as stack:
        parts = [merging.open_part(one.data) for one in genome.regions.values()]
        remainder = merging.open_part(genome.remainder) if genome.remainder else None
        if genome.large_remainder:
            remainder = stack.enter_context(open_vcf(downloaded))
        file = stack.enter_context(bgzip_writer(merged))
        file.write(merging.merged_header(parts, remainder))
        for line in merging.merged_lines(parts, remainder):
            file.write(line.encode())
            count += 1
    with merged.open("rb") as source, whole_file(target) as encrypted:
        encryption.encrypt(source, encrypted, recipient)
    return count
