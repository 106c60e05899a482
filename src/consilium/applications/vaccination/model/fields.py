"""Selective disclosure: a certificate's salted fields are the leaves of a Merkle tree whose root is on the ledger.

The tree always has `LEAVES` leaves, so its shape does not reveal how many fields are filled in. Salts are derived
from the certificate's secret and all its fields, so disclosures from an old certificate reveal nothing about its
correction.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import Annotated, Final, NamedTuple

import msgspec

from consilium.applications.vaccination.model.entry import Vaccination, precision_of
from consilium.applications.vaccination.model.vaccines import Code
from consilium.formats import dates
from consilium.ledger.api import Digest, Tag, codec

NAMES: Final = (
    *("name", "complete", "against", "born"),
    *("vaccine", "code", "dose", "day"),
    *("product", "lot", "place"),
)
"""The certificate's fields in the order of the Merkle tree's leaves. Fields that are often disclosed together are
adjacent, so that their proof needs fewer hashes.
"""
ENTRY_CHECK_FIELDS: Final = ("name", "complete")
"""The fields that a venue needs to see before it admits the holder."""
LEAVES: Final = 16
SALT_BYTES: Final = 16
FIELD_CHARS_MAX: Final = 600
INCOMPLETE: Final = "no"

_TEXTS_TAG: Final = Tag("consilium/vaccination/said/1")
_SALT: Final = Tag("consilium/vaccination/salt/1")
_LEAF: Final = Tag("consilium/vaccination/leaf/1")
_NODE: Final = Tag("consilium/vaccination/node/1")


class Field(codec.Wire, frozen=True):
    """A disclosed field: its leaf index, salt and text."""

    place: Annotated[int, msgspec.Meta(ge=0, lt=LEAVES)]
    salt: codec.Bytes16
    text: Annotated[str, msgspec.Meta(max_length=FIELD_CHARS_MAX)]


def texts_of(vaccination: Vaccination) -> dict[str, str]:
    """Return a vaccination's field texts by name.

    If the series is finished, the field `complete` names the diseases, so that it can be disclosed alone.
    """
    complete_text = {True: vaccination.label, False: INCOMPLETE, None: ""}[vaccination.is_complete]
    dose = "" if vaccination.dose is None else str(vaccination.dose)
    return {
        "name": vaccination.name,
        "complete": complete_text,
        "against": ", ".join(vaccination.illnesses),
        "born": vaccination.birth_date,
        "vaccine": vaccination.vaccine,
        "code": " ".join(map(str, vaccination.codes)),
        "dose": dose if vaccination.doses is None else f"{dose} of {vaccination.doses}",
        "day": vaccination.day.isoformat(),
        "product": vaccination.product,
        "lot": vaccination.lot,
        "place": vaccination.place,
    }


def vaccination_of(texts: Mapping[str, str]) -> Vaccination:
    """Rebuild a vaccination from all its field texts. Raises ValueError or KeyError if they are malformed."""
    dose, _, doses = texts["dose"].partition(" of ")
    born = dates.parse(texts["born"])
    return Vaccination(
        name=texts["name"],
        born=born.start.date(),
        born_precision=precision_of(born.precision),
        day=dates.parse_day(texts["day"]),
        vaccine=texts["vaccine"],
        codes=tuple(Code(*code_text.split("|", 1)) for code_text in texts["code"].split()),
        against=tuple(filter(None, texts["against"].split(", "))),
        dose=int(dose) if dose else None,
        doses=int(doses) if doses else None,
        product=texts["product"],
        lot=texts["lot"],
        place=texts["place"],
    )


def salted_leaves(secret: bytes, texts: Mapping[str, str]) -> list[Field]:
    """Build all salted leaves of a certificate from its 32-byte secret."""
    leaf_texts = [texts[name] for name in NAMES]
    leaf_texts += [""] * (LEAVES - len(leaf_texts))
    texts_digest = _TEXTS_TAG.digest(codec.encode(leaf_texts))
    salts = (_SALT.digest(secret, texts_digest, bytes((index,)))[:SALT_BYTES] for index in range(LEAVES))
    return [
        Field(index, salt, text) for index, (salt, text) in enumerate(zip(salts, leaf_texts, strict=True))
    ]


def root_of(disclosed_fields: Sequence[Field], hashes: Sequence[bytes] = ()) -> bytes | None:
    """Compute the 32-byte root from the disclosed fields and hidden hashes, or return None if they are inconsistent."""
    tree = _hash_tree(disclosed_fields, hashes, frozenset())
    return None if tree is None else tree.digest


def hidden_hashes(
    disclosed_fields: Sequence[Field], undisclosed_hashes: Sequence[bytes], kept_indexes: Collection[int]
) -> list[bytes] | None:
    """Return the hidden hashes needed to disclose only the `kept_indexes` leaves, or None if the input is
    inconsistent.
    """
    tree = _hash_tree(disclosed_fields, undisclosed_hashes, frozenset(kept_indexes))
    return None if tree is None else tree.hidden_hashes


class _Subtree(NamedTuple):
    """A subtree's hash, and the hashes that represent its hidden leaves."""

    digest: Digest
    hidden_hashes: list[bytes]


def _hash_tree(
    disclosed_fields: Sequence[Field], undisclosed_hashes: Sequence[bytes], kept_indexes: frozenset[int]
) -> _Subtree | None:
    indexes = [field.place for field in disclosed_fields]
    if indexes != sorted(set(indexes)):
        return None
    remaining_hashes = iter(undisclosed_hashes)
    tree = _hash_subtree(disclosed_fields, remaining_hashes, kept_indexes, range(LEAVES))
    return tree if next(remaining_hashes, None) is None else None


def _hash_subtree(
    disclosed_fields: Sequence[Field],
    undisclosed_hashes: Iterator[bytes],
    kept_indexes: frozenset[int],
    indexes: range,
) -> _Subtree | None:
    """Hash the subtree over these leaf indexes. If none is disclosed, use the next hidden hash."""
    if not disclosed_fields:
        digest = next(undisclosed_hashes, None)
        return None if digest is None else _Subtree(Digest(digest), [digest])
    if len(indexes) == 1:
        leaf = _LEAF.digest(codec.encode(disclosed_fields[0]))
        return _Subtree(leaf, [] if indexes[0] in kept_indexes else [leaf])
    middle = len(indexes) // 2
    left = _hash_subtree(
        [field for field in disclosed_fields if field.place < indexes[middle]],
        undisclosed_hashes,
        kept_indexes,
        indexes[:middle],
    )
    right = _hash_subtree(
        [field for field in disclosed_fields if field.place >= indexes[middle]],
        undisclosed_hashes,
        kept_indexes,
        indexes[middle:],
    )
    if left is None or right is None:
        return None
    node = _NODE.digest(left.digest, right.digest)
    return _Subtree(
        node, [*left.hidden_hashes, *right.hidden_hashes] if kept_indexes.intersection(indexes) else [node]
    )
