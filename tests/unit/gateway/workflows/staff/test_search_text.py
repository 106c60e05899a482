"""What staff can type to find a patient."""

import pytest
from hypothesis import given, settings, strategies

from consilium.gateway.workflows.staff.search_text import read_search_text
from consilium.ingest.matching.search_terms import terms_of


def finds(text, family, given="James"):
    patient = {
        "name": [{"family": family, "given": given.split()}],
        "birthDate": "1951-11-03",
        "identifier": [{"system": "urn:mrn", "value": "04100202"}, {"value": "A-1001"}],
    }
    return read_search_text(text).matches(terms_of(patient))


NAMES = {
    ("Whitfield", "James"): ["whitf", "Whitfield, James", "jam whit", "J. Whitfield", "WHITFIELD"],
    ("O'Brien", "Seán"): ["obrien", "O\u2019Brien", "o brien", "brien", "sean o'b"],
    ("OBRIEN", "SEAN"): ["O'Brien Seán", "O Brien"],
    ("Müller", "Jürgen"): ["muller", "Mueller", "mue", "juergen müll", "Mu\u0308ller"],
    ("Mueller", "Zoë"): ["Müller", "muller zoe"],
    ("Muller", "Åse"): ["Mueller", "aase", "ase"],
    ("Weiß", "Łukasz"): ["weiss lukasz"],
    ("García López", "María José"): [
        "lopez",
        "lopez garcia",
        "Garcia-Lopez jose",
        "garcialopez",
        "mariajose",
    ],
    ("van der Berg", "Jan"): ["berg", "vanderberg", "Van Der Berg Jan"],
    ("McCullough561", "Evelyn12"): ["mccullough", "Mc Cullough", "cullough evelyn", "Evelyn12"],
    ("Alhassan", "Annemarie"): ["Al-Hassan", "Anne-Marie Al", "Al Hassan, Annemarie", "Anne Marie Alhassan"],
    ("Vanderberg", "Xiaoming"): ["Xiaoming van der Berg", "Vanderberg Xiao Ming"],
    ("عبدالله", "محمد"): ["محمد عبد الله"],
    ("Herr", "Anna"): ["Herr", "Herr, Anna", "Anna Herr", "Frau Dr. med. Anna Herr", "Mrs. Herr", "Herr Jr."],
    ("Ng", "O"): ["ng", "o ng"],
    ("Wolfeschlegelsteinhausen", "Hubert"): ["Wolfeschlegelsteinhausen", "wolfeschlegels"],
    ("Иванова", "Алёна"): ["иванов", "алена ИВАН"],
    ("Παπαδόπουλος", "Νίκος"): ["ΠΑΠΑΔΟΠ", "νικος"],
    ("حسن", "أحمد"): ["احمد حسن"],
    ("शर्मा", "प्रिया"): ["प्रि शर्मा"],
    ("王", "小明"): ["王小明", "小明 王", "王"],
    ("김", "민준"): ["김민준", "민준"],
    ("ヤマダ", "タロウ"): ["やまだ", "ﾔﾏﾀﾞ"],
}


@pytest.mark.parametrize(("name", "texts"), NAMES.items())
def test_a_name_is_found_in_any_order_and_spelling_by_its_beginning(name, texts):
    assert [text for text in texts if not finds(text, *name)] == []


def test_a_date_of_birth_and_a_record_number_are_found_in_their_usual_forms():
    dates = ["1951-11-03", "3.11.1951", "3. 11. 1951", "03/11/1951", "11/3/51", "3 Nov 1951", "03NOV1951"]
    dates += ["November 3rd, 1951", "3rd of November 1951", "19511103", "03111951", "1951年11月3日", "1951"]
    dates += ["3 de noviembre de 1951", "born 3.11.51", "٠٣/١١/١٩٥١"]
    numbers = ["4100202", "04100202", "410 0202", "a1001", "A-1001", "urn:mrn|04100202", "MRN 4100202"]
    texts = [*dates, *numbers, "Maria 3 11 1951", "3 Nov 1951 whit", "4100202 whit 3.11.1951"]
    assert [text for text in texts if not finds(text, "Whitfield", "Maria")] == []


def test_every_part_of_the_text_must_match():
    texts = ["Joe", "field", "John Smith", "whit 4.11.1951", "11.3.1951", "410020", "urn:other|04100202"]
    assert [text for text in (*texts, "", " - ", "0", "%", "|") if finds(text, "Whitfield", "John")] == []


def test_the_words_after_a_long_name_must_match_too():
    for family in ("Papadopoulos", "Müllerschön"):
        assert finds(f"{family} Nikos", family, "Nikos")
        assert not finds(f"{family} Maria", family, "Nikos")
        assert not finds(f"{family} 4100203", family, "Nikos")


def test_a_maiden_name_is_found_alone_or_with_the_current_name():
    names = [{"use": "maiden", "family": "Schmidt"}, {"family": "Müller", "given": ["Anna"]}]
    terms = terms_of({"name": names})
    for text in ("Anna Schmidt", "Müller, geb. Schmidt", "Anna Müller (née Schmidt)"):
        assert read_search_text(text).matches(terms), text


@settings(max_examples=50)
@given(strategies.text(max_size=40))
def test_no_text_matches_a_patient_without_details(text):
    assert not read_search_text(text).matches(())
