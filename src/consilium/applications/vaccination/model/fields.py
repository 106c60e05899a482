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
"""The fields in leaf order. Fields that are often disclosed together are adjacent, which needs fewer hashes."""
ENTRY: Final = ("name", "complete")
"""The fields that an entry check needs."""
LEAVES: Final = 16
SALT_BYTES: Final = 16
FIELD_CHARS_MAX: Final = 600
INCOMPLETE: Final = "no"

_SAID: Final = Tag("consilium/vaccination/said/1")
_SALT: Final = Tag("consilium/vaccination/salt/1")
_LEAF: Final = Tag("consilium/vaccination/leaf/1")
_NODE: Final = Tag("consilium/vaccination/node/1")


class Field(codec.Wire, frozen=True):
    """A disclosed field: its leaf index, salt and text."""

    place: Annotated[int, msgspec.Meta(ge=0, lt=LEAVES)]
    salt: codec.Bytes16
    text: Annotated[str, msgspec.Meta(max_length=FIELD_CHARS_MAX)]


def texts_of(one: Vaccination) -> dict[str, str]:
    """Return a vaccination's field texts by name. `complete` names the diseases, so it is meaningful on its own."""
    complete = {True: one.about, False: INCOMPLETE, None: ""}[one.is_complete]
    dose = "" if one.dose is None else str(one.dose)
    return {
        "name": one.name,
        "complete": complete,
        "against": ", ".join(one.illnesses),
        "born": one.birth_date,
        "vaccine": one.vaccine,
        "code": " ".join(map(str, one.codes)),
        "dose": dose if one.doses is None else f"{dose} of {one.doses}",
        "day": one.day.isoformat(),
        "product": one.product,
        "lot": one.lot,
        "place": one.place,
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
        codes=tuple(Code(*one.split("|", 1)) for one in texts["code"].split()),
        against=tuple(filter(None, texts["against"].split(", "))),
        dose=int(dose) if dose else None,
        doses=int(doses) if doses else None,
        product=texts["product"],
        lot=texts["lot"],
        place=texts["place"],
    )


def salted(secret: bytes, texts: Mapping[str, str]) -> list[Field]:
    """Build all salted leaves of a certificate from its 32-byte secret."""
    said = [texts[one] for one in NAMES]
    said += [""] * (LEAVES - len(said))
    whole = _SAID.digest(codec.encode(said))
    salts = (_SALT.digest(secret, whole, bytes((place,)))[:SALT_BYTES] for place in range(LEAVES))
    return [Field(place, salt, text) for place, (salt, text) in enumerate(zip(salts, said, strict=True))]


def root_of(shown: Sequence[Field], hidden: Sequence[bytes] = ()) -> bytes | None:
    """Compute the 32-byte root from the disclosed fields and hidden hashes, or return None if they are inconsistent."""
    found = _rooted(shown, hidden, frozenset())
    return None if found is None else found.digest


def hidden_hashes(
    shown: Sequence[Field], hidden: Sequence[bytes], kept: Collection[int]
) -> list[bytes] | None:
    """Return the hidden hashes needed to disclose only the `kept` leaves, or None if the input is inconsistent."""
    found = _rooted(shown, hidden, frozenset(kept))
    return None if found is None else found.hidden


class _Part(NamedTuple):
    """A subtree's hash, and the hashes that represent its hidden leaves."""

    digest: Digest
    hidden: list[bytes]


def _rooted(shown: Sequence[Field], hidden: Sequence[bytes], kept: frozenset[int]) -> _Part | None:
    places = [one.place for one in shown]
    if places != sorted(set(places)):
        return None
    others = iter(hidden)
    found = _part(shown, others, kept, range(LEAVES))
    return found if next(others, None) is None else None


def _part(
    shown: Sequence[Field], hidden: Iterator[bytes], kept: frozenset[int], places: range
) -> _Part | None:
    """Hash the subtree over these leaf indexes. If none is disclosed, use the next hidden hash."""
    if not shown:
        digest = next(hidden, None)
        return None if digest is None else _Part(Digest(digest), [digest])
    if len(places) == 1:
        leaf = _LEAF.digest(codec.encode(shown[0]))
        return _Part(leaf, [] if places[0] in kept else [leaf])
    middle = len(places) // 2
    left = _part([one for one in shown if one.place < places[middle]], hidden, kept, places[:middle])
    right = _part([one for one in shown if one.place >= places[middle]], hidden, kept, places[middle:])
    if left is None or right is None:
        return None
    node = _NODE.digest(left.digest, right.digest)
    return _Part(node, [*left.hidden, *right.hidden] if kept.intersection(places) else [node])
