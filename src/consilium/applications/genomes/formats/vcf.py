"""Stream the lines of one person's VCF or BCF file in bounded memory, and reject a damaged file with a specific error.

The reader checks the structure of every line itself, because htslib accepts a line that was cut off, and loads a line
of any length. `scanning` passes the lines that decide a phenotype to pysam.
"""

from __future__ import annotations

import gzip
import os
import re
import zlib
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from functools import lru_cache, partial
from itertools import chain
from pathlib import Path
from typing import IO, Final, NamedTuple

from consilium.appkit import is_file
from consilium.applications.genomes.errors import BAD_VCF, MULTI_SAMPLE, TRUNCATED
from consilium.applications.genomes.formats import builds, libraries
from consilium.applications.genomes.model.panel import chromosome_name
from consilium.ledger.api import Refused

LINE_BYTES_MAX: Final = 8 * 1024 * 1024
HEADER_BYTES_MAX: Final = 16 * 1024 * 1024
COLUMNS: Final = "#CHROM\tPOS\tID\tREF\tALT\tQUAL\tFILTER\tINFO\tFORMAT\tSAMPLE"
CHROM, POS, ID, REF, ALT, QUAL, FILTER, INFO, FORMAT, SAMPLE = range(10)
END: Final = re.compile(rb"(?<![^;])END=([0-9]{1,10})(?![^;])")

_GZIP: Final = b"\x1f\x8b"
_BGZF_END: Final = bytes.fromhex("1f8b08040000000000ff0600424302001b0003000000000000000000")
"""The empty block that ends every complete bgzip or BCF file."""
_FIRST_LINE: Final = b"##fileformat=VCFv4"
_BOM: Final = b"\xef\xbb\xbf"
_WHOLE_GENOTYPE: Final = re.compile(rb"\tGT\t[0-9.][/|][0-9.]\r?\Z")
_DEFINITIONS: Final = ("##FILTER=<", "##INFO=<", "##FORMAT=<", "##ALT=<")


class Line(NamedTuple):
    """A data line's ten columns, and the bases from `position` to `last` that it covers."""

    chromosome: str
    position: int
    last: int
    columns: list[bytes]

    def encode(self) -> bytes:
        """Return the line as text."""
        return b"\t".join(self.columns) + b"\n"


@dataclass(frozen=True, slots=True)
class Vcf:
    """An open file. `header` has the lines that begin with `##`, and `lines` can be read once."""

    header: list[str]
    lines: Iterator[Line]

    def definitions(self) -> list[str]:
        """Return the format version and the definitions of fields, without the lines that name samples or commands."""
        return [self.header[0], *(line for line in self.header if line.startswith(_DEFINITIONS))]

    def contigs(self, *, is_whole: bool) -> list[str]:
        """Return a header line for each chromosome of GRCh38 and, if `is_whole`, for the file's other contigs."""
        lengths = {name: str(length) for name, length in builds.CHROMOSOME_LENGTHS.items()}
        for line in self.header if is_whole else ():
            if line.startswith("##contig=") and (name := builds.attribute(line, "ID")):
                lengths.setdefault(chromosome_name(name), builds.attribute(line, "length"))
        return [f"##contig=<ID={name}{size and f',length={size}'}>" for name, size in lengths.items()]


@contextmanager
def open_vcf(path: Path) -> Iterator[Vcf]:
    """Open a plain, gzip, bgzip or BCF file. The format is detected from the content, not from the file name.

    Raises:
        Refused: `genomes.truncated`, `genomes.multi_sample`, `genomes.bad_vcf` or `cli.unreadable`, also from `lines`.
    """
    if not is_file(path):
        raise Refused("cli.unreadable", f"{path}: there is no such file")
    with ExitStack() as stack:
        try:
            file = stack.enter_context(path.open("rb"))
        except OSError as error:
            raise Refused("cli.unreadable", f"{path}: {error.strerror}") from None
        yield read_vcf(file)


def read_vcf(file: IO[bytes]) -> Vcf:
    """Read the header of a file that is open and seekable. Raises the same errors as `open_vcf`."""
    numbered_lines = enumerate(_text_lines(file), 1)
    return Vcf(_read_header(numbered_lines), _data_lines(numbered_lines))


