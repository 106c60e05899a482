"""Discovery links one person's registrations, and keeps her twin, her junior and her namesake apart."""

from __future__ import annotations

import msgspec
import pytest
from hypothesis import given, settings, strategies

from consilium.formats.national_identifiers import official_number
from consilium.formats.person_matching.discovery import (
    DEMOGRAPHICS_BYTES_MAX,
    KEYS_MAX,
    Address,
    Demographics,
    NationalNumber,
    PersonName,
    changes_identity,
    combined,
    decide,
    demographics_of,
    demographics_of_number,
    describe,
    discovery_keys,
    grade,
    is_vetoed,
    name_terms,
    updated,
)
from consilium.formats.person_matching.names import words_of
from scripts.tooling.benchmark.matching import families, measure

SSN = "http://hl7.org/fhir/sid/us-ssn"
NUMBER, NEXT_NUMBER, MISTYPED_NUMBER, OTHER_NUMBER = (
    "536-20-1010",
    "536-20-1011",
    "536-70-1010",
    "412-88-7365",
)
HOME = {"line": ["14 Quay Street"], "city": "Ashford", "postalCode": "10027"}
OTHER_HOME = {"line": ["3 Mill Road"], "city": "Dunmore", "postalCode": "20881"}
TELEPHONE = [{"system": "phone", "value": "+1 212 555 0147"}]


def person(given="Mirela", family="Dorvasel", born="1972-08-21", number="", home=None, suffix="", **elements):
    patient = {
        "name": [{"given": given.split(), "family": family, "suffix": suffix.split()}],
        "birthDate": born,
    }
    patient["identifier"] = [{"system": SSN, "value": number}] if number else []
    patient["address"] = [home] if home else []
    return demographics_of(patient | elements)


def common(term):
    return 0.05


def rare(term):
    return 1 / 100_000


def never_called(term):
    raise AssertionError(f"The frequency of {term} was not needed.")


def graded(first, second, frequency=common):
    assert grade(first, second, frequency) == grade(second, first, frequency)
    return grade(first, second, frequency)


def share_a_key(first, second):
    return not set(discovery_keys(first)).isdisjoint(discovery_keys(second))


@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        ({}, "certain"),
        ({"family": "Berg"}, "certain"),
        ({"given": "Mirella", "family": "Dorvasell", "born": ""}, "certain"),
        ({"born": "1975-03-02"}, "certain"),
        ({"family": "Berg", "born": "1975-03-02"}, "doubtful"),
        ({"given": "Anton", "born": "1969-03-02"}, "none"),
    ],
)
def test_a_number_needs_two_close_elements(changes, expected):
    assert graded(person(number=NUMBER), person(number=NUMBER, **changes), never_called) == expected


@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        ({}, "certain"),
        ({"given": "Peggy"}, "certain"),
        ({"given": "MARGARET Ann", "family": "Dorvasel-Berg"}, "certain"),
        ({"given": "Dorvasel", "family": "Margaret"}, "certain"),
        ({"home": HOME | {"line": ["Flat 2, 14 Quay St."], "postalCode": "10027-1234"}}, "certain"),
        ({"home": HOME | {"line": ["Quay Street"], "postalCode": "10072"}}, "certain"),
        ({"home": OTHER_HOME, "telecom": [{"value": "555-0147 ext. 12"}]}, "certain"),
        ({"home": HOME | {"line": ["90 Quay Street"], "postalCode": "10028"}}, "doubtful"),
        ({"home": OTHER_HOME}, "doubtful"),
        ({"given": "Margarete"}, "doubtful"),
        ({"given": "M"}, "doubtful"),
        ({"family": "Berg"}, "doubtful"),
        ({"born": "1972-08-12"}, "doubtful"),
        ({"born": "1972"}, "doubtful"),
    ],
)
def test_an_address_or_telephone_needs_the_given_name_and_birth_date(changes, expected):
    registered = person("Margaret", home=HOME, telecom=TELEPHONE)
    assert graded(registered, person(**{"given": "Margaret", "home": HOME} | changes)) == expected


