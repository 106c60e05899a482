"""Claims, coverages, answers and payments as systems write them: what is read, and which member a refusal names."""

from __future__ import annotations

import json
import string
from collections.abc import Callable, Sequence
from contextlib import suppress
from datetime import date
from decimal import Decimal
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given, strategies as st

from consilium.applications.claims.contract import LINES_MAX
from consilium.applications.claims.formats import fhir, fhir_resource
from consilium.applications.claims.model.documents import (
    ClaimDocument,
    CoverageDocument,
    Insurance,
    Line,
    Remittance,
    ResponseDocument,
    same,
)
from consilium.applications.claims.tests.readers import read_remittances
from consilium.applications.claims.tests.resources import (
    HERE,
    HL7,
    PAS,
    Json,
    adjudication,
    answer,
    answered,
    bundle,
    claim,
    coded,
    coverage,
    item,
    money,
    party,
    raw,
    reviewed,
    transfer,
)
from consilium.formats.fhir.xml import xml_of
from consilium.formats.money import written
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from tests.conftest import test_data as test_data


def bill(value: Json) -> ClaimDocument:
    (found,) = fhir.read_bills(raw(value))
    assert codec.fits(codec.encode(found), ClaimDocument)
    return found


def reply(value: Json) -> ResponseDocument:
    (found,) = fhir.read_replies(raw(value))
    assert codec.fits(codec.encode(found), ResponseDocument)
    return found


def remittance(value: Any) -> Remittance:
    (found,) = read_remittances(raw(value))
    assert codec.fits(codec.encode(found), Remittance)
    return found


def cover(value: Json) -> CoverageDocument:
    (found,) = fhir.read_covers(raw(value))
    assert codec.fits(codec.encode(found), CoverageDocument)
    return found


def refused(value: Any, read: Callable[[bytes], Sequence[object]] = fhir.read_bills) -> str:
    with pytest.raises(Refused) as caught:
        read(value if isinstance(value, bytes) else raw(value))
    return str(caught.value)


# --- whatever holds it ----------------------------------------------------------------------------------------------


def test_a_claim_parses_the_same_from_every_container_and_encoding() -> None:
    one = claim(item(value=120.5))
    expected = bill(one)
    assert (expected.names, expected.numbers) == (("Claim|claim", f"{HERE}/claim|1"), (f"{HERE}/claim|1",))
    assert (expected.patient, expected.payer) == ((f"{HERE}/party|pat",), (f"{HERE}/party|plan",))
    assert (expected.use, expected.written, expected.total) == ("claim", date(2026, 3, 2), 12_050)
    parameters = {"resourceType": "Parameters", "parameter": [{"name": "resource", "resource": one}]}
    written = [raw(form) for form in ([one], parameters, bundle(one))]
    written += [raw(one) + b"\n" + raw(coverage()), xml_of(one).encode(), raw(one).decode().encode("utf-16")]
    for form in written:
        (found,) = fhir.read_bills(form)
        for name in found.__struct_fields__:
            if name not in ("document", "names"):
                assert getattr(found, name) == getattr(expected, name)
        assert same(found.names, expected.names)


def test_absent_resources_give_an_empty_list_and_non_fhir_input_is_rejected() -> None:
    whole = raw(bundle(coverage(), claim(), answer(), transfer(96, total=96)))
    for read in (fhir.read_covers, fhir.read_bills, fhir.read_replies, read_remittances):
        assert len(read(whole)) == 1
        assert read(raw({"resourceType": "Patient", "id": "p"})) == []
        assert refused({"claim": 1}, read).startswith(
            "claims.bad_document: the file contains no FHIR resource"
        )
        assert refused(b"1 visit, 120 dollars", read).startswith("bundle.not_json")


def test_a_single_claim_keeps_its_bytes_and_an_excerpt_omits_other_claims() -> None:
    alone = raw(bundle(claim(), coverage(), {"resourceType": "Patient", "id": "p"}))
    assert fhir.read_bills(alone)[0].document == alone
    other = claim(id="other", patient=party("somebody else"))
    (mine, _) = fhir.read_bills(raw(bundle(claim(), coverage(), other, answer())))
    taken = [entry["resource"]["id"] for entry in json.loads(mine.document)["entry"]]
    assert taken == ["claim", "cov"]
    assert fhir.read_bills(mine.document)[0].names == mine.names
    (paid,) = read_remittances(raw(bundle(transfer(96, total=96), claim())))
    assert b'"Claim"' not in paid.document


