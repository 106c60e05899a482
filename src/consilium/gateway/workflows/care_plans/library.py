"""The PlanDefinitions that staff can apply: the bundled examples, and the files in the node's folder `care-plans`."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import date
from pathlib import Path
from typing import Any, Final

from consilium.appkit.fhir_validation import fhir_problems
from consilium.formats import strict
from consilium.formats.care_plans import definitions
from consilium.formats.fhir.strict_json import read_json
from consilium.formats.fhir.values import Resource
from consilium.formats.input_limits import DEPTH_MAX
from consilium.ledger.errors import Refused
from consilium.runtime.files import paths_in

FOLDER: Final = "care-plans"
EXAMPLES: Final = Path(definitions.__file__).with_name("examples")
FILE_BYTES_MAX: Final = 1024 * 1024
VALUES_MAX: Final = 50_000
_COUNTS: Final = ("count", "frequency", "offset", "valueInteger")


def require_definition(resource: Any) -> Resource:
    """Return a resource if it is a valid PlanDefinition. Raises Refused `gateway.bad_request`."""
    if not isinstance(resource, dict) or resource.get("resourceType") != "PlanDefinition":
        raise Refused("gateway.bad_request", "expected a PlanDefinition")
    definition: Resource = strict.whole_numbers(resource, _COUNTS)
    if problems := fhir_problems(definition):
        raise Refused("gateway.bad_request", f"the PlanDefinition is invalid: {problems[0]}")
    return definition


class Library:
    """Reads the definitions for each request, so that a new file needs no restart. All methods block.

    A definition's id is its file's name without `.json`. An institution's file replaces the example of the same name.
    """

    def __init__(self, node_folder: Path) -> None:
        self._folders = (EXAMPLES, node_folder / FOLDER)

    def read(self, definition_id: str) -> Resource:
        """Return a definition. Raises Refused `gateway.not_found`, `gateway.bad_request` or `bundle.*`."""
        if (path := self._paths().get(definition_id)) is None:
            raise Refused("gateway.not_found", "no plan definition has this id")
        try:
            with path.open("rb") as file:
                content = file.read(FILE_BYTES_MAX + 1)
        except OSError as error:
            raise Refused("gateway.not_found", f"{path.name} cannot be read: {error.strerror}") from None
        if len(content) > FILE_BYTES_MAX:
            raise Refused("bundle.oversized", f"{path.name} has more than {FILE_BYTES_MAX} bytes")
        return require_definition(read_json(content, DEPTH_MAX, VALUES_MAX))

    def summaries(self) -> list[dict[str, Any]]:
        """Describe each definition. One that cannot be applied has a `problem`."""
        return [self._summary(definition_id) for definition_id in sorted(self._paths())]

    def doubtful_values(self, today: date) -> Iterator[str]:
        """Yield a message for each value in the institution's files that cannot be applied as it is written."""
        for definition_id, path in sorted(self._paths().items()):
            try:
                doubts = (
                    [] if path.parent == EXAMPLES else definitions.doubts_of(self.read(definition_id), today)
                )
            except Refused as refusal:
                doubts = [refusal.words]
            yield from (f"The plan definition {FOLDER}/{path.name}, {doubt}" for doubt in doubts)

    def _summary(self, definition_id: str) -> dict[str, Any]:
        summary: dict[str, Any] = {"id": definition_id, "title": definition_id, "choices": []}
        try:
            definition = self.read(definition_id)
            summary |= {name: definition[name] for name in ("title", "description") if name in definition}
            return summary | {"choices": definitions.choices_of(definition)}
        except Refused as refusal:
            return summary | {"problem": refusal.words}

    def _paths(self) -> dict[str, Path]:
        return {path.stem: path for folder in self._folders for path in paths_in(folder, "*.json")}
