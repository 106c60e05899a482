"""The ledger's rules for agreements, their payments, and a node without the evaluator."""

import sys
from importlib import metadata

import pytest
from msgspec.structs import replace

from consilium.appkit import plugins
from consilium.applications.accounts import contract as accounts
from consilium.applications.accounts.contract.version_2 import DrawHold
from consilium.applications.agreements import client, contract
from consilium.applications.agreements.contract import guards
from consilium.applications.agreements.tests import cases
from consilium.applications.agreements.tests.cases import ACTIVE, EXPIRE, SIGN, VISITS, counting, reporting
from consilium.applications.visit import contract as visit
from consilium.applications.visit.tests import cases as visits
from consilium.client.operations.identity.carried import UNSIGNED
from consilium.contracts.api import Supply
from consilium.contracts.network.rules import SwitchRules
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.node.consensus.rule_watch import RuleWatch
from consilium.testkit.contracts import DAY_MS, NORTH, PETRA, SOUTH, WEST, ContractHarness, actor, publishing
from tests.unit.contracts.golden_care_cases import by
from tests.unit.node.consensus.rule_watch_fixtures import Speaker


@pytest.mark.parametrize("operation", cases.EXPECTED)
def test_each_agreement_operation_returns_the_expected_code_for_each_case(operation):
    actors, found = {one.id: one for one in (NORTH, SOUTH, WEST, PETRA)}, {}
    for name, _, prepare in cases.EXPECTED[operation]:
        world = ContractHarness().populate()
        sender, body = prepare(world)
        found[name] = world.leaf(actors[sender], body).code.removeprefix("agreements.")
    assert found == {name: code for name, code, _ in cases.EXPECTED[operation]}


@pytest.fixture
def world():
    found = ContractHarness().populate()
    by(NORTH, SIGN, *ACTIVE)(found)
    return found


def balance(world, who):
    return accounts.ACCOUNTS.get(world.state, cases.USD, who.id).balance


def test_a_fixed_payment_is_released_once_and_only_after_its_state_is_reached(world):
    take = accounts.Take(cases.escrows(world)[0].subject, 10_00, None, None)
    assert world.refused(SOUTH, take) == "accounts.unseen"
    world.ok(SOUTH, reporting())
    world.ok(SOUTH, take)
    assert world.refused(SOUTH, take) == "accounts.unknown_hold"
    assert balance(world, SOUTH) == 10_00


def test_a_payment_per_unit_is_cumulative_and_stops_at_its_limit(world):
    hold = cases.escrows(world)[1].subject
    first = counting()(world)
    world.ok(SOUTH, first)
    assert world.refused(SOUTH, accounts.Take(hold, 200_00, None, None)) == "accounts.unseen"
    assert world.refused(SOUTH, DrawHold(hold, 89_99)) == "accounts.unseen"
    world.ok(SOUTH, DrawHold(hold, 90_00))
    assert balance(world, SOUTH) == 110_00
    again = cases.model.MoveAgreement(cases.ID, 1, cases.COUNT, [], first.attestations)
    assert world.refused(SOUTH, again) == "agreements.not_attested"
    world.ok(SOUTH, counting(VISITS[11:], moves=1)(world))
    world.ok(SOUTH, DrawHold(hold, 0))
    assert balance(world, SOUTH) == 200_00


def test_visits_that_both_sides_have_signed_are_paid_once(world):
    for who, body in (*visits.READY, (SOUTH, lambda world: visits.offering(world, places=11, minutes=10))):
        world.ok(who, body(world) if callable(body) else body)
    slips = [actor(f"visit-slip/{place}") for place in range(11)]
    ids = [visit.visit_of(one.key.public) for one in slips]
    world.ok(SOUTH, *(visits.booking(world, place, one) for place, one in enumerate(slips)))
    move = cases.model.MoveAgreement(cases.ID, 0, cases.COUNT, [], ids)
    for place, (slip, identifier) in enumerate(zip(slips, ids, strict=True)):
        assert world.refused(SOUTH, move) == "agreements.not_attested"
        world.time_ms = visits.BEGINS_MS + place * 10 * visit.MINUTE_MS
        steps = (
            (slip, visit.Join(identifier, "patient", visits.form_of(), UNSIGNED)),
            (visits.DESK, visit.Join(identifier, "clinician", visits.form_of(), UNSIGNED)),
            (visits.DESK, visit.End(identifier, False, UNSIGNED)),
            (slip, visit.Confirm(identifier, UNSIGNED)),
        )
        world.ok(SOUTH, *(visits.said(world, who, body) for who, body in steps))
    world.ok(SOUTH, move, DrawHold(cases.escrows(world)[1].subject, 90_00))
    assert balance(world, SOUTH) == 110_00
    assert world.refused(SOUTH, replace(move, moves=1)) == "agreements.not_attested"


