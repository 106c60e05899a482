"""One table says whether each error of the infrastructure will pass."""

from dataclasses import replace

import pytest

from consilium.appkit import plugins
from consilium.cli.error_catalogue import load_all
from consilium.database import TRANSIENT
from consilium.ledger.errors import Refused, refused_by_others
from consilium.runtime.transient_errors import (
    NATURES,
    NODE_AREAS,
    Nature,
    may_have_committed,
    may_pass_soon,
    nature_of,
)

INFRASTRUCTURE = NODE_AREAS | {
    *("carrying", "chain", "database", "following", "gateway", "institutions"),
    *("jobs", "notices", "receiving", "store", "transaction"),
}


def test_every_error_of_the_infrastructure_has_an_explicit_entry() -> None:
    codes = {code for code in load_all() if code.partition(".")[0] in INFRASTRUCTURE}
    assert {code.partition(".")[0] for code in codes} == INFRASTRUCTURE
    assert sorted(codes - NATURES.keys()) == []


def test_every_entry_names_a_declared_error() -> None:
    assert sorted(NATURES.keys() - load_all().keys()) == []


@pytest.mark.parametrize(("code", "nature"), [("rpc.novel", Nature.LATER), ("consent.novel", Nature.FINAL)])
def test_an_unknown_error_is_final_unless_a_newer_node_failed_to_serve_the_call(code, nature) -> None:
    assert nature_of(refused_by_others(code, "")) is nature


def test_whether_a_transaction_may_have_committed_does_not_depend_on_the_errors_nature() -> None:
    assert may_have_committed(Refused("rpc.timeout"))
    assert may_have_committed(Refused("rpc.answer_too_large"))
    assert not may_have_committed(Refused("quota.member_full"))


def test_the_released_set_of_transient_database_errors_is_unchanged() -> None:
    names = "denied full lock_lost locked pooling unreachable wallet_outdated"
    assert {f"database.{name}" for name in names.split()} == TRANSIENT


def test_a_queue_waits_for_a_corrected_token_but_a_command_does_not() -> None:
    assert nature_of(Refused("rpc.unauthorised")) is Nature.OUTAGE
    assert not may_pass_soon(Refused("rpc.unauthorised"))
    assert may_pass_soon(Refused("rpc.busy"))


def test_a_manifest_classifies_only_its_applications_own_errors() -> None:
    manifest = plugins.installed()["messages"].manifest
    assert nature_of(refused_by_others("messages.rate_limited", "")) is Nature.LATER
    with pytest.raises(ValueError, match="own codes"):
        replace(manifest, outage_errors=("consent.unknown",))
