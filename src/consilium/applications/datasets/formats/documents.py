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
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Final, get_args

import msgspec

from consilium.applications.datasets.contract import duo
from consilium.applications.datasets.contract.duo import Asked, Terms
from consilium.applications.datasets.errors import BAD_OFFER, BAD_REQUEST
from consilium.applications.datasets.model import duo_codes
from consilium.applications.datasets.model.delivery import PATIENT, PERSON
from consilium.applications.datasets.model.ontology import Ontology
from consilium.applications.datasets.model.visa_requirements import VisaRequirement, parse_requirement
from consilium.contracts.api import Refusal
from consilium.formats import recognition, strict, text_files, views
from consilium.ledger.api import Refused, codec

FILE_BYTES_MAX: Final = 1024 * 1024
FIELDS_MAX: Final = 1_000
DAYS_DEFAULT: Final = 30
PEOPLE_MIN_DEFAULT: Final = 10
AIMS: Final[Mapping[str, str]] = {
    **{aim: aim for aim in get_args(duo.Aim)},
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
VISA_TYPES: Final = (
    *("AcceptedTermsAndPolicies", "AffiliationAndRole", "ControlledAccessGrants"),
    *("LinkedIdentities", "ResearcherStatus"),
)
VISA_ROLES: Final = ("self", "peer", "system", "so", "dac")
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
    "codes": "codes: list each code only once",
}
"""The error message for each field whose value does not fit the ledger's type."""

_LIST: Final = re.compile(r"[^\s,;]+(?:[,;] ?[^\s,;]+)+")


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
    people_min: int = PEOPLE_MIN_DEFAULT
    by_objection: bool = False
    days: int = DAYS_DEFAULT
    demands: tuple[VisaRequirement, ...] = ()
    view: str = ""

    @property
    def document(self) -> bytes:
        """The public description of the offer, which omits the names of approved parties."""
        description = {"title": self.title, "about": self.about, "fields": self.fields}
        visas = {"visas": sorted({requirement.type for requirement in self.demands})} if self.demands else {}
        view = {"view": json.loads(self.view)} if self.view else {}
        return json.dumps({**description, **visas, **view}, ensure_ascii=False).encode()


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
        parties_by_code: dict[duo.Condition, object] = {
            "IRB": self.has_approval,
            "IS": self.institution,
            "PS": self.project,
            "US": self.user,
        }
        return [code for code, name in parties_by_code.items() if name]

    def met(self, approved_parties: Mapping[str, frozenset[str]]) -> list[duo.Condition]:
        """Return the requester conditions that the request meets, assuming that it is truthful.

        The institution that checks the visas is responsible for verifying that assumption.
        """
        parties_by_code: dict[duo.Condition, str] = {
            "IS": self.institution,
            "PS": self.project,
            "US": self.user,
        }
        met_codes = [
            code for code, name in parties_by_code.items() if _folded(name) in approved_parties.get(code, ())
        ]
        return ["IRB", *met_codes] if self.has_approval else met_codes


# --- reading ----------------------------------------------------------------------------------------------------------


def read_offer(raw: bytes, ontology: Ontology | None = None) -> OfferDescription:
    """Parse an offer file. Raises `datasets.bad_offer` if it is invalid or has a doubtful value."""
    with strict.reading(
        _parse_object(raw, "the offer", OFFER_MEMBERS, BAD_OFFER), "offer", NOTES
    ) as offer_json:
        description = offer_of(offer_json, ontology)
    if doubts := list(_doubts(description)):
        raise BAD_OFFER("; ".join(doubts[:10]))
    return description


def offer_of(offer_json: Mapping[str, Any], ontology: Ontology | None = None) -> OfferDescription:
    """Build an offer from parsed JSON. Unlike `read_offer`, this accepts doubtful values."""
    reader = _JsonFields(offer_json, BAD_OFFER)
    disease_ontology = ontology or Ontology()
    codes = [duo_codes.code(code_text) for code_text in reader.texts("codes")]
    # put the permission first and keep the order of the rest
    codes.sort(key=lambda code: code not in duo.PERMISSIONS)
    if reader.texts("GS") and reader.texts("countries"):
        raise BAD_OFFER("GS and countries are two names for one list: use one of them")
    for key in (key for visa in reader.objects("visas") for key in visa if key not in VISA_MEMBERS):
        raise BAD_OFFER(f"visas: {key[:64]!r} is not one of {', '.join(VISA_MEMBERS)}")
    field_values: dict[str, Any] = {
        "codes": codes,
        "diseases": reader.checked("DS", disease_ontology.code),
        "regions": [region(region_text) for region_text in reader.texts("GS") or reader.texts("countries")],
        "type": _folded(reader.text("RS")) or None,
        "months": reader.number("TS", 0, duo.MONTHS_MAX) or None,
    }
    if not codes:
        raise BAD_OFFER(f"the offer has no codes. A permission is one of {', '.join(duo.PERMISSIONS)}")
    terms = _build_wire_struct(Terms, field_values, BAD_OFFER)
    if (fault := duo.validate_terms(terms)) is not None:
        raise BAD_OFFER(fault)
    approved_parties = {
        code: frozenset(_folded(party) for party in reader.texts(code)) for code in NAMED if code in codes
    }
    if codes_without_names := [code for code, parties in approved_parties.items() if not parties]:
        raise BAD_OFFER(f"{codes_without_names[0]} needs a list of approved names")
    if unenforced_codes := [code for code in NAMED if reader.texts(code) and code not in codes]:
        raise BAD_OFFER(
            f"the offer lists approved names but does not enforce them: add {unenforced_codes[0]} to its codes"
        )
    if not (days := reader.number("deliver_within_days", DAYS_DEFAULT, 366)):
        strict.note("deliver_within_days is 0, and was read as 1.")
    view, fields = _parse_view(offer_json.get("view"), reader.texts("fields"))
    return OfferDescription(
        terms=terms,
        title=reader.text("title"),
        about=reader.text("about"),
        fields=fields,
        named=approved_parties,
        price=" ".join(filter(None, (str(offer_json.get("price", "0")), reader.text("currency")))),
        share=reader.number("patients_share_percent", 0, 100),
        people_min=reader.number("smallest", PEOPLE_MIN_DEFAULT, codec.UINT_MAX) or 1,
        by_objection=reader.choice("patients", {"consent": False, "objection": True}, default=False),
        days=days or 1,
        demands=tuple(parse_requirement(requirement_json) for requirement_json in reader.objects("visas")),
        view=view,
    )


