"""Random sequences of claims, voids and corrections get the same amounts as a slow, obvious reference gives."""

from __future__ import annotations

from datetime import date
from decimal import Decimal

import pytest
from hypothesis import given, settings, strategies as st
from msgspec.structs import replace

from consilium.applications.claims.model.adjudication import PlanAccumulators, decide, used
from consilium.applications.claims.model.cost_sharing import CostShares, shares_of
from consilium.applications.claims.model.documents import Decided, PlacedLine, ResponseDocument
from consilium.applications.claims.model.totals import require_reply
from consilium.applications.claims.tests.plan_fixtures import bill, cover, line
from consilium.applications.claims.tests.terms_fixtures import plan
from consilium.ledger import codec

CPT = "http://www.ama-assn.org/go/cpt"
CODES = ("71046", "72141", "72148", "72149", "72158", "72159", "99213")
SCOPES = {
    "72148": {"72148"},
    "72148-72149": {"72148", "72149"},
    "72141-72158": {"72141", "72148", "72149", "72158"},
    "7*": set(CODES) - {"99213"},
    "": set(CODES),
}
"""The codes that each pattern covers, from the most specific pattern to the least."""

entries = st.fixed_dictionaries(
    {"pays_percent": st.integers(1, 100)},
    optional={
        "copay_per_line": st.integers(0, 40),
        "price_per_unit": st.integers(1, 400),
        "units_a_year": st.integers(1, 9),
        "before_deductible": st.booleans(),
    },
)
scopes = st.tuples(st.sampled_from([*SCOPES]), st.sampled_from(["", "26"]), st.sampled_from(["", "11", "22"]))
services = st.fixed_dictionaries(
    {
        "code": st.sampled_from(CODES),
        "modifier": st.sampled_from(["", "26", "TC"]),
        "place": st.sampled_from(["11", "22", "23"]),
        "year": st.sampled_from([2026, 2026, 2027]),
        "units": st.integers(1, 3),
        "charge": st.integers(1, 60_000),
        "first_payer": st.tuples(st.integers(1, 100), st.integers(0, 100)),
    }
)
steps = st.tuples(
    st.sampled_from(["claim", "claim", "secondary", "void", "correct"]),
    st.integers(0, 20),
    st.lists(services, min_size=1, max_size=3),
)


