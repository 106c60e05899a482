"""Read a panel from its four files, or from the JSON document in which a network publishes them."""

from __future__ import annotations

import hashlib
import re
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from itertools import chain, islice
from pathlib import Path
from typing import Final

import msgspec

from consilium.applications.genomes.errors import BAD_PANEL
from consilium.applications.genomes.model.panel import Gene, Interval, Panel, Site, chromosome_name
from consilium.client import read_given
from consilium.formats import csv_reader, strict, text_files

REGIONS: Final = "regions.bed"
POSITIONS: Final = "positions.csv"
ALLELES: Final = "alleles.csv"
PHENOTYPES: Final = "phenotypes.csv"
FILES: Final = (REGIONS, POSITIONS, ALLELES, PHENOTYPES)
FILE_BYTES_MAX: Final = 16 * 1024 * 1024
ALLELES_PER_GENE_MAX: Final = 1_000
DOUBTS_SHOWN_MAX: Final = 10

_NAME: Final = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]{0,63}")
_SEQUENCE: Final = re.compile(r"[ACGT]+")

_Sites = dict[str, dict[int, Site]]
_Alleles = dict[str, dict[str, tuple[frozenset[str], ...]]]


def read_panel(folder: Path) -> Panel:
    """Read the panel in a folder.

    Args:
        folder: The folder with `regions.bed`, `positions.csv`, `alleles.csv` and `phenotypes.csv`.

    Returns:
        The validated panel.

    Raises:
        Refused: `genomes.bad_panel`, or `cli.unreadable` if a file is missing.
    """
    return load_panel(read_files(folder))


def read_files(folder: Path) -> dict[str, str]:
    """Return the text of a panel's files by name."""
    files = {}
    for name in FILES:
        with _errors_at(name):
            files[name] = text_files.decode_lines(read_given(folder / name, FILE_BYTES_MAX))
    return files


def decode_document(raw: bytes, *, refuses_doubts: bool = False) -> Panel:
    """Parse a published panel, which is a JSON object with the text of each file."""
    try:
        return (load_panel if refuses_doubts else parse_panel)(msgspec.json.decode(raw, type=dict[str, str]))
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise BAD_PANEL(f"the published document is not a panel: {error}") from None


def load_panel(files: Mapping[str, str]) -> Panel:
    """Parse a new panel, and refuse the values that it would misread. Raises Refused `genomes.bad_panel`."""
    panel = parse_panel(files)
    if doubts := list(
        islice(chain(_definition_doubts(files), _phenotype_doubts(files, panel)), DOUBTS_SHOWN_MAX)
    ):
        raise BAD_PANEL("; ".join(doubts))
    return panel


def describe(panel: Panel) -> list[str]:
    """Return a sentence on each of a panel's genes."""
    return [
        f"{gene.name} has {len(gene.sites)} positions, {len(gene.alleles)} alleles, and these phenotypes: "
        f"{', '.join(sorted(set(gene.phenotypes.values()))) or 'none'}."
        for gene in panel.genes
    ]


def parse_panel(files: Mapping[str, str]) -> Panel:
    """Parse and validate the text of a panel's files. Raises Refused `genomes.bad_panel`."""
    if missing_files := [name for name in FILES if name not in files]:
        raise BAD_PANEL(f"the panel has no {missing_files[0]}")
    regions, sites = _parse_regions(files[REGIONS]), _parse_sites(files[POSITIONS])
    alleles = _parse_alleles(files[ALLELES], sites)
    phenotypes = _parse_phenotypes(files[PHENOTYPES])
    for name in sites:
        if name not in alleles:
            raise BAD_PANEL(f"{ALLELES} defines no allele of {name}")
    genes = tuple(
        Gene(name, tuple(sites[name].values()), alleles[name], phenotypes.get(name, {})) for name in sites
    )
    gene_definitions = [
        (
            gene.name,
            gene.sites,
            gene.alleles,
            sorted((sorted(pair), phenotype) for pair, phenotype in gene.phenotypes.items()),
        )
        for gene in genes
    ]
    digest = hashlib.sha256(msgspec.json.encode((regions, gene_definitions), order="sorted")).hexdigest()
    return Panel(regions, genes, digest)