def read_request(raw: bytes, ontology: Ontology | None = None) -> DataRequest:
    """Parse a request file. Raises `datasets.bad_request` if it is invalid."""
    with strict.reading(
        _parse_object(raw, "the request", REQUEST_MEMBERS, BAD_REQUEST), "request", LABELS
    ) as request_json:
        return request_of(request_json, ontology)


def request_of(request_json: Mapping[str, Any], ontology: Ontology | None = None) -> DataRequest:
    """Build a request from parsed JSON, with the same checks on its values as `read_request`."""
    reader = _JsonFields(request_json, BAD_REQUEST)
    disease_ontology = ontology or Ontology()
    purposes = [AIMS.get(_folded(purpose)) for purpose in reader.texts("purpose")]
    if not purposes or None in purposes:
        raise BAD_REQUEST(f"the purpose {str(request_json.get('purpose'))[:64]!r} has no code: {ACCEPTED}")
    diseases = reader.checked("disease", disease_ontology.code)
    if "disease" in purposes and not diseases:
        raise BAD_REQUEST(
            "the purpose is disease research, but no disease is named: give its code, such as MONDO:0005105"
        )
    country = reader.text("country")
    field_values: dict[str, Any] = {
        "aims": sorted(set(filter(None, purposes))),
        "diseases": diseases,
        "topics": [_folded(topic) for topic in reader.texts("topics")],
        "type": _folded(reader.text("population")) or None,
        "region": region(country) if country else None,
        "months": reader.number("months", 0, duo.MONTHS_MAX) or None,
        "genetic": reader.flag("genetic"),
        "commercial": reader.choice("use", {"commercial": True, "not commercial": False}, default=True),
        "for_profit": reader.choice(
            "organisation", {"for profit": True, "not for profit": False}, default=True
        ),
        "agrees": sorted({duty.strip().upper() for duty in reader.texts("agrees_to")}),
    }
    return DataRequest(
        _build_wire_struct(Asked, field_values, BAD_REQUEST),
        user=reader.text("user"),
        institution=reader.text("institution"),
        project=reader.text("project"),
        has_approval=reader.flag("ethics_approval"),
    )


def region(text: str) -> str:
    """Normalise an ISO 3166 code such as `de` or `DE-BY`. The ledger's types validate it later."""
    code = text.strip().upper()
    return COUNTRIES.get(code, code)


# --- internal ---------------------------------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class _JsonFields:
    """Type-checked access to the members of a JSON object."""

    members: Mapping[str, Any]
    refusal: Refusal

    def text(self, name: str) -> str:
        value = self.members.get(name)
        if value is None:
            return ""
        if not isinstance(value, str):
            raise self.refusal(f"{name}: expected a string")
        return value.strip()

    def texts(self, name: str) -> list[str]:
        value = self.members.get(name)
        strings = [value] if isinstance(value, str) else [] if value is None else value
        if not isinstance(strings, list) or not all(isinstance(string, str) for string in strings):
            raise self.refusal(f"{name}: expected a string or a list of strings")
        return [string.strip() for string in strings if string.strip()]

    def checked[T](self, name: str, check: Callable[[str], T]) -> list[T]:
        """Convert each string of a member with `check` and remove duplicates."""
        try:
            return list(dict.fromkeys(check(text) for text in self.texts(name)))
        except Refused as refusal:
            raise self.refusal(f"{name}: {refusal.detail}") from None

    def objects(self, name: str) -> Sequence[Mapping[str, Any]]:
        value = self.members.get(name) or []
        if not isinstance(value, list) or not all(isinstance(element, dict) for element in value):
            raise self.refusal(f"{name}: expected a list of objects")
        return value

    def number(self, name: str, default: int, maximum: int) -> int:
        value = self.members.get(name)
        if isinstance(value, str) and re.fullmatch(r"\s*[0-9]{1,9}\s*", value):
            value = int(value)
        if value is None:
            return default
        if not (name.endswith("percent") and value == 1):  # A share of 1.0 may mean all of it.
            value = strict.whole_numbers(value)
        if type(value) is not int or not 0 <= value <= maximum:
            raise self.refusal(f"{name}: expected a whole number up to {maximum}")
        return value

    def flag(self, name: str) -> bool:
        value = self.members.get(name)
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


