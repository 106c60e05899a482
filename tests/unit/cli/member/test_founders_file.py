"""Every founder builds the same genesis from the founders' file, with the applications that it chooses."""

import pytest

from consilium.appkit import plugins
from consilium.cli.member.founders_file import read_founders
from consilium.client.wallet import Wallet
from consilium.contracts.network.rules import FoundRules
from consilium.contracts.people import choices
from consilium.contracts.registry import SHARED
from consilium.ledger import codec
from consilium.ledger.crypto import SigningKey
from consilium.ledger.errors import Refused
from consilium.ledger.execution import execute_genesis
from consilium.ledger.state import MemoryState
from consilium.node.membership.genesis import ceremony, terms
from tests.unit.cli.node.database_fixtures import run

PILOT = """name = "west"
founded = 2025-01-01
preset = "pilot"
members = ["a.json", "b.json", "c.json", "d.json"]
issuers = ["A", "B"]
"""


@pytest.fixture
def path(tmp_path):
    for number, name in enumerate("ABCD", 1):
        node_key, wallet = SigningKey(bytes([number]) * 32), Wallet.create(name, "institution")
        card = ceremony.make_card(name, f"127.0.0.1:{7100 + number}", node_key, wallet)
        (tmp_path / f"{name.lower()}.json").write_bytes(ceremony.card_to_json(card))
    return tmp_path / "network.toml"


def genesis_of(path, text):
    path.write_text(text)
    return read_founders(path).genesis()


def versions_in(genesis):
    (body,) = (operation.body for operation in genesis.operations if operation.name == "rules.found")
    return {rule.name: rule.version for rule in codec.decode(body, FoundRules, len(body)).rules}


@pytest.mark.parametrize("omitted_cards", [', "d.json"', ', "c.json", "d.json"'])
def test_two_or_three_founders_get_the_presets_choices(path, omitted_cards):
    genesis = genesis_of(path, PILOT.replace(omitted_cards, ""))
    assert len(genesis.validator_set.validators) < 4
    assert versions_in(genesis) == versions_in(genesis_of(path, PILOT))


def test_the_pilot_preset_needs_no_vote(path):
    genesis = genesis_of(path, PILOT)
    versions, default_versions = (
        versions_in(genesis),
        versions_in(genesis_of(path, PILOT.replace('"pilot"', '""'))),
    )
    assert sorted(default_versions.keys() - versions.keys()) == [
        *("agreements", "datasets", "federation", "genomes", "messages", "questions", "rewards", "trials")
    ]
    assert (versions["claims"], default_versions["claims"], versions["shared"]) == (3, 2, max(SHARED))
    assert sum("issuer" in roles for roles in terms.roles_in(genesis).values()) == 2


def test_the_file_overrides_the_preset(path):
    choices = '[settings]\nreview_ms = 5\n[applications]\nmessages = "on"\nclaims = true\nsupply = false\n'
    genesis = genesis_of(path, PILOT + choices)
    versions = versions_in(genesis)
    assert ("messages" in versions, "supply" in versions, versions["claims"]) == (True, False, 3)
    assert terms.settings_in(genesis).review_ms == 5


def test_equivalent_files_and_the_command_give_one_chain_id(path):
    chain_id = genesis_of(path, PILOT).chain_id
    reordered = PILOT.replace('"a.json", "b.json"', '"b.json", "a.json"').replace('"A", "B"', '"B", "A"')
    for text in (reordered, PILOT.replace("2025-01-01", "2025-01-01T01:00:00+01:00")):
        assert genesis_of(path, f'{text}chain_id = "{chain_id.hex()}"').chain_id == chain_id
    assert (
        run("network", "found", "--file", path, "--out", path.with_name("g.json"))["chain_id"]
        == chain_id.hex()
    )


@pytest.mark.parametrize(
    ("old", "new", "expected"),
    [
        ("2025-01-01", "2999-01-01", "in the past"),
        ("2025-01-01", "2025-01-01T10:00:00", "offset"),
        ('"d.json"', '"e.json"', "e.json is missing"),
        ('"d.json"', '"c.json"', "the same node_key"),
        ('"A", "B"', '"A"', "two issuers"),
        ('"A", "B"', '"A", "Z"', "exactly one of the founders"),
        ('"B"]', '"B"]\n[applications]\nclaims = 99', "its versions"),
        ('"B"]', '"B"]\n[applications]\nshared = "off"', "its versions"),
        ('"B"]', '"B"]\n[applications]\nreward = "off"', "line 7"),
        ('"B"]', '"B"]\n[settings]\nspeed = 1', "speed"),
        ('"B"]', f'"B"]\nchain_id = "{"0" * 64}"', "give the chain id"),
    ],
)
def test_bad_terms_are_refused(path, old, new, expected):
    with pytest.raises(Refused, match=expected):
        genesis_of(path, PILOT.replace(old, new))


def test_sharing_adds_one_operation_whose_default_providers_are_not_authorities(path):
    text = PILOT + 'authorities = ["D"]\n'
    plain_genesis, genesis = genesis_of(path, text), genesis_of(path, text + 'sharing = "opt-in"\n')
    ids = {card.name: card.institution for card in read_founders(path).cards}
    assert (terms.sharing_in(plain_genesis), genesis.operations[:-1]) == (None, plain_genesis.operations)
    state = MemoryState()
    state.apply(execute_genesis(genesis, state, plugins.registry()).changes)
    assert choices.RULE.get(state) == choices.ChangeSharing("opt-in", sorted(ids[name] for name in "ABC"))
    genesis = genesis_of(path, text + 'sharing = "opt-out"\nproviders = ["D", "A"]\n')
    assert terms.sharing_in(genesis) == choices.ChangeSharing("opt-out", sorted(ids[name] for name in "AD"))


@pytest.mark.parametrize(
    ("lines", "expected"),
    [
        ('sharing = "yes"', "sharing"),
        ('providers = ["A"]', "set sharing"),
        ('sharing = "opt-in"\nproviders = []', "at least one founder"),
        ('sharing = "opt-in"\nproviders = ["E"]', "exactly one of the founders"),
        ('sharing = "opt-in"\nauthorities = ["A", "B", "C", "D"]', "needs a provider"),
        ('sharing = "opt-in"\n[applications]\nshared = 9', "protocol version 10"),
    ],
)
def test_invalid_terms_for_sharing_are_refused(path, lines, expected):
    with pytest.raises(Refused, match=expected):
        genesis_of(path, PILOT + lines)
