"""Pick the lines near a panel's positions from a stream, parse them with pysam, and call the panel's genes.

A call that failed its `FILTER` or `FT`, or whose `DP`, `MIN_DP`, `GQ` or `RGQ` is 0, allows any genotype.
DeepVariant's `RefCall` with `0/0` counts as a reference call, and so does a reference block for the bases that it
covers. A half call such as `./1` fixes only one allele. A phase holds within one `PS` or `PID`, and phased lines
that have neither form one set.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from tempfile import TemporaryFile
from typing import Any, Final

from consilium.applications.genomes.errors import BAD_VCF, TOO_LARGE
from consilium.applications.genomes.formats import builds, libraries
from consilium.applications.genomes.formats.vcf import (
    COLUMNS,
    FORMAT,
    ID,
    INFO,
    QUAL,
    SAMPLE,
    Line,
    Vcf,
    open_vcf,
)
from consilium.applications.genomes.model.calling import Call, call_gene
from consilium.applications.genomes.model.panel import Interval, Panel
from consilium.applications.genomes.model.variants import SHIFT_BASES_MAX, Variant

NEAR_BYTES_MAX: Final = 16 * 1024 * 1024
"""The maximum total size of the lines near a panel's positions, because those lines stay in memory."""

_PASSED: Final = frozenset({"PASS", "."})
_QUALITIES: Final = ("DP", "MIN_DP", "GQ", "RGQ")
"""The quality fields. If one is 0, the variant caller had no evidence, although GATK still writes the genotype 0/0."""
_HEADER: Final = "\n".join(
    (
        "##fileformat=VCFv4.4",
        *(
            f'##FORMAT=<ID={key},Number=1,Type=String,Description="">'
            for key in ("GT", "FT", "PS", "PID", *_QUALITIES)
        ),
        f"{COLUMNS}\n",
    )
).encode()
"""The header that pysam receives for every file, because pipelines omit field definitions or give them other types."""


class IntervalIndex:
    """Finds the intervals that a line overlaps. The intervals must not overlap each other."""

    def __init__(self, intervals: Iterable[Interval]) -> None:
        self._by_chromosome: dict[str, tuple[list[int], list[Interval]]] = {}
        for interval in sorted(intervals):
            end_positions, chromosome_intervals = self._by_chromosome.setdefault(
                interval.chromosome, ([], [])
            )
            end_positions.append(interval.last)
            chromosome_intervals.append(interval)

    def overlapping(self, line: Line) -> Sequence[Interval]:
        """Return the overlapping intervals from left to right."""
        if line.chromosome not in self._by_chromosome:
            return ()
        end_positions, intervals = self._by_chromosome[line.chromosome]
        start = end = bisect_left(end_positions, line.position)
        while end < len(intervals) and intervals[end].first <= line.last:
            end += 1
        return intervals[start:end]


class Scanner:
    """Collects the lines near the panel's positions while a file is read, and then calls the panel's genes."""

    def __init__(self, vcf: Vcf, panel: Panel) -> None:
        self._pysam = libraries.pysam()
        self._is_build_stated = builds.states_grch38(vcf.header)
        self._panel = panel
        self._index = IntervalIndex(_neighbourhoods(panel))
        self._nearby_lines: list[tuple[int, int, bytes]] = []
        self._nearby_bytes = 0

    def add(self, line: Line) -> None:
        """Keep a line if it could affect a position of the panel."""
        if not self._index.overlapping(line):
            return
        columns = line.columns.copy()
        columns[ID] = columns[QUAL] = columns[INFO] = b"."
        if columns[SAMPLE].count(b":") > columns[FORMAT].count(b":"):
            raise BAD_VCF(f"the line at {line.chromosome}:{line.position} has more values than FORMAT names")
        self._nearby_lines.append(
            (line.position, line.last, encoded_line := line._replace(columns=columns).encode())
        )
        self._nearby_bytes += len(encoded_line)
        if self._nearby_bytes > NEAR_BYTES_MAX:
            raise TOO_LARGE(f"the lines near the panel's positions have more than {NEAR_BYTES_MAX} bytes")

    def calls(self) -> list[Call]:
        """Return the result for each gene. Raises Refused `genomes.bad_vcf`, `.other_build` or `.unknown_build`."""
        variants = list(self._variants())
        builds.require_grch38(self._panel, variants, is_stated=self._is_build_stated)
        return [call_gene(gene, variants) for gene in self._panel.genes]

    def _variants(self) -> Iterator[Variant]:
        with TemporaryFile() as file:
            file.writelines((_HEADER, *(encoded_line for _, _, encoded_line in self._nearby_lines)))
            file.seek(0)
            with self._pysam.VariantFile(file) as records:
                for position, last_position, encoded_line in self._nearby_lines:
                    try:
                        yield _variant(next(records), last_position)
                    except OSError, ValueError, StopIteration:
                        chromosome = encoded_line.partition(b"\t")[0].decode()
                        raise BAD_VCF(f"the line at {chromosome}:{position} is malformed") from None


def call_file(path: Path, panel: Panel) -> list[Call]:
    """Call the phenotypes of a panel's genes. This needs no network, and blocks until the whole file is read.

    Args:
        path: One person's VCF or BCF file on GRCh38.
        panel: The panel, from `read_panel`.

    Returns:
        The result for each gene of the panel.

    Raises:
        Refused: `genomes.other_build`, `genomes.unknown_build`, `genomes.multi_sample`, `genomes.truncated`,
            `genomes.bad_vcf`, `genomes.extra_missing` or `cli.unreadable`.
    """
    with open_vcf(path) as vcf:
        scanner = Scanner(vcf, panel)
        for line in vcf.lines:
            scanner.add(line)
    return scanner.calls()


def _neighbourhoods(panel: Panel) -> list[Interval]:
    """Return disjoint intervals that contain every representation of the panel's variants."""
    merged_intervals: list[Interval] = []
    for site in sorted(site for gene in panel.genes for site in gene.sites):
        neighbourhood = Interval(
            site.chromosome, site.position - SHIFT_BASES_MAX, site.last + SHIFT_BASES_MAX
        )
        if merged_intervals and merged_intervals[-1].overlaps(neighbourhood):
            merged_intervals[-1] = merged_intervals[-1]._replace(
                last=max(merged_intervals[-1].last, neighbourhood.last)
            )
        else:
            merged_intervals.append(neighbourhood)
    return merged_intervals


def _variant(record: Any, last_position: int) -> Variant:
    sample = record.samples[0]
    allele_indexes = tuple(sample.allele_indices or ()) if "GT" in record.format else ()
    filters = {*record.filter, *(sample.get("FT") or ".").split(";")} - _PASSED
    # DeepVariant marks a candidate that it has called as the reference with the filter RefCall.
    has_passed = not filters or (filters == {"RefCall"} and allele_indexes == (0, 0))
    has_evidence = not any(sample.get(key) in ("0", "0.0", "0.00") for key in _QUALITIES)
    # A single allele on its own is a half call, because the panel's genes are diploid.
    first_allele, second_allele = (
        (*allele_indexes, None, None)[:2]
        if has_passed and has_evidence and len(allele_indexes) <= 2
        else (None, None)
    )
    genotype = first_allele, second_allele
    phase_set_names = [value for key in ("PS", "PID") if (value := sample.get(key)) not in (None, ".")]
    phase_set = "".join(phase_set_names[:1]) if len(allele_indexes) == 2 and sample.phased else None
    alts = tuple(alt.upper() for alt in record.alts or ())
    return Variant(record.chrom, record.pos, last_position, record.ref.upper(), alts, genotype, phase_set)
