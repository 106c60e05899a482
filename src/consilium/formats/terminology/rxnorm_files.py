"""Read a release of RxNorm, as the US National Library of Medicine publishes it, into a drug table.

Source: RxNorm Technical Documentation, the files RXNCONSO, RXNREL and RXNSAT. They are read line by line, because
together they have about 500 MB.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from consilium.formats.terminology.table_files import BAD_TABLE, NAME_CHARS_MAX, ROWS_MAX
from consilium.formats.terminology.tables import Drug, DrugTable
from consilium.ledger.errors import Refused
from consilium.runtime.files import exists, is_dir

CONCEPTS: Final = "RXNCONSO.RRF"
RELATIONSHIPS: Final = "RXNREL.RRF"
ATTRIBUTES: Final = "RXNSAT.RRF"
LINE_BYTES_MAX: Final = 64 * 1024
_FIELD_COUNTS: Final = {CONCEPTS: 18, RELATIONSHIPS: 16, ATTRIBUTES: 13}
_SOURCE: Final = "RXNORM"
_INGREDIENT: Final = "IN"
_BRAND: Final = "BN"
_PRODUCTS: Final = frozenset({"SCD", "SBD", "GPCK", "BPCK", "SCDF", "SBDF", "SCDG", "SBDG", "MIN", _BRAND})
"""The term types that stand for all the ingredients of a product."""
_TERM_TYPES: Final = _PRODUCTS | {_INGREDIENT, "PIN", "SCDC", "SBDC"}
_HAS_PART: Final = frozenset(
    {"has_ingredient", "consists_of", "contains", "has_part", "tradename_of", "form_of"}
)
_DEPTH_MAX: Final = 8

_Concepts = Mapping[str, tuple[str, str]]
"""The term type and the name of each concept."""


def is_release(path: Path) -> bool:
    """Return whether a path should be read as a release of RxNorm: a folder, or one of its files."""
    return is_dir(path) or path.suffix.upper() == ".RRF"


def read_release(path: Path, name: str = "") -> DrugTable:
    """Return the products and brands of a release with their ingredients, and its NDCs if it has RXNSAT.RRF.

    A product is omitted if one of its components has no ingredient. Raises Refused `terminology.bad_table` and
    `cli.unreadable`.
    """
    if len(name) > NAME_CHARS_MAX or not name.isprintable():
        raise BAD_TABLE(f"a table's name must have at most {NAME_CHARS_MAX} printable characters")
    folder = path if is_dir(path) else path.parent
    folder = folder / "rrf" if is_dir(folder / "rrf") else folder
    concepts = {
        fields[0]: (fields[12], fields[14])
        for fields in _rows(folder / CONCEPTS)
        if fields[11] == _SOURCE and fields[12] in _TERM_TYPES
    }
    parts = _read_parts(folder / RELATIONSHIPS, concepts)
    drugs: dict[str, Drug] = {}
    for code, (term_type, product_name) in concepts.items():
        if term_type in _PRODUCTS and (ingredients := _ingredients(code, concepts, parts, _DEPTH_MAX)):
            cells = (cell for part in sorted(ingredients) for cell in (concepts[part][1], f"rxnorm|{part}"))
            drugs[code] = Drug("rxnorm", code, product_name, tuple(cells))
    if not drugs:
        raise BAD_TABLE(f"{folder}: the files relate no product to an ingredient")
    packages = {
        fields[10]: replace(drugs[fields[0]], system="ndc", code=fields[10])
        for fields in (_rows(folder / ATTRIBUTES) if exists(folder / ATTRIBUTES) else ())
        if fields[8:10] == ["NDC", _SOURCE] and fields[0] in drugs
    }
    if len(drugs) + len(packages) > ROWS_MAX:
        raise BAD_TABLE(f"{folder}: a table may have {ROWS_MAX} codes; remove {ATTRIBUTES} to omit the NDCs")
    return DrugTable(name or "rxnorm", (*drugs.values(), *packages.values()))


def _read_parts(path: Path, concepts: _Concepts) -> dict[str, set[str]]:
    """Return the concepts of which each concept consists. A row relates its second concept to its first."""
    parts: dict[str, set[str]] = {}
    for fields in _rows(path):
        part, whole = fields[0], fields[4]
        # A brand may cover products with different ingredients, so a product does not inherit from its brand.
        is_brand = part in concepts and concepts[part][0] == _BRAND
        if fields[7] in _HAS_PART and fields[10] == _SOURCE and whole in concepts and not is_brand:
            parts.setdefault(whole, set()).add(part)
    return parts


def _ingredients(code: str, concepts: _Concepts, parts: Mapping[str, set[str]], depth: int) -> set[str]:
    """Return the codes of a concept's ingredients, or an empty set unless all of them are known."""
    if code not in concepts or not depth:
        return set()
    if concepts[code][0] == _INGREDIENT:
        return {code}
    ingredients_by_part = [_ingredients(part, concepts, parts, depth - 1) for part in parts.get(code, ())]
    return set[str]().union(*ingredients_by_part) if all(ingredients_by_part) else set()


def _rows(path: Path) -> Iterator[list[str]]:
    field_count = _FIELD_COUNTS[path.name]
    try:
        with path.open("rb") as file:
            for line_number, line in enumerate(iter(lambda: file.readline(LINE_BYTES_MAX), b""), 1):
                fields = line.decode("utf-8-sig" if line_number == 1 else "utf-8", "replace").split("|")
                if len(fields) == field_count + 1:
                    yield fields
                elif line.strip():
                    raise BAD_TABLE(
                        f"{path}: line {line_number}: expected {field_count} fields that each end in |"
                    )
    except OSError as error:
        raise Refused("cli.unreadable", f"{path}: {error.strerror}") from None