def test_the_number_of_a_flat_is_not_an_address():
    homes = (HOME | {"line": [street, "Apartment 12"]} for street in ("14 Quay Street", "3 Mill Road"))
    assert graded(*(person(home=home) for home in homes)) == "doubtful"


@pytest.mark.parametrize(
    "changes", [{}, {"family": "Dorvasell"}, {"born": "1972-08-12"}, {"born": "1972-08-20"}]
)
def test_only_rare_names_link_without_other_evidence(changes):
    assert graded(person(), person(**changes), rare) == "certain"
    assert graded(person(), person(**changes), common) == "doubtful"


def test_a_typing_error_does_not_make_a_common_name_rare():
    def frequency(term):
        return 0.05 if term == "family:smith" else rare(term)

    assert graded(person(family="Smith"), person(family="Smitth"), frequency) == "doubtful"


@pytest.mark.parametrize(
    ("name_bits", "postal_bits", "expected"), [(8, 6, "certain"), (8, 2, "doubtful"), (7, 20, "doubtful")]
)
def test_a_rare_postal_code_adds_limited_evidence(name_bits, postal_bits, expected):
    def frequency(term):
        return 2 ** -(postal_bits if term.startswith("postal:") else name_bits)

    assert graded(person(home=HOME), person(home={"postalCode": "10027"}), frequency) == expected


def test_a_short_family_name_tolerates_no_error():
    assert graded(person("伟", "王", home=HOME), person("伟", "王", home=HOME)) == "certain"
    assert graded(person("伟", "王", home=HOME), person("伟", "李", home=HOME)) == "doubtful"


def test_a_birth_on_1_january_needs_a_number():
    without_number, with_number = (person(born="1980-01-01", home=HOME, number=text) for text in ("", NUMBER))
    assert graded(without_number, with_number, rare) == "doubtful"
    assert graded(with_number, with_number) == "certain"


@pytest.mark.parametrize(
    ("first", "second"),
    [
        ({}, {"number": OTHER_NUMBER}),
        ({}, {"number": NEXT_NUMBER}),
        ({}, {"given": "Sofia"}),
        ({"given": "伟"}, {"given": "芳"}),
        ({"gender": "female"}, {"gender": "male"}),
        ({"given": "Maria E"}, {"given": "Maria Sofia"}),
        ({"given": "Maria Elena"}, {"given": "Maria Eugenia"}),
        ({"multipleBirthInteger": 1}, {"multipleBirthInteger": 2}),
        ({"suffix": "Sr"}, {"suffix": "Jr"}),
        ({}, {"born": "1986-08-21"}),
        *(
            ({"given": name}, {"given": name})
            for name in ("Baby Girl", "BG 1", "Babygirlb", "Mirelasgirl", "Trauma")
        ),
        ({"given": "Jane", "family": "Doe"}, {"given": "Jane", "family": "Doe"}),
        ({}, {"name": [{"use": "anonymous", "given": ["Mirela"], "family": "Dorvasel"}]}),
    ],
)
def test_a_veto_outweighs_all_other_evidence(first, second):
    pair = [person(**{"number": NUMBER, "home": HOME} | changes) for changes in (first, second)]
    assert is_vetoed(*pair)
    assert graded(*pair, rare) == "doubtful"


def test_a_missing_element_or_a_mistyped_number_is_no_veto():
    registered = person("Mirela Ann", number=NUMBER, home=HOME, gender="female", suffix="Jr")
    assert not is_vetoed(registered, Demographics())
    assert graded(registered, person(number=MISTYPED_NUMBER, home=HOME)) == "certain"


