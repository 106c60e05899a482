"""The shared walkers agree with a simple recursive walk."""

from hypothesis import given, strategies as st

from consilium.formats.fhir.values import located_objects, objects, references, rewritten

NAMES = st.sampled_from(["reference", "contained", "meta", "code"])
VALUES = st.recursive(
    st.none() | st.integers() | st.text("ab#/", max_size=3),
    lambda children: st.lists(children, max_size=3) | st.dictionaries(NAMES, children),
    max_leaves=15,
)


def recursive_objects(value, skip):
    if isinstance(value, dict):
        return [value, *recursive_objects([child for name, child in value.items() if name not in skip], skip)]
    children = value if isinstance(value, list) else []
    return [element for child in children for element in recursive_objects(child, skip)]


@given(VALUES, st.sets(NAMES))
def test_objects_are_yielded_in_document_order_without_the_skipped_elements(value, skip):
    expected_ids = [*map(id, recursive_objects(value, skip))]
    assert [*map(id, objects(value, skip))] == expected_ids
    assert [id(element) for _, _, element in located_objects(value, "", skip=skip)] == expected_ids


def test_nesting_deeper_than_the_call_stack_is_walked():
    value = {"reference": "Patient/1"}
    for _ in range(2_000):
        value = {"extension": [value]}
    assert list(references(value)) == ["Patient/1"]


def test_only_texts_are_references():
    consent = {"actor": [{"reference": {"reference": "#a"}}, {"reference": 7}, {"reference": "Patient/1"}]}
    assert list(references(consent)) == ["#a", "Patient/1"]


def test_a_located_object_has_its_path_and_element_name():
    locations = [(path, name) for path, name, _ in located_objects({"action": [1, {"code": {}}]}, "Plan")]
    assert locations == [("Plan", ""), ("Plan.action[1]", "action"), ("Plan.action[1].code", "code")]


def test_rewriting_starts_with_the_innermost_value_and_leaves_the_original_unchanged():
    original = {"a": [1, [2, 3]]}
    assert rewritten(original, lambda value: sum(value) if isinstance(value, list) else value) == {"a": 6}
    assert original == {"a": [1, [2, 3]]}
