"""The console can make every kind of proposal that the contracts have."""

import re
from types import SimpleNamespace
from typing import get_args

import msgspec
import pytest

from consilium.appkit import hooks, plugins
from consilium.appkit.routes import RouteError
from consilium.client.wallet.online_keys import HeldKey
from consilium.contracts.network import ballot, operators
from consilium.contracts.registry import SHARED, Registry
from consilium.gateway.workflows.oversight import direct_votes, proposals, votes
from consilium.ledger import codec
from consilium.ledger.transaction import OPERATION_BODY_BYTES_MAX
from consilium.testkit.memory.network import network
from tests.architecture.rules import PROJECT

CONSOLE = PROJECT / "web" / "portal" / "console"
OPERATIONS = Registry().operations
CHANGES = {kind.__name__ for kind in get_args(ballot.Votable)}
KINDS = CHANGES | {OPERATIONS[name].body.__name__ for name in ("rules.switch", "documents.adopt")}
FORM_KINDS = KINDS | {"StopWriting"}
OPENING_NO_VOTE = {
    *operators.KEY_CHANGES,
    *("custody.leave", "governance.replace_key", "operators.declare", "summary.set_key"),
    *("governance.vote", "governance.withdraw"),
}
"""The operations that need two operators, but that an institution decides alone or that concern an open proposal."""

ID, KEY, OTHER_KEY, PROOF = "01" * 16, "02" * 32, "03" * 32, "04" * 64
NEW_KEYS = {"key": KEY, "encryption_key": OTHER_KEY, "author_point": "05" * 32, "proof": PROOF}
APPLICATION = {**NEW_KEYS, "roles": ["author"]}
SAMPLES = {
    "AddValidator": {"key": KEY, "institution": ID},
    "AdmitInstitution": {"application": APPLICATION},
    "AdmitMember": {"name": "St Anna", "application": APPLICATION, "validator": "06" * 32},
    "Adopt": {"name": "formulary", "document": KEY},
    "ChangeQuotas": {"member_bytes": 2**30, "patient_bytes": 2**20},
    "ChangeReplication": {"factor": 4},
    "ChangeResearch": {"opt_out": True, "person_budget": 7},
    "ChangeRoles": {"institution": ID, "roles": ["issuer", "author"]},
    "ChangeSettings": {"settings": {"review_ms": 3_600_000}},
    "ChangeSharing": {"default": "opt-in", "providers": ["07" * 16, ID]},
    "GrantAllowance": {"institution": ID, "bytes": 1},
    "ReinstateInstitution": {"institution": ID},
    "RemoveValidator": {"key": KEY},
    "RenewKeys": {"institution": ID, "renewer": "07" * 16},
    "ReplaceOfflineKey": {"institution": ID, "offline_key": KEY, "proof": PROOF},
    "ReplaceOperators": {"institution": ID, "operators": [{"key": KEY}, {"key": OTHER_KEY, "proof": PROOF}]},
    "ReplaceValidator": {"institution": ID, "old": KEY, "new": OTHER_KEY, "proof": PROOF},
    "RestoreKeys": {"institution": ID, **NEW_KEYS},
    "SuspendInstitution": {"institution": ID},
    "SwitchRules": {"name": "shared", "version": 7, "from_ms": 1},
}


def test_the_gateway_and_the_form_offer_the_kinds_of_the_contracts():
    assert {kind.__name__ for kind in get_args(proposals.Change)} == KINDS
    form_table = (CONSOLE / "proposal-form.ts").read_text("utf-8").partition("const KINDS")[2]
    assert set(re.findall(r"^  ([A-Z]\w+): ", form_table, re.MULTILINE)) == FORM_KINDS


@pytest.mark.parametrize("language", ["en", "de"])
def test_each_kind_has_a_label_and_a_title(language):
    texts = "".join(path.read_text("utf-8") for path in (CONSOLE / "texts").glob(f"*{language}.ts"))
    assert set(re.findall(r'"propose\.kind\.(\w+)"', texts)) == FORM_KINDS
    assert set(re.findall(r'"votes\.kind\.(\w+)"', texts)) == CHANGES


async def test_each_request_becomes_an_operation_of_its_kind_with_all_its_keys():
    async with network() as care:
        for kind in sorted(KINDS):
            requested = msgspec.convert({"kind": kind, **SAMPLES[kind]}, proposals.Change)
            operation = await proposals._operation(care.north, bytes(16), requested)
            body = codec.decode(operation.body, OPERATIONS[operation.name].body, OPERATION_BODY_BYTES_MAX)
            change = msgspec.structs.astuple(body)[1] if kind in CHANGES else body
            assert type(change).__name__ == kind
            assert all(text in operation.body.hex() for text in re.findall(r"[0-9]{32,}", str(SAMPLES[kind])))


async def test_the_console_can_start_every_operation_that_opens_a_vote():
    """If this fails for an application's new vote, implement the hook `vote_forms`."""
    shared_contracts = [contract for contracts in SHARED.values() for contract in contracts]
    voting_operations = {
        spec.name
        for contract in (*shared_contracts, *plugins.in_every_version())
        for spec in contract.operations
        if operators.needs_approval(spec)
    }
    async with network() as care:
        changes = [msgspec.convert({"kind": kind, **SAMPLES[kind]}, proposals.Change) for kind in KINDS]
        started = [await proposals._operation(care.north, bytes(16), change) for change in changes]
        started.append(await proposals._direct_operation(care.north, proposals.StopWriting(ID)))
        forms = [form for find_forms in hooks.VOTE_FORMS.providers() for form in await find_forms(care.north)]
    console_operations = {operation.name for operation in started} | {form.operation for form in forms}
    assert console_operations == voting_operations - OPENING_NO_VOTE


async def test_an_application_vote_accepts_only_offered_operations_and_valid_input():
    async with network() as care:
        # The network has no link that it could end.
        for operation_name in ("identity.add_key", "federation.freeze", "federation.end"):
            with pytest.raises(RouteError, match="no application offers"):
                await direct_votes.require_form(care.north, operation_name)
        recognition, ending = await hooks.VOTE_FORMS.provider()(care.north)
    with pytest.raises(RouteError, match=r"federation\.bad_description"):
        direct_votes.operation_of(recognition, "{}")
    with pytest.raises(RouteError, match="this option is not offered"):
        direct_votes.operation_of(ending, "not a chain id")


async def test_a_gateway_without_the_key_for_voting_says_so_instead_of_reporting_an_outage():
    recording_key = msgspec.structs.replace(HeldKey.generate(["recording"], 2**53), is_active=True)
    async with network() as care:
        context = SimpleNamespace(session=care.session(care.north.wallet.with_online_keys([recording_key])))
        request = SimpleNamespace(value=proposals.NewProposal(proposals.StopWriting(ID)), path={"id": ID})
        for handler in (proposals.make_proposal, proposals.withdraw_proposal, votes.cast_vote):
            with pytest.raises(RouteError, match="key for voting is not on this server") as error:
                await handler(context, request)
            assert error.value.status == 409