@pytest.mark.parametrize(
    "names",
    ["Ava/Eva", "Ann/Anna", "Liam/William", "Noah/Oliver", "Ava Grace/Grace", "Maria Elena/Maria Sofia"],
)
def test_twins_never_link_and_their_numbers_spare_a_review(names):
    first, second = names.split("/")
    assert graded(person(first, home=HOME), person(second, home=HOME), rare) == "doubtful"
    for number in (NEXT_NUMBER, MISTYPED_NUMBER, OTHER_NUMBER):
        twins = person(first, home=HOME, number=NUMBER), person(second, home=HOME, number=number)
        assert graded(*twins, rare) == "none"


@pytest.mark.parametrize(
    ("first", "second"),
    [
        ({"given": "Baby Girl A"}, {"given": "Baby Girl B"}),
        ({"given": "Ava", "gender": "female"}, {"given": "Noah", "gender": "male"}),
        ({"given": "Ava", "multipleBirthBoolean": True}, {"given": "Sofia"}),
        ({"suffix": "Sr"}, {"suffix": "Jr", "born": "2001-02-03"}),
        ({}, {"born": "2001-02-03"}),
        ({"number": NUMBER}, {"number": OTHER_NUMBER, "home": OTHER_HOME}),
    ],
)
def test_two_people_need_no_review(first, second):
    assert graded(*(person(**{"home": HOME} | changes) for changes in (first, second))) == "none"


def test_a_known_twin_needs_her_whole_name_or_her_birth_order():
    twin = person("Maria Elena", home=HOME, multipleBirthInteger=2)
    assert graded(twin, person("Maria", home=HOME)) == "doubtful"
    assert graded(twin, person("Maria", home=HOME, multipleBirthInteger=2)) == "certain"
    assert graded(twin, person("Maria Elena", home=HOME)) == "certain"


def test_a_junior_needs_a_birth_date():
    assert graded(person(number=NUMBER, suffix="Jr"), person(number=NUMBER, born="")) == "doubtful"


def test_a_number_of_an_unknown_country_cannot_tell_siblings_apart():
    identifiers = [{"type": {"coding": [{"code": "SS"}]}, "value": NUMBER}]
    ava, eva = (person(name, identifier=identifiers) for name in ("Ava", "Eva"))
    assert graded(ava, eva) == "doubtful"
    assert graded(ava, ava) == graded(ava, person("Ava", "Berg", number=NUMBER)) == "certain"
    assert share_a_key(ava, person("", "", "", NUMBER))
    assert is_vetoed(ava, person("Ava", number=OTHER_NUMBER))


def test_equal_digits_in_two_schemes_are_no_evidence():
    portuguese = combined([person(), demographics_of_number(official_number("pt-sns", NUMBER))])
    assert graded(portuguese, person(number=NUMBER)) == "doubtful"


def test_only_one_fitting_person_is_certain():
    ava, eva = person("Ava", home=HOME), person("Eva", home=HOME)
    stranger = person("Anton", "Berg", "1950-02-03")
    assert decide(ava, {}, never_called) == decide(ava, {b"s": stranger}, never_called) == ("none", [])
    assert decide(ava, {b"s": stranger, b"a": ava}, never_called) == ("certain", [b"a"])
    assert decide(ava, {b"1": eva, b"2": ava}, common) == ("doubtful", [b"2", b"1"])
    duplicates = {bytes([position]): ava for position in range(5)}
    assert decide(ava, duplicates, common) == ("doubtful", [b"\0", b"\1", b"\2"])


def test_a_number_decides_between_twins_unless_both_have_it():
    ava = person("Ava", home=HOME, number=NUMBER)
    for eva_number, expected in (("", "certain"), (NEXT_NUMBER, "certain"), (NUMBER, "doubtful")):
        eva = person("Eva", home=HOME, number=eva_number)
        assert decide(ava, {b"ava": ava, b"eva": eva}, common)[0] == expected


