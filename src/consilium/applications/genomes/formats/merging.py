"""Join the stored parts of a genome into one VCF, and select a range from it."""

from __future__ import annotations

import re
from collections import deque
from collections.abc import Iterable, Iterator, Sequence
from io import BytesIO
from typing import Final

from consilium.applications.genomes.formats.builds import CHROMOSOME_LENGTHS
from consilium.applications.genomes.formats.splitting import REGION_LINE, RegionBudget, encode_header, pieces
from consilium.applications.genomes.formats.vcf import Line, Vcf, read_vcf
from consilium.applications.genomes.model.panel import Interval

_REGION: Final = re.compile(rf"{REGION_LINE}\S+ (\S+):([0-9]{{1,10}})-([0-9]{{1,10}})")
_ORDER: Final = {name: index for index, name in enumerate(CHROMOSOME_LENGTHS)}


def open_part(payload: bytes) -> Vcf:
    """Open the payload of a genome record as a VCF. It holds one region, or the variants outside all regions."""
    return read_vcf(BytesIO(payload))


def intervals_of(region: Vcf) -> list[Interval]:
    """Return the intervals that a region's file covers."""
    matches = filter(None, map(_REGION.fullmatch, region.header))
    return [Interval(match[1], int(match[2]), int(match[3])) for match in matches]


def merged_header(regions: Sequence[Vcf], remainder: Vcf | None) -> bytes:
    """Return the merged VCF header of the region files and the remainder. It lists the regions that are included."""
    parts = regions if remainder is None else (remainder, *regions)
    return encode_header(line for part in parts for line in part.header)


def merged_lines(regions: Sequence[Vcf], remainder: Vcf | None) -> Iterator[Line]:
    """Yield the VCF lines of the region files and the remainder. They are sorted if the imported file was sorted."""
    queues_by_chromosome: dict[str, deque[Line]] = {}
    for line in sorted(
        _lines_within_budget(regions),
        key=lambda region_line: (_ORDER.get(region_line.chromosome, len(_ORDER)), region_line.position),
    ):
        queues_by_chromosome.setdefault(line.chromosome, deque()).append(line)
    chromosome, queue = "", deque[Line]()
    for line in () if remainder is None else remainder.lines:
        if line.chromosome != chromosome:
            yield from queue
            chromosome, queue = line.chromosome, queues_by_chromosome.pop(line.chromosome, deque())
        while queue and queue[0].position < line.position:
            yield queue.popleft()
        yield line
    for remaining_queue in (queue, *queues_by_chromosome.values()):
        yield from remaining_queue


def within(lines: Iterable[Line], requested_range: Interval) -> Iterator[Line]:
    """Yield the lines that overlap a range, and trim reference blocks to that range."""
    for line in lines:
        if requested_range.overlaps(Interval(line.chromosome, line.position, line.last)):
            yield from (
                piece for interval, piece in pieces(line, [requested_range]) if interval or piece is line
            )


def _lines_within_budget(regions: Sequence[Vcf]) -> Iterator[Line]:
    budget = RegionBudget()
    return (budget.count(line) for part in regions for line in part.lines)
