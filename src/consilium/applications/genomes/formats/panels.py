"""Read a panel from its four files, or from the JSON document in which a network publishes them."""

from __future__ import annotations

import hashlib
import re
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Final

import msgspec

from consilium.applications.genomes.errors import BAD_PANEL
from consilium.applications.genomes.model.panel import Gene, Interval, Panel, Site, chromosome_name
from consilium.client import read_given
from consilium.formats import csv_reader, text_files

REGIONS: Final = "regions.bed"
POSITIONS: Final = "positions.csv"
ALLELES: Final = "alleles.csv"
PHENOTYPES: Final = "phenotypes.csv"
FILES: Final = (REGIONS, POSITIONS, ALLELES, PHENOTYPES)
FILE_BYTES_MAX: Final = 16 * 1024 * 1024
ALLELES_PER_GENE_MAX: Final = 1_000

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
    return parse_panel(read_files(folder))


def read_files(folder: Path) -> dict[str, str]:
    """Return the text of a panel's files by name."""
    files = {}
    for name in FILES:
        with _reading(name):
            files[name] = text_files.decode_lines(read_given(folder / name, FILE_BYTES_MAX))
    return files


def decode_document(raw: bytes) -> Panel:
    """Parse a published panel, which is a JSON object with the text of each file."""
    try:
        return parse_panel(msgspec.json.decode(raw, type=dict[str, str]))
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise BAD_PANEL(f"the published document is not a panel: {error}") from None


def parse_panel(files: Mapping[str, str]) -> Panel:
    """Parse and validate the text of a panel's files. Raises Refused `genomes.bad_panel`."""
    if missing := [name for name in FILES if name not in files]:
        raise BAD_PANEL(f"the panel has no {missing[0]}")
    regions, sites = _regions(files[REGIONS]), _sites(files[POSITIONS])
    alleles = _alleles(files[ALLELES], sites)
    phenotypes = _phenotypes(files[PHENOTYPES])
    for name in sites:
        if name not in alleles:
            raise BAD_PANEL(f"{ALLELES} defines no allele of {name}")
    genes = tuple(
        Gene(name, tuple(sites[name].values()), alleles[name], phenotypes.get(name, {})) for name in sites
    )
    described = [
        (
            one.name,
            one.sites,
            one.alleles,
            sorted((sorted(pair), text) for pair, text in one.phenotypes.items()),
        )
        for one in genes
    ]
    digest = hashlib.sha256(msgspec.json.encode((regions, described), order="sorted")).hexdigest()
    return Panel(regions, genes, digest)


@contextmanager
def _reading(place: str) -> Iterator[None]:
    try:
        yield
    except ValueError as error:
        raise BAD_PANEL(f"{place}: {error}") from None


def _rows(file: str, text: str, *columns: str) -> Iterator[tuple[str, dict[str, str]]]:
    """Yield each row's place for error messages, and its cells."""
    with _reading(file):
        table = csv_reader.read_table(text.encode(), columns, allow_short_rows=True)
        if missing := set(columns).difference(map(csv_reader.column_key, table.names)):
            raise ValueError(f"the column {min(missing)} is missing")
        records = table.records()
    for line, cells in records:
        yield f"{file}, line {line}", cells


def _name(text: str) -> str:
    if not _NAME.fullmatch(text):
        raise ValueError(f"{text[:80]!r} is not a name of letters, digits, dots, hyphens and underscores")
    return text


def _number(text: str) -> int:
    if not re.fullmatch(r"[0-9]{1,10}", text):
        raise ValueError(f"{text[:80]!r} is not a position")
    return int(text)


def _regions(text: str) -> dict[str, tuple[Interval, ...]]:
    regions: dict[str, tuple[Interval, ...]] = {}
    for number, line in enumerate(text.splitlines(), 1):
        cells = line.split()
        if not cells or cells[0].startswith("#") or cells[0] in ("track", "browser"):
            continue
        with _reading(f"{REGIONS}, line {number}"):
            if len(cells) < 4:
                raise ValueError("a region needs a chromosome, a start, an end and a name")
            interval = Interval(chromosome_name(_name(cells[0])), _number(cells[1]) + 1, _number(cells[2]))
            if interval.last < interval.first:
                raise ValueError("the region is empty")
            regions[cells[3]] = (*regions.get(_name(cells[3]), ()), interval)
    return regions


def _sites(text: str) -> _Sites:
    sites: _Sites = {}
    for place, row in _rows(POSITIONS, text, "gene", "chromosome", "position", "ref", "alts"):
        with _reading(place):
            ref, alts = (
                row["ref"].upper(),
                tuple(dict.fromkeys(row["alts"].upper().replace(",", " ").split())),
            )
            if not alts or ref in alts or not all(map(_SEQUENCE.fullmatch, (ref, *alts))):
                raise ValueError("ref and alts must be different sequences of A, C, G and T")
            chromosome = chromosome_name(_name(row["chromosome"]))
            site = Site(chromosome, _number(row["position"]), row.get("rsid", ""), ref, alts)
            if sites.setdefault(_name(row["gene"]), {}).setdefault(site.position, site) != site:
                raise ValueError(f"position {site.position} is defined twice")
    if not sites:
        raise BAD_PANEL(f"{POSITIONS} has no positions")
    return sites


def _alleles(text: str, sites: _Sites) -> _Alleles:
    alleles: _Alleles = {}
    for place, row in _rows(ALLELES, text, "gene", "allele", "differs_from_reference"):
        with _reading(place):
            gene, name = row["gene"], row["allele"]
            if gene not in sites:
                raise ValueError(f"{POSITIONS} has no positions of {gene[:80]!r}")
            known = alleles.setdefault(gene, {})
            if not name or "/" in name or name in known:
                raise ValueError("an allele needs a name of its own without a slash")
            if len(known) == ALLELES_PER_GENE_MAX:
                raise ValueError(f"a gene may have at most {ALLELES_PER_GENE_MAX} alleles")
            options = {position: frozenset({site.ref}) for position, site in sites[gene].items()}
            for difference in row["differs_from_reference"].split():
                position, _, sequences = difference.partition("=")
                site, given = sites[gene].get(_number(position)), frozenset(sequences.upper().split("|"))
                if site is None or not given <= {site.ref, *site.alts}:
                    raise ValueError(f"{POSITIONS} does not list {difference[:80]!r}")
                options[site.position] = given
            known[name] = tuple(options.values())
    return alleles


def _phenotypes(text: str) -> dict[str, dict[frozenset[str], str]]:
    phenotypes: dict[str, dict[frozenset[str], str]] = {}
    for place, row in _rows(PHENOTYPES, text, "gene", "diplotype", "phenotype"):
        with _reading(place):
            names, phenotype = [name.strip() for name in row["diplotype"].split("/")], row["phenotype"]
            if len(names) != 2 or not all(names) or not phenotype:
                raise ValueError("a row needs a diplotype such as *1/*2, and a phenotype")
            if phenotypes.setdefault(row["gene"], {}).setdefault(frozenset(names), phenotype) != phenotype:
                raise ValueError(f"{row['diplotype'][:80]} has two phenotypes")
    return phenotypes