def test_a_reference_yields_all_names_of_its_target() -> None:
    clinic = {"resourceType": "Organization", "id": "o", "identifier": [{"system": "npi", "value": "7"}]}
    found = bill(bundle(claim(provider={"reference": "Organization/o/_history/2"}), clinic))
    assert found.provider == ("Organization|o", f"{HERE}/Organization/o", "npi|7")
    elsewhere = {"reference": "https://b.example/fhir/Organization/o", **party("clinic")}
    assert bill(claim(provider=elsewhere)).provider == (
        "Organization|o",
        "https://b.example/fhir/Organization/o",
        f"{HERE}/party|clinic",
    )
    assert bill(claim(provider={"reference": "urn:uuid:1"})).provider == ("urn:uuid:1",)
    assert bill(claim(provider={"display": "Hill Clinic"})).provider == ()


def test_a_contained_patient_without_identifier_matches_only_within_its_file() -> None:
    inside = {"contained": [{"resourceType": "Patient", "id": "p"}], "patient": {"reference": "#p"}}
    covered = {
        "resourceType": "Coverage",
        "id": "c",
        "beneficiary": {"reference": "#p"},
        "payor": [party("plan")],
    }
    whole = claim(**{**inside, "contained": [*inside["contained"], covered]})
    one, (two,) = bill(whole), fhir.read_covers(raw(whole))
    assert same(one.patient, two.patient)
    assert not same(one.patient, bill(claim(**inside)).patient)
    named = {"resourceType": "Patient", "id": "p", "identifier": [{"system": "s", "value": "v"}]}
    assert bill(claim(**{**inside, "contained": [named]})).patient == ("s|v",)


# --- coverages ------------------------------------------------------------------------------------------------------


def test_a_coverage_is_parsed_with_its_period_order_and_plan() -> None:
    found = cover(
        coverage(
            period={"start": "1965", "end": "9999-12-31"},
            order=2,
            **{
                "class": [
                    {"type": coded("group"), "value": "G"},
                    {"type": coded("plan"), "value": "B", "name": "Full"},
                ]
            },
        )
    )
    assert (found.first_day, found.last_day) == (date(1965, 1, 1), None), (
        "from before computers, and for ever"
    )
    assert (found.order, found.plan, found.cancelled) == (2, ("B", "Full"), False)
    assert cover(coverage(status="cancelled")).cancelled
    assert cover(coverage(period={"end": "2026-02"})).last_day == date(2026, 2, 28)
    assert cover(coverage(contract=[{"reference": "Contract/7"}])).plan == ("Contract|7",)
    assert "Coverage.order: 100 is not a whole number" in refused(coverage(order=100), fhir.read_covers)


# --- claims ---------------------------------------------------------------------------------------------------------


def test_claim_lines_are_parsed_with_their_details() -> None:
    lens = {
        "sequence": 2,
        "productOrService": coded("lens"),
        "quantity": {"value": 2},
        "net": money("110.00"),
    }
    parts = [{"net": money(66)}, {"net": money(49)}, {"net": money(-5)}]
    glasses = item(
        7,
        220,
        detail=[{"sequence": 1, "unitPrice": money(100), "factor": 1.1}, lens | {"subDetail": parts}],
        modifier=[coded("left"), {"text": "new"}],
        servicedDate=None,
        servicedPeriod={"start": "2026-03-02T22:00:00-05:00", "end": "2026-03"},
    )
    (line,) = bill(claim(glasses)).lines
    assert (line.number, line.net, line.modifiers) == (7, 22_000, (f"{HERE}/service|left", "|new"))
    assert (line.first_day, line.last_day) == (date(2026, 3, 2), date(2026, 3, 31))
    frame, lenses = line.details
    assert (frame.net, frame.price) == (11_000, 11_000)
    assert (lenses.units, lenses.net) == (2, 11_000)
    assert [(one.number, one.net) for one in lenses.details] == [(1, 6_600), (2, 4_900), (3, -500)]


