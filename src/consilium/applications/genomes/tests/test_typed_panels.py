"""A panel, as a laboratory types it, is understood or refused."""

import json

import pytest

from consilium.applications.genomes.formats import panels
from consilium.applications.genomes.hooks import document_reviewer
from consilium.applications.genomes.tests.files import REPEAT_PANEL, write_panel
from consilium.formats import strict
from consilium.ledger.api import Refused


def edited(old, new):
    return {name: text.replace(old, new) for name, text in REPEAT_PANEL.items()}


@pytest.mark.parametrize(
    ("old", "new", "reason"),
    [
        ("GENE,*2/*6", "Gene,*2/*6", "phenotypes.csv, line 4.*no gene 'Gene'"),
        ("*2/*6", "2/6", "the allele '2'"),
        ("*2/*6", "GENE*2/*6", "as alleles.csv does"),
        ("*3,1000=G", "*3,1000=G 1000=C", "alleles.csv, line 4.*listed twice"),
        ("*4,1100=A", "*4,", "has no variant"),
        ("chr1", "NC_000001.11", "by its name"),
        ("chr1", "23", "by its name"),
        ("chr1\t", "track db=hg19\nchr1\t", "GRCh37"),
    ],
)
def test_a_doubtful_value_is_refused_but_a_published_panel_stays_readable(tmp_path, old, new, reason):
    document = json.dumps(edited(old, new)).encode()
    panels.decode_document(document)
    with pytest.raises(Refused, match=reason):
        panels.read_panel(write_panel(tmp_path, edited(old, new)))
    with pytest.raises(Refused, match=reason):
        document_reviewer("genomes.panel")(document)


@pytest.mark.parametrize(("old", "new"), [("*2/*6", "*6 / *2"), ("chr1", "1"), ("T,C G", 't,"c, g"')])
def test_another_spelling_gives_the_same_panel(old, new):
    assert panels.load_panel(edited(old, new)) == panels.load_panel(REPEAT_PANEL)


def test_a_phenotype_of_an_undefined_allele_is_reported():
    with strict.collect() as notes:
        (sentence,) = panels.describe(panels.load_panel(edited("*2/*6", "*2/*36")))
    assert "does not define GENE *36" in notes.lines[0]
    assert sentence == "GENE has 4 positions, 8 alleles, and these phenotypes: Normal, Poor, Reduced."
