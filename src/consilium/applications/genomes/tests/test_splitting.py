"""A region's file has exactly the lines of that region, and the parts join to the original."""

import gzip

import pytest

from consilium.applications.genomes import client
from consilium.applications.genomes.client.reading import Region
from consilium.applications.genomes.demo import sample
from consilium.applications.genomes.formats.panels import parse_panel
from consilium.applications.genomes.formats.splitting import split
from consilium.applications.genomes.tests.files import (
    DATA,
    REPEAT_PANEL,
    data_lines,
    known_answers,
    line,
    needs_data,
)
from consilium.ledger.errors import Refused


def genome_of(parts, **remainder):
    return client.Genome(
        {name: Region(path.read_bytes(), ()) for name, path in parts.regions.items()}, **remainder
    )


@needs_data
def test_reference_genomes_split_into_the_expected_lines_per_region(tmp_path):
    panel = client.read_panel(DATA)
    for person in known_answers():
        parts = split(DATA / person["file"], panel, tmp_path)
        assert parts.lines == person["lines_in_region"]
        _, body = client.select_vcf([genome_of(parts, remainder=parts.remainder.read_bytes())])
        assert data_lines(body.decode()) == data_lines((DATA / person["file"]).read_text())


def test_a_region_file_discloses_nothing_about_bases_outside_the_region(tmp_path):
    header = sample.HEADER.replace("#CHROM", "##bcftools_viewCommand=view ada.bam\n##SAMPLE=<ID=ada>\n#CHROM")
    lines = [
        "700 G T 0|1:700:700_G_T GT:PS:PID",
        "800 A <NON_REF> 0/0 GT . END=949",
        "950 C T 0|1:700:700_G_T GT:PS:PID",
        "960 C T 1|0:700:700_G_T GT:PS:PID",
        "1390 A <NON_REF> 0/0 GT . END=1398",
        "1399 ACGT A 0/1",
    ]
    (path := tmp_path / "ada.vcf").write_text(header + "".join(line(one, "1") for one in lines))
    parts = split(path, parse_panel(REPEAT_PANEL), tmp_path)
    region, remainder = (
        gzip.decompress(one.read_bytes()).decode() for one in (parts.regions["GENE"], parts.remainder)
    )
    inside = [
        "901 N <NON_REF> 0/0 GT . END=949",
        "950 C T 0|1:950:950 GT:PS:PID",
        "960 C T 1|0:950:950 GT:PS:PID",
    ]
    assert data_lines(region) == data_lines("".join(map(line, [*inside, lines[4]])))
    assert data_lines(remainder) == data_lines(
        "".join(map(line, [lines[0], "800 A <NON_REF> 0/0 GT . END=900", lines[5]]))
    )
    assert not any(word in region + remainder for word in ("ada", "EXAMPLE"))

    _, body = client.select_vcf([genome_of(parts)], client.Interval("chr1", 940, 950))
    assert body.decode() == line("940 N <NON_REF> 0/0 GT . END=949") + line(inside[1])


def test_a_range_beyond_the_regions_of_a_large_genome_is_refused_and_not_cut_short(tmp_path):
    (path := tmp_path / "ada.vcf").write_text(sample.vcf())
    genome = genome_of(split(path, parse_panel(sample.PANEL_FILES), tmp_path), large_remainder=bytes(16))
    assert b"rs429358" in client.select_vcf([genome], client.Interval("chr19", 44_905_001, 44_910_000))[1]
    for wanted in (None, client.Interval("chr19", 1, 44_910_000), client.Interval("chr1", 1, 2_000_000)):
        with pytest.raises(Refused, match=r"genomes\.too_large"):
            client.select_vcf([genome], wanted)