def test_a_missing_charge_is_derived_from_the_unit_price_or_details() -> None:
    assert bill(claim(item(net=None, quantity={"value": 3}, unitPrice=money("0.33")))).total == 99
    assert (
        bill(claim(item(net=None, unitPrice=None, detail=[{"net": money(5)}, {"net": money(7)}]))).total
        == 1_200
    )
    tablets = item(net=money("3.00"), unitPrice=money("0.0333"), quantity={"value": 90})
    assert bill(claim(tablets)).lines[0].price == Decimal("3.33"), "a price may be a part of a cent"
    told = refused(claim(item(net=None, quantity={"value": 3}, unitPrice=money("0.333"))))
    assert told.startswith("money.too_precise: Claim.item[0]: 3 times its price is 0.999")
    asked = claim(item(net=None, unitPrice=None), use="preauthorization")
    assert (bill(asked).currency, bill(asked).total) == ("", 0)


def test_a_missing_charge_is_derived_from_the_total_only_if_unambiguous() -> None:
    silent = {"net": None, "unitPrice": None}
    found = bill(claim(item(1, **silent), item(2, 50), total=money(170)))
    assert [one.net for one in found.lines] == [12_000, 5_000]
    free = bill(claim(item(1, **silent), item(2, **silent), item(3, 50), total=money(50)))
    assert [one.net for one in free.lines] == [0, 0, 5_000]
    less = bill(claim(item(1, **silent), item(2, 50), total=money(40)))
    assert [one.net for one in less.lines] == [0, 5_000], "it contradicts itself, and is read"
    missing = "Claim.item[0].net: missing: the line's charge cannot be derived"
    assert missing in refused(claim(item(1, **silent), item(2, 50)))
    assert missing in refused(claim(item(1, **silent), item(2, **silent), total=money(170)))
    assert "Claim.item[0].net.value: missing" in refused(claim(item(net={"currency": "USD"})))


def test_a_line_falls_back_to_the_billable_period_and_revenue_code() -> None:
    absent = {"coding": [{"system": f"{HL7}/data-absent-reason", "code": "na"}]}
    bed = item(productOrService=absent, revenue=coded("0120", "nubc"), servicedDate=None)
    (line,) = bill(claim(bed, billablePeriod={"start": "2026-03-01", "end": "2026-03-04"})).lines
    assert (line.service, line.first_day, line.last_day) == (
        ("nubc|0120",),
        date(2026, 3, 1),
        date(2026, 3, 4),
    )
    (said,) = bill(claim(item(productOrService={"text": "Massage"}))).lines
    assert (said.service, said.called) == (("|Massage",), "Massage")


@pytest.mark.parametrize(
    ("use", "priority", "expected"),
    [
        ("claim", "stat", "claim"),
        ("preauthorization", "normal", "standard"),
        ("predetermination", "normal", "standard"),
        ("preauthorization", "stat", "urgent"),
        ("preauthorization", "STAT", "urgent"),
    ],
)
def test_use_and_priority_determine_the_kind_of_request(use: str, priority: str, expected: str) -> None:
    assert bill(claim(use=use, priority={"coding": [{"code": priority}]})).use == expected


def test_insurances_are_parsed_in_sequence_with_their_responses() -> None:
    second = {
        "sequence": 2,
        "focal": True,
        "coverage": {"reference": "Coverage/two"},
        "preAuthRef": ["A", "B"],
    }
    first = {
        "sequence": 1,
        "coverage": {"reference": "Coverage/one"},
        "claimResponse": {"reference": "ClaimResponse/x"},
    }
    found = bill(claim(insurance=[second, first | {"focal": False}]))
    assert found.insurance == (
        Insurance(coverage=("Coverage|one",), is_this=False, answer=("ClaimResponse|x",)),
        Insurance(coverage=("Coverage|two",), is_this=True, authorisations=("A", "B")),
    )
    assert bill(claim(insurance=[first])).insurance[0].is_this, "the only one"
    named = item(extension=[{"url": f"{PAS}/extension-authorizationNumber", "valueString": "C"}])
    assert bill(claim(named)).insurance[0].authorisations == ("C",)
    assert bill(bundle(claim(insurer=None), coverage())).payer == (f"{HERE}/party|plan",)


