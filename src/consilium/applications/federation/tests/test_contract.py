"""The federation contract, and the shared rules for foreign readers."""

from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from consilium.applications.federation import client, contract
from consilium.applications.federation.client import proofs
from consilium.applications.federation.contract import links
from consilium.applications.federation.tests.remote import (
    CHAIN_ID,
    HOSPITAL,
    LICENCE,
    NETWORK,
    READER,
    Remote,
    linked,
    reader,
    set_of,
)
from consilium.client import private_data
from consilium.contracts.access import access, death
from consilium.contracts.network import quotas, rules
from consilium.contracts.people import credentials, foreign, identity, teams
from consilium.contracts.records.records import PATIENTS
from consilium.contracts.registry import SHARED, Registry
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.ledger.receipt_format import NO_CHECKSUM, MerklePath, Receipt, VerdictStatement, encode_receipt
from consilium.ledger.state import Overlay
from consilium.ledger.validators import Validator, ValidatorSet
from consilium.node.portal.access import Credentials, may_read_events, may_read_state
from consilium.testkit import contracts as kit
from consilium.testkit.contracts import DAY_MS, DORA, NORTH, PAUL, PETRA, SOUTH, WEST, actor, granting, some
from tests.unit.contracts import care
from tests.unit.contracts.golden_erasure_cases import erasing
from tests.unit.node.services.private_data.post import PostNode

GENERAL = kit.compartment_of(PETRA)


@pytest.fixture
def world():
    return kit.ContractHarness().populate()


@pytest.fixture
def remote(world):
    return linked(world)


def basis(world, who=None, compartment=GENERAL, purpose="TREAT"):
    return world.ask(who or reader(), compartments=[compartment], purpose=purpose).verdicts[0].basis


@pytest.fixture
def permitted(world, remote):
    """Admit the reader, whose institution has Petra's consent."""
    world.ok(NORTH, remote.admitting())
    world.ok(PETRA, granting("hospital", HOSPITAL, compartments=[GENERAL]))
    assert basis(world) == "consent"


def link_of(world):
    return links.LINKS.get(world.state, CHAIN_ID)


def test_recognition_needs_a_quorum_of_identical_recent_votes(world):
    world.validators = ValidatorSet([Validator(one.key.public, one.id) for one in (NORTH, SOUTH, WEST)])
    remote = Remote(world)
    body = remote.recognising()
    assert world.refused(DORA, body) == "governance.no_validator"
    world.ok(NORTH, body)
    world.ok(NORTH, body)
    world.ok(SOUTH, replace(body, network=replace(NETWORK, addresses=["https://elsewhere.example"])))
    world.time_ms += contract.VOTE_MS
    world.ok(WEST, body)
    assert link_of(world) is None
    world.ok(SOUTH, body)
    assert link_of(world).network == NETWORK
    world.ok(NORTH, body)  # A late vote must not count towards a later revival.
    assert contract.VOTES.get(world.state, CHAIN_ID).votes == []
    world.ok(NORTH, contract.End(CHAIN_ID))
    assert link_of(world).status == "active"
    world.ok(WEST, contract.End(CHAIN_ID))
    assert links.current_links(world.state) == []
    assert world.refused(NORTH, remote.admitting()) == "federation.unknown_network"


def test_an_invalid_network_description_is_rejected(world):
    remote = Remote(world)
    good = remote.recognising()
    own = Remote(world, chain_id=world.chain_id).recognising(replace(NETWORK, chain_id=world.chain_id))
    for body, code in [
        (own, "federation.wrong_chain"),
        (Remote(world, chain_id=some("third", 32)).recognising(), "federation.wrong_chain"),
        (replace(good, validators=list(set_of([actor("forger")]).validators)), "federation.forged_proof"),
        (replace(good, validators=good.validators * 2), "federation.forged_proof"),
        (replace(good, proof=b"\x91\x01"), "federation.forged_proof"),
        (remote.recognising(ahead_ms=-links.TRUST_MS), "federation.stale_header"),
        (remote.recognising(replace(NETWORK, addresses=["http://alpine.example"])), "codec.malformed"),
        (remote.recognising(replace(NETWORK, institutions=NETWORK.institutions * 2)), "codec.malformed"),
    ]:
        assert world.refused(NORTH, body) == code
    remote.run_version(7)
    assert world.refused(NORTH, remote.recognising()) == "federation.unsupported_version"


