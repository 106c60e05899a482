"""What the chain is told: parts that add up however a prescription is given, and limits that refuse nothing allowed."""

from __future__ import annotations

from datetime import UTC, date, datetime
from decimal import Decimal
from fractions import Fraction

import pytest
from hypothesis import given, settings, strategies as st

from consilium.applications.prescription import contract
from consilium.applications.prescription.model import amounts, ledger_limits, slip
from consilium.applications.prescription.model.document import Limits, Prescription
from consilium.applications.prescription.model.limits import limits_of
from consilium.applications.prescription.model.rules import form
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.testkit.contracts import START_MS, some

WHOLE = contract.WHOLE
KEYS = st.binary(min_size=32, max_size=32)
QUICK = settings(derandomize=True, deadline=None, database=None)


def plain(portion: Decimal, portions: int = 1, every_days: int = 0, days: int = 28) -> Limits:
    return Limits(
        total=portion * portions,
        portion=portion,
        unit="tablet",
        from_ms=START_MS,
        until_ms=START_MS + days * DAY_MS,
        every_days=every_days,
        transfers=1,
    )


@QUICK
@given(st.decimals("0.5", 400, places=1), st.integers(1, 13), st.lists(st.integers(1, 40), max_size=30), KEYS)
def test_obfuscated_ledger_quantities_add_up_to_the_total_for_any_sequence_of_fills(
    portion: Decimal, portions: int, halves: list[int], key: bytes
) -> None:
    """In halves of a tablet, never across the end of a portion: no part twice, none left over, no portion too long."""
    limits = plain(portion, portions)
    most = amounts.max_parts_of(limits.portion, limits.total)
    given = Fraction(0)
    for number in range(portions):
        began = gone = amounts.blurred_parts(given, limits, key)
        end = Fraction(portion) * (number + 1)
        for step in [*halves, *[1_000] * 2]:
            given = min(given + Fraction(step, 2), end)
            parts = amounts.blurred_parts(given, limits, key) - gone
            assert parts >= 0
            gone += parts
        assert given == end
        assert 0 < gone - began <= most
    assert amounts.blurred_parts(given, limits, key) == WHOLE


@QUICK
@given(st.decimals("0.5", 400, places=1), st.integers(1, 13), KEYS, st.data())
def test_the_obfuscated_ledger_quantity_of_a_full_fill_never_exceeds_the_per_fill_limit(
    portion: Decimal, portions: int, key: bytes, data: st.DataObject
) -> None:
    """Wherever it begins: after some tablets were given, too."""
    limits = plain(portion, portions)
    begins = data.draw(st.decimals(0, limits.total - portion, places=1))
    amount = data.draw(st.decimals("0.1", portion, places=1))
    parts = amounts.blurred_parts(begins + amount, limits, key) - amounts.blurred_parts(begins, limits, key)
    assert 0 < parts <= amounts.max_parts_of(limits.portion, limits.total)


@QUICK
@given(st.integers(2, 150), KEYS)
def test_each_dispensed_tablet_increases_the_obfuscated_ledger_quantity(total: int, key: bytes) -> None:
    limits = plain(Decimal(total))
    ends = [amounts.blurred_parts(Fraction(number), limits, key) for number in range(total + 1)]
    assert (ends[0], ends[-1]) == (0, WHOLE)
    assert ends == sorted(set(ends))


def test_obfuscated_ledger_quantities_do_not_reveal_the_pack_size() -> None:
    """Thirteen of sixty look like thirteen of sixty-one, or like fifteen of seventy."""
    keys = [some(f"key {number}", 32) for number in range(200)]
    shares = {
        total: {
            amounts.blurred_parts(Fraction(given), plain(Decimal(total)), key) * 100 // WHOLE for key in keys
        }
        for given, total in ((13, 60), (13, 61), (15, 70))
    }
    assert shares[60] & shares[61] & shares[70]
    assert len({amounts.blurred_parts(Fraction(13), plain(Decimal(60)), key) for key in keys}) > 100


@QUICK
@given(st.integers(1, 700), st.integers(0, 120))
def test_ledger_limits_are_never_stricter_than_the_exact_limits(days: int, every_days: int) -> None:
    limits = plain(Decimal(30), 3, every_days, days)
    issue = ledger_limits.issue(slip.Slip(bytes(16)), limits, bytes(32), START_MS + 1)
    assert issue.from_ms <= limits.from_ms
    assert issue.until_ms >= limits.until_ms
    assert (
        issue.every_ms <= max(every_days - 1, 0) * DAY_MS
    )  # the next portion is due in the morning of its day


@pytest.mark.parametrize("country", sorted(form.shipped()))
@pytest.mark.parametrize("written", [date(2026, 1, 1), date(2027, 8, 31), date(2028, 2, 29)])
def test_ledger_limits_do_not_reveal_the_legal_category_of_a_medicine(country: str, written: date) -> None:
    """A narcotic for seven days, a controlled medicine that moves once, any other for a year: all look alike."""
    rules = form.shipped()[country]
    kinds = [kind for kind in rules.kinds if not kind.forbidden]
    now_ms = int(datetime(written.year, written.month, written.day, 12, tzinfo=UTC).timestamp() * 1000)
    seen = set()
    for kind in kinds:
        prescription = Prescription(
            bundle=b"",
            request="rx",
            patient=(),
            medicine="",
            products=(),
            amount=Decimal(30),
            unit="tablet",
            written=written,
            category=kind.name,
            country=country,
        )
        limits = limits_of(prescription, rules, now_ms=now_ms)
        seen.add(ledger_limits.issue(slip.Slip(bytes(16)), limits, bytes(32), now_ms))
    assert len(seen) == 1