@pytest.mark.parametrize(
    ("relation", "how"),
    [("replaces", "replaces"), ("resubmits", "resends"), ("7", "replaces"), ("prior", None)],
)
def test_a_related_claim_is_parsed_as_a_correction(relation: str, how: str | None) -> None:
    found = bill(
        claim(related=[{"claim": {"reference": "Claim/old"}, "relationship": coded(relation)}])
    ).related
    assert found is not None
    assert (found.claim, found.how) == (("Claim|old",), how)


def test_a_related_claim_with_another_relationship_code_is_not_parsed_as_a_correction() -> None:
    relations = [coded("associated"), coded("replacedby"), None]
    related = [{"claim": {"reference": "Claim/old"}, "relationship": one} for one in relations]
    assert bill(claim(related=related)).related is None
    both = [{"claim": {"reference": f"Claim/{one}"}, "relationship": coded("replaces")} for one in "ab"]
    assert "Claim.related: the claim corrects 2 claims" in refused(claim(related=both))


def test_a_line_that_an_update_cancels_is_omitted() -> None:
    out = [{"url": f"{PAS}/modifierextension-infoCancelled", "valueBoolean": True}]
    assert [one.number for one in bill(claim(item(1, modifierExtension=out), item(2))).lines] == [2]
    told = refused(claim(item(modifierExtension=[{"url": "https://b.example/not"}])))
    assert "Claim.item[0].modifierExtension: the modifier extension" in told


# --- bad input ------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("value", "told"),
    [
        (claim(item(net=money("120.505"))), "money.too_precise: Claim.item[0].net: '120.505'"),
        (claim(item(net=money("1,234"))), "money.bad_sum: Claim.item[0].net: '1,234' may be"),
        (claim(item(net=money(-5))), "money.bad_sum: Claim.item[0].net: -5 is negative"),
        (claim(item(net=money(10**18))), "money.too_large: Claim.item[0].net"),
        (claim(item(net=money("much"))), "money.bad_sum: Claim.item[0].net: 'much'"),
        (claim(item(net=money(True))), "money.bad_sum: Claim.item[0].net"),
        (claim(item(net=money(5, "dollars"))), "money.bad_currency"),
        (claim(item(net=money(5, None), unitPrice=None)), "money.bad_currency: Claim.item[0].net: no amount"),
        (claim(item(), item(net=money(5, "EUR"))), "claims.other_currency: Claim.item[1].net: EUR"),
        (
            claim(*[item(net=money(9 * 10**16), unitPrice=None)] * 2),
            "money.too_large: Claim.item: 18000000000000000000 in all",
        ),
        (claim(item(servicedDate="3/2/2026")), "servicedDate: '3/2/2026' may be 2026-02-03 or 2026-03-02"),
        (
            claim(item(servicedDate="2026-02-30")),
            "claims.bad_member: Claim.item[0].servicedDate: '2026-02-30'",
        ),
        (claim(item(servicedDate="0202-03-02")), "the year must be from 1971"),
        (
            claim(item(quantity={"value": "many"})),
            "Claim.item[0].quantity.value: 'many' is not a valid amount",
        ),
        (claim(item(productOrService="VISIT")), "Claim.item[0].productOrService: expected an object"),
        (claim(use="gift"), "Claim.use: 'gift' is not one of"),
        (claim(status="draft"), "Claim.status: the resource is a draft"),
        (claim(status="lost"), "Claim.status: 'lost' is not one of"),
        (claim(modifierExtension=[{"url": "x"}]), "Claim.modifierExtension: the modifier extension"),
        (claim(*[item()] * (LINES_MAX + 1)), "claims.too_many_lines: Claim.item has 101; the limit is 100"),
        (claim(item(detail=[{"net": money(0)}] * 101)), "claims.too_many_lines: Claim.item[0] has 101"),
        (
            claim(insurance=[{"focal": False}] * 33),
            "claims.too_many_lines: Claim.insurance has 33; the limit is 32",
        ),
        (claim(note="x" * 1_000_000), "claims.too_long: 1000"),
    ],
)
def test_a_parse_error_names_the_fhir_element_and_the_reason(value: Json, told: str) -> None:
    assert told in refused(value)


