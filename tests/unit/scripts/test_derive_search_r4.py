"""The generator of the search parameters runs only by hand, so a test checks where it writes."""

from scripts.tooling.fhir_definitions import derive_search_r4


def test_the_script_overwrites_the_files_in_the_repository():
    assert (derive_search_r4.OUTPUT / "parameters_r4.json").is_file()
    assert (derive_search_r4.TESTS / "hl7_parameters.json").is_file()
