"""A list in a command or in the environment is understood or refused."""

import msgspec
import pytest

from consilium.config.loader import value_of


class Settings(msgspec.Struct):
    names: list[str] = []


(FIELD,) = msgspec.structs.fields(Settings)


@pytest.mark.parametrize(
    ("text", "names"),
    [
        ("a=b, c=", ["a=b", "c="]),
        ('["cn=a,dc=b=clinician", "c="]', ["cn=a,dc=b=clinician", "c="]),
        (" ['a']", ["a"]),
        ("[]", []),
        ("[::1]:80,[2001:db8::1]", ["[::1]:80", "[2001:db8::1]"]),
    ],
)
def test_a_list_has_commas_or_is_a_toml_array(text, names):
    assert value_of(FIELD, text) == names


@pytest.mark.parametrize("text", ["[doctors=clinician]", '["a"', "[" * 5_000])
def test_a_damaged_array_is_refused(text):
    with pytest.raises(msgspec.ValidationError):
        value_of(FIELD, text)
