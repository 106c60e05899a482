"""Split a VCF into one bgzip file for each region of a panel, and one for the remainder.

A region's file has nothing about the bases outside that region, and no file names the sample or a command.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Iterable, Iterator, Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from itertools import pairwise
from pathlib import Path
from typing import IO, Final, cast

from consilium.applications.genomes.errors import BAD_PANEL, BAD_VCF, TOO_LARGE
from consilium.applications.genomes.formats import libraries
from consilium.applications.genomes.formats.scanning import IntervalIndex, Scanner
from consilium.applications.genomes.formats.vcf import (
    ALT,
    COLUMNS,
    END,
    FORMAT,
    INFO,
    POS,
    REF,
    SAMPLE,
    Line,
    open_vcf,
)
from consilium.applications.genomes.model.calling import Call
from consilium.applications.genomes.model.panel import Interval, Panel
from consilium.applications.genomes.model.variants import ANY_OTHER

REGION_LINE: Final = "##panelRegion="
"""The prefix of the header line that lists an interval which the file covers completely, such as `CYP2C19
chr10:94761501-94853314`.
"""
REGIONS_MAX: Final = 200
REGION_NAME_CHARS_MAX: Final = 11
"""A record's label has 16 characters, including the prefix `gene:`."""
REGION_LINES_MAX: Final = 400_000
REGION_BYTES_MAX: Final = 64 * 1024 * 1024

_NO_VARIANT: Final = frozenset({b".", *(symbol.encode() for symbol in ANY_OTHER)})
_LEADING_POSITION: Final = re.compile(rb"[0-9]{1,10}")


@dataclass(frozen=True, slots=True)
class Split:
    """The files and phenotype calls that result from splitting a VCF.

    Attributes:
        lines: The number of lines in each region.
        digest: A hash of the data lines and the panel, which does not depend on compression or line endings.
    """

    regions: dict[str, Path]
    remainder: Path
    lines: dict[str, int]
    remainder_lines: int
    calls: list[Call]
    digest: bytes


class RegionBudget:
    """Limits the total number and size of the VCF lines in all panel regions, because a reader sorts those lines in
    memory.
    """

    def __init__(self) -> None:
        self._lines = self._bytes = 0

    def count(self, line: Line) -> Line:
        """Add a VCF line to the totals and return it. Raises Refused `genomes.too_large` if a limit is exceeded."""
        self._lines += 1
        self._bytes += sum(map(len, line.columns))
        if self._lines > REGION_LINES_MAX or self._bytes > REGION_BYTES_MAX:
            raise TOO_LARGE(
                f"the regions have more than {REGION_LINES_MAX} lines or {REGION_BYTES_MAX} bytes"
            )
        return line


def split(path: Path, panel: Panel, folder: Path) -> Split:
    """Split a file into `folder`, and call the panel's genes. Raises the errors of `call_file`."""
    names_by_interval = region_names(panel)
    interval_index, digest = IntervalIndex(names_by_interval), hashlib.sha256(panel.digest.encode())
    paths = {name: folder / f"region-{number}.vcf.gz" for number, name in enumerate(panel.regions)}
    paths[""] = folder / "remainder.vcf.gz"
    line_counts, budget = dict.fromkeys(paths, 0), RegionBudget()
    phase_sets: dict[tuple[Interval, bytes], bytes] = {}
    with open_vcf(path) as vcf, ExitStack() as stack:
        scanner = Scanner(vcf, panel)
        files = {name: stack.enter_context(bgzip_writer(target)) for name, target in paths.items()}
        for name, file in files.items():
            region_header_lines = [
                f"{REGION_LINE}{name} {region_interval}" for region_interval in panel.regions.get(name, ())
            ]
            file.write(
                encode_header(
                    [
                        *vcf.definitions(),
                        "##reference=GRCh38",
                        *vcf.contigs(is_whole=not name),
                        *region_header_lines,
                    ]
                )
            )
        for line in vcf.lines:
            scanner.add(line)
            overlapping_intervals = interval_index.overlapping(line)
            for interval, piece in (
                pieces(line, overlapping_intervals) if overlapping_intervals else ((None, line),)
            ):
                name = "" if interval is None else names_by_interval[interval]
                stored_line = (
                    piece
                    if interval is None
                    else budget.count(_confine_phase_set(piece, interval, phase_sets))
                )
                encoded_line = stored_line.encode()
                files[name].write(encoded_line)
                digest.update(encoded_line)
                line_counts[name] += 1
    if not any(line_counts.values()):
        raise BAD_VCF("the file has a header, but no data lines")
    remainder, remainder_lines = paths.pop(""), line_counts.pop("")
    return Split(paths, remainder, line_counts, remainder_lines, scanner.calls(), digest.digest())


