"""What is offered and what is asked for, as people write it down: one JSON object each.

    {"title": "Blood of people with melanoma", "codes": ["DS", "US"], "DS": ["MONDO:0005105"], "US": ["r-101"],
     "price": "1000 USD", "patients_share_percent": 20, "smallest": 5, "fields": ["diagnosis", "age"]}

    {"purpose": "disease", "disease": "MONDO:0005105", "organisation": "not for profit", "use": "not commercial",
     "country": "DE", "months": 12, "agrees_to": ["PUB"]}

What speaks of researchers by name (US, IS, PS) stays with the institution that wrote it. What a request does not say
counts as not promised: who does not say that their use is not commercial, wants data for a commercial one.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Final, TypeVar, get_args

import msgspec

from consilium.applications.datasets.contract import duo
from consilium.applications.datasets.contract.duo import Asked, Terms
from consilium.applications.datasets.errors import BAD_OFFER, BAD_REQUEST
from consilium.applications.datasets.model import duo_codes
from consilium.applications.datasets.model.delivery import PATIENT, PERSON
from consilium.applications.datasets.model.ontology import Ontology
from consilium.applications.datasets.model.visa_requirements import Demand, demand
from consilium.contracts.api import Refusal
from consilium.formats import text_files
from consilium.ledger.api import Refused, codec

FILE_BYTES_MAX: Final = 1024 * 1024
FIELDS_MAX: Final = 1_000
DAYS_USUAL: Final = 30
PEOPLE_MIN_USUAL: Final = 10
AIMS: Final[Mapping[str, str]] = {
    **{one: one for one in get_args(duo.Aim)},
    "ds": "disease",
    "hmb": "health",
    "poa": "ancestry",
    "gru": "other",
    "cc": "care",
    "mds": "methods",
}
"""Purposes, as words and as the codes of what they are for."""
COUNTRIES: Final = {"UK": "GB", "EL": "GR"}
"""What people write for codes of ISO 3166."""
NAMED: Final[tuple[str, ...]] = ("IS", "PS", "US")
"""Conditions that name who is approved."""
ACCEPTED: Final = (
    "give a purpose: disease (with its code), health, ancestry, methods, other (any other research) or care"
)

LABELS: Final = ("id", "label", "title", "about", "note")
OFFER_MEMBERS: Final = (
    *("codes", "DS", "GS", "countries", "RS", "TS", *NAMED, "fields", "price", "currency"),
    *("patients_share_percent", "smallest", "patients", "deliver_within_days", "visas", *LABELS),
)
REQUEST_MEMBERS: Final = (
    *("purpose", "disease", "topics", "population", "country", "months", "genetic", "use", "organisation"),
    *("agrees_to", "user", "institution", "project", "ethics_approval", *LABELS),
)
"""What files may have. A misspelt member would give data away for nothing, or hide what a request is about."""
EXPECTED: Final = {
    "regions": "GS: expected codes of ISO 3166, such as DE or DE-BY",
    "region": "country: expected a code of ISO 3166, such as DE or DE-BY",
    "topics": f"topics: expected some of {', '.join(get_args(duo.Topic))}",
    "agrees": f"agrees_to: expected some of {', '.join(duo.DUTIES)}",
    "diseases": f"expected {duo.DISEASES_MAX} diseases at most",
    "type": f"a type of research has {duo.TYPE_CHARS_MAX} characters at most",
    "codes": "codes: expected each once",
}
"""What is said where a value does not fit the ledger's types, by their fields."""

_T = TypeVar("_T")
_W = TypeVar("_W", bound=codec.Wire)


@dataclass(frozen=True, slots=True)
class Described:
    """An offer before it is on the ledger. `named` are the users, institutions and projects that are approved, by
    code; `share` is the patients', in percent of the price; `demands` are what is asked of a researcher's visas."""

    terms: Terms
    title: str = ""
    about: str = ""
    fields: tuple[str, ...] = ()
    named: Mapping[str, frozenset[str]] = field(default_factory=dict)
    price: str = "0"
    share: int = 0
    people_min: int = PEOPLE_MIN_USUAL
    by_objection: bool = False
    days: int = DAYS_USUAL
    demands: tuple[Demand, ...] = ()

    @property
    def document(self) -> bytes:
        """What everybody reads of it: nobody's name is there."""
        said = {"title": self.title, "about": self.about, "fields": self.fields}
        visas = {"visas": sorted({one.type for one in self.demands})} if self.demands else {}
        return json.dumps({**said, **visas}, ensure_ascii=False).encode()