def first_payment(service):
    """Return what the first payer allowed and paid."""
    allowed = max(service["charge"] * service["first_payer"][0] // 100, 1)
    return allowed, allowed * service["first_payer"][1] // 100


def reference_line(terms, history, service, is_secondary):
    """Decide one line from the complete history, without indexes or running totals."""
    entries_by_scope, deductible, maximum = terms
    candidates = [
        (pattern, modifier, place)
        for pattern in SCOPES
        for modifier in ("26", "")
        for place in (service["place"], "")
        if service["code"] in SCOPES[pattern] and modifier in ("", service["modifier"])
    ]
    scope = next((candidate for candidate in candidates if candidate in entries_by_scope), None)
    entry = entries_by_scope.get(scope, {})
    first_allowed, first_paid = first_payment(service) if is_secondary else (service["charge"], 0)
    price = min(first_allowed, entry.get("price_per_unit", 10**9) * 100 * service["units"])
    rest = max(price - first_paid, 0)
    this_year = [row for row in history if row["year"] == service["year"]]
    units_used = sum(row["units"] for row in this_year if row["scope"] == scope)
    units = min(service["units"], entry.get("units_a_year", 10**9) - units_used)
    row = {"year": service["year"], "scope": scope, "units": 0, "paid": 0, "owed": rest, "shares": [0, 0, 0]}
    if scope is None or units <= 0:
        return row
    covered = price * units // service["units"]
    deductible_left = deductible * 100 - sum(earlier["shares"][0] for earlier in this_year)
    shares = [0 if entry.get("before_deductible") else min(covered, deductible_left)]
    shares.append(min(covered - sum(shares), entry.get("copay_per_line", 0) * 100))
    shares.append((covered - sum(shares)) * (100 - entry["pays_percent"]) // 100)

    def forgive_above(limit):
        for index in (2, 1, 0):
            shares[index] -= min(shares[index], max(sum(shares) - max(limit, 0), 0))

    forgive_above(maximum * 100 - sum(sum(earlier["shares"]) for earlier in this_year))
    paid = min(covered - sum(shares), rest)
    forgive_above(rest - paid - (price - covered))
    return row | {"units": units, "paid": paid, "owed": rest - paid, "shares": shares}


def plan_of(entries_by_scope, deductible, maximum):
    return plan(
        *(
            entry
            | {"codes": [f"{CPT}|{pattern}"] if pattern else []}
            | {"modifiers": [modifier] if modifier else [], "places": [place] if place else []}
            for (pattern, modifier, place), entry in entries_by_scope.items()
        ),
        deductible=deductible,
        patient_pays_at_most=maximum,
    )


def claim_of(billed_services):
    lines = [
        PlacedLine(
            number=1,
            service=(f"{CPT}|{service['code']}",),
            modifiers=(f"{CPT}|{service['modifier']}",) if service["modifier"] else (),
            place=service["place"],
            first_day=date(service["year"], 1, 15),
            units=Decimal(service["units"]),
            net=service["charge"],
        )
        for service in billed_services
    ]
    return bill(*lines, written=date(2027, 1, 15))


def first_reply(billed_services):
    lines = tuple(
        Decided(number=number, allowed=allowed, paid=paid)
        for number, (allowed, paid) in enumerate(map(first_payment, billed_services), 1)
    )
    totals = {name: sum(getattr(decision, name) for decision in lines) for name in ("allowed", "paid")}
    return ResponseDocument(
        document=b"", names=(), claim=(), outcome="granted", currency="USD", lines=lines, **totals
    )


@pytest.mark.integration
@settings(max_examples=100)
@given(
    st.dictionaries(scopes, entries, min_size=1, max_size=8),
    st.integers(0, 500),
    st.integers(0, 600),
    st.lists(steps, min_size=3, max_size=10),
)
@pytest.mark.extended
def test_random_claims_voids_and_corrections_agree_with_the_reference(
    entries_by_scope, deductible, margin, sequence
):
    terms = (entries_by_scope, deductible, deductible + margin)
    benefit_plan, standing_claims = plan_of(*terms), []
    for action, position, billed_services in sequence:
        if action in ("void", "correct") and standing_claims:
            standing_claims.pop(position % len(standing_claims))
        if action == "void":
            continue
        history, rows = [row for _, _, rows in standing_claims for row in rows], []
        for service in billed_services:
            rows.append(reference_line(terms, [*history, *rows], service, action == "secondary"))
        claim = claim_of(billed_services)
        earlier = [first_reply(billed_services)] if action == "secondary" else []
        usage = [use for old_claim, reply, _ in standing_claims for use in used(old_claim, reply)]
        reply = decide(benefit_plan, cover(last_day=None), claim, usage, earlier=earlier)
        require_reply(claim, reply, earlier)
        assert [
            (decision.paid, decision.patient_pays, list(shares_of(decision) or CostShares()))
            for decision in reply.lines
        ] == [(row["paid"], row["owed"], row["shares"]) for row in rows]
        standing_claims.append((claim, codec.decode(codec.encode(reply), ResponseDocument, 1 << 20), rows))


def as_released(reply):
    """Return a response as the releases stored it, without the parts of the patient's share."""
    return replace(reply, lines=tuple(replace(decision, details=()) for decision in reply.lines))


@pytest.mark.parametrize("stored", [as_released, lambda reply: reply])
def test_coinsurance_does_not_meet_the_deductible_after_a_void(stored):
    terms, voided, kept = plan(deductible=500), bill(line(net=300_00)), bill(line(net=1_000_00))
    kept_reply = decide(terms, cover(), kept, used(voided, decide(terms, cover(), voided)))
    usage = used(kept, stored(kept_reply))
    assert PlanAccumulators(terms, usage).deductible[2026] == 200_00
    third = decide(terms, cover(), kept, usage).lines[0]
    assert shares_of(third) == CostShares(300_00, 0, 140_00)
    assert kept_reply.lines[0].patient_pays + third.patient_pays == 800_00


def test_a_released_response_without_a_deductible_counts_nothing_towards_it():
    terms, claim = plan({"copay_per_line": 20}, deductible=100), bill(line(net=100_00))
    second_reply = decide(terms, cover(), claim, used(claim, decide(terms, cover(), claim)))
    accumulators = PlanAccumulators(terms, used(claim, as_released(second_reply)))
    assert (accumulators.deductible[2026], accumulators.paid[2026]) == (0, 36_00)
