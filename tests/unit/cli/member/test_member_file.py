"""A mistake in a member's file is refused with its place, before anything is created."""

import tomllib

import jsonschema_rs
import pytest
from hypothesis import given, strategies as st

from consilium.cli.member.export import founders_schema, member_schema
from consilium.cli.member.member_file import read_member
from consilium.config.loader import toml_document
from consilium.ledger.errors import Refused
from tests.architecture.docs_fixtures import code_blocks
from tests.unit.cli.member.member_fixtures import PILOT, error_of, write_member

PERSON = '[[staff.people]]\nlogin = "grace"\n'
MISTAKES = {
    'ledger = "remote"\nlisteners = ["https://a.example", "https://A.example/"]': "at least two validators",
    'listeners = ["https://a.example", "https://b.example"]': "only a member with ledger",
    'ledger = "remote"\n[network]\ninvitation = "north.invite"': "joins with [network] genesis",
    'tabels = ["a.csv"]': "line 3: tabels: did you mean tables?",
    "[gateway]\nprot = 1": "line 4: [gateway] prot",
    '[gateway]\nport = "x"': "line 4: [gateway] port",
    "[applications." + "a." * 2_000 + "a]": "more than 64 levels",
    "tables = " + "[" * 20_000 + "]" * 20_000: "lists are nested",
    'gateway = "x"': "expected a table",
    '[network]\nfounders = "a"\ngenesis = "b"': "only one of",
    '[database]\nurl = "postgresql://me:hunter2@db/x"': "must hold no secret",
    '[database]\nurl = "postgresql://db/x?password=hunter2"': "must hold no secret",
    '[database]\nurl = "host=db password = hunter2"': "must hold no secret",
    '[database]\nurl = "postgresql://north:x/hunter2@db/north"': "must hold no secret",
    '[database]\nurl = "postgresql://db/north?Password=hunter2"': "must hold no secret",
    '[login]\nclient_secret = "hunter2"': "existing file",
    '[clients.growth]\nname = "G"\nsecret = "hunter2"': "line 5: clients.growth.secret",
    '[clients.growth]\nname = "G"': "redirect URI",
    '[clients.lab]\nname = "L"\nanswers = "nobody"': "neither a staff member's login",
    '[keys]\noperators = ["anna.json"]': "at least two",
    '[keys.offline]\nonline = ["everything"]': "keys.offline",
    '[keys.offline]\nlifetime = "2y"': "400d",
    "[applications.nothing]\nx = 1": "applications.nothing",
    "[applications.recovery]\nage_of_majority = 3": "line 4: applications.recovery.age_of_majority",
    'tables = ["missing.csv"]': "missing.csv",
    'tables = [{name = "drugs"}]': "is not loaded",
    '[gateways.east]\nfolder = "east"\nnode_url = "https://node:7200"': "needs [database] url",
    PERSON: "needs a role",
    PERSON + 'roles = ["surgeon"]': "'surgeon' is not a role",
    PERSON + '[[staff.people]]\nlogin = "Grace"': "also listed",
    PERSON + 'roles = ["clinician"]\n[login]\ngroup_roles = ["doctors=clinician"]': "only a group",
}
PILOT_MISTAKES = {
    "[gateway]\naudit_log = false": "audit log",
    "[node]\nstrict = false": "strict",
    "[gateway]\ndeny_unassigned = false": "deny_unassigned",
    '[s3]\nbucket = "b"\nendpoint = "http://s3.north.example"': "s3.endpoint",
    '[witnesses]\norigin = "north.example"': "witnesses",
    '[clients.app]\nname = "App"\nfor_patients = true': "for_patients",
    PERSON + 'roles = ["console.operator"]': "vote alone",
}


@pytest.mark.parametrize(
    ("text", "expected"),
    [*MISTAKES.items(), *((PILOT + text, expected) for text, expected in PILOT_MISTAKES.items())],
    ids=[*MISTAKES.values(), *PILOT_MISTAKES.values()],
)
def test_a_mistake_is_explained_and_creates_nothing(tmp_path, text, expected):
    error = error_of("apply", write_member(tmp_path, text))
    assert expected in error
    assert "hunter2" not in error
    assert [path.name for path in tmp_path.iterdir()] == ["member.toml"]


def test_the_preset_refuses_backups_on_the_nodes_disk_and_a_plain_file_does_not(tmp_path):
    text = PILOT.replace("s3://backups/north", "backups")
    with pytest.raises(Refused, match="own disk"):
        read_member(write_member(tmp_path, text))
    member = read_member(write_member(tmp_path, text.replace('preset = "pilot"', "[node]\nstrict = true")))
    assert member.settings["backup"]["target"] == str(tmp_path / "backups")


def test_the_preset_turns_on_its_settings_and_checks_the_environment_too(tmp_path):
    path = write_member(tmp_path, PILOT + "[node]\nrequire_hybrid_tls = false")
    config = read_member(path).config
    assert (config.node.strict, config.login.check_with_provider, config.gateway.audit_log) == (True,) * 3
    assert (config.node.require_hybrid_calls, config.node.require_hybrid_tls) == (True, False)
    with pytest.raises(Refused, match="audit log"):
        read_member(path, environment={"CONSILIUM_GATEWAY_AUDIT_LOG": "false"})


def test_the_schemas_accept_the_manuals_files_and_reject_unknown_keys():
    member_text, founders_text, ports_text = code_blocks("docs/guides/operators/install.md", "toml")
    (more_text,) = code_blocks("docs/reference/member-file.md", "toml")
    member = tomllib.loads(ports_text) | tomllib.loads(member_text) | tomllib.loads(more_text)
    founders = tomllib.loads(founders_text) | {"founded": "2026-12-01"}
    for schema, document, mistakes in (
        (member_schema(), member, [{"tabels": []}, {"rpc": {"port": "x"}}, {"staff": {"people": [{}]}}]),
        (founders_schema(), founders, [{"settings": {"speed": 1}}, {"applications": {"claims": "maybe"}}]),
    ):
        validator = jsonschema_rs.validator_for(schema)
        validator.validate(document)
        assert not any(validator.is_valid(document | mistake) for mistake in mistakes)


KEYS = st.text('a.="\\\n\x00\x7f #[é😀', max_size=5)
VALUES = st.recursive(
    st.booleans() | st.integers(-9, 9) | KEYS,
    lambda values: st.lists(values, max_size=3) | st.dictionaries(KEYS, values, max_size=3),
    max_leaves=6,
)


@pytest.mark.integration
@given(st.dictionaries(KEYS, VALUES, max_size=4))
def test_a_written_document_reads_back_unchanged(document):
    assert tomllib.loads(toml_document(document)) == document


@pytest.mark.parametrize("url", ["https://login.example:8443/a@b", "https://[::1]:8443/a@b"])
def test_an_at_sign_in_a_path_is_no_password(tmp_path, url):
    assert read_member(write_member(tmp_path, f'[login]\nissuer = "{url}"')).config.login.issuer == url