def _definition_doubts(files: Mapping[str, str]) -> Iterator[str]:
    for name in (REGIONS, POSITIONS):
        if re.search("(?i)GRCh37|hg19", files[name]) and not re.search("(?i)GRCh38|hg38", files[name]):
            yield f"{name} names the build GRCh37, but its positions must be on GRCh38"
    for location, row in _rows(POSITIONS, files[POSITIONS], "gene", "chromosome"):
        if re.fullmatch(r"(?i)NC_.*|(chr)?(0[0-9]|2[3-6])", row["chromosome"]):
            yield f"{location}: write the chromosome {row['chromosome']} by its name, such as chr7 or chrX"
    reference_alleles: dict[str, str] = {}
    for location, row in _rows(ALLELES, files[ALLELES], "gene", "allele", "differs_from_reference"):
        positions = [difference.partition("=")[0] for difference in row["differs_from_reference"].split()]
        if len(set(positions)) < len(positions):
            yield f"{location}: a position is listed twice (write alternatives as A|G)"
        if not positions and reference_alleles.setdefault(row["gene"], row["allele"]) != row["allele"]:
            yield f"{location}: {row['allele'][:80]} has no variant, so it would equal the reference allele"


def _phenotype_doubts(files: Mapping[str, str], panel: Panel) -> Iterator[str]:
    """Name the misspelt genes and alleles. CPIC's tables also list alleles that a panel may leave out."""
    alleles_by_gene = {gene.name: gene.alleles for gene in panel.genes}
    for location, row in _rows(PHENOTYPES, files[PHENOTYPES], "gene", "diplotype"):
        if (alleles := alleles_by_gene.get(gene := row["gene"])) is None:
            yield f"{location}: {POSITIONS} has no gene {gene[:80]!r}"
            continue
        for name in sorted(set(map(str.strip, row["diplotype"].split("/"))) - alleles.keys()):
            bare_name = name.removeprefix(gene).replace(" ", "").lstrip("*")
            if any(f"{prefix}{bare_name.upper()}" in alleles for prefix in ("", "*", f"{gene}*")):
                yield f"{location}: write the allele {name[:80]!r} as {ALLELES} does"
            else:
                strict.note(
                    f"{ALLELES} does not define {gene} {name}, so its rows in {PHENOTYPES} have no effect."
                )


@contextmanager
def _errors_at(location: str) -> Iterator[None]:
    try:
        yield
    except ValueError as error:
        raise BAD_PANEL(f"{location}: {error}") from None


def _rows(file_name: str, text: str, *columns: str) -> Iterator[tuple[str, dict[str, str]]]:
    """Yield each CSV row's location (file and line, for error messages) and its cells by column."""
    with _errors_at(file_name):
        table = csv_reader.read_table(text.encode(), columns, allow_short_rows=True)
        if missing_columns := set(columns).difference(map(csv_reader.column_key, table.names)):
            raise ValueError(f"the column {min(missing_columns)} is missing")
        records = table.records()
    for line_number, cells in records:
        yield f"{file_name}, line {line_number}", cells


def _parse_name(text: str) -> str:
    if not _NAME.fullmatch(text):
        raise ValueError(f"{text[:80]!r} is not a name of letters, digits, dots, hyphens and underscores")
    return text


def _parse_position(text: str) -> int:
    if not re.fullmatch(r"[0-9]{1,10}", text):
        raise ValueError(f"{text[:80]!r} is not a position")
    return int(text)