@pytest.mark.parametrize(
    "asked",
    [
        person("", "", "", NUMBER),
        person("Peggy", "Dorvasell", "1972-08-03"),
        person("Dorvasel", "Margaret", "1972-03-08"),
        person("Anna", "Berg", "1972-08-03", home={"line": ["14 Quay St"]}),
        person("Anna", "Berg", "1972-08-03", telecom=TELEPHONE),
        person("Margaret", "Berg", "1972-08-03", home={"postalCode": "10027"}),
        person("Anna", "Dorvasel", "1972-08-03", home={"postalCode": "10027"}),
        person("Margaret", born="", home={"line": ["14 Quay Street"]}),
    ],
)
def test_each_key_finds_her(asked):
    assert share_a_key(
        asked, person("Margaret", born="1972-08-03", number=NUMBER, home=HOME, telecom=TELEPHONE)
    )


@pytest.mark.parametrize(
    "stranger",
    [
        person("Anna", "Berg", home=HOME | {"line": ["3 Mill Road"]}),
        person("Anna", home=OTHER_HOME),
        person(born="1980-02-03", home=HOME | {"line": ["3 Mill Road"]}),
        person("Anna", born="1980-02-03", home=HOME, telecom=TELEPHONE),
    ],
)
def test_no_key_matches_a_neighbour_or_namesake(stranger):
    assert not share_a_key(stranger, person(number=NUMBER, home=HOME, telecom=TELEPHONE))


def test_placeholders_give_no_keys():
    home = {"line": ["No fixed abode"], "postalCode": "ZZ99 3VZ"}
    unidentified = person("Jane", "Doe", number="999-99-9999", home=home, telecom=[{"value": "000-000-0000"}])
    assert discovery_keys(unidentified) == []
    assert name_terms(unidentified) == set()
    assert person("Unknown", "Unknown", "1900-01-01", "000-12-3456") == Demographics()


def test_ascii_names_have_the_same_words_as_other_names():
    for text in (f"A{chr(code)}b" for code in range(128)):
        assert [*words_of(text), "e"] == words_of(f"{text} é")


def test_a_real_name_replaces_a_placeholder():
    names = [{"given": ["Baby Girl"], "family": "Lund"}, {"text": "Lund, Ava"}]
    assert person(name=names) == person("Ava", "Lund")


def test_an_update_keeps_a_former_family_name_and_address():
    earlier = person(home=HOME, number=NUMBER, gender="female", telecom=TELEPHONE)
    later = person(family="Berg", born="", home=OTHER_HOME)
    current = updated(earlier, later)
    assert describe(current) == {
        "name": "Mirela Berg",
        "other names": "Dorvasel",
        "birth date": "1972-08-21",
        "sex": "female",
        "address": "3 Mill Road, Dunmore, 20881",
        "former address": "14 Quay Street, Ashford, 10027",
        "telephone": "+1 212 555 0147",
        "number": "us-ssn ending in 1010",
    }
    assert set(discovery_keys(person())) <= set(discovery_keys(current))
    assert name_terms(current) >= {"given:mirela", "family:berg", "family:dorvasel"}
    assert graded(current, person(home=HOME)) == "certain"
    assert updated(current, later) == updated(current, Demographics()) == current


def test_a_correction_keeps_nothing_of_the_other_person():
    corrected = person("Eva", "Berg", "1972-08-22", NEXT_NUMBER)
    assert updated(person("Ava", "Lund", number=NUMBER), corrected) == corrected


def test_an_update_without_a_given_name_leaves_a_newborn_unnamed():
    assert is_vetoed(updated(person("Baby Girl"), person("")), person())


@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        ({"given": "Mirella"}, True),
        ({"given": "Mirela Sofia"}, True),
        ({"born": "1972-08-22"}, True),
        ({"gender": "male"}, True),
        ({"number": NEXT_NUMBER}, True),
        ({"given": "MIRELA A."}, False),
        ({"family": "Berg", "home": HOME}, False),
        ({"given": "", "born": "1972"}, False),
    ],
)
def test_only_a_replaced_value_changes_the_identity(changes, expected):
    assert (
        changes_identity(person("Mirela Ann", number=NUMBER, gender="female"), person(**changes)) is expected
    )


