"""`consilium terminology`, and how an application gets the tables."""

from types import SimpleNamespace

from consilium.appkit import plugins, terminology_of
from consilium.config.institution_wallet import open_wallet
from consilium.config.layout import node_config
from consilium.database.terminology import SCHEMA, TABLES
from consilium.formats.decision_support import Rules
from consilium.formats.terminology import Code
from tests.unit.cli.node.database_fixtures import new_node, opened, run

OXYCODONE = [Code.parse("rxnorm|1049621")]


async def test_tables_are_loaded_replaced_listed_and_removed(tmp_path):
    folder, drugs = new_node(tmp_path / "node"), tmp_path / "drugs.csv"
    node = SimpleNamespace(folder=folder, institution=lambda: open_wallet(node_config(folder)))
    assert not (await terminology_of(node)).has_drugs

    drugs.write_text("code,schedule\n1049621,3\n")
    assert not run("terminology", "load", drugs, "--system", "rxnorm", "--node", folder)[0]["replaced"]
    drugs.write_text("rxcui,schedule\n1049621,CII\n")
    assert run("terminology", "load", drugs, "--node", folder)[0]["replaced"]
    drugs.write_text("rxcui,schedule\n1049621,IV\n,V\n")
    assert "line 3" in str(run("terminology", "load", drugs, "--node", folder, status=2))
    assert (await terminology_of(node)).drug(OXYCODONE).schedule == "II"
    with opened(folder) as database:
        assert (await terminology_of(database)).drug(OXYCODONE).schedule == "II"

    listed = {"name": "drugs", "kind": "drug table", "codes": 1, "systems": ["rxnorm"], "url": ""}
    assert run("terminology", "list", "--node", folder) == [listed]
    run("terminology", "remove", "Drugs", "--node", folder)
    run("terminology", "remove", "drugs", "--node", folder, status=2)
    assert run("terminology", "list", "--node", folder) == []


async def test_a_node_without_a_database_has_no_tables_and_needs_no_wallet(tmp_path):
    for folder in (None, tmp_path):
        assert (await terminology_of(SimpleNamespace(folder=folder, institution=None))).tables == ()


def test_backups_include_the_terminology_tables():
    assert SCHEMA in plugins.schemas()
    assert TABLES.info["backed_up"]


async def test_only_the_setting_turns_the_built_in_rules_off(tmp_path):
    folder, interactions = new_node(tmp_path / "node"), tmp_path / "interactions.csv"
    interactions.write_text("first,second,severity,sentence\nwarfarin,aspirin,X,Bleeding.\n")
    run("terminology", "built-in", "maybe", "--node", folder, status=2)
    for command, is_on in (
        (("load", interactions), True),
        (("built-in", "off"), False),
        (("built-in", "on"), True),
    ):
        run("terminology", *command, "--node", folder)
        with opened(folder) as database:
            rules = Rules(await terminology_of(database))
        assert (bool(rules.built_in_rules), len(rules.interactions), rules.tables.has_drugs) == (
            is_on,
            1,
            False,
        )