def _text_lines(file: IO[bytes]) -> Iterator[bytes]:
    first_bytes = file.read(len(_BGZF_END))
    if first_bytes.startswith(_GZIP) and first_bytes[12:14] == b"BC":
        file.seek(-len(first_bytes), os.SEEK_END)
        if file.read() != _BGZF_END:
            raise TRUNCATED("the file is truncated: the block that ends a bgzip file is missing")
    file.seek(0)
    stream = gzip.GzipFile(fileobj=file) if first_bytes.startswith(_GZIP) else file
    try:
        first_line = stream.readline(LINE_BYTES_MAX)
        if first_line.startswith(b"BCF\x02"):
            yield from _bcf_lines(file)
        elif first_line:
            yield first_line.removeprefix(_BOM)
            yield from iter(partial(stream.readline, LINE_BYTES_MAX), b"")
    except EOFError:
        raise TRUNCATED("the file is truncated: its compressed data ends early") from None
    except (OSError, zlib.error) as error:
        raise BAD_VCF(f"the file is damaged: {error}") from None


def _bcf_lines(file: IO[bytes]) -> Iterator[bytes]:
    pysam = libraries.pysam()
    try:
        os.lseek(file.fileno(), 0, os.SEEK_SET)
        with pysam.VariantFile(file) as variants:
            header = str(variants.header).encode().splitlines(keepends=True)
            yield from chain(header, (str(variant).encode() for variant in variants))
    except OSError, ValueError:
        raise TRUNCATED("the BCF file is truncated or damaged") from None


def _read_header(numbered_lines: Iterator[tuple[int, bytes]]) -> list[str]:
    header: list[str] = []
    header_bytes = 0
    for line_number, raw in numbered_lines:
        line, header_bytes = raw.decode(errors="replace").rstrip(), header_bytes + len(raw)
        if line_number == 1 and not _FIRST_LINE.startswith(raw[: len(_FIRST_LINE)]):
            raise BAD_VCF(f"the file does not begin with {_FIRST_LINE.decode()}")
        if header_bytes > HEADER_BYTES_MAX or len(raw) == LINE_BYTES_MAX:
            raise BAD_VCF(f"line {line_number}: the header is too large")
        if not raw.endswith(b"\n"):
            break
        if line.startswith("##"):
            header.append(line)
        elif line:
            _require_one_sample(line_number, line.split("\t"))
            return header
    raise TRUNCATED("the file is truncated: it ends inside the header")


def _require_one_sample(line_number: int, column_names: list[str]) -> None:
    if column_names[:FORMAT] != COLUMNS.split("\t")[:FORMAT]:
        raise BAD_VCF(f"line {line_number}: the #CHROM line with tab-separated column names is missing")
    if len(column_names) <= SAMPLE:
        raise BAD_VCF("the file has no sample, and so no genotypes")
    if len(column_names) > SAMPLE + 1:
        raise MULTI_SAMPLE(f"the file is a multi-sample VCF with {len(column_names) - SAMPLE} samples")


@lru_cache(maxsize=64)
def _chromosome(raw: bytes) -> tuple[str, bytes]:
    name = chromosome_name(raw.decode(errors="replace"))
    return name, name.encode()


def _data_lines(numbered_lines: Iterator[tuple[int, bytes]]) -> Iterator[Line]:
    for line_number, raw in numbered_lines:
        if not raw.endswith(b"\n"):
            if len(raw) == LINE_BYTES_MAX:
                raise BAD_VCF(f"line {line_number} has more than {LINE_BYTES_MAX} bytes")
            # Without its line break, a line is known to be complete only if it ends with a whole genotype.
            if not _WHOLE_GENOTYPE.search(raw):
                raise TRUNCATED(f"the file is truncated: it ends in the middle of line {line_number}")
        columns = raw.rstrip().split(b"\t", SAMPLE + 1)
        if len(columns) != SAMPLE + 1 or columns[SAMPLE].endswith((b"/", b"|", b":")):
            if columns == [b""]:
                continue
            if len(columns) > SAMPLE + 1:
                raise MULTI_SAMPLE(f"line {line_number} has the columns of a multi-sample VCF")
            raise TRUNCATED(f"line {line_number} is truncated: it does not have ten complete columns")
        if not (
            columns[POS].isdigit() and len(columns[POS]) <= 10 and columns[REF].isalpha() and all(columns)
        ):
            raise BAD_VCF(
                f"line {line_number} has an invalid position or reference allele, or an empty column"
            )
        chromosome, columns[CHROM] = _chromosome(columns[CHROM])
        position = int(columns[POS])
        last_position = position + len(columns[REF]) - 1
        if b"END=" in columns[INFO] and (end_match := END.search(columns[INFO])):
            last_position = max(last_position, int(end_match[1]))
        yield Line(chromosome, position, last_position, columns)