def test_the_total_size_of_excerpts_from_one_file_is_limited(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(fhir_resource, "EXCERPT_BYTES_MAX", 100_000)
    clinic = {"resourceType": "Organization", "id": "o", "name": "x" * 10_000}
    claims = [claim(id=str(number), provider={"reference": "Organization/o"}) for number in range(20)]
    assert len(fhir.read_bills(raw(bundle(*claims[:5], clinic)))) == 5
    assert (
        "claims.too_long: the claims in one file, each with its referenced resources, may total at most 100000 bytes"
        in refused(bundle(*claims, clinic))
    )


def test_amounts_parse_to_exact_minor_units_in_any_number_format() -> None:
    for value in (120, 120.0, "120", "120.00", "120.000", "120,0"):
        assert bill(claim(item(value=value))).total == 12_000
    exponent = raw(claim(item())).replace(b'"value": 120', b'"value": 1.2e2')
    assert fhir.read_bills(exponent)[0].total == 12_000
    yen = item(net=money(120, "JPY"), unitPrice=None)
    assert bill(claim(yen)).total == 120
    without = claim(item(net=money(5, None), unitPrice=None), total=money(5, "usd"))
    assert (bill(without).total, bill(without).currency) == (500, "USD"), "one of them says it for all"


ANYTHING = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats(allow_nan=False) | st.text(max_size=5),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.text(max_size=5), inner, max_size=3),
    max_leaves=5,
)


@given(
    data=st.data(),
    value=ANYTHING,
    which=st.sampled_from([claim(), answer(), transfer(1, total=1), coverage()]),
)
def test_any_value_in_any_fhir_element_is_parsed_or_rejected_with_its_path(
    data: st.DataObject, value: Any, which: Json
) -> None:
    written = json.loads(json.dumps(which))
    place: Any = written
    while True:
        name = data.draw(st.sampled_from(sorted(place) if isinstance(place, dict) else range(len(place))))
        if not isinstance(place[name], dict | list) or not place[name] or data.draw(st.booleans()):
            break
        place = place[name]
    place[name] = value
    for read in (fhir.read_covers, fhir.read_bills, fhir.read_replies, read_remittances):
        with suppress(Refused):
            for one in read(raw(written)):
                assert codec.fits(codec.encode(one), type(one))


# --- what a writer could write --------------------------------------------------------------------------------------

DAYS = st.dates(date(1971, 1, 1), date(2200, 12, 31))
NAMES = st.lists(
    st.builds(
        "{}|{}".format,
        st.text(string.ascii_lowercase, min_size=1, max_size=8),
        st.text(string.ascii_uppercase + string.digits, min_size=1, max_size=8),
    ),
    min_size=1,
    max_size=3,
    unique=True,
).map(tuple)
UNITS = st.decimals(0, 10**6, places=2)
SUMS = st.integers(0, 10**12)


@st.composite
def lines(draw: st.DrawFn) -> tuple[Line, ...]:
    count = draw(st.integers(1, 4))
    return tuple(
        Line(
            number=number,
            service=draw(NAMES),
            modifiers=draw(st.just(()) | NAMES),
            first_day=(day := draw(DAYS)),
            last_day=draw(DAYS.filter(lambda last, day=day: last >= day)),
            units=draw(UNITS),
            net=draw(SUMS),
        )
        for number in range(1, count + 1)
    )


def concept(names: Sequence[str]) -> Json:
    return {"coding": [{"system": one.partition("|")[0], "code": one.partition("|")[2]} for one in names]}


def reference(names: Sequence[str]) -> Json:
    (system, _, value), *_ = (one.partition("|") for one in names)
    return {"identifier": {"system": system, "value": value}}


