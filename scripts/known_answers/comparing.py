"""Compare actual answers with expected ones by verdicts, codes and numbers, never by sentences.

A text of at most three words, such as `cannot tell`, counts as a code. So do several such texts joined by colons:
`no: GRU: research only`.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass
from typing import Any, Final

from scripts.known_answers.reading import ACCEPT, EITHER, REFUSE, Asked

CODE_WORDS_MAX: Final = 3
TOLERANCE: Final = 1e-9
TOLERATED: Final = "tolerance"
"""What a file calls it."""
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


def judge(asked: Asked, answer: StepOutcome) -> str:
    """Return the expected answer if the actual one differs from it, or an empty string."""
    expected = asked.verdict if asked.why is None else f"{asked.verdict} {asked.why}"
    if answer.failed or asked.verdict not in (answer.verdict, EITHER):
        return expected
    if answer.by and asked.why is not None and asked.why not in answer.whys:
        return expected
    if asked.answer is not None and next(differences(asked.answer, answer.told), None):
        return str(asked.answer)
    return ""


def differences(
    expected: Any, told: Any, path: str = "", tolerance: float = TOLERANCE
) -> Iterator[tuple[str, Any, Any]]:
    """Yield the path, expected value and actual value of each difference. Extra actual values are ignored.

    A `tolerance` in the file applies to the numbers at its level and below.
    """
    if isinstance(expected, Mapping):
        said = expected.get(TOLERATED)
        tolerance = said if isinstance(said, float) else tolerance
        for key, value in expected.items():
            known = told.get(key) if isinstance(told, Mapping) else None
            if key != TOLERATED or tolerance is not said:
                yield from differences(value, known, f"{path}.{key}" if path else str(key), tolerance)
    elif isinstance(expected, list) and isinstance(told, list | tuple) and len(told) == len(expected):
        for place, value in enumerate(expected):
            yield from differences(value, told[place], f"{path}[{place}]", tolerance)
    elif not _is_sentence(expected) and not _same(expected, told, tolerance):
        yield path, expected, NOTHING if told is None else _shown(told)


def _shown(told: Any) -> Any:
    """What is known, as JSON has it: of several words for the same, all."""
    if isinstance(told, frozenset):
        return " or ".join(sorted(map(str, told)))
    if isinstance(told, Mapping):
        return {key: _shown(value) for key, value in told.items()}
    return [_shown(one) for one in told] if isinstance(told, list | tuple) else told


def _same(expected: Any, told: Any, tolerance: float) -> bool:
    if isinstance(told, frozenset):
        return expected in told
    if isinstance(expected, bool) or isinstance(told, bool) or not isinstance(expected, int | float):
        return bool(expected == told and isinstance(expected, bool) == isinstance(told, bool))
    return isinstance(told, int | float) and math.isclose(
        expected, told, rel_tol=TOLERANCE, abs_tol=tolerance
    )


def _is_sentence(value: Any) -> bool:
    if isinstance(value, list):
        return bool(value) and all(_is_sentence(one) for one in value)
    return isinstance(value, str) and any(len(part.split()) > CODE_WORDS_MAX for part in value.split(": "))
