"""Whom a name or first digits mean, among those that are known; and how names are kept from deceiving."""

from __future__ import annotations

import unicodedata

import pytest
from hypothesis import given, strategies as st

from consilium.runtime.display_names import (
    NAME_CHARS_MAX,
    SHOWN_DIGITS_MIN,
    TYPED_DIGITS_MIN,
    KnownName,
    NameIndex,
    UnresolvedName,
    may_be_known,
    sanitise_name,
    visual_skeleton,
)

ANNA = KnownName(bytes.fromhex("9f3e4c21" + "00" * 12), "St. Anna", "its card")
BERT = KnownName(bytes.fromhex("9f3e4c22" + "00" * 12), "Sankt Bert", "its card")
PATIENT = KnownName(bytes.fromhex("5b0c0000" + "11" * 12))
NAMES = NameIndex([ANNA, BERT, PATIENT])


def found(names: NameIndex, text: str, size: int = 16) -> list[KnownName]:
    with pytest.raises(UnresolvedName) as nobody:
        names.resolve(text, size)
    return list(nobody.value.matches)


def test_a_name_or_an_id_prefix_resolves_to_a_known_identity() -> None:
    for text in ("St. Anna", "st anna", " ST.ANNA ", "9f3e4c21", "9F3E4C21", "9f3e4c21…"):
        assert NAMES.resolve(text, 16) == ANNA
    assert NAMES.resolve("5b0c", 16) == PATIENT


def test_an_ambiguous_or_too_short_prefix_does_not_resolve() -> None:
    assert found(NAMES, "9f3e4c2") == [ANNA, BERT]
    assert found(NAMES, "5b0") == []  # too few digits


def test_a_short_id_grows_when_a_new_id_shares_its_prefix() -> None:
    names = NameIndex([ANNA])
    shown = names.short(ANNA.id)
    assert (shown, names.resolve(shown, 16)) == ("9f3e4c21", ANNA)
    later = KnownName(bytes.fromhex("9f3e4c21ff" + "00" * 11))
    names.add(later)
    assert found(names, shown) == [ANNA, later]
    assert (names.short(ANNA.id), names.short(later.id)) == ("9f3e4c210", "9f3e4c21f")


@pytest.mark.parametrize(
    "called", ["St. Anna", "ST ANNA", "St. \u0410nna", "St.\u200b Anna", "\u202eSt. Anna", "St. Ann\u00e1"]
)
def test_a_lookalike_name_is_detected_whichever_characters_it_uses(called: str) -> None:
    impostor = KnownName(b"\x01" * 16, called)
    names = NameIndex([ANNA, impostor])
    assert found(names, "St. Anna") == [ANNA, impostor]
    assert names.namesakes(ANNA) == [impostor]
    assert names.called(ANNA.id) == "St. Anna (9f3e4c21)"
    assert names.called(impostor.id).endswith("? (01010101)")


def test_a_user_assigned_name_wins_and_its_namesakes_are_listed() -> None:
    own = KnownName(b"\x02" * 16, "St. Anna", "you", is_own=True)
    names = NameIndex([own, ANNA])
    assert names.resolve("st. anna", 16) == own
    assert names.namesakes(own) == [ANNA]
    assert found(NameIndex([own, KnownName(b"\x03" * 16, "St Anna", "you", is_own=True)]), "St. Anna") != []


def test_a_self_declared_name_is_shown_with_a_question_mark() -> None:
    assert NameIndex([KnownName(b"\x01" * 16, "Charité")]).called(b"\x01" * 16) == "Charité?"
    assert NAMES.called(ANNA.id) == "St. Anna"
    assert NAMES.called(PATIENT.id) == ""


def test_the_nearest_names_are_suggested() -> None:
    with pytest.raises(UnresolvedName) as nobody:
        NAMES.resolve("St. Ana", 16)
    assert nobody.value.similar_names == ["St. Anna"]


@pytest.mark.parametrize(
    ("text", "shown"),
    [
        ("  St.\n Anna\t", "St. Anna"),
        ("\x1b[31mSt. Anna\x07", "[31mSt. Anna"),
        ("\u202eannA .tS\u202c", "annA .tS"),
        ("St\u200d.\ufeff Anna\u3164", "St. Anna"),
        ("A" + "\u0301" * 30, "\u00c1" + "\u0301" * 2),
        ("x" * 5_000, "x" * NAME_CHARS_MAX),
        ("9f3e4c21", ""),
        ("deadbeef", ""),
        ("did:key:z6Mk", ""),
        ("Cafe", "Cafe"),
        ("\u200b\u2028", ""),
    ],
)
def test_a_name_is_cleaned(text: str, shown: str) -> None:
    assert sanitise_name(text) == shown


@given(st.text(max_size=200))
def test_cleaning_a_name_gives_one_short_line_and_is_idempotent(text: str) -> None:
    name = sanitise_name(text)
    assert len(name) <= NAME_CHARS_MAX
    assert not any(unicodedata.category(one)[0] == "C" for one in name)
    assert name.isprintable()
    assert sanitise_name(name) == name
    assert visual_skeleton(name) == visual_skeleton(text)


IDS = st.lists(
    st.sampled_from([2, 3]).flatmap(lambda size: st.binary(min_size=size, max_size=size)), max_size=40
)


@given(IDS, st.text("0123456789abcdef", min_size=1, max_size=6), st.sampled_from([2, 3]))
def test_prefix_lookup_matches_a_linear_search(ids: list[bytes], digits: str, size: int) -> None:
    """The same as looking at all of them one by one."""
    fitting = {one for one in ids if len(one) == size and one.hex().startswith(digits)}
    names = NameIndex(map(KnownName, ids))
    if len(digits) >= TYPED_DIGITS_MIN and len(fitting) == 1:
        assert {names.resolve(digits, size).id} == fitting
    else:
        assert {one.id for one in found(names, digits, size)} == (
            fitting if len(digits) >= TYPED_DIGITS_MIN else set()
        )


@given(st.lists(st.tuples(st.binary(min_size=16, max_size=16), st.text(max_size=12))), st.text(max_size=40))
def test_no_input_resolves_to_an_unknown_identity(known: list[tuple[bytes, str]], text: str) -> None:
    names = NameIndex(KnownName(one, name) for one, name in known)
    try:
        found = [names.resolve(text, 16)]
    except UnresolvedName as nobody:
        found = list(nobody.matches)
    assert {one.id for one in found} <= set(dict(known))


@given(st.lists(st.integers(0, 40).map(lambda end: bytes(15) + bytes([end])), min_size=1))
def test_a_displayed_short_id_resolves_to_its_identity(ids: list[bytes]) -> None:
    names = NameIndex(map(KnownName, ids))
    for one in ids:
        assert len(names.short(one)) >= SHOWN_DIGITS_MIN
        if len(names.short(one)) < 32:
            assert names.resolve(names.short(one), 16).id == one


def test_obvious_typos_are_not_treated_as_possible_names() -> None:
    assert not any(may_be_known(text, 16) for text in ("", "12", "zz", "123", "ab" * 16 + "0", "\u200b" * 9))
    assert all(may_be_known(text, 16) for text in ("Ada", "5b0c", "bdbfeabc", "華山", "St. Anna"))
