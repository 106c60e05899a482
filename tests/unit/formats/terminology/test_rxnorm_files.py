"""Read RxNorm's own files. The rows are invented, in the documented layout."""

import pytest

from consilium.formats.terminology import Code, Concept, Tables, rxnorm_files
from consilium.ledger.errors import Refused
from tests.unit.cli.node.database_fixtures import new_node, run

CONCEPTS = {
    "1": ("IN", "alphamine"),
    "2": ("IN", "betazole"),
    "11": ("SCDC", "alphamine 5 MG"),
    "12": ("SCDC", "betazole 1 MG"),
    "13": ("SCDC", "gammazine 1 MG"),
    "21": ("SCD", "alphamine 5 MG / betazole 1 MG Oral Tablet"),
    "22": ("SCD", "alphamine 5 MG / gammazine 1 MG Oral Tablet"),
    "23": ("SCD", "alphamine 5 MG Oral Tablet"),
    "30": ("BN", "Albet"),
    "31": ("SBD", "alphamine 5 MG Oral Tablet [Albet Mono]"),
    "40": ("GPCK", "{21 (alphamine 5 MG / betazole 1 MG Oral Tablet) } Pack"),
}
RELATIONSHIPS = (
    *(
        "11 has_ingredient 1",
        "1 ingredient_of 11",
        "12 has_ingredient 2",
        "21 consists_of 11",
        "21 consists_of 12",
    ),
    *(
        "22 consists_of 11",
        "22 consists_of 13",
        "23 consists_of 11",
        "30 tradename_of 1",
        "30 tradename_of 2",
    ),
    *("31 tradename_of 23", "31 has_ingredient 30", "40 contains 21"),
)


@pytest.fixture
def release(tmp_path):
    (folder := tmp_path / "release/rrf").mkdir(parents=True)
    concepts = [
        f"{code}|ENG||||||9||||RXNORM|{term_type}|{code}|{name}||N|4096|\n"
        for code, (term_type, name) in CONCEPTS.items()
    ]
    (folder / "RXNCONSO.RRF").write_text("".join(concepts) + "1|ENG||||||9||||OTHER|IN|x|ALPHA||N||\n")
    relationships = [
        f"{part}||CUI|RO|{whole}||CUI|{name}|9||RXNORM|||||4096|\r\n"
        for whole, name, part in map(str.split, RELATIONSHIPS)
    ]
    (folder / "RXNREL.RRF").write_text("".join(relationships))
    (folder / "RXNSAT.RRF").write_text("21|||9|AUI|21|||NDC|RXNORM|00001000201|N|4096|\n")
    return folder.parent


def test_products_brands_packs_and_ndcs_get_all_their_ingredients_or_none(release):
    tables = Tables([rxnorm_files.read_release(release)])

    def ingredients(code):
        return [part.names[0] for part in tables.ingredients_of(Concept((Code.parse(code),)))]

    for code in ("rxnorm|21", "rxnorm|30", "rxnorm|40", "ndc|00001-0002-01"):
        assert ingredients(code) == ["alphamine", "betazole"]
    assert ingredients("rxnorm|31") == ["alphamine"]
    assert ingredients("rxnorm|22") == []
    assert len(tables.ingredients_of(Concept(names=("ALBET 5 mg",)))) == 2


def test_the_command_loads_a_release(release, tmp_path):
    (summary,) = run("terminology", "load", release / "rrf", "--node", new_node(tmp_path / "node"))
    assert (summary["name"], summary["codes"], summary["systems"]) == ("rxnorm", 6, ["ndc", "rxnorm"])


def test_a_truncated_or_missing_file_is_refused(release):
    path = release / "rrf/RXNREL.RRF"
    path.write_text(path.read_text()[:-12])
    with pytest.raises(Refused, match="line 13"):
        rxnorm_files.read_release(release)
    path.unlink()
    with pytest.raises(Refused, match=r"RXNREL\.RRF"):
        rxnorm_files.read_release(release)