def test_the_largest_template_can_be_proposed_and_the_largest_agreement_can_be_stored():
    world, report = ContractHarness().populate(), cases.TEMPLATE["transitions"][0]
    guard = cases.GUARD + " " * 210
    content = cases.encoded(transitions=[{**report, "name": f"t{n}", "guard": guard} for n in range(16)])
    assert len(content) > 7_800
    body = publishing(NORTH, content, "largest")
    proposal = replace(cases.proposing()(world), template=body.document)
    world.ok(NORTH, Supply(body.document, 0, content), body, proposal)
    most, parties = codec.UINT_MAX, [NORTH.id] * 6
    terms = (bytes(32), parties, [most] * 16, cases.USD, most, cases.model.AgreementVersion(cases.ID, most))
    largest = cases.model.Agreement(*terms, "replaced", parties, 15, most, most, most, [most] * 4)
    assert len(codec.encode(largest)) <= cases.model.AGREEMENTS.bytes_max


def test_a_move_within_a_state_does_not_postpone_its_timeout(world):
    world.time_ms += 29 * DAY_MS
    world.ok(SOUTH, counting()(world))
    world.time_ms += DAY_MS
    assert world.refused(SOUTH, reporting(moves=1)) == "agreements.too_late"
    world.ok(SOUTH, EXPIRE)


def test_the_payer_gets_its_money_back_without_any_other_party(world):
    releases = [accounts.Release(one.subject) for one in cases.escrows(world)]
    assert world.refused(NORTH, *releases) == "accounts.hold_stands"
    world.time_ms = cases.END_MS + contract.COLLECTION_MS
    world.ok(NORTH, *releases)
    assert balance(world, NORTH) == 210_00


def test_the_contract_reads_no_record_consent_or_patient(world, monkeypatch):
    move, read, get = counting()(world), [], type(world.state).get
    monkeypatch.setattr(type(world.state), "get", lambda state, key: read.append(key) or get(state, key))
    world.ok(SOUTH, move, reporting(moves=1))
    owners = {slot.prefix: one.name for one in world.registry.contracts for slot in one.slots}
    used = {owners[world.registry.slot_of(key).prefix] for key in read}
    assert {"agreements", "documents", "facts"} <= used
    # Before any contract runs, the registry checks every sender for a death and for limits on its key.
    # It also reads the protocol version for the quotas.
    sender_checks = {"death", "identity", "managed", "offline_key", "rules"}
    assert used - sender_checks <= {"agreements", "documents", "facts", "governance", "quotas"}


def test_cedars_message_stays_out_of_the_ledgers_result():
    world = ContractHarness()
    body = cases._guarded(cases.GUARD.replace("score *", "other *"))(world)
    ((_, refusal),) = world.block([world.sign(NORTH, body)]).refusals
    assert refusal.detail == "transitions[0].guard: the guard of report does not validate"


def test_the_package_depends_on_the_evaluator_version_that_the_contract_pins():
    assert guards.EVALUATOR in metadata.requires("consilium")


@pytest.mark.parametrize("evaluator", ["pinned", "absent", "another version"])
async def test_only_a_node_with_the_pinned_evaluator_reports_that_it_is_ready(evaluator, monkeypatch):
    world = ContractHarness()
    world.ok(NORTH, SwitchRules("agreements", 1, world.time_ms + 7 * DAY_MS))
    monkeypatch.setattr(plugins, "_is_installed", plugins._is_installed.__wrapped__)
    if evaluator == "absent":
        monkeypatch.setitem(sys.modules, "cedarpy", None)
    if evaluator == "another version":
        monkeypatch.setattr(metadata, "version", lambda name: "4.12.3")
    speaker = Speaker(world)
    watch = RuleWatch(
        key=NORTH.key.public,
        rulebook=plugins.rulebook.__wrapped__(),
        state=lambda: world.state,
        tip_ms=lambda: world.time_ms,
        validators=lambda: world.validators,
        submitter=speaker,
        stop_voting=lambda: None,
    )
    await watch.check()
    is_ready = evaluator == "pinned"
    assert ("agreements" in watch.status()["ready"], len(speaker.said)) == (is_ready, is_ready)
    assert [one.name for one in watch.missing] == ([] if is_ready else ["agreements"])
    assert "accounts" in watch.status()["ready"]
    if not is_ready:
        with pytest.raises(Refused, match=r"agreements\.no_evaluator"):
            client.read_template("monthly-visits")
