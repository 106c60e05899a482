"""The tag key against integers: what is dealt adds up, what is passed on stays, and whoever deals badly has a name."""

from __future__ import annotations

from itertools import combinations

import msgspec
import pytest
from hypothesis import given, settings, strategies as st

from consilium.client.crypto import boxes, group, tag_keys
from consilium.client.crypto.sharing import lagrange_at_zero
from consilium.client.crypto.tag_keys import Deal, TagKey
from consilium.ledger.crypto import SigningKey
from consilium.ledger.errors import Refused

CHAIN = bytes(32)
NAMES = tuple(sorted(bytes([n]) * 16 for n in range(1, 7)))
SIGNING = {name: SigningKey(name * 2) for name in NAMES}
BOXES = {name: boxes.box_key_of(name * 2) for name in NAMES}
sizes = st.integers(1, 5).flatmap(lambda n: st.tuples(st.integers(1, n), st.just(n)))


def speaks_for(who: bytes, key: bytes) -> bool:
    return SIGNING[who].public == key


def deals_of(plan, dealers=None, shares=None) -> list[Deal]:
    recipients = [BOXES[one].public for one in plan.members]
    return [
        tag_keys.make_deal(plan, one, SIGNING[one], recipients, None if shares is None else shares[one])
        for one in dealers or tag_keys.dealers(plan)
    ]


def shares_of(deals, key: TagKey) -> dict:
    return {one: tag_keys.share_of(deals, key, one, BOXES[one]) for one in key.members}


def secret_of(shares, threshold: int) -> int:
    """What nobody may do in life: put k shares together."""
    some = list(shares.values())[:threshold]
    weights = lagrange_at_zero(tuple(one.index for one in some))
    pairs = zip(some, weights, strict=True)
    return sum(number(one.scalar) * number(weight) for one, weight in pairs) % group.ORDER


def number(scalar: bytes) -> int:
    return int.from_bytes(scalar, "little")


def code_of(call, *arguments) -> str:
    with pytest.raises(Refused) as refused:
        call(*arguments)
    return refused.value.code


@settings(max_examples=15, deadline=None)
@given(sizes)
def test_any_k_shares_reconstruct_the_jointly_generated_secret(size: tuple[int, int]) -> None:
    threshold, count = size
    deals = deals_of(tag_keys.plan(CHAIN, NAMES[:count], threshold))
    key = tag_keys.combine(deals, speaks_for)
    shares = shares_of(deals, key)
    assert (key.threshold, key.members) == (threshold, NAMES[:count])
    for some in combinations(shares, threshold):
        secret = secret_of({one: shares[one] for one in some}, threshold)
        assert group.multiply_base(group.public_scalar(secret)) == key.point


def test_resharing_to_new_members_preserves_the_secret() -> None:
    first = deals_of(tag_keys.plan(CHAIN, NAMES[:3], 2))
    old = tag_keys.combine(first, speaks_for)
    shares = shares_of(first, old)
    plan = tag_keys.plan(CHAIN, NAMES[1:6], 3, old)
    passed = deals_of(plan, NAMES[:2], shares)
    new = tag_keys.combine(passed, speaks_for)
    assert (new.point, new.threshold, new.members) == (old.point, 3, NAMES[1:6])
    renewed = shares_of(passed, new)
    assert secret_of(renewed, 3) == secret_of(shares, 2)
    assert renewed[NAMES[1]].scalar != shares[NAMES[1]].scalar
    assert tag_keys.share_of(passed, new, NAMES[0], BOXES[NAMES[0]]) is None
    # once more, by other dealers than the first time
    third = deals_of(tag_keys.plan(CHAIN, NAMES[:4], 2, new), NAMES[2:6], renewed)
    assert secret_of(shares_of(third, tag_keys.combine(third, speaks_for)), 2) == secret_of(shares, 2)


def test_impossible_key_generation_plans_are_rejected() -> None:
    for members, threshold in ((NAMES[:2], 3), (NAMES[:2], 0), ((), 1), ((NAMES[0], NAMES[0]), 1)):
        assert code_of(tag_keys.plan, CHAIN, members, threshold) == "patients.bad_plan"


def test_generating_a_new_key_needs_exactly_one_contribution_from_every_member() -> None:
    plan = tag_keys.plan(CHAIN, NAMES[:3], 2)
    deals = deals_of(plan)
    assert code_of(tag_keys.combine, deals[:2], speaks_for) == "patients.too_few_deals"
    assert code_of(tag_keys.combine, [], speaks_for) == "patients.too_few_deals"
    assert code_of(tag_keys.combine, [*deals, deals[0]], speaks_for) == "patients.bad_deal"
    assert code_of(deals_of, plan, [NAMES[4]]) == "patients.not_a_dealer"


def test_the_error_for_an_invalid_deal_identifies_its_dealer() -> None:
    plan = tag_keys.plan(CHAIN, NAMES[:3], 2)
    good = deals_of(plan)
    liar = NAMES[1]

    def signed(**changes) -> list[Deal]:
        changed = msgspec.structs.replace(good[1], **changes)
        signature = SIGNING[liar].sign(tag_keys._signing_digest(changed))
        return [good[0], msgspec.structs.replace(changed, signature=signature), good[2]]

    unsigned = [good[0], msgspec.structs.replace(good[1], version=2), good[2]]
    point = group.multiply_base(group.random_scalar())
    for deals in (
        unsigned,
        signed(version=2),
        signed(commitments=(point,)),
        signed(commitments=(point, bytes(32))),
        signed(parcels=good[1].parcels[:2]),
        signed(key=SIGNING[NAMES[2]].public),
    ):
        with pytest.raises(Refused, match=liar.hex()) as refused:
            tag_keys.combine(deals, speaks_for)
        assert refused.value.code == "patients.bad_deal"
    deals = signed(parcels=good[0].parcels)  # whole, and not what was committed to
    key = tag_keys.combine(deals, speaks_for)
    with pytest.raises(Refused, match=liar.hex()):
        tag_keys.share_of(deals, key, NAMES[0], BOXES[NAMES[0]])


def test_a_dealer_that_reshares_a_different_secret_is_identified() -> None:
    first = deals_of(tag_keys.plan(CHAIN, NAMES[:2], 2))
    old = tag_keys.combine(first, speaks_for)
    shares = shares_of(first, old)
    plan = tag_keys.plan(CHAIN, NAMES[:3], 2, old)
    shares[NAMES[1]] = msgspec.structs.replace(shares[NAMES[1]], scalar=group.random_scalar())
    with pytest.raises(Refused, match=NAMES[1].hex()):
        tag_keys.combine(deals_of(plan, NAMES[:2], shares), speaks_for)
    shares = shares_of(first, old)
    one = deals_of(plan, NAMES[:1], shares)
    assert code_of(tag_keys.combine, one, speaks_for) == "patients.too_few_deals"