def test_a_network_with_version_7_links_to_versions_6_and_7(world):
    switches = rules.Switches([rules.Switched(rules.SHARED, 7, 0, True)], [])
    world.state.apply([(rules.SWITCHES.key(), codec.encode(switches))])
    remote = linked(world)
    remote.run_version(7)
    world.ok(NORTH, remote.recognising(replace(NETWORK, name="Upgraded")))
    world.ok(NORTH, remote.admitting())
    remote.run_version(8)
    assert world.refused(NORTH, remote.recognising()) == "federation.unsupported_version"


@pytest.mark.parametrize(("own_version", "newest_version"), [(8, 9), (9, 9), (max(SHARED), max(SHARED))])
def test_a_network_links_only_to_versions_that_all_its_nodes_understand(world, own_version, newest_version):
    switches = rules.Switches([rules.Switched(rules.SHARED, own_version, 0, True)], [])
    world.state.apply([(rules.SWITCHES.key(), codec.encode(switches))])
    remote = linked(world)
    for version in range(7, newest_version + 1):
        remote.run_version(version)
        world.ok(NORTH, remote.recognising(replace(NETWORK, name=f"Version {version}")))
    remote.run_version(newest_version + 1)
    assert world.refused(NORTH, remote.recognising()) == "federation.unsupported_version"


def test_a_foreign_reader_needs_a_consent_that_names_them_or_their_institution(world, remote):
    world.ok(NORTH, remote.admitting())
    assert DORA.id != READER
    # The other network uses the same ids as local parties, and gains nothing by it.
    for label, grantee in (("everyone", None), ("namesake", DORA), ("employer", SOUTH)):
        world.ok(PETRA, granting(label, grantee))
    assert (basis(world), basis(world, purpose="ETREAT")) == ("no-basis", "no-basis")
    caller = Credentials(reader().key.public, world.time_ms)
    assert not may_read_events(caller, PETRA.id, None, world.state)
    assert world.refused(PETRA, granting("network", NETWORK.local_id)) == "consent.unknown_grantee"

    world.ok(PETRA, granting("hospital", HOSPITAL, compartments=[GENERAL]))
    decision = world.ask(reader(), compartments=[GENERAL])
    assert (decision.reader, decision.institution, decision.verdicts[0].basis) == (
        READER,
        HOSPITAL,
        "consent",
    )
    assert may_read_events(caller, PETRA.id, None, world.state)
    assert basis(world, compartment=kit.compartment_of(PETRA, 1)) == "no-basis"
    assert basis(world, compartment=kit.compartment_of(PAUL)) == "no-basis"
    assert quotas.ADDED.get(world.state, NETWORK.local_id).bytes > 0

    assert may_read_state(caller, PATIENTS.key(PETRA.id), world.state)
    world.ok(PETRA, granting("block", READER, effect="deny"))
    assert basis(world) == "denied"
    assert not may_read_state(caller, PATIENTS.key(PETRA.id), world.state)
    world.ok(PETRA, kit.revoking("block"), kit.revoking("hospital"))
    assert basis(world) == "no-basis"
    world.ok(PETRA, granting("person", READER))
    assert basis(world) == "consent"
    world.time_ms += contract.ADMISSION_MS
    assert world.refused(reader(), kit.asking(compartments=[GENERAL])) == "identity.session_over"