def as_claim(one: ClaimDocument) -> Json:
    """How a provider's system would write it."""
    digits = 0 if one.currency == "JPY" else 2
    items = [
        item(
            line.number,
            productOrService=concept(line.service),
            modifier=[concept(line.modifiers)] if line.modifiers else None,
            servicedDate=None,
            servicedPeriod={"start": str(line.first_day), "end": str(line.last_day)},
            quantity={"value": str(line.units)},
            unitPrice=None,
            net=money(written(line.net, digits), one.currency),
        )
        for line in one.lines
    ]
    return claim(
        *items,
        identifier=[reference([number])["identifier"] for number in one.numbers],
        created=str(one.written),
        patient=reference(one.patient),
        provider=reference(one.provider),
        insurer=reference(one.payer),
        total=money(written(one.total, digits), one.currency),
    )


@pytest.mark.integration
@given(
    billed=lines(),
    currency=st.sampled_from(["EUR", "JPY", "USD"]),
    numbers=NAMES,
    parties=st.tuples(*[NAMES.map(lambda names: names[:1])] * 3),
    day=DAYS,
    total=SUMS,
)
@pytest.mark.extended
def test_a_claim_round_trips_through_fhir(
    billed: tuple[Line, ...], currency: str, numbers: tuple[str, ...], parties: Any, day: date, total: int
) -> None:
    expected = ClaimDocument(
        document=b"",
        names=("Claim|claim", *numbers),
        numbers=numbers,
        use="claim",
        patient=parties[0],
        provider=parties[1],
        payer=parties[2],
        written=day,
        currency=currency,
        lines=billed,
        total=total,
        insurance=(Insurance(coverage=("Coverage|cov",), is_this=True),),
    )
    found = bill(as_claim(expected))
    assert {name: getattr(found, name) for name in found.__struct_fields__ if name != "document"} == {
        name: getattr(expected, name) for name in expected.__struct_fields__ if name != "document"
    }


# --- answers --------------------------------------------------------------------------------------------------------


def test_a_response_gives_each_lines_amounts_and_denial_reasons() -> None:
    found = reply(answer(answered(), answered(2, denied="not-covered")))
    assert (found.claim, found.outcome, found.use) == (("Claim|claim",), "granted", "claim")
    first, second = found.lines
    assert (first.allowed, first.paid, first.denied) == (12_000, 9_600, False)
    assert (second.number, second.denied, second.reasons) == (2, True, (f"{HERE}/reason|not-covered",))
    assert (found.allowed, found.paid, found.submitted) == (12_000, 9_600, None), "what the lines add up to"


def test_a_stated_total_takes_precedence_over_the_sum_of_the_lines() -> None:
    found = reply(answer(total=adjudication(submitted=120, benefit=90)))
    assert (found.submitted, found.allowed, found.paid) == (12_000, 12_000, 9_000)


@pytest.mark.parametrize(
    ("items", "other", "outcome"),
    [
        ([answered()], {}, "granted"),
        ([answered(eligible=50, benefit=0)], {}, "granted"),
        ([answered(eligible=0, benefit=0)], {}, "denied"),
        ([answered(benefit=0)], {}, "denied"),
        ([answered(submitted=0, benefit=0)], {}, "granted"),
        ([answered(denied="x"), answered(2)], {}, "granted"),
        ([answered(denied="x"), answered(2, denied="x")], {}, "denied"),
        ([answered(denied="x")], {"outcome": "partial"}, "denied"),
        ([], {"outcome": "queued", "item": None}, "pended"),
        ([], {"outcome": "error", "item": None}, "failed"),
        ([], {"item": None, "total": adjudication(benefit=0)}, "denied"),
        ([], {"item": None, "total": adjudication(benefit=5)}, "granted"),
        ([reviewed(1, "A1")], {}, "granted"),
        ([reviewed(1, "A2"), reviewed(2, "A3")], {}, "granted"),
        ([reviewed(1, "A3")], {}, "denied"),
        ([reviewed(1, "A1"), reviewed(2, "A4")], {}, "pended"),
        ([reviewed(1, "A6")], {}, "granted"),
    ],
)
def test_the_outcome_is_derived_from_the_response(items: list[Json], other: Json, outcome: str) -> None:
    assert reply(answer(*items, **other)).outcome == outcome


