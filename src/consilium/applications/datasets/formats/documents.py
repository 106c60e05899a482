"""Parse the JSON files that describe a dataset offer and a data request.

    {"title": "Blood of people with melanoma", "codes": ["DS", "US"], "DS": ["MONDO:0005105"], "US": ["r-101"],
     "price": "1000 USD", "patients_share_percent": 20, "smallest": 5, "fields": ["diagnosis", "age"]}

    {"purpose": "disease", "disease": "MONDO:0005105", "organisation": "not for profit", "use": "not commercial",
     "country": "DE", "months": 12, "agrees_to": ["PUB"]}

The lists of approved parties (US, IS, PS) never leave the provider. A request promises only what it states: if it
does not say that the use is non-commercial, the use counts as commercial.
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
from consilium.applications.datasets.model.visa_requirements import VisaRequirement, demand
from consilium.contracts.api import Refusal
from consilium.formats import recognition, strict, text_files, views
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
"""The accepted spellings of each purpose: its name or its Data Use Ontology code."""
COUNTRIES: Final = {"UK": "GB", "EL": "GR"}
"""Common country abbreviations that differ from ISO 3166."""
NAMED: Final[tuple[str, ...]] = ("IS", "PS", "US")
"""The codes that need a list of approved parties."""
ACCEPTED: Final = (
    "give a purpose: disease (with its code), health, ancestry, methods, other (any other research) or care"
)

NOTES: Final = ("id", "label", "note")
"""The keys in which an author may keep remarks. They have no effect."""
LABELS: Final = (*NOTES, "title", "about")
VISA_MEMBERS: Final = ("type", "value", "source", "by", "seconds")
OFFER_MEMBERS: Final = (
    *("codes", "DS", "GS", "countries", "RS", "TS", *NAMED, "fields", "view", "price", "currency"),
    *("patients_share_percent", "smallest", "patients", "deliver_within_days", "visas", *LABELS),
)
REQUEST_MEMBERS: Final = (
    *("purpose", "disease", "topics", "population", "country", "months", "genetic", "use", "organisation"),
    *("agrees_to", "user", "institution", "project", "ethics_approval", *LABELS),
)
"""The allowed keys. Others are rejected, because a misspelt key could drop the price or hide a request's topic."""
EXPECTED: Final = {
    "regions": "GS: expected ISO 3166 codes, such as DE or DE-BY",
    "region": "country: expected an ISO 3166 code, such as DE or DE-BY",
    "topics": f"topics: expected some of {', '.join(get_args(duo.Topic))}",
    "agrees": f"agrees_to: expected some of {', '.join(duo.DUTIES)}",
    "diseases": f"expected {duo.DISEASES_MAX} diseases at most",
    "type": f"a research type can have at most {duo.TYPE_CHARS_MAX} characters",
    "codes": "codes: expected each once",
}
"""The error message for each field whose value does not fit the ledger's type."""

_T = TypeVar("_T")
_W = TypeVar("_W", bound=codec.Wire)


@dataclass(frozen=True, slots=True)
class OfferDescription:
    """An offer as read from a file, before it is submitted to the ledger.

    `named` lists the approved users, institutions and projects by code. `share` is the patients' percentage of the
    price, and `demands` are the required visas. `view` is the JSON of the table's ViewDefinition, if any.
    """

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
    demands: tuple[VisaRequirement, ...] = ()
    view: str = ""

    @property
    def document(self) -> bytes:
        """The public description of the offer, which omits the names of approved parties."""
        said = {"title": self.title, "about": self.about, "fields": self.fields}
        visas = {"visas": sorted({one.type for one in self.demands})} if self.demands else {}
        view = {"view": json.loads(self.view)} if self.view else {}
        return json.dumps({**said, **visas, **view}, ensure_ascii=False).encode()