@pytest.mark.parametrize(
    "answer",
    [
        demographics_of_number(official_number("us-ssn", NUMBER)),
        demographics_of({"name": [{"family": "Dorvasel"}], "address": [HOME]}),
    ],
)
def test_an_answer_at_reception_settles_a_doubt_and_replaces_nothing(answer):
    registered, asked = person(home=HOME, number=NUMBER), person(family="Berg", home=OTHER_HOME)
    answered = combined([asked, answer])
    assert graded(asked, registered) != "certain"
    assert share_a_key(answered, registered)
    assert graded(answered, registered) == "certain"
    assert describe(asked).items() <= describe(answered).items()


def test_the_newest_source_wins_unless_it_has_not_identified_her():
    assert is_vetoed(combined([person("Ava"), person("Sofia")]), person("Ava"))
    assert combined([person(), person("Jane", "Doe", "1970-01-01")]) == person()
    assert combined([]) == Demographics()


def test_the_longest_description_fits_its_limit():
    texts = [letter + "𠀀" * 23 for letter in "abcdefghijklmnop"]
    longest = Demographics(
        names=tuple(PersonName(text * 2, text * 2) for text in texts[:4]),
        birth_date="1972-08-21",
        sex="female",
        addresses=tuple(Address((text * 2, text * 2), text, text) for text in texts[:3]),
        telephones=tuple(f"{digit}550147{'𠀀' * 17}" for digit in "234"),
        numbers=tuple(NationalNumber(text, text) for text in texts[:3]),
    )
    encoded = msgspec.msgpack.encode(combined([longest]))
    # Clipping at a character's boundary leaves each of the 29 texts up to three bytes short of its limit.
    assert len(encoded) + 29 * 3 <= DEMOGRAPHICS_BYTES_MAX
    assert len(discovery_keys(msgspec.msgpack.decode(encoded, type=Demographics))) == KEYS_MAX


def test_a_description_shows_no_control_characters():
    assert describe(Demographics(names=(PersonName("Zoë\u202e", "Lund\x1b\n"),))) == {"name": "Zoë Lund"}


TEXTS = strategies.text("aeB19 -#²伟ß\u0301\0", max_size=10) | strategies.sampled_from(
    ["", "Ava", "Baby A", "Jr", "1972-08-21", "1972-02-31", "0000", "²", "14 Quay", "5550147", "unstated"]
)
DESCRIPTIONS = strategies.builds(
    Demographics,
    names=strategies.lists(
        strategies.builds(PersonName, TEXTS, TEXTS, strategies.booleans()), max_size=4
    ).map(tuple),
    birth_date=TEXTS,
    suffix=strategies.integers(0, 4),
    addresses=strategies.tuples(strategies.builds(Address, strategies.tuples(TEXTS), TEXTS, TEXTS)),
    telephones=strategies.tuples(TEXTS),
    numbers=strategies.tuples(strategies.builds(NationalNumber, TEXTS, TEXTS)),
)


@settings(max_examples=15)
@given(DESCRIPTIONS, DESCRIPTIONS)
def test_every_function_tolerates_whatever_decodes(first, second):
    graded(first, second, rare)
    decide(first, {b"first": first, b"second": second}, rare)
    changes_identity(first, second)
    describe(first)
    assert len(discovery_keys(first)) <= KEYS_MAX
    for merged in (updated(first, second), combined([first, second])):
        assert msgspec.msgpack.decode(msgspec.msgpack.encode(merged), type=Demographics) == merged


@pytest.mark.parametrize("has_numbers", [False, True])
def test_generated_families_have_no_false_link(has_numbers):
    figures = measure(families(15, seed=3, has_numbers=has_numbers))
    assert figures["false_links"] == figures["false_links_without_her"] == 0
    assert figures["linked_percent"] > (80 if has_numbers else 0)
