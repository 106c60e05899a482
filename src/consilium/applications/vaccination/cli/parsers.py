"""Parse the options, files and scanned QR codes that the `consilium vaccination` commands accept."""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from datetime import date
from pathlib import Path
from typing import Annotated, Final

from consilium.appkit import in_utf8, option
from consilium.applications.vaccination.errors import BAD_ENTRY
from consilium.applications.vaccination.formats import cells, qr_codes, readers, tables
from consilium.applications.vaccination.formats.tables import ParsedEntry
from consilium.applications.vaccination.model import certificate, fields
from consilium.applications.vaccination.model.certificate import Certificate
from consilium.applications.vaccination.model.entry import Vaccination
from consilium.client import named_file, read_given
from consilium.formats import as_utf8, read_edited, terminology
from consilium.ledger.api import GENESIS_BYTES_MAX, Genesis, Refused, genesis_from_json

GENESIS_FILE: Final = "genesis.json"
"""The genesis file's name in a node's folder."""
ENDING: Final = ".vaccination"
NAMESAKES_MAX: Final = 1_000

_WORD: Final = re.compile(r"[^\W_]+")
_SEPARATORS: Final = re.compile(r"[,\s]+")


@dataclass(frozen=True, slots=True)
class VaccinationOptions:
    """The vaccination details given as command options, unparsed."""

    name: str | None
    born: str | None
    code: str | None
    vaccine: str | None
    dose: str | None
    day: str | None
    product: str | None
    lot: str | None
    place: str | None

    def __bool__(self) -> bool:
        return any(getattr(self, one) is not None for one in self.__dataclass_fields__)

    def over(self, before: Vaccination | None, today: date) -> Vaccination:
        """Build a vaccination from the options, with defaults from `before`. Raises `vaccination.bad_entry`."""
        if before is None:
            missing = [f"--{one}" for one in ("name", "born", "code") if not getattr(self, one)]
            if missing:
                raise BAD_ENTRY(f"missing: {', '.join(missing)}")
            before = Vaccination("", today, today, "", ())
        try:
            one = self._days(before, today)
            if self.code:
                one = replace(one, codes=cells.codes_of(self.code), against=(), vaccine="")
            if self.dose:
                dose, doses = cells.dose_of(self.dose)
                one = replace(one, dose=dose, doses=doses)
        except ValueError as error:
            raise BAD_ENTRY(str(error)) from None
        one = replace(
            one,
            name=_text_or_default(self.name, one.name),
            product=_text_or_default(self.product, one.product),
            lot=_text_or_default(self.lot, one.lot),
            place=_text_or_default(self.place, one.place),
        )
        vaccine = _text_or_default(self.vaccine, one.vaccine) or one.product or ", ".join(one.illnesses)
        return replace(one, vaccine=vaccine)

    def _days(self, one: Vaccination, today: date) -> Vaccination:
        if self.born:
            born, precision = cells.birth_of(self.born, today)
            one = replace(one, born=born, born_precision=precision)
        return replace(one, day=cells.day_of(self.day, today) if self.day else one.day)


def _text_or_default(text: str | None, before: str) -> str:
    return before if text is None else " ".join(in_utf8(text).split())


def given(
    name: Annotated[
        str | None, option("--name NAME", "The patient's name, as on their identity document.")
    ] = None,
    born: Annotated[
        str | None, option("--born DAY", "The birth date, or only its month or year: 1985-03-02.")
    ] = None,
    code: Annotated[
        str | None,
        option("--code CODE", "The vaccine's CVX, ATC or SNOMED CT code: cvx|208, J07BN01."),
    ] = None,
    vaccine: Annotated[
        str | None,
        option("--vaccine TEXT", "The vaccine's name.", show_default="the product, else the illness"),
    ] = None,
    dose: Annotated[str | None, option("--dose N", "The dose number and series length: 2 of 3.")] = None,
    day: Annotated[str | None, option("--day DAY", "When it was given.", show_default="today")] = None,
    product: Annotated[str | None, option("--product TEXT", "The trade name on the pack.")] = None,
    lot: Annotated[str | None, option("--lot TEXT", "The lot on the pack.")] = None,
    place: Annotated[str | None, option("--place TEXT", "Where it was given.")] = None,
) -> VaccinationOptions:
    """Collect the options that describe a vaccination."""
    return VaccinationOptions(name, born, code, vaccine, dose, day, product, lot, place)


def entries(path: Path, today: date, drugs: terminology.Tables | None = None) -> list[ParsedEntry]:
    """Read the vaccinations in a FHIR, HL7 v2 or CSV file. Raises `vaccination.bad_file`, `cli.*` or `bundle.*`."""
    raw = read_given(path, tables.FILE_BYTES_MAX)
    try:
        return readers.read(raw, today, drugs)
    except Refused as refusal:
        raise Refused(refusal.code, f"{path}: {refusal.detail}") from None


def scanned(given_: Sequence[str]) -> Certificate:
    """Read a certificate from its file, or from its QR code texts given directly or in files.

    Raises:
        Refused: `vaccination.no_certificate` or `cli.*`.
    """
    texts = []
    for one in given_:
        path = named_file(one)
        if path is None:
            if not one.strip().upper().startswith(qr_codes.BEGINNING) and len(one) < qr_codes.MARK_CHARS * 8:
                raise Refused("cli.unreadable", f"{one}: there is no such file")
            texts.append(one)
            continue
        raw = read_given(path, certificate.FILE_BYTES_MAX)
        text = (
            as_utf8(raw).decode("utf-8", "replace")
            if qr_codes.BEGINNING.encode() in as_utf8(raw).upper()
            else None
        )
        if text is None:
            return certificate.read(raw)
        texts.append(text)
    return qr_codes.read(texts)


def shown_fields(text: str) -> tuple[str, ...]:
    """Parse a list of field names such as `name,complete`, or `all`. Raises `cli.bad_value`."""
    names = tuple(filter(None, _SEPARATORS.split(text.casefold())))
    if names == ("all",):
        return fields.NAMES
    unknown = [one for one in names if one not in fields.NAMES]
    if unknown or not names:
        raise Refused("cli.bad_value", f"{text[:100]!r}: the fields are {', '.join(fields.NAMES)}; or all")
    return names


def file_name(folder: Path, one: Vaccination, is_same: Callable[[Path], bool]) -> Path:
    """Return a path named after the person and date that is free or has the same certificate.

    Raises:
        Refused: `cli.unwritable`.
    """
    stem = f"{'-'.join(_WORD.findall(one.name.casefold()))}-{one.day}"
    for number in range(1, NAMESAKES_MAX):
        path = folder / f"{stem}{'' if number == 1 else f'-{number}'}{ENDING}"
        if not path.exists() or is_same(path):
            return path
    raise Refused("cli.unwritable", f"{folder} has {NAMESAKES_MAX} files of {one.name} and this day")


def read_genesis(path: Path) -> Genesis:
    """Read a genesis file, or the one in a node's folder. Raises `config.*` or `genesis.malformed`."""
    file = path / GENESIS_FILE if path.is_dir() else path
    return genesis_from_json(read_edited(file, GENESIS_BYTES_MAX))
