"""Read templates and test cases from TOML, and report each problem with its line."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path
from typing import Final

import msgspec

from consilium.appkit import plugins
from consilium.applications.agreements.contract import CONTRACT
from consilium.applications.agreements.contract.model import BAD_TEMPLATE
from consilium.applications.agreements.contract.template import (
    TEMPLATE_BYTES_MAX,
    Problem,
    Template,
    problems,
)
from consilium.applications.agreements.errors import NO_EVALUATOR
from consilium.applications.agreements.model import analysis
from consilium.client import read_given
from consilium.contracts.api import Refusal
from consilium.formats import TomlFile, as_utf8, parse_toml, strict

FILE_BYTES_MAX: Final = 256 * 1024
FOLDER: Final = Path(__file__).with_name("templates")
BUNDLED: Final = ("readmission-bonus", "medication-refund", "monthly-visits", "arbitrated-order")


@dataclass(frozen=True, slots=True)
class Source:
    """A parsed template whose rules have not been checked yet, with the file from which it was read."""

    file: TomlFile
    template: Template

    def describe(self, problem: Problem) -> str:
        """Return a problem's file, line and reason."""
        advice = f" ({problem.advice})" if problem.advice else ""
        return f"{self.file.place(problem.path)}: {problem.reason}{advice}"

    def checked(self) -> Template:
        """Return the template if it is valid and has no doubtful value. Raises Refused `agreements.bad_template`."""
        if template_problems := problems(self.template) or list(analysis.doubts(self.template)):
            raise BAD_TEMPLATE("; ".join(map(self.describe, template_problems)))
        return self.template


def require_evaluator() -> None:
    """Raise Refused `agreements.no_evaluator` unless the pinned evaluator is installed."""
    if missing_libraries := plugins.missing_libraries(CONTRACT):
        raise NO_EVALUATOR(", ".join(missing_libraries))


def path_of(template: str) -> Path:
    """Return the path of a template. The argument is either the name of a bundled template or a file path."""
    return FOLDER / f"{template}.toml" if template in BUNDLED else Path(template)


def read(template: str) -> Source:
    """Read a bundled template or a file. Raises Refused `agreements.bad_template` or `cli.*`."""
    return parse(Path(template), read_given(path_of(template), FILE_BYTES_MAX))


def parse(file_path: Path, raw: bytes) -> Source:
    """Parse a template's TOML. Raises Refused `agreements.bad_template`."""
    require_evaluator()
    raw = as_utf8(raw).replace(b"\r\n", b"\n")
    if len(raw) > TEMPLATE_BYTES_MAX:
        line_number = raw.count(b"\n", 0, TEMPLATE_BYTES_MAX) + 1
        raise BAD_TEMPLATE(
            f"{file_path}: line {line_number}: the template exceeds {TEMPLATE_BYTES_MAX} bytes here"
        )
    file, template = decode_toml(file_path, raw, Template, BAD_TEMPLATE)
    if (size := len(msgspec.json.encode(template))) > TEMPLATE_BYTES_MAX:  # Escapes can make the JSON longer.
        reason = f"the template has {size} bytes as JSON, which exceeds {TEMPLATE_BYTES_MAX} bytes"
        raise BAD_TEMPLATE(f"{file_path}: line {len(raw.splitlines())}: {reason}")
    return Source(file, template)


def decode_toml[T](file_path: Path, raw: bytes, target_type: type[T], refusal: Refusal) -> tuple[TomlFile, T]:
    """Decode UTF-8 TOML as `target_type`. Raises `refusal` with the line of the error."""
    try:
        text = raw.decode()
        file = TomlFile(file_path, text, parse_toml(text))
    except UnicodeDecodeError as error:
        line_number = raw.count(b"\n", 0, error.start) + 1
        raise refusal(f"{file_path}: line {line_number}: the text is not UTF-8") from None
    except ValueError as error:
        raise refusal(f"{file_path}: {error}") from None
    try:
        # An amount is in minor units, so `500.00` must not become 500.
        return file, msgspec.convert(strict.whole_numbers(file.document, ("days",)), target_type)
    except msgspec.ValidationError as error:
        reason, _, path = str(error).partition(" - at `$.")
        key = f"{path.rstrip('`')}.{reason.partition('unknown field `')[2].rstrip('`')}".strip(".")
        raise refusal(f"{file.place(key)}: {key}{': ' if key else ''}{reason}") from None
