"""Birth date, sex and name: what is the same however people write it, and what is another person's."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given, strategies as st

from consilium.formats.person_matching.check import check_identity
from consilium.formats.person_matching.traits import (
    BIRTH_DATE,
    NAME,
    SEX,
    Traits,
    differences,
    joined,
    read_traits,
)
from consilium.ingest.matching.legacy_traits import decode, encode
from consilium.ledger.errors import Refused

SALT = bytes(range(16))


def person(
    family: str | None = None, *names: str, born: str | None = None, sex: str | None = None, **more: Any
) -> Traits:
    name = {"family": family, "given": list(names), **more}
    told = {"name": [{key: part for key, part in name.items() if part}], "birthDate": born, "gender": sex}
    return read_traits({key: part for key, part in told.items() if part}, SALT)


def text(whole: str) -> Traits:
    return read_traits({"name": [{"text": whole}]}, SALT)


@pytest.mark.parametrize(
    ("one", "other"),
    [
        (person("Smith", "John"), person("SMITH", "john")),
        (person("Smith", "John"), person("John", "Smith")),
        (person("Smith", "John"), text("Smith, John")),
        (person("Smith", "John"), text("Dr. John Smith PhD")),
        (person("Smith", "John"), person("Smith", "John", "Paul")),
        (person("Smith", "John"), person("Smith", "J.")),
        (person("Smith", "J.", "P."), person("Smith", "John", "Paul")),
        (person("Ordóñez", "Bernardo"), person("Ordonez", "Bernardo")),
        (person("Müller", "Jürgen"), person("Mueller", "Juergen")),
        (person("Müller", "Jürgen"), person("Muller", "Jurgen")),
        (person("Weiß", "Eva"), person("Weiss", "Eva")),
        (person("Sørensen", "Åge"), person("Sorensen", "Aage")),
        (person("O'Brien", "Mary Ann"), person("OBrien", "Maryann")),
        (person("O’Brien", "Anne-Marie"), person("O'Brien", "Anne Marie")),
        (person("van der Berg", "Jan"), person("Berg", "Jan")),
        (person("王", "大明"), text("王大明")),
        (person("Smith"), person("Smith", "John")),
        (person("Unknown", "Unknown"), person("Smith", "John")),
        (person(), person("Smith", "John")),
        (person(born="1970"), person(born="1970-05-04")),
        (person(born="1970-05"), person(born="1970-05-04")),
        (person(born="1900-01-01"), person(born="1970-05-04")),
        (person(sex="unknown"), person(sex="female")),
    ],
)
def test_equivalent_demographics_have_no_differences(one: Traits, other: Traits) -> None:
    assert differences(one, other) == differences(other, one) == ()


@pytest.mark.parametrize(
    ("one", "other", "differing"),
    [
        (person("Northfield", "Ada"), person("Southgate", "Ada"), NAME),
        (person("Smith", "Baby Girl"), person("Smith", "Emma"), NAME),
        (person("Smith", "Baby Boy A"), person("Smith", "Baby Boy B"), NAME),
        (person("Smith", "John"), person("Smith", "Jane"), NAME),
        (person("Smith", "Jo"), read_traits({"name": [{"family": "Miller"}, {"given": ["Jo"]}]}, SALT), NAME),
        (person(born="1970"), person(born="1971-05-04"), BIRTH_DATE),
        (person(born="1970-05-04"), person(born="1970-04-05"), BIRTH_DATE),
        (person(sex="male"), person(sex="female"), SEX),
    ],
)
def test_a_single_differing_field_is_reported(one: Traits, other: Traits, differing: str) -> None:
    assert differences(one, other) == differences(other, one) == (differing,)


def test_a_shared_maiden_name_is_not_a_difference() -> None:
    before = person("Deckow", "Alfreda")
    told = {
        "name": [
            {"family": "Wyman", "given": ["Alfreda"]},
            {"use": "maiden", "family": "Deckow", "given": ["Alfreda"]},
        ]
    }
    after = read_traits(told, SALT)
    assert differences(before, after) == ()
    assert differences(joined(before, after), person("Wyman", "Alfreda")) == ()


def test_merged_demographics_keep_the_most_precise_values() -> None:
    john = {"name": [{"family": "Smith", "given": ["John"]}]}
    known = joined(person("Smith", born="1970"), person("Smith", "John", born="1970-05-04", sex="male"))
    assert check_identity(known, john | {"birthDate": "1970-05-04"}).is_certain
    assert differences(known, person("Smith", "Mary", born="1971", sex="female")) == (BIRTH_DATE, SEX, NAME)
    assert joined(known, person("Smith", "J")) == joined(known, person()) == known
    assert not check_identity(known, john | {"birthDate": "1970"}).is_certain
    assert not check_identity(person(), {}).is_certain


def test_stored_demographics_contain_no_plaintext() -> None:
    raw = encode(person("Northfield", "Ada", born="1951-02-03", sex="female"))
    assert decode(raw) == person("Northfield", "Ada", born="1951-02-03", sex="female")
    assert not [word for word in (b"north", b"ada", b"1951", b"female") if word in raw.lower()]
    other = read_traits({"name": [{"family": "Northfield"}]}, bytes(16))
    assert not set(other.names) & set(person("Northfield").names)
    with pytest.raises(Refused, match=r"records\.journal_unusable"):
        decode(b"\xc1")


# --- a simple twin ----------------------------------------------------------------------------------------------------

WORDS = st.lists(
    st.sampled_from(("ada", "a", "bob", "b", "smith", "jones")), min_size=1, max_size=3, unique=True
)
DATES = st.sampled_from(("", "1970", "1970-05", "1970-05-04", "1970-06", "1971"))
PEOPLE = st.tuples(WORDS, DATES, st.sampled_from(("", "male", "female", "unknown")))


def _alike(one: str, other: str) -> bool:
    return one == other or (min(len(one), len(other)) == 1 and one[0] == other[0])


def _within(part: list[str], whole: list[str]) -> bool:
    """Whether the words can be given to different ones that are alike, by trying all ways."""
    if not part:
        return True
    return any(
        _alike(part[0], word) and _within(part[1:], [*whole[:at], *whole[at + 1 :]])
        for at, word in enumerate(whole)
    )


@given(PEOPLE, PEOPLE)
def test_hashed_demographics_differ_exactly_where_the_plaintexts_do(
    one: tuple[list[str], str, str], other: tuple[list[str], str, str]
) -> None:
    (names, born, sex), (names_2, born_2, sex_2) = one, other
    expected = []
    shorter = min(len(born), len(born_2))
    if born[:shorter] != born_2[:shorter]:
        expected.append(BIRTH_DATE)
    if {sex, sex_2} == {"male", "female"}:
        expected.append(SEX)
    may_be_twins = all(
        len(own[0]) > 1 and own[0] not in rest for own, rest in [(names, names_2), (names_2, names)]
    )
    if may_be_twins or not (_within(names, names_2) or _within(names_2, names)):
        expected.append(NAME)
    told = [person(who[-1], *who[:-1], born=when, sex=what) for who, when, what in (one, other)]
    assert differences(*told) == tuple(expected)


def test_real_people_differ_from_each_other_and_not_from_themselves(test_data: Path) -> None:
    people = []
    for path in sorted((test_data / "synthea").glob("*.json")):
        entries = json.loads(path.read_bytes())["entry"]
        people += [entry["resource"] for entry in entries if entry["resource"]["resourceType"] == "Patient"]
    assert len(people) > 10
    known = [read_traits(one, SALT) for one in people]
    for index, one in enumerate(known):
        assert check_identity(one, people[index]).is_certain
        assert all(len(differences(one, other)) >= 2 for other in known[index + 1 :])