@dataclass(frozen=True, slots=True)
class Request:
    """What is asked for, and who asks: user, institution, project, and whether an ethics committee approved."""

    asked: Asked
    user: str = ""
    institution: str = ""
    project: str = ""
    has_approval: bool = False

    @property
    def claimed(self) -> list[duo.Condition]:
        """The conditions about who asks that are met if those whom the request names are approved."""
        who: dict[duo.Condition, object] = {
            "IRB": self.has_approval,
            "IS": self.institution,
            "PS": self.project,
            "US": self.user,
        }
        return [code for code, name in who.items() if name]

    def met(self, named: Mapping[str, frozenset[str]]) -> list[duo.Condition]:
        """The conditions about who asks that are met, if the request says the truth: whoever looks at the researcher's
        visas makes sure of that."""
        who: dict[duo.Condition, str] = {"IS": self.institution, "PS": self.project, "US": self.user}
        found = [code for code, name in who.items() if _folded(name) in named.get(code, ())]
        return ["IRB", *found] if self.has_approval else found


# --- reading ----------------------------------------------------------------------------------------------------------


def read_offer(raw: bytes, ontology: Ontology | None = None) -> Described:
    """Raises Refused `datasets.bad_offer`."""
    return offer_of(_object(raw, "the offer", OFFER_MEMBERS, BAD_OFFER), ontology)


def offer_of(said: Mapping[str, Any], ontology: Ontology | None = None) -> Described:
    """As `read_offer`, of what was read already."""
    part = _Part(said, BAD_OFFER)
    known = ontology or Ontology()
    listed = [duo_codes.code(one) for one in part.texts("codes")]
    listed.sort(key=lambda one: one not in duo.PERMISSIONS)  # the permission first, the others as they stand
    fits: dict[str, Any] = {
        "codes": listed,
        "diseases": part.checked("DS", known.code),
        "regions": [region(one) for one in part.texts("GS") or part.texts("countries")],
        "type": _folded(part.text("RS")) or None,
        "months": part.number("TS", 0, duo.MONTHS_MAX) or None,
    }
    if not listed:
        raise BAD_OFFER(f"it has no codes. A permission is one of {', '.join(duo.PERMISSIONS)}")
    terms = _wire(Terms, fits, BAD_OFFER)
    if (fault := duo.fault_of(terms)) is not None:
        raise BAD_OFFER(fault)
    named = {code: frozenset(_folded(one) for one in part.texts(code)) for code in NAMED if code in listed}
    if empty := [code for code, who in named.items() if not who]:
        raise BAD_OFFER(f"{empty[0]} goes with the names of who is approved")
    if idle := [code for code in NAMED if part.texts(code) and code not in listed]:
        raise BAD_OFFER(f"it names who is approved, and would let anybody pass: add {idle[0]} to its codes")
    return Described(
        terms=terms,
        title=part.text("title"),
        about=part.text("about"),
        fields=_fields(part.texts("fields")),
        named=named,
        price=" ".join(filter(None, (str(said.get("price", "0")), part.text("currency")))),
        share=part.number("patients_share_percent", 0, 100),
        people_min=part.number("smallest", PEOPLE_MIN_USUAL, codec.UINT_MAX) or 1,
        by_objection=part.choice("patients", {"consent": False, "objection": True}, default=False),
        days=part.number("deliver_within_days", DAYS_USUAL, 366) or 1,
        demands=tuple(demand(one) for one in part.objects("visas")),
    )


def read_request(raw: bytes, ontology: Ontology | None = None) -> Request:
    """Raises Refused `datasets.bad_request`."""
    return request_of(_object(raw, "the request", REQUEST_MEMBERS, BAD_REQUEST), ontology)


def request_of(said: Mapping[str, Any], ontology: Ontology | None = None) -> Request:
    """As `read_request`, of what was read already."""
    part = _Part(said, BAD_REQUEST)
    known = ontology or Ontology()
    purposes = [AIMS.get(_folded(one)) for one in part.texts("purpose")]
    if not purposes or None in purposes:
        raise BAD_REQUEST(f"the purpose {str(said.get('purpose'))[:64]!r} has no code: {ACCEPTED}")
    diseases = part.checked("disease", known.code)
    if "disease" in purposes and not diseases:
        raise BAD_REQUEST(
            "its purpose is a disease, and it does not say which: give its code, such as MONDO:0005105"
        )
    country = part.text("country")
    fits: dict[str, Any] = {
        "aims": sorted(set(filter(None, purposes))),
        "diseases": diseases,
        "topics": [_folded(one) for one in part.texts("topics")],
        "type": _folded(part.text("population")) or None,
        "region": region(country) if country else None,
        "months": part.number("months", 0, duo.MONTHS_MAX) or None,
        "genetic": part.flag("genetic"),
        "commercial": part.choice("use", {"commercial": True, "not commercial": False}, default=True),
        "for_profit": part.choice(
            "organisation", {"for profit": True, "not for profit": False}, default=True
        ),
        "agrees": sorted({one.strip().upper() for one in part.texts("agrees_to")}),
    }
    return Request(
        _wire(Asked, fits, BAD_REQUEST),
        user=part.text("user"),
        institution=part.text("institution"),
        project=part.text("project"),
        has_approval=part.flag("ethics_approval"),
    )


