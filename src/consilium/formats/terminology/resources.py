"""Find what a FHIR resource is about: follow its references, and read the components of an observation."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, Final, NamedTuple

from consilium.formats.fhir import values
from consilium.formats.fhir.values import Resource
from consilium.formats.terminology.codes import Concept
from consilium.formats.terminology.quantities import Quantity

_INGREDIENT_DEPTH_MAX: Final = 4


class References:
    """Resolves references among resources. Pass resources or Bundles; only a Bundle has full URLs."""

    def __init__(self, resources: Iterable[Resource] = ()) -> None:
        self._targets: dict[str, Resource | None] = {}
        for resource in resources:
            self._add(resource, "")
            if resource.get("resourceType") == "Bundle":
                for entry in values.parts(resource.get("entry")):
                    for bundled_resource in values.parts(entry.get("resource")):
                        self._add(bundled_resource, values.text(entry.get("fullUrl")))

    def resolve(self, reference: Any, within: Resource) -> Resource | None:
        """Return the target of a Reference in the resource `within`, or None if it is missing or ambiguous."""
        reference_text = values.text(reference.get("reference")) if isinstance(reference, dict) else ""
        if reference_text.startswith("#"):
            contained_resources = values.parts(within.get("contained"))
            return next(
                (resource for resource in contained_resources if resource.get("id") == reference_text[1:]),
                None,
            )
        reference_text = reference_text.partition("/_history/")[0]
        relative_reference = "/".join(reference_text.split("/")[-2:])
        return self._targets.get(reference_text) or self._targets.get(relative_reference)

    def _add(self, resource: Resource, full_url: str) -> None:
        names = [full_url] if full_url else []
        if identifier := values.text(resource.get("id")):
            # An importer may keep a `urn:uuid:` reference and drop the entry's full URL.
            names += [f"{resource.get('resourceType')}/{identifier}", f"urn:uuid:{identifier}"]
        for name in names:
            # Two source systems may use one id for different medications.
            first_target = self._targets.setdefault(name, resource)
            if first_target is not None and any(
                first_target.get(key) != resource.get(key) for key in ("code", "ingredient")
            ):
                self._targets[name] = None


class Medication(NamedTuple):
    """A product and its active ingredients. `is_resolved` is false if a reference could not be resolved."""

    product: Concept
    ingredients: tuple[Concept, ...] = ()
    is_resolved: bool = True


def medication_of(resource: Resource, references: References | None = None) -> Medication:
    """Return the medication of a request, statement, dispense or administration in FHIR R4 or R5."""
    references = references or References()
    r5_medication = next(iter(values.parts(resource.get("medication"))), {})
    concept = [resource.get("medicationCodeableConcept"), r5_medication.get("concept", r5_medication)]
    reference = resource.get("medicationReference") or r5_medication.get("reference")
    if not reference:
        return Medication(Concept.of(*concept))
    target = references.resolve(reference, resource)
    product = Concept.of(*concept, (target or {}).get("code"), _display(reference))
    if target is None:
        return Medication(product, is_resolved=False)
    ingredients, is_resolved = _ingredients(target, resource, references)
    return Medication(product, ingredients, is_resolved)


def _ingredients(
    medication: Resource, container: Resource, references: References
) -> tuple[tuple[Concept, ...], bool]:
    ingredients, is_resolved = [], True
    frontier, seen_ids = [medication], {id(medication)}
    for _ in range(_INGREDIENT_DEPTH_MAX):
        ingredient_entries = [
            (owner, ingredient) for owner in frontier for ingredient in values.parts(owner.get("ingredient"))
        ]
        frontier = []
        for owner, ingredient in ingredient_entries:
            if ingredient.get("isActive") is False:
                continue
            r5_item = next(iter(values.parts(ingredient.get("item"))), {})
            target = None
            if reference := ingredient.get("itemReference") or r5_item.get("reference"):
                target = references.resolve(reference, owner) or references.resolve(reference, container)
                is_resolved &= target is not None
            if target is not None and id(target) not in seen_ids:
                seen_ids.add(id(target))
                frontier.append(target)
            concepts = (
                ingredient.get("itemCodeableConcept"),
                r5_item.get("concept"),
                (target or {}).get("code"),
            )
            ingredients.append(Concept.of(*concepts, _display(reference)))
    return tuple(ingredients), is_resolved and not frontier


def _display(reference: Any) -> dict[str, Any]:
    return {"text": reference.get("display")} if isinstance(reference, dict) else {}


class Measurement(NamedTuple):
    """An observation or one of its components. `quantity` is None if its value is absent or not a number."""

    concept: Concept
    quantity: Quantity | None
    element: Resource


def measurements(observation: Resource) -> list[Measurement]:
    """Return an Observation's own measurement, followed by those of its components. The caller must check its
    status.
    """
    elements = [observation, *values.parts(observation.get("component"))]
    return [Measurement(Concept.of(element.get("code")), _quantity(element), element) for element in elements]


def _quantity(element: Resource) -> Quantity | None:
    for name in ("valueInteger", "valueDecimal"):
        if name in element:
            return Quantity.of({"value": element[name]})
    return Quantity.of(element.get("valueQuantity"))
