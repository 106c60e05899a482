"""One table says whether each error of the infrastructure will pass."""

import pytest

from consilium.cli.error_catalogue import load_all
from consilium.ledger.errors import Refused, refused_by_others
from consilium.runtime.transient_errors import NATURES, NODE_AREAS, Nature, may_have_committed, nature_of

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
