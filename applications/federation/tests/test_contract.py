"""The federation contract, and the shared rules for foreign readers."""

import pytest
from msgspec.structs import replace

from consilium.applications.federation import contract, links, proofs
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
from consilium.contracts.access import access
from consilium.contracts.network import quotas, rules
from consilium.contracts.people import credentials, identity, teams
from consilium.ledger import codec
from consilium.ledger.validators import Validator, ValidatorSet
from consilium.node.portal.access import Credentials, may_read_events
from consilium.testkit import contracts as kit
from consilium.testkit.contracts import DAY_MS, DORA, NORTH, PAUL, PETRA, SOUTH, WEST, actor, granting, some

GENERAL = kit.compartment_of(PETRA)


@pytest.fixture
def world():
    return kit.ContractHarness().populate()


@pytest.fixture
def remote(world):
    return linked(world)


def basis(world, who=None, compartment=GENERAL, purpose="TREAT"):
    return world.ask(who or reader(), compartments=[compartment], purpose=purpose).verdicts[0].basis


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
    assert links.current(world.state) == []
    assert world.refused(NORTH, remote.admitting()) == "federation.unknown_network"


def test_a_bad_description_is_refused(world):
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


def test_only_a_consent_that_names_the_reader_or_the_institution_permits(world, remote):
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

    world.ok(PETRA, granting("block", READER, effect="deny"))
    assert basis(world) == "denied"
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


def test_a_bad_admission_is_refused(world, remote):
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


def test_a_new_vote_removes_an_institution_and_a_consent_stays_with_its_country(world, remote):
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


def test_a_long_chain_of_changes_is_followed_in_steps_and_former_keys_prove_nothing(world, remote):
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


def test_a_fork_freezes_the_link_until_one_vote_revives_it(world):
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


def test_lapsed_trust_is_revived_by_one_vote(world, remote):
    world.time_ms += links.TRUST_MS - DAY_MS
    world.ok(SOUTH, remote.following())
    world.time_ms += 2 * DAY_MS
    world.ok(NORTH, remote.admitting())
    world.time_ms += links.TRUST_MS
    for body in (remote.following(), remote.admitting(1)):
        assert world.refused(NORTH, body) == "federation.lapsed"
    world.ok(NORTH, remote.recognising())
    world.ok(NORTH, remote.admitting(1))
