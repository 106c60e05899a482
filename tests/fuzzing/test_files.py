"""Every damaged file gives a result or a catalogued refusal, within the readers' limits."""

import secrets

import pytest

from consilium.ledger.errors import Refused
from tests.fuzzing import files

pytestmark = pytest.mark.filterwarnings("ignore::UserWarning:pydicom")

SOAK_CPU_S = 20 * 60


@pytest.mark.integration
@pytest.mark.parametrize("name", files.READERS)
def test_the_samples_and_a_few_mutations_are_read(name):
    for sample in files.samples(name):
        files.READERS[name][0](sample)
    assert [files.finding(name, str(seed)) for seed in range(8)] == [""] * 8


def test_a_brace_in_a_namespace_is_refused():
    (sample,) = files.samples("cda")
    with pytest.raises(Refused, match=r"bundle\.not_xml"):
        files.read_cda(sample.replace(b"XMLSchema-instance", b"}"))


@pytest.mark.integration
@pytest.mark.parametrize("control_word", [rb"\f0\fcharset", rb"\f0\\fcharset", rb"\fcharset0\f"])
def test_a_font_with_an_endless_number_does_not_exhaust_the_reader(control_word):
    content = rb"{\rtf1{\fonttbl{" + control_word + b"9" * 5_000 + rb"}}Takes ser\fcharset0 traline.}"
    assert "Takes sertraline." in files.file_text.read_file("application/rtf", content).text


@pytest.mark.soak
@pytest.mark.timeout(0)
@pytest.mark.parametrize("name", files.READERS)
def test_fresh_mutations_are_read_or_refused(name):
    assert files.fuzz(name, secrets.token_hex(4), SOAK_CPU_S)[1] == []