@pytest.mark.parametrize(
    ("slot", "part", "change", "code"),
    [
        (credentials.CREDENTIALS, LICENCE, {"revoked_ms": 1}, "not_licensed"),
        (credentials.CREDENTIALS, LICENCE, {"not_after": 1}, "not_licensed"),
        (credentials.CREDENTIALS, LICENCE, {"subject": PAUL.id}, "not_licensed"),
        (identity.IDENTITIES, DORA.id, {"status": "suspended"}, "not_licensed"),
        (identity.IDENTITIES, DORA.id, {"kind": "patient"}, "not_licensed"),
        (identity.IDENTITIES, SOUTH.id, {"status": "suspended"}, "not_licensed"),
        (identity.IDENTITIES, WEST.id, {"roles": []}, "not_licensed"),
        # A broken or hostile state must not stop a node.
        (identity.IDENTITIES, DORA.id, {"sponsor": DORA.id}, "forged_proof"),
        (identity.IDENTITIES, DORA.id, {"keys": []}, "forged_proof"),
    ],
)
def test_only_an_active_and_licensed_practitioner_is_admitted(world, remote, slot, part, change, code):
    remote.edit(slot, part, **change)
    assert world.refused(NORTH, remote.admitting()) == f"federation.{code}"


def test_an_invalid_reader_admission_is_rejected(world, remote):
    good = remote.licence_proof()
    first, *others = good.entries
    for proof, code in [
        (Remote(world, [actor("forger")]).licence_proof(), "forged_proof"),
        (replace(good, header=replace(good.header, state_root=bytes(32))), "forged_proof"),
        (replace(good, entries=[replace(first, value=others[0].value), *others]), "forged_proof"),
        (replace(good, entries=others), "forged_proof"),
        (Remote(world, chain_id=some("third", 32)).licence_proof(), "wrong_chain"),
        (remote.licence_proof(ahead_ms=-links.PROOF_AGE_MS_MAX), "stale_header"),
        (remote.licence_proof(ahead_ms=2 * links.SKEW_MS_MAX), "future_header"),
    ]:
        assert world.refused(NORTH, remote.admitting(proof=proof)) == f"federation.{code}"
    assert world.refused(NORTH, remote.admitting(employer=DORA)) == "carried.bad_signature"
    assert world.refused(NORTH, remote.admitting(key=actor("other").key.public)) == "identity.bad_proof"
    world.ok(NORTH, body := remote.admitting())
    assert world.refused(NORTH, body) == "identity.key_taken"
    remote.run_version(7)
    world.ok(SOUTH, remote.following())
    assert world.refused(NORTH, remote.admitting(1)) == "federation.unsupported_version"


def test_a_new_vote_can_remove_an_institution_and_consents_apply_to_one_country(world, remote):
    world.ok(NORTH, remote.admitting())
    world.ok(PETRA, granting("hospital", HOSPITAL))
    world.ok(NORTH, remote.recognising(replace(NETWORK, institutions=[])))
    assert world.refused(reader(), kit.asking(compartments=[GENERAL])) == "identity.suspended"
    assert world.refused(NORTH, remote.admitting(1)) == "federation.unknown_institution"
    world.ok(NORTH, remote.recognising(replace(NETWORK, country="CH")))
    moved = codec.decode(world.ok(NORTH, remote.admitting(1)).results[0], contract.Admitted, 100).reader
    assert basis(world, kit.Actor("moved", reader(1).key, moved)) == "no-basis"


def test_a_team_cannot_inherit_a_foreign_institution_s_consents(world):
    world.state.values[teams.TEAMS.key(HOSPITAL)] = codec.encode(teams.Team(NORTH.id, "role", 0))
    assert world.refused(NORTH, Remote(world).recognising()) == "teams.id_taken"


def test_many_validator_changes_are_followed_in_steps_and_old_keys_are_rejected(world, remote):
    former = Remote(world)
    for number in range(72):
        remote.replace_validator(number % 4, f"validator {number}")
    steps = proofs.follow_steps(remote.proof(rules.SWITCHES.key()))
    assert len(steps) > 2
    assert world.refused(SOUTH, steps[-1]) == "federation.forged_proof"
    for step in steps:
        world.ok(SOUTH, step)
    assert link_of(world).validators == list(set_of(remote.signers).validators)
    assert world.refused(SOUTH, steps[-1]) == "federation.stale_header"
    assert world.refused(NORTH, former.admitting()) == "federation.stale_header"
    assert world.refused(SOUTH, former.following(height=999)) == "federation.forged_proof"
    remote.changes = []
    remote.replace_validator(0, "not followed yet")
    world.ok(NORTH, remote.admitting())


