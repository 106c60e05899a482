"""Days and times as people and spreadsheets write them."""

from datetime import date, time

import pytest

from consilium.formats import typed_dates


def test_a_date_is_parsed_in_all_common_formats():
    spellings = (
        *("20261231", "2026/12/31", "2026.12.31", "2026-12-31", "2026 Dec 31", "31.12.2026", "31. 12. 2026"),
        *("31/12/2026", "12/31/2026", "31-12-2026", "31 Dec 2026", "31-DEC-2026", "Dec 31, 2026"),
        *("Dec. 31, 2026", "December 31 2026", "31. Dezember 2026", "31 décembre 2026", " 31  dic 2026 "),
    )
    assert {text: typed_dates.possible_days(text) for text in spellings} == {
        text: [date(2026, 12, 31)] for text in spellings
    }


def test_month_names_with_the_same_start_are_told_apart():
    assert [typed_dates.parse_day(f"1 {name} 2026").month for name in ("juin", "juillet", "März")] == [
        6,
        7,
        3,
    ]
    assert typed_dates.parse_month("Sept 2008") == typed_dates.parse_month("2008/09") == date(2008, 9, 1)
    assert typed_dates.parse_month("2008/13") is None


def test_the_order_of_day_and_month_is_never_guessed():
    with pytest.raises(ValueError, match="may be 2026-02-03 or 2026-03-02"):
        typed_dates.parse_day("3/2/2026")
    assert typed_dates.parse_day("2/2/2026") == date(2026, 2, 2)
    assert typed_dates.parse_day("3/2/2026", day_first=False) == date(2026, 3, 2)
    assert typed_dates.parse_day("3/2/2026", day_first=True) == date(2026, 2, 3)
    assert typed_dates.parse_day("3.2.2026", day_first=False) == date(2026, 2, 3)


@pytest.mark.parametrize(
    ("column", "order"),
    [
        (["3/2/2026", "13/2/2026 08:00"], True),
        (["3/2/26", "2/13/26"], False),
        (["3/2/2026", "13.2.2026", "2026-02-13", "13 Feb 2026"], None),
        (["3/2/2026", "13/2/2026", "2/13/2026"], None),
    ],
)
def test_day_and_month_order_is_inferred_only_from_a_consistent_column(column, order):
    assert typed_dates.is_day_first(column) is order


def test_a_two_digit_year_is_accepted_only_if_the_date_range_fixes_its_century():
    assert typed_dates.parse_day("1.2.26", window=typed_dates.THIS_CENTURY) == date(2026, 2, 1)
    with pytest.raises(ValueError, match="may be 1926-02-01 or 2026-02-01"):
        typed_dates.parse_day("1.2.26", window=(date(1900, 1, 1), date(2026, 12, 31)))


def test_invalid_text_matches_no_date():
    texts = ("", "soon", "31/31/2026", "1.2.26", "Foo 3, 2026", "123 2026", "2026-13-01", "30.2.2026")
    assert [text for text in texts if typed_dates.possible_days(text)] == []


def test_a_time_of_day_is_parsed_in_all_common_formats():
    spellings = ("21:30", "21.30", "2130", "21h30", "9:30 pm", "9:30P.M.", "21:30:00,0", "21:30 Uhr")
    assert {text: typed_dates.parse_clock(text) for text in spellings} == dict.fromkeys(
        spellings, time(21, 30)
    )
    assert [typed_dates.parse_clock(f"12 {half}").hour for half in ("am", "pm")] == [0, 12]
    assert typed_dates.parse_clock("9:30:15.25 UTC-3:30").isoformat() == "09:30:15.250000-03:30"


@pytest.mark.parametrize("text", ["9", "24:00", "9:60", "13:00 pm", "9:30 +25:00", "9:30-10", "9:30 EST"])
def test_an_unclear_time_of_day_is_refused(text):
    with pytest.raises(ValueError, match=r"\w"):
        typed_dates.parse_clock(text)


@pytest.mark.parametrize(
    "names",
    [
        "Januar Februar März April Mai Juni Juli August September Oktober November Dezember",
        "janvier février mars avril mai juin juillet août septembre octobre novembre décembre",
        "enero febrero marzo abril mayo junio julio agosto septiembre octubre noviembre diciembre",
        "gennaio febbraio marzo aprile maggio giugno luglio agosto settembre ottobre novembre dicembre",
        "januari februari maart april mei juni juli augustus september oktober november december",
        "jan feb mrt apr mei jun jul aug sep okt nov dec",
    ],
)
def test_every_month_is_read_in_each_language(names):
    assert [typed_dates.parse_day(f"1 {name} 2026").month for name in names.split()] == list(range(1, 13))
