"""The fields of a certificate, each with a salt, as leaves of one tree: who shows some proves these and says nothing of
the others.

The ledger has the tree's root. There are always `LEAVES` leaves, also for what nobody said, so that a root does not
tell how much is known. Salts follow from the certificate's secret and all that it says: a corrected certificate has
others, and what was once shown of the old one opens nothing of the new.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import Annotated, Final, NamedTuple

import msgspec

from consilium.applications.vaccination.model.entry import Vaccination
from consilium.applications.vaccination.model.vaccines import Code
from consilium.formats import dates
from consilium.ledger.api import Digest, Tag, codec

NAMES: Final = (
    *("name", "complete", "against", "born"),
    *("vaccine", "code", "dose", "day"),
    *("product", "lot", "place"),
)
"""In the order of the leaves: what is shown together stands together, and takes fewer hashes."""
ENTRY: Final = ("name", "complete")
"""What somebody at a door needs."""
LEAVES: Final = 16
SALT_BYTES: Final = 16
FIELD_CHARS_MAX: Final = 600
INCOMPLETE: Final = "no"

_SAID: Final = Tag("consilium/vaccination/said/1")
_SALT: Final = Tag("consilium/vaccination/salt/1")
_LEAF: Final = Tag("consilium/vaccination/leaf/1")
_NODE: Final = Tag("consilium/vaccination/node/1")


class Field(codec.Wire, frozen=True):
    """A field that is shown: its place among the leaves, and what it says."""

    place: Annotated[int, msgspec.Meta(ge=0, lt=LEAVES)]
    salt: codec.Bytes16
    text: Annotated[str, msgspec.Meta(max_length=FIELD_CHARS_MAX)]


def texts_of(one: Vaccination) -> dict[str, str]:
    """What a certificate says, by the fields' names. `complete` stands for itself: whoever is shown it alone reads
    against what."""
    complete = {True: one.about, False: INCOMPLETE, None: ""}[one.is_complete]
    dose = "" if one.dose is None else str(one.dose)
    return {
        "name": one.name,
        "complete": complete,
        "against": ", ".join(one.illnesses),
        "born": one.born.isoformat(),
        "vaccine": one.vaccine,
        "code": " ".join(map(str, one.codes)),
        "dose": dose if one.doses is None else f"{dose} of {one.doses}",
        "day": one.day.isoformat(),
        "product": one.product,
        "lot": one.lot,
        "place": one.place,
    }


def vaccination_of(texts: Mapping[str, str]) -> Vaccination:
    """The same the other way round, of all fields. Raises ValueError or KeyError where they are not as `texts_of`
    writes them."""
    dose, _, doses = texts["dose"].partition(" of ")
    return Vaccination(
        name=texts["name"],
        born=dates.parse_day(texts["born"]),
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
    """All leaves of a certificate, of its secret (32 bytes)."""
    said = [texts[one] for one in NAMES]
    said += [""] * (LEAVES - len(said))
    whole = _SAID.digest(codec.encode(said))
    salts = (_SALT.digest(secret, whole, bytes((place,)))[:SALT_BYTES] for place in range(LEAVES))
    return [Field(place, salt, text) for place, (salt, text) in enumerate(zip(salts, said, strict=True))]


def root_of(shown: Sequence[Field], hidden: Sequence[bytes] = ()) -> bytes | None:
    """The root (32 bytes) under which the shown fields hang, with the hashes of the others; None where they do not fit
    together."""
    found = _rooted(shown, hidden, frozenset())
    return None if found is None else found.digest


def hidden_beside(
    shown: Sequence[Field], hidden: Sequence[bytes], kept: Collection[int]
) -> list[bytes] | None:
    """The hashes of all that is hidden where only the fields at these places are shown any more; None as above."""
    found = _rooted(shown, hidden, frozenset(kept))
    return None if found is None else found.hidden


class _Part(NamedTuple):
    """A part of the tree: its hash, and the hashes that stand for what is hidden in it."""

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
    """Of the leaves at these places. Where none is shown, the next hidden hash stands for them."""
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
