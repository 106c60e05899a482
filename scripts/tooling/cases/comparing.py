"""Compare actual answers with expected ones by verdicts, codes and numbers, never by sentences.

A text of at most three words, such as `cannot tell`, counts as a code. So do several such texts joined by colons:
`no: GRU: research only`.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass
from typing import Any, Final

from scripts.tooling.cases.reading import ACCEPT, EITHER, REFUSE, Asked

CODE_WORDS_MAX: Final = 3
TOLERANCE: Final = 1e-9
TOLERANCE_KEY: Final = "tolerance"
"""The key under which a case file sets its own tolerance."""
NOTHING: Final = "nothing"


@dataclass(frozen=True)
class StepOutcome:
    """The outcome of a step.

    `by` is the party that rejected it: client, ledger or other. `code` is the application's error code, and `whys`
    are its equivalents in case files. `failed` describes a failure that is not a verdict.
    """

    by: str = ""
    code: str = ""
    whys: Collection[str] = ()
    told: Any = None
    failed: str = ""

    @property
    def verdict(self) -> str:
        """`accept`, `refuse` or `failed`."""
        return "failed" if self.failed else REFUSE if self.by else ACCEPT

    def __str__(self) -> str:
        if self.failed:
            return f"failed: {self.failed}"
        return f"{REFUSE} {self.code} (by the {self.by})" if self.by else ACCEPT


def judge(expectation: Asked, outcome: StepOutcome) -> str:
    """Return the expected answer as text if a step's outcome differs from it, and an empty string if they agree."""
    expected_text = (
        expectation.verdict if expectation.why is None else f"{expectation.verdict} {expectation.why}"
    )
    if outcome.failed or expectation.verdict not in (outcome.verdict, EITHER):
        return expected_text
    if outcome.by and expectation.why is not None and expectation.why not in outcome.whys:
        return expected_text
    if expectation.answer is not None and next(differences(expectation.answer, outcome.told), None):
        return str(expectation.answer)
    return ""


def differences(
    expected: Any, actual: Any, path: str = "", tolerance: float = TOLERANCE
) -> Iterator[tuple[str, Any, Any]]:
    """Yield the path, expected value and actual value of each difference. Extra actual values are ignored.

    A `tolerance` in the file applies to the numbers at its level and below.
    """
    if isinstance(expected, Mapping):
        stated_tolerance = expected.get(TOLERANCE_KEY)
        tolerance = stated_tolerance if isinstance(stated_tolerance, float) else tolerance
        for key, expected_value in expected.items():
            actual_value = actual.get(key) if isinstance(actual, Mapping) else None
            if key != TOLERANCE_KEY or tolerance is not stated_tolerance:
                yield from differences(
                    expected_value, actual_value, f"{path}.{key}" if path else str(key), tolerance
                )
    elif isinstance(expected, list) and isinstance(actual, list | tuple) and len(actual) == len(expected):
        for index, expected_value in enumerate(expected):
            yield from differences(expected_value, actual[index], f"{path}[{index}]", tolerance)
    elif not _is_sentence(expected) and not _same(expected, actual, tolerance):
        yield path, expected, NOTHING if actual is None else _to_json(actual)


def _to_json(actual: Any) -> Any:
    """Convert an actual answer to JSON. A set of equivalent words becomes one text, joined with "or"."""
    if isinstance(actual, frozenset):
        return " or ".join(sorted(map(str, actual)))
    if isinstance(actual, Mapping):
        return {key: _to_json(value) for key, value in actual.items()}
    return [_to_json(element) for element in actual] if isinstance(actual, list | tuple) else actual


def _same(expected: Any, actual: Any, tolerance: float) -> bool:
    if isinstance(actual, frozenset):
        return expected in actual
    if isinstance(expected, bool) or isinstance(actual, bool) or not isinstance(expected, int | float):
        return bool(expected == actual and isinstance(expected, bool) == isinstance(actual, bool))
    return isinstance(actual, int | float) and math.isclose(
        expected, actual, rel_tol=TOLERANCE, abs_tol=tolerance
    )


def _is_sentence(value: Any) -> bool:
    if isinstance(value, list):
        return bool(value) and all(_is_sentence(element) for element in value)
    return isinstance(value, str) and any(len(part.split()) > CODE_WORDS_MAX for part in value.split(": "))
