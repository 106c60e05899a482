"""Fixtures and sample data that `test_plan.py` shares with other test modules."""

from __future__ import annotations

from datetime import date
from typing import Any

import msgspec
from hypothesis import strategies as st

from consilium.applications.claims.model.adjudication import Plan
from consilium.applications.claims.model.documents import ClaimDocument, CoverageDocument, Insurance, Line
from consilium.applications.claims.tests.terms_fixtures import plan

DAY = date(2026, 3, 2)
SERVICE = "https://claims.example.org/service|"


def line(service: str = "VISIT", net: int = 12_000, **other: Any) -> Line:
    known: dict[str, Any] = {"number": 1, "service": (SERVICE + service,), "first_day": DAY, "net": net}
    return Line(**known | other)


def bill(*lines: Line, authorisations: tuple[str, ...] = (), **other: Any) -> ClaimDocument:
    """A claim for these lines, numbered from 1."""
    lines = tuple(msgspec.structs.replace(one, number=at) for at, one in enumerate(lines or (line(),), 1))
    known: dict[str, Any] = {
        "document": b"{}",
        "names": ("Claim|c1",),
        "numbers": (),
        "use": "claim",
        "patient": ("Patient|p",),
        "provider": ("Organization|clinic",),
        "payer": ("Organization|payer",),
        "written": DAY,
        "currency": "USD",
        "lines": lines,
        "total": sum(one.net for one in lines),
        "insurance": (Insurance(coverage=("Coverage|1",), is_this=True, authorisations=authorisations),),
    }
    return ClaimDocument(**known | other)


def cover(**other: Any) -> CoverageDocument:
    known: dict[str, Any] = {
        "document": b"{}",
        "names": ("Coverage|1",),
        "patient": ("Patient|p",),
        "payer": ("Organization|payer",),
        "first_day": date(2026, 1, 1),
        "last_day": date(2026, 12, 31),
    }
    return CoverageDocument(**known | other)


sums = st.integers(0, 100_000)
codes = st.sampled_from(["s|1", "s|12", "s|2", "t|1", "t|3"])
entries = st.fixed_dictionaries(
    {"pays_percent": st.integers(1, 100)},
    optional={
        "copay_per_line": sums.map(lambda units: units // 100),
        "price_per_unit": st.integers(1, 1_000),
        "units_a_year": st.integers(1, 9),
        "once_in_days": st.integers(1, 90),
        "authorisation": st.booleans(),
        "before_deductible": st.booleans(),
    },
)


@st.composite
def any_plan(draw: st.DrawFn) -> Plan:
    marks = draw(st.lists(st.sampled_from(["s|1", "s|1*", "s|*", "t|1", "t|*"]), unique=True))
    services = [draw(entries) | {"codes": [mark]} for mark in marks]
    deductible = draw(st.integers(0, 500))
    most = draw(st.none() | st.integers(deductible, 2_000))
    other = {} if most is None else {"patient_pays_at_most": most}
    return plan(*services, draw(entries), deductible=deductible, **other)


lines = st.builds(
    Line,
    number=st.just(1),
    service=st.lists(codes, min_size=1, max_size=2, unique=True).map(tuple),
    first_day=st.dates(date(2026, 1, 1), date(2027, 2, 1)),
    units=st.decimals("0.001", 12, places=3),
    net=sums,
)
bills = st.lists(lines, min_size=1, max_size=5).map(lambda some: bill(*some, written=date(2027, 2, 1)))
