"""Which classes the words of a display or a text speak of, however people write them."""

from __future__ import annotations

from importlib.resources import files

import msgspec
import pytest

from consilium.contracts.kernel.classes import (
    GENETICS,
    HIV,
    NAMES,
    PSYCHIATRY,
    REPRODUCTIVE,
    SUBSTANCE_USE,
    VIOLENCE,
)
from consilium.ingest.classification.word_list import WordsFile
from consilium.ingest.classification.word_search import REPEATS_MAX, sensitive_words

LISTED = msgspec.json.decode(
    files("consilium.ingest.classification").joinpath("sensitive_words.json").read_bytes(), type=WordsFile
)
CLASS_CODES = {name: code for code, name in NAMES.items()}


def example(phrase):
    """A text that a phrase of the list is written for."""
    words = [choice.split("|")[0] for choice in phrase.replace(" & ", " ").split()]
    plain = [LISTED.sets[word[1:-1]][0] if word.startswith("<") else word for word in words]
    return " ".join(word.strip("*=!") for word in plain)


@pytest.mark.parametrize("name", LISTED.classes)
def test_keyword_search_finds_every_phrase_of_the_list(name):
    phrases = [phrase for by_language in LISTED.classes[name].values() for phrase in by_language]
    assert [one for one in phrases if CLASS_CODES[name] not in sensitive_words(example(one))] == []


@pytest.mark.parametrize(
    ("text", "class_code"),
    [
        ("SÉROPOSITIF", HIV),
        ("se\u0301ropositif", HIV),
        ("ＨＩＶ", HIV),
        ("H.I.V. positive", HIV),
        ("HIV-\nInfektion", HIV),
        ("Schizo-\n  phrenie", PSYCHIATRY),
        ("Suizid\u00adversuch", PSYCHIATRY),
        ("Z.n. Suizidversuch", PSYCHIATRY),
        ("post\u2010traumatic stress disorder", PSYCHIATRY),
        ("Posttraumatic stress", PSYCHIATRY),
        ("häusliche Gewalt", VIOLENCE),
        ("HAEUSLICHE GEWALT", VIOLENCE),
        ("Interruption volontaire de la grossesse", REPRODUCTIVE),
        ("I.V.G.", REPRODUCTIVE),
        ("top", REPRODUCTIVE),
        ("TOP at 9 weeks", REPRODUCTIVE),
        ("Kokainabhängigkeit", SUBSTANCE_USE),
        ("Abuse, alcohol", SUBSTANCE_USE),
        ("C2H5OH abusus", SUBSTANCE_USE),
        ("Syndroom van Down", GENETICS),
    ],
)
def test_keyword_search_matches_a_keyword_in_any_spelling(text, class_code):
    assert list(sensitive_words(text)) == [class_code]


@pytest.mark.parametrize(
    "text",
    [
        "",
        "...",
        "de la",
        "ST depression",
        "HEARING AIDS",
        "On top of the left foot",
        "Wants to go home",
        "IVG (insuffisance ventriculaire gauche)",
    ],
)
def test_keyword_search_finds_nothing_in_ordinary_text(text):
    assert sensitive_words(text) == {}


def test_keyword_search_returns_the_phrase_that_matched():
    assert sensitive_words("Chronic alcohol abuse and HIV")[HIV] == "hiv"


def test_keyword_search_ignores_only_the_keywords_inside_an_ordinary_phrase():
    assert list(sensitive_words("ST depression, known depression")) == [PSYCHIATRY]
    assert list(sensitive_words("Depression, cardiac failure")) == [PSYCHIATRY]
    assert sensitive_words("Cardiac depression, failure") == {}
    assert list(sensitive_words("Tobacco and alcohol dependence")) == [SUBSTANCE_USE]
    assert list(sensitive_words("Denies drugs. Alcohol abuse")) == [SUBSTANCE_USE]


def test_keyword_search_does_not_match_a_phrase_across_two_sentences():
    assert list(sensitive_words("Alcohol, dependence")) == [SUBSTANCE_USE]
    assert sensitive_words("Skin cleaned with alcohol. Dependence on dialysis") == {}


def test_keyword_search_reads_a_long_text_to_its_end():
    assert list(sensitive_words("The patient sleeps well. " * 10 * REPEATS_MAX + "HIV")) == [HIV]


def test_keyword_search_examines_a_limited_number_of_occurrences_of_a_word():
    covered = "ST depression. "
    assert list(sensitive_words(covered * (REPEATS_MAX - 1) + "Depression")) == [PSYCHIATRY]
    assert sensitive_words(covered * REPEATS_MAX + "depression") == {}


@pytest.mark.parametrize(
    "text",
    [
        "No history of depression",
        "Denies suicidal thoughts or self-harm",
        "Keine Suizidgedanken",
        "Absence de toxicomanie",
        "Sin ideación suicida",
        "Nega ideazione suicidaria",
        "Geen psychiatrische voorgeschiedenis",
        "Sem antecedentes psiquiátricos",
        "Nessuna dipendenza da alcol",
        "Steroid psychosis ruled out",
        "Suicidal ideation: none",
        "No illicit substance use",
        "Depression ausgeschlossen",
    ],
)
def test_keyword_search_ignores_a_clearly_negated_keyword(text):
    assert not sensitive_words(text)


@pytest.mark.parametrize(
    ("text", "class_code"),
    [
        ("No psychiatric bed available", PSYCHIATRY),
        ("No depression, schizophrenia", PSYCHIATRY),
        ("No, depression", PSYCHIATRY),
        ("No. Depression", PSYCHIATRY),
        ("No depression but bipolar disorder", PSYCHIATRY),
        ("Depression without psychotic features", PSYCHIATRY),
        ("Smoker: no depression: yes", PSYCHIATRY),
        ("Acompanhado no psiquiatra", PSYCHIATRY),
        ("Depression, schizophrenia ruled out", PSYCHIATRY),
        ("Depression not ruled out", PSYCHIATRY),
        ("Angststoornis NAO", PSYCHIATRY),
        ("Allergies: none Depression: severe", PSYCHIATRY),
        ("No alcohol, dependence on heroin", SUBSTANCE_USE),
        ("Mother denies child abuse", VIOLENCE),
        ("No HIV", HIV),
        ("No BRCA1 mutation", GENETICS),
    ],
)
def test_keyword_search_finds_a_keyword_outside_the_scope_of_a_negation(text, class_code):
    assert class_code in sensitive_words(text)
