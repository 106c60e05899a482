"""Parse the options, files and scanned QR codes that the `consilium vaccination` commands accept."""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from datetime import date
from pathlib import Path
from typing import Annotated, Final

from consilium.appkit import exists, in_utf8, is_dir, option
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
FILE_SUFFIX: Final = ".vaccination"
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
        return any(getattr(self, field_name) is not None for field_name in self.__dataclass_fields__)

    def to_vaccination(self, defaults: Vaccination | None, today: date) -> Vaccination:
        """Build a vaccination from the options, taking missing values from `defaults`. Raises
        `vaccination.bad_entry`.
        """
        if defaults is None:
            missing_options = [
                f"--{field_name}" for field_name in ("name", "born", "code") if not getattr(self, field_name)
            ]
            if missing_options:
                raise BAD_ENTRY(f"missing: {', '.join(missing_options)}")
            defaults = Vaccination("", today, today, "", ())
        try:
            vaccination = self._with_dates(defaults, today)
            if self.code:
                vaccination = replace(vaccination, codes=cells.codes_of(self.code), against=(), vaccine="")
            if self.dose:
                dose, doses = cells.dose_of(self.dose)
                vaccination = replace(vaccination, dose=dose, doses=doses)
        except ValueError as error:
            raise BAD_ENTRY(str(error)) from None
        vaccination = replace(
            vaccination,
            name=_text_or_default(self.name, vaccination.name),
            product=_text_or_default(self.product, vaccination.product),
            lot=_text_or_default(self.lot, vaccination.lot),
            place=_text_or_default(self.place, vaccination.place),
        )
        vaccine = (
            _text_or_default(self.vaccine, vaccination.vaccine)
            or vaccination.product
            or ", ".join(vaccination.illnesses)
        )
        return replace(vaccination, vaccine=vaccine)

    def _with_dates(self, vaccination: Vaccination, today: date) -> Vaccination:
        if self.born:
            born, precision = cells.birth_of(self.born, today)
            vaccination = replace(vaccination, born=born, born_precision=precision)
        return replace(vaccination, day=cells.day_of(self.day, today) if self.day else vaccination.day)


def _text_or_default(text: str | None, default: str) -> str:
    return default if text is None else " ".join(in_utf8(text).split())


def collect_options(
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


def scanned(files_or_texts: Sequence[str]) -> Certificate:
    """Read a certificate from its file, or from its QR code texts given directly or in files.

    Raises:
        Refused: `vaccination.no_certificate` or `cli.*`.
    """
    qr_texts = []
    for file_or_text in files_or_texts:
        path = named_file(file_or_text)
        if path is None:
            if (
                not file_or_text.strip().upper().startswith(qr_codes.PREFIX)
                and len(file_or_text) < qr_codes.CHECKSUM_CHARS * 8
            ):
                raise Refused("cli.unreadable", f"{file_or_text}: there is no such file")
            qr_texts.append(file_or_text)
            continue
        raw = read_given(path, certificate.FILE_BYTES_MAX)
        text = (
            as_utf8(raw).decode("utf-8", "replace")
            if qr_codes.PREFIX.encode() in as_utf8(raw).upper()
            else None
        )
        if text is None:
            return certificate.read(raw)
        qr_texts.append(text)
    return qr_codes.read(qr_texts)


def shown_fields(text: str) -> tuple[str, ...]:
    """Parse a list of field names such as `name,complete`, or `all`. Raises `cli.bad_value`."""
    names = tuple(filter(None, _SEPARATORS.split(text.casefold())))
    if names == ("all",):
        return fields.NAMES
    unknown_names = [name for name in names if name not in fields.NAMES]
    if unknown_names or not names:
        raise Refused("cli.bad_value", f"{text[:100]!r}: the fields are {', '.join(fields.NAMES)}; or all")
    return names


def file_name(folder: Path, vaccination: Vaccination, is_same: Callable[[Path], bool]) -> Path:
    """Return a path named after the person and date. It is either unused or already holds the same certificate.

    Raises:
        Refused: `cli.unwritable`.
    """
    stem = f"{'-'.join(_WORD.findall(vaccination.name.casefold()))}-{vaccination.day}"
    for number in range(1, NAMESAKES_MAX):
        path = folder / f"{stem}{'' if number == 1 else f'-{number}'}{FILE_SUFFIX}"
        if not exists(path) or is_same(path):
            return path
    raise Refused("cli.unwritable", f"{folder} has {NAMESAKES_MAX} files of {vaccination.name} and this day")


def read_genesis(path: Path) -> Genesis:
    """Read a genesis file, or the one in a node's folder. Raises `config.*` or `genesis.malformed`."""
    file = path / GENESIS_FILE if is_dir(path) else path
    return genesis_from_json(read_edited(file, GENESIS_BYTES_MAX))