def test_a_fork_freezes_a_network_link_until_members_vote_to_recognise_it_again(world):
    remote = Remote(world)
    world.ok(NORTH, first_vote := remote.recognising())
    world.ok(NORTH, remote.admitting())
    world.ok(PETRA, granting("hospital", HOSPITAL))
    decision = world.ask(reader(), compartments=[GENERAL])
    evidence, later = remote.freezing(), remote.freezing()
    assert world.refused(PAUL, replace(evidence, second=later.second)) == "federation.no_fork"
    assert world.refused(PAUL, Remote(world, [actor("forger")]).freezing()) == "federation.forged_proof"
    # Whoever has forked cannot escape the evidence by handing over to other keys.
    remote.replace_validator(0, "accomplice")
    world.ok(SOUTH, remote.following())
    world.ok(PAUL, evidence)

    assert (
        access.still_stands(world.state, decision, decision.verdicts[0], world.time_ms)
        == "identity.suspended"
    )
    assert not may_read_events(Credentials(reader().key.public, world.time_ms), PETRA.id, None, world.state)
    for body in (remote.admitting(1), remote.following(), evidence):
        assert world.refused(NORTH, body) == "federation.frozen"
    assert world.refused(NORTH, first_vote) == "federation.stale_header"
    remote.signers = Remote(world).signers
    remote.changes = []
    world.ok(NORTH, remote.recognising())
    assert world.refused(PAUL, evidence) == "federation.stale_header"
    world.ok(NORTH, remote.admitting(1))
    assert basis(world, reader(1)) == "consent"


def test_a_new_recognition_vote_revives_a_network_link_whose_trust_has_lapsed(world, remote):
    world.time_ms += links.TRUST_MS - DAY_MS
    world.ok(SOUTH, remote.following())
    world.time_ms += 2 * DAY_MS
    world.ok(NORTH, remote.admitting())
    world.time_ms += links.TRUST_MS
    for body in (remote.following(), remote.admitting(1)):
        assert world.refused(NORTH, body) == "federation.lapsed"
    world.ok(NORTH, remote.recognising())
    world.ok(NORTH, remote.admitting(1))


@pytest.mark.usefixtures("permitted")
def test_a_consent_covers_a_sensitive_category_only_if_it_names_it(world):
    sensitive = kit.compartment_of(PETRA, 1)
    assert basis(world, compartment=sensitive) == "no-basis"
    world.ok(PETRA, granting("sensitive", HOSPITAL, compartments=[sensitive]))
    assert basis(world, compartment=sensitive) == "consent"


@pytest.mark.usefixtures("permitted")
def test_a_denial_to_everyone_applies_to_foreign_readers(world):
    world.ok(PETRA, granting("nobody", None, effect="deny"))
    assert basis(world) == "denied"


@pytest.mark.usefixtures("permitted")
def test_a_death_ends_a_foreign_reader_s_access(world):
    for one in (NORTH, SOUTH):
        world.ok(one, death.AttestDeath(PETRA.id))
    world.time_ms += death.VETO_MS
    world.ok(NORTH, Remote(world).admitting(1))
    assert not world.ask(reader(1), compartments=[GENERAL]).verdicts[0].allow
    assert not may_read_events(Credentials(reader(1).key.public, world.time_ms), PETRA.id, None, world.state)


@pytest.mark.usefixtures("permitted")
async def test_an_erasure_ends_the_access_and_the_sweep_deletes_the_reader_s_name(world):
    node, sealed, place = PostNode(world, contract.CONTRACT.letters), b"an encrypted name", PETRA.id + READER
    world.ok(reader(), contract.Introduce(PETRA.id, private_data.letter_digest(sealed)))
    await private_data.leave(node.session(reader()), (), contract.READER_NAME, place, sealed, reader().key)
    assert await node.sweep.round() == 0
    assert await private_data.fetch(node.session(PETRA), (), contract.READER_NAME, place) == sealed

    world.ok(PETRA, erasing())
    assert not world.ask(reader(), compartments=[GENERAL]).verdicts[0].allow
    assert await node.sweep.round() == 1
    assert (node.index.totals.letters, node.vault.totals().envelopes) == (0, 0)