def region(text: str) -> str:
    """A code of ISO 3166: `de`, `DE-BY`. What is none, the ledger's types refuse."""
    plain = text.strip().upper()
    return COUNTRIES.get(plain, plain)


# --- inside -----------------------------------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class _Part:
    """Members of an object, of the kinds that they must have."""

    said: Mapping[str, Any]
    refusal: Refusal

    def text(self, name: str) -> str:
        value = self.said.get(name)
        if value is None:
            return ""
        if not isinstance(value, str):
            raise self.refusal(f"{name}: expected a text")
        return value.strip()

    def texts(self, name: str) -> list[str]:
        value = self.said.get(name)
        found = [value] if isinstance(value, str) else [] if value is None else value
        if not isinstance(found, list) or not all(isinstance(one, str) for one in found):
            raise self.refusal(f"{name}: expected a text, or a list of texts")
        return [one.strip() for one in found if one.strip()]

    def checked(self, name: str, check: Callable[[str], _T]) -> list[_T]:
        """Texts as something makes of them, without those that come twice."""
        try:
            return list(dict.fromkeys(check(one) for one in self.texts(name)))
        except Refused as refusal:
            raise self.refusal(f"{name}: {refusal.detail}") from None

    def objects(self, name: str) -> Sequence[Mapping[str, Any]]:
        value = self.said.get(name) or []
        if not isinstance(value, list) or not all(isinstance(one, dict) for one in value):
            raise self.refusal(f"{name}: expected a list of objects")
        return value

    def number(self, name: str, usual: int, most: int) -> int:
        value = self.said.get(name)
        if isinstance(value, str) and re.fullmatch(r"\s*[0-9]{1,9}\s*", value):
            value = int(value)
        if value is None:
            return usual
        if type(value) is not int or not 0 <= value <= most:
            raise self.refusal(f"{name}: expected a whole number up to {most}")
        return value

    def flag(self, name: str) -> bool:
        value = self.said.get(name)
        if isinstance(value, bool):
            return value
        return self.choice(name, {"true": True, "false": False, "yes": True, "no": False}, default=False)

    def choice(self, name: str, choices: Mapping[str, bool], *, default: bool) -> bool:
        text = _folded(self.text(name)).replace("-", " ")
        if not text:
            return default
        if text not in choices:
            raise self.refusal(f"{name}: expected {' or '.join(choices)}, not {text[:64]!r}")
        return choices[text]


def _object(raw: bytes, what: str, members: Sequence[str], refusal: Refusal) -> dict[str, Any]:
    try:
        found = text_files.read_json(raw, what)
    except ValueError as error:
        raise refusal(str(error)) from None
    if not isinstance(found, dict):
        raise refusal("expected one object")
    spelled = {one.casefold(): one for one in members} | {"organization": "organisation"}
    said: dict[str, Any] = {}
    for name, value in found.items():
        member = spelled.get(_folded(name))
        if member is None:
            raise refusal(f"{name[:64]!r} is none of {', '.join(members)}")
        if member in said:
            raise refusal(f"it has {member} twice")
        said[member] = value
    return said


def _wire(kind: type[_W], fits: Mapping[str, Any], refusal: Refusal) -> _W:
    """With the bounds that the ledger's types have."""
    for one in msgspec.structs.fields(kind):
        try:
            msgspec.convert(fits[one.name], one.type)
        except msgspec.ValidationError as error:
            raise refusal(f"{EXPECTED.get(one.name, error)}, not {str(fits[one.name])[:100]}") from None
    return kind(**fits)


def _fields(listed: Sequence[str]) -> tuple[str, ...]:
    names = {one.casefold(): one for one in reversed(listed)}
    if len(names) > FIELDS_MAX or not names.keys().isdisjoint((PATIENT, PERSON)):
        raise BAD_OFFER(
            f"fields: {FIELDS_MAX} at most, and neither {PATIENT} nor {PERSON}: no id is delivered"
        )
    return tuple(one for one in dict.fromkeys(listed) if names[one.casefold()] == one)


def _folded(text: str) -> str:
    return " ".join(text.split()).casefold()