def test_lines_that_the_payer_substitutes_are_parsed_as_added_lines() -> None:
    added = {"itemSequence": [1], "productOrService": coded("2141"), "net": money(120)}
    moved = answered(eligible=0, benefit=0)
    found = reply(answer(moved, addItem=[added | {"adjudication": adjudication(eligible=120, benefit=96)}]))
    assert [(one.number, one.paid, one.denied) for one in found.lines] == [(1, 0, False), (0, 9_600, False)]
    assert found.outcome == "granted"
    refusing = reply(answer(moved, addItem=[added | {"adjudication": adjudication(denied="x")}]))
    assert refusing.outcome == "denied"


def test_a_reason_can_come_from_a_note_an_error_or_the_disposition() -> None:
    noted = answered(denied="") | {"noteNumber": [3]}
    found = reply(answer(noted, processNote=[{"number": 3, "text": "Once a year only"}]))
    assert found.lines[0].reasons == ("Once a year only",)
    failed = reply(answer(outcome="error", item=None, error=[{"code": coded("a002", "errors")}]))
    assert failed.reasons == ("errors|a002",)
    assert reply(answer(outcome="error", item=None, disposition="Unreadable")).reasons == ("Unreadable",)


def test_a_payment_is_the_benefit_less_an_adjustment_with_either_sign() -> None:
    for adjustment in (16, -16):
        paid = {"amount": money(80), "adjustment": money(adjustment)}
        found = reply(answer(payment=paid))
        assert (found.paid, found.payment, found.adjustment) == (9_600, 8_000, 1_600)
    more = reply(answer(payment={"amount": money(112), "adjustment": money(-16)}))
    assert (more.payment, more.adjustment) == (11_200, -1_600)


def test_a_da_vinci_pas_authorisation_is_parsed() -> None:
    days = {"valuePeriod": {"start": "2026-05-02", "end": "2026-06-02"}}
    quantity = {"extension": [{"url": "quantity", "valueQuantity": {"value": 10}}]}
    granted = reviewed(1, "A6", name="AUTH1", itemPreAuthPeriod=days, itemAuthorizedDetail=quantity)
    later = {"valuePeriod": {"start": "2026-05-10", "end": "2026-07-01"}}
    found = reply(
        answer(granted, reviewed(2, "A1", name="AUTH2", itemPreAuthPeriod=later), use="preauthorization")
    )
    assert (found.use, found.outcome, found.number) == ("standard", "granted", "AUTH1")
    assert (found.first_day, found.last_day) == (date(2026, 5, 2), date(2026, 7, 1)), "of all lines"
    first, second = found.lines
    assert (first.units, first.last_day, first.authorisation) == (10, date(2026, 6, 2), "AUTH1")
    assert (second.units, second.authorisation) == (None, "AUTH2"), "as many as were asked for"
    waits = reviewed(1, "A4", administrationReferenceNumber={"valueString": "PEND1"})
    assert reply(answer(waits)).number == "PEND1"
    denied = reply(answer(reviewed(1, "A3", reason="0V")))
    assert denied.lines[0].reasons == ("x12|0V",)
    assert "is not one of A1, A2, A3" in refused(answer(reviewed(1, "Z9")), fhir.read_replies)


def test_a_plain_fhir_authorisation_is_parsed() -> None:
    units = [{"category": coded("authorised"), "value": 10}]
    found = reply(
        answer(
            {"itemSequence": 1, "adjudication": units},
            use="preauthorization",
            preAuthRef="AUTH",
            preAuthPeriod={"start": "2026-03-02", "end": "2026-05-01"},
        )
    )
    assert (found.outcome, found.number, found.last_day) == ("granted", "AUTH", date(2026, 5, 1))
    assert (found.lines[0].units, found.paid) == (10, None)


