"""No keyword matches a common word of any supported language by accident, as "genom" once matched "genommen"."""

import re

import pytest
from spellchecker import SpellChecker

from consilium.ingest.classification.languages import SUPPORTED
from consilium.ingest.classification.word_list import letter_lexicon, lexicon
from consilium.ingest.classification.word_search import search_words

pytestmark = pytest.mark.integration

COMMON_WORDS = 8_000
SENSITIVE = re.compile(
    "|".join(
        """
        abor abuse ad+ic agress agresi alco alucin angust ansi anxi assault autista betrunken beval cesár coca d[eé]lir
        d[eé]pres désespoir dronken embaraz[ao](da)?$ enceinte erhängt exhibi esquizo gambl gay g[eé]n[eé]ti gefoltert
        geschwängert gewalt geweld gonorr grandios gr[aá]vid grossesse hachís hero[ií]n homosex impoten lesbi man[ií]a
        mari[hj]uana mishandel obses p[aáâ]nic paranoi parto pimp pregnan psi[cq] psíq psych rape schwanger semen
        sífilis sperm stab stalk strangl süchtig suic tortur ubriac vergewalt verkracht verslaa?[fv] viol worthless
        zelfmoord zwanger
        """.split()  # noqa: SIM905
    )
)
"""The beginnings of the common words that do name a sensitive topic. They are model-labelled."""


@pytest.mark.parametrize("language", SUPPORTED)
@pytest.mark.extended
def test_only_sensitive_words_match(language):
    frequencies = SpellChecker(language=language).word_frequency.dictionary
    words = [word for word, _ in frequencies.most_common(COMMON_WORDS) if not SENSITIVE.match(word)]
    assert [word for word in words if search_words(f"{word} 0", letter_lexicon())] == []
    assert len(words) > 0.95 * COMMON_WORDS


def test_the_names_of_records_get_the_same_corrections():
    texts = ["Tabletten genommen", "medicatie genomen", "molestias abdominales"]
    assert [search_words(text, lexicon()) for text in texts] == [{}, {}, {}]