def test_a_delegate_cannot_send_the_records_abroad(world, remote):
    world.ok(PETRA, care.appointing(PAUL, capacity="delegate"))
    abroad = granting("hospital", HOSPITAL, compartments=[GENERAL], not_after=world.time_ms + DAY_MS)
    assert world.refused(PAUL, abroad) == "consent.relative_not_allowed"


def test_under_protocol_version_5_no_consent_names_a_foreign_party():
    world = kit.ContractHarness(registry=Registry((*SHARED[5], contract.CONTRACT))).populate()
    world.ok(NORTH, linked(world).admitting())
    world.ok(PETRA, granting("everyone", None))
    for grantee in (HOSPITAL, READER):
        assert world.refused(PETRA, granting("abroad", grantee)) == "consent.unknown_grantee"
    assert basis(world) == "no-basis"


def test_a_vote_that_completes_after_a_validator_change_does_not_restore_old_validators(world, remote):
    former, update = Remote(world), remote.recognising(replace(NETWORK, name="Alpine Care"))
    world.time_ms += DAY_MS
    remote.replace_validator(0, "new")
    world.ok(SOUTH, remote.following())
    world.ok(NORTH, update)
    assert link_of(world).network.name == "Alpine Care"
    assert world.refused(SOUTH, former.following(height=999)) == "federation.forged_proof"
    world.ok(NORTH, remote.admitting())
    former.height = 999
    world.ok(PAUL, former.freezing())


def receipt_for(world, body):
    """Return this network's receipt for an operation. Only its chain id and its transaction are real."""
    header = replace(Remote(world).proof().header, chain_id=world.chain_id)
    statement = VerdictStatement(world.sign(NORTH, body).raw, b"", MerklePath(0, []))
    return encode_receipt(Receipt(1, statement, header, None, None, None, [], NO_CHECKSUM))


@pytest.mark.parametrize(("height", "is_followed"), [(10**9, True), (10**9, False), (1, False)])
def test_a_forged_header_at_any_height_is_evidence_of_a_fork(world, remote, height, is_followed):
    earlier, thief = remote.proof(), Remote(world)
    world.time_ms += 1
    if is_followed:
        thief.height = height
        thief.replace_validator(0, "accomplice")
    body = thief.following() if is_followed else thief.admitting(proof=thief.licence_proof(height=height))
    world.ok(NORTH, body)
    forged = client.evidence_in(receipt_for(world, body), world.chain_id)
    later = remote.proof()

    def freezing(*both):
        return contract.Freeze(CHAIN_ID, *map(codec.encode, both))

    assert world.refused(PAUL, freezing(later, earlier)) == "federation.no_fork"
    world.ok(PAUL, freezing(forged, earlier if height == 1 else later))
    assert link_of(world).status == "frozen"
    with pytest.raises(Refused, match=r"federation\.wrong_chain"):
        client.evidence_in(receipt_for(world, granting("unrelated", DORA)), world.chain_id)


@pytest.mark.parametrize(("version", "is_allowed"), [(9, False), (10, True)])
def test_one_foreign_hospital_cannot_use_up_its_networks_quota(world, permitted, version, is_allowed):
    switches = rules.Switches([rules.Switched(rules.SHARED, version, 0, True)], [])
    world.state.apply([(rules.SWITCHES.key(), codec.encode(switches))])
    world.state.apply([(quotas.QUOTAS.key(), codec.encode(quotas.Quotas(16 * 1024, 4 * 1024)))])
    other_key, overlay = actor("other reader").key, Overlay(world.state)
    context = SimpleNamespace(state=overlay, time_ms=world.time_ms)
    other_hospital = foreign.activate(NETWORK.local_id, WEST.id, context)
    other_reader = kit.Actor("other reader", other_key, foreign.activate(other_hospital, PAUL.id, context))
    foreign.add_key(other_reader.id, other_key.public, world.time_ms + DAY_MS, context)
    world.state.apply(overlay.changes())
    reading = kit.asking(compartments=[GENERAL])
    while (code := world.leaf(reader(), reading).code) == "ok":
        pass
    assert code == "quota.member_full"
    assert all(world.leaf(other_reader, reading).code == "ok" for _ in range(5)) == is_allowed