def _doubts(offer: OfferDescription) -> Iterator[str]:
    """Name the values that have a valid form, but that no request, visa or column would match."""
    if "EU" in offer.terms.regions:
        yield "GS: EU is not a country, so list its members"
    for code in offer.terms.diseases:
        if re.fullmatch(r"MONDO:(?![0-9]{7}$).*", code):
            yield f"DS: {code} needs seven digits, as in MONDO:0005105"
    for key, names in {**offer.named, "fields": offer.fields}.items():
        # A name such as `University of California, Davis` has a comma too, but a list of ids has no other space.
        for name in sorted(name for name in names if _LIST.fullmatch(name) and len(names) == 1):
            if key == "fields" or re.search("[0-9@;]", name):
                yield f"{key}: {name[:64]!r} may be a list, so write each entry as a string of its own"
    for requirement in offer.demands:
        if requirement.type not in VISA_TYPES and ":" not in requirement.type:
            yield f"visas: the type {requirement.type[:64]!r} is neither a URL nor one of {', '.join(VISA_TYPES)}"
        for role in requirement.by or ():
            if role not in VISA_ROLES and ":" not in role:
                yield f"visas: by {role[:64]!r} is not one of {', '.join(VISA_ROLES)}"


def _parse_object(
    raw: bytes, description: str, allowed_keys: Sequence[str], refusal: Refusal
) -> dict[str, Any]:
    recognition.refuse_other_formats(raw, expected=f"{description} as JSON")
    try:
        parsed_json = text_files.read_json(raw, description)
    except ValueError as error:
        raise refusal(str(error)) from None
    if not isinstance(parsed_json, dict):
        raise refusal("expected one object")
    members_by_spelling = {allowed_name.casefold(): allowed_name for allowed_name in allowed_keys} | {
        "organization": "organisation"
    }
    values_by_member: dict[str, Any] = {}
    for name, value in parsed_json.items():
        member = members_by_spelling.get(_folded(name))
        if member is None:
            raise refusal(f"{name[:64]!r} is not one of {', '.join(allowed_keys)}")
        if member in values_by_member:
            raise refusal(f"the key {member} appears twice")
        if member == "price" and isinstance(value, float):  # A float would turn 1.500 into 1.5.
            value = text_files.read_json(raw, description, str)[name]
        values_by_member[member] = value
    return values_by_member


def _build_wire_struct[W: codec.Wire](
    struct_type: type[W], field_values: Mapping[str, Any], refusal: Refusal
) -> W:
    """Build a ledger value, validating each field against the bounds of its type."""
    for struct_field in msgspec.structs.fields(struct_type):
        try:
            msgspec.convert(field_values[struct_field.name], struct_field.type)
        except msgspec.ValidationError as error:
            raise refusal(
                f"{EXPECTED.get(struct_field.name, error)}, not {str(field_values[struct_field.name])[:100]}"
            ) from None
    return struct_type(**field_values)


def _parse_view(definition: Any, listed_fields: Sequence[str]) -> tuple[str, tuple[str, ...]]:
    """Return the JSON of an offer's view, which is empty if it has none, and the offer's fields."""
    if definition is None:
        return "", _validate_fields(listed_fields)
    view_json = json.dumps(strict.use(definition), default=float)
    try:
        view = views.read(view_json.encode())
        views.require_deidentified(view)
    except Refused as refusal:
        raise BAD_OFFER(f"view, {refusal.detail}") from None
    fields = _validate_fields(view.names)
    if len(fields) < len(view.names):
        raise BAD_OFFER("view: two columns differ only in the case of their names")
    if listed_fields and tuple(listed_fields) != fields:
        raise BAD_OFFER("fields: omit them, because the view's columns are the fields")
    return view_json, fields


def _validate_fields(listed_fields: Sequence[str]) -> tuple[str, ...]:
    names_by_folded = {name.casefold(): name for name in reversed(listed_fields)}
    if len(names_by_folded) > FIELDS_MAX or not names_by_folded.keys().isdisjoint((PATIENT, PERSON)):
        raise BAD_OFFER(
            f"fields: at most {FIELDS_MAX} are allowed, and not {PATIENT} or {PERSON}, because ids are never "
            "delivered"
        )
    return tuple(name for name in dict.fromkeys(listed_fields) if names_by_folded[name.casefold()] == name)


def _folded(text: str) -> str:
    return " ".join(text.split()).casefold()