def test_an_explanation_of_benefit_is_parsed_as_a_response() -> None:
    carin = "http://hl7.org/fhir/us/carin-bb/CodeSystem"
    status = {
        "category": coded("benefitpaymentstatus"),
        "reason": coded("innetwork", f"{carin}/C4BBPayerAdjudicationStatus"),
    }
    said = [*adjudication(submitted=120, paidtoprovider=60, paidtopatient=20, memberliability=40), status]
    statement = {
        **answer(request=None),
        "resourceType": "ExplanationOfBenefit",
        "identifier": [{"system": "payer", "value": "AW1"}],
        "item": [{"sequence": 4, "adjudication": said}],
    }
    found = reply(statement)
    assert (found.claim, found.outcome) == (("payer|AW1",), "granted")
    (line,) = found.lines
    assert (line.number, line.paid, line.patient_pays, line.reasons) == (4, 8_000, 4_000, ())
    denied = {"category": coded("x"), "reason": coded("denied", f"{carin}/C4BBPayerAdjudicationStatus")}
    assert reply(statement | {"item": [{"sequence": 4, "adjudication": [denied]}]}).outcome == "denied"
    named = reply(statement | {"claim": {"reference": "Claim/claim"}})
    assert named.claim == ("Claim|claim",)


# --- payments -------------------------------------------------------------------------------------------------------


def test_a_remittance_with_a_recoupment_is_parsed() -> None:
    found = remittance(transfer(120, -160, total=-40, paymentIdentifier={"system": "bank", "value": "7"}))
    assert (found.total, [one.amount for one in found.parts]) == (-4_000, [12_000, -16_000])
    assert (found.payer, found.day) == ((f"{HERE}/party|plan",), date(2026, 3, 7))
    assert found.names == ("PaymentReconciliation|transfer", "bank|7")
    bare = [{"amount": money(5)}]
    assert remittance(transfer(total=5, detail=bare)).parts[0].claim == (), "for something else"
    told = refused(transfer(total=5, detail=[{}]), read_remittances)
    assert "PaymentReconciliation.detail[0].amount: missing" in told


def test_a_payment_notice_is_merged_with_its_payment_or_parsed_alone() -> None:
    notice = {
        "resourceType": "PaymentNotice",
        "id": "notice",
        "status": "active",
        "payment": {"reference": "PaymentReconciliation/transfer"},
        "request": {"reference": "Claim/claim"},
        "payee": party("clinic"),
        "paymentDate": "2026-03-08",
        "amount": money(96),
    }
    both = remittance([transfer(96, total=96), notice])
    assert (both.noticed, both.parts[0].payee) == (9_600, (f"{HERE}/party|clinic",))
    alone = remittance(notice)
    assert (alone.total, alone.parts[0].claim, alone.day) == (9_600, ("Claim|claim",), date(2026, 3, 8))
    assert same(alone.names, both.names)


def test_a_payment_for_many_claims_has_a_limit() -> None:
    detail = [{"amount": money(0)}] * 10_001
    told = refused(transfer(total=0, detail=detail), read_remittances)
    assert "PaymentReconciliation has 10001 details; the limit is 10000" in told


# --- files of others ------------------------------------------------------------------------------------------------


def test_the_published_fhir_and_da_vinci_examples_are_parsed_correctly(test_data: Path) -> None:
    """A dental claim, three answers to a referral, a coverage: by hand, against what their pages say."""
    folder = test_data / "claims"
    if not folder.is_dir():
        pytest.skip(f"no {folder}")
    (dental,) = fhir.read_bills((folder / "fhir-r4/Claim-100151.json").read_bytes())
    assert (dental.total, len(dental.lines), len(dental.lines[2].details)) == (134_057, 3, 2)
    (second,) = fhir.read_bills((folder / "fhir-r4/Claim-660152.json").read_bytes())
    assert [one.is_this for one in second.insurance] == [False, True]
    assert second.insurance[0].answer == ("ClaimResponse|R3500",)
    (asked,) = fhir.read_bills((folder / "davinci-pas/referral-request.json").read_bytes())
    assert asked.use == "standard"
    outcomes = {"authorised": "granted", "denied": "denied", "error": "failed", "pended": "pended"}
    for name, outcome in outcomes.items():
        (found,) = fhir.read_replies((folder / f"davinci-pas/referral-{name}.json").read_bytes())
        assert found.outcome == outcome
        assert same(found.claim, asked.names)
        if name == "authorised":
            assert (found.number, found.lines[0].units) == ("AUTH0001", 1)
            assert (found.first_day, found.last_day) == (date(2005, 5, 2), date(2005, 6, 2))