@dataclass(frozen=True, slots=True)
class DataRequest:
    """A data request: the intended use, the user, institution and project, and whether it has ethics approval."""

    asked: Asked
    user: str = ""
    institution: str = ""
    project: str = ""
    has_approval: bool = False

    @property
    def claimed(self) -> list[duo.Condition]:
        """The requester conditions that would be met if every party named in the request were approved."""
        who: dict[duo.Condition, object] = {
            "IRB": self.has_approval,
            "IS": self.institution,
            "PS": self.project,
            "US": self.user,
        }
        return [code for code, name in who.items() if name]

    def met(self, named: Mapping[str, frozenset[str]]) -> list[duo.Condition]:
        """Return the requester conditions that are met if the request is truthful, as the visa checker verifies."""
        who: dict[duo.Condition, str] = {"IS": self.institution, "PS": self.project, "US": self.user}
        found = [code for code, name in who.items() if _folded(name) in named.get(code, ())]
        return ["IRB", *found] if self.has_approval else found


# --- reading ----------------------------------------------------------------------------------------------------------


def read_offer(raw: bytes, ontology: Ontology | None = None) -> OfferDescription:
    """Parse an offer file. Raises `datasets.bad_offer` if it is invalid."""
    with strict.reading(_object(raw, "the offer", OFFER_MEMBERS, BAD_OFFER), "offer", NOTES) as said:
        return offer_of(said, ontology)


def offer_of(said: Mapping[str, Any], ontology: Ontology | None = None) -> OfferDescription:
    """Build an offer from parsed JSON, with the same checks on its values as `read_offer`."""
    part = _JsonFields(said, BAD_OFFER)
    known = ontology or Ontology()
    listed = [duo_codes.code(one) for one in part.texts("codes")]
    # put the permission first and keep the order of the rest
    listed.sort(key=lambda one: one not in duo.PERMISSIONS)
    if part.texts("GS") and part.texts("countries"):
        raise BAD_OFFER("GS and countries are two names for one list: use one of them")
    for key in (key for visa in part.objects("visas") for key in visa if key not in VISA_MEMBERS):
        raise BAD_OFFER(f"visas: {key[:64]!r} is not one of {', '.join(VISA_MEMBERS)}")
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
    if (fault := duo.validate_terms(terms)) is not None:
        raise BAD_OFFER(fault)
    named = {code: frozenset(_folded(one) for one in part.texts(code)) for code in NAMED if code in listed}
    if empty := [code for code, who in named.items() if not who]:
        raise BAD_OFFER(f"{empty[0]} needs a list of approved names")
    if idle := [code for code in NAMED if part.texts(code) and code not in listed]:
        raise BAD_OFFER(
            f"the offer lists approved names but does not enforce them: add {idle[0]} to its codes"
        )
    if not (days := part.number("deliver_within_days", DAYS_USUAL, 366)):
        strict.note("deliver_within_days is 0, and was read as 1.")
    view, fields = _table(said.get("view"), part.texts("fields"))
    return OfferDescription(
        terms=terms,
        title=part.text("title"),
        about=part.text("about"),
        fields=fields,
        named=named,
        price=" ".join(filter(None, (str(said.get("price", "0")), part.text("currency")))),
        share=part.number("patients_share_percent", 0, 100),
        people_min=part.number("smallest", PEOPLE_MIN_USUAL, codec.UINT_MAX) or 1,
        by_objection=part.choice("patients", {"consent": False, "objection": True}, default=False),
        days=days or 1,
        demands=tuple(demand(one) for one in part.objects("visas")),
        view=view,
    )


def read_request(raw: bytes, ontology: Ontology | None = None) -> DataRequest:
    """Parse a request file. Raises `datasets.bad_request` if it is invalid."""
    with strict.reading(_object(raw, "the request", REQUEST_MEMBERS, BAD_REQUEST), "request", LABELS) as said:
        return request_of(said, ontology)


