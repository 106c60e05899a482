"""Language codes become BCP 47 tags."""

import pytest

from consilium.formats.fhir.languages import language_tag


@pytest.mark.parametrize(
    ("code", "tag"),
    [
        ("eng", "en"),
        ("SPA", "es"),
        ("eng-US", "en-US"),
        ("ger", "de"),
        ("deu", "de"),
        ("en-US", "en-US"),
        ("haw", "haw"),
    ],
)
def test_a_language_tag_uses_the_shortest_code_of_its_language(code, tag):
    assert language_tag(code) == tag