def _parse_regions(text: str) -> dict[str, tuple[Interval, ...]]:
    regions: dict[str, tuple[Interval, ...]] = {}
    for line_number, line in enumerate(text.splitlines(), 1):
        cells = line.split()
        if not cells or cells[0].startswith("#") or cells[0] in ("track", "browser"):
            continue
        with _errors_at(f"{REGIONS}, line {line_number}"):
            if len(cells) < 4:
                raise ValueError("a region needs a chromosome, a start, an end and a name")
            interval = Interval(
                chromosome_name(_parse_name(cells[0])),
                _parse_position(cells[1]) + 1,
                _parse_position(cells[2]),
            )
            if interval.last < interval.first:
                raise ValueError("the region is empty")
            regions[cells[3]] = (*regions.get(_parse_name(cells[3]), ()), interval)
    return regions


def _parse_sites(text: str) -> _Sites:
    sites: _Sites = {}
    for location, row in _rows(POSITIONS, text, "gene", "chromosome", "position", "ref", "alts"):
        with _errors_at(location):
            ref, alts = (
                row["ref"].upper(),
                tuple(dict.fromkeys(row["alts"].upper().replace(",", " ").split())),
            )
            if not alts or ref in alts or not all(map(_SEQUENCE.fullmatch, (ref, *alts))):
                raise ValueError("ref and alts must be different sequences of A, C, G and T")
            chromosome = chromosome_name(_parse_name(row["chromosome"]))
            site = Site(chromosome, _parse_position(row["position"]), row.get("rsid", ""), ref, alts)
            if sites.setdefault(_parse_name(row["gene"]), {}).setdefault(site.position, site) != site:
                raise ValueError(f"position {site.position} is defined twice")
    if not sites:
        raise BAD_PANEL(f"{POSITIONS} has no positions")
    return sites


def _parse_alleles(text: str, sites: _Sites) -> _Alleles:
    alleles: _Alleles = {}
    for location, row in _rows(ALLELES, text, "gene", "allele", "differs_from_reference"):
        with _errors_at(location):
            gene, name = row["gene"], row["allele"]
            if gene not in sites:
                raise ValueError(f"{POSITIONS} has no positions of {gene[:80]!r}")
            gene_alleles = alleles.setdefault(gene, {})
            if not name or "/" in name or name in gene_alleles:
                raise ValueError("an allele needs a unique name that contains no slash")
            if len(gene_alleles) == ALLELES_PER_GENE_MAX:
                raise ValueError(f"a gene may have at most {ALLELES_PER_GENE_MAX} alleles")
            sequences_by_position = {
                position: frozenset({site.ref}) for position, site in sites[gene].items()
            }
            for difference in row["differs_from_reference"].split():
                position, _, sequences = difference.partition("=")
                site, allowed_sequences = (
                    sites[gene].get(_parse_position(position)),
                    frozenset(sequences.upper().split("|")),
                )
                if site is None or not allowed_sequences <= {site.ref, *site.alts}:
                    raise ValueError(f"{POSITIONS} does not list {difference[:80]!r}")
                sequences_by_position[site.position] = allowed_sequences
            gene_alleles[name] = tuple(sequences_by_position.values())
    return alleles


def _parse_phenotypes(text: str) -> dict[str, dict[frozenset[str], str]]:
    phenotypes: dict[str, dict[frozenset[str], str]] = {}
    for location, row in _rows(PHENOTYPES, text, "gene", "diplotype", "phenotype"):
        with _errors_at(location):
            allele_names, phenotype = [name.strip() for name in row["diplotype"].split("/")], row["phenotype"]
            if len(allele_names) != 2 or not all(allele_names) or not phenotype:
                raise ValueError("a row needs a diplotype such as *1/*2, and a phenotype")
            if (
                phenotypes.setdefault(row["gene"], {}).setdefault(frozenset(allele_names), phenotype)
                != phenotype
            ):
                raise ValueError(f"{row['diplotype'][:80]} has two phenotypes")
    return phenotypes