def request_of(said: Mapping[str, Any], ontology: Ontology | None = None) -> DataRequest:
    """Build a request from parsed JSON, with the same checks on its values as `read_request`."""
    part = _JsonFields(said, BAD_REQUEST)
    known = ontology or Ontology()
    purposes = [AIMS.get(_folded(one)) for one in part.texts("purpose")]
    if not purposes or None in purposes:
        raise BAD_REQUEST(f"the purpose {str(said.get('purpose'))[:64]!r} has no code: {ACCEPTED}")
    diseases = part.checked("disease", known.code)
    if "disease" in purposes and not diseases:
        raise BAD_REQUEST(
            "the purpose is disease research, but no disease is named: give its code, such as MONDO:0005105"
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
    return DataRequest(
        _wire(Asked, fits, BAD_REQUEST),
        user=part.text("user"),
        institution=part.text("institution"),
        project=part.text("project"),
        has_approval=part.flag("ethics_approval"),
    )


def region(text: str) -> str:
    """Normalise an ISO 3166 code such as `de` or `DE-BY`. The ledger's types validate it later."""
    plain = text.strip().upper()
    return COUNTRIES.get(plain, plain)


# --- internal ---------------------------------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class _JsonFields:
    """Type-checked access to the members of a JSON object."""

    said: Mapping[str, Any]
    refusal: Refusal

    def text(self, name: str) -> str:
        value = self.said.get(name)
        if value is None:
            return ""
        if not isinstance(value, str):
            raise self.refusal(f"{name}: expected a string")
        return value.strip()

    def texts(self, name: str) -> list[str]:
        value = self.said.get(name)
        found = [value] if isinstance(value, str) else [] if value is None else value
        if not isinstance(found, list) or not all(isinstance(one, str) for one in found):
            raise self.refusal(f"{name}: expected a string or a list of strings")
        return [one.strip() for one in found if one.strip()]

    def checked(self, name: str, check: Callable[[str], _T]) -> list[_T]:
        """Convert each string of a member with `check` and remove duplicates."""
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
    recognition.refuse_other_formats(raw, expected=f"{what} as JSON")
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
            raise refusal(f"{name[:64]!r} is not one of {', '.join(members)}")
        if member in said:
            raise refusal(f"the key {member} appears twice")
        said[member] = value
    return said


def _wire(kind: type[_W], fits: Mapping[str, Any], refusal: Refusal) -> _W:
    """Build a ledger value, validating each field against the bounds of its type."""
    for one in msgspec.structs.fields(kind):
        try:
            msgspec.convert(fits[one.name], one.type)
        except msgspec.ValidationError as error:
            raise refusal(f"{EXPECTED.get(one.name, error)}, not {str(fits[one.name])[:100]}") from None
    return kind(**fits)


def _table(definition: Any, listed: Sequence[str]) -> tuple[str, tuple[str, ...]]:
    """Return the JSON of an offer's view, which is empty if it has none, and the offer's fields."""
    if definition is None:
        return "", _fields(listed)
    text = json.dumps(strict.use(definition), default=float)
    try:
        view = views.read(text.encode())
        views.require_deidentified(view)
    except Refused as refusal:
        raise BAD_OFFER(f"view, {refusal.detail}") from None
    fields = _fields(view.names)
    if len(fields) < len(view.names):
        raise BAD_OFFER("view: two columns differ only in the case of their names")
    if listed and tuple(listed) != fields:
        raise BAD_OFFER("fields: omit them, because the view's columns are the fields")
    return text, fields


def _fields(listed: Sequence[str]) -> tuple[str, ...]:
    names = {one.casefold(): one for one in reversed(listed)}
    if len(names) > FIELDS_MAX or not names.keys().isdisjoint((PATIENT, PERSON)):
        raise BAD_OFFER(
            f"fields: at most {FIELDS_MAX} are allowed, and not {PATIENT} or {PERSON}, because ids are never "
            "delivered"
        )
    return tuple(one for one in dict.fromkeys(listed) if names[one.casefold()] == one)


def _folded(text: str) -> str:
    return " ".join(text.split()).casefold()