def region_names(panel: Panel) -> dict[Interval, str]:
    """Return the region name of each of the panel's intervals.

    Raises Refused `genomes.bad_panel` if the regions cannot be permitted independently, for example because two
    overlap.
    """
    if len(panel.regions) > REGIONS_MAX:
        raise BAD_PANEL(f"the panel has more than {REGIONS_MAX} regions")
    named_intervals = sorted(
        (interval, name) for name, intervals in panel.regions.items() for interval in intervals
    )
    for (left_interval, left_name), (right_interval, right_name) in pairwise(named_intervals):
        if left_interval.overlaps(right_interval):
            raise BAD_PANEL(
                f"the regions {left_name} and {right_name} overlap, so one would disclose the other"
            )
    for name in panel.regions:
        if len(name) > REGION_NAME_CHARS_MAX:
            raise BAD_PANEL(f"the region {name} needs a name of at most {REGION_NAME_CHARS_MAX} characters")
    for gene in panel.genes:
        for site in gene.sites:
            site_interval = Interval(site.chromosome, site.position, site.last)
            if not any(interval.contains(site_interval) for interval in panel.regions.get(gene.name, ())):
                raise BAD_PANEL(f"no region with the name {gene.name} contains the position {site}")
    return dict(named_intervals)


def pieces(line: Line, intervals: Sequence[Interval]) -> Iterator[tuple[Interval | None, Line]]:
    """Split a line among the sorted intervals that it overlaps, and yield each piece with its interval. The interval is
    None for bases outside them.

    A reference block is cut at their edges. A variant that crosses an edge belongs to no interval.
    """
    if intervals[0].contains(Interval(line.chromosome, line.position, line.last)):
        yield intervals[0], line
    elif not (_NO_VARIANT.issuperset(line.columns[ALT].split(b",")) and END.search(line.columns[INFO])):
        yield None, line
    else:
        position = line.position
        for interval in intervals:
            if position < interval.first:
                yield None, _slice_block(line, position, interval.first - 1)
            yield interval, _slice_block(line, max(position, interval.first), min(line.last, interval.last))
            position = interval.last + 1
        if position <= line.last:
            yield None, _slice_block(line, position, line.last)


def _slice_block(line: Line, first_position: int, last_position: int) -> Line:
    """Return a part of a reference block. Its first base is N if the line does not show that base."""
    columns = line.columns.copy()
    columns[POS], columns[INFO] = b"%d" % first_position, END.sub(b"END=%d" % last_position, columns[INFO])
    columns[REF] = columns[REF][first_position - line.position :][:1] or b"N"
    return Line(line.chromosome, first_position, last_position, columns)


def _confine_phase_set(
    line: Line, interval: Interval, renamed_phase_sets: dict[tuple[Interval, bytes], bytes]
) -> Line:
    """Rename a phase set that is named after a variant outside the interval, because the name discloses that variant's
    position.
    """
    keys, values = line.columns[FORMAT].split(b":"), line.columns[SAMPLE].split(b":")
    for index, (key, value) in enumerate(zip(keys, values, strict=False)):
        position_match = _LEADING_POSITION.match(value) if key in (b"PS", b"PID") else None
        if position_match and not interval.first <= int(position_match[0]) <= interval.last:
            values[index] = renamed_phase_sets.setdefault((interval, value), line.columns[POS])
    return line._replace(columns=[*line.columns[:SAMPLE], b":".join(values)])


def encode_header(lines: Iterable[str]) -> bytes:
    """Return a VCF header with these lines, without duplicates. Its column line gives the sample the placeholder name
    SAMPLE.
    """
    return "".join(f"{line}\n" for line in (*dict.fromkeys(lines), COLUMNS)).encode()


def bgzip_writer(path: Path) -> IO[bytes]:
    """Open a new bgzip file. `path` must be absolute, so that htslib cannot take it for a URL."""
    return cast("IO[bytes]", libraries.pysam().BGZFile(str(path), "wb"))
