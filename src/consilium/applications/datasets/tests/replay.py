"""How data on terms answer cases with known answers (`consilium.testkit.cases`).

Whether a request fits terms is asked of offers on the ledger, sales are sold there step by step, and visas are held
against the keys beside them. Cohorts that are counted, k-anonymity and budgets are for the
application `questions`.
"""

from __future__ import annotations

import asyncio
import json
import re
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, ClassVar, Final

from consilium.appkit import plugins
from consilium.applications.datasets import client
from consilium.applications.datasets.client.queries import ListedOffer
from consilium.applications.datasets.contract.duo import Asked, Condition, RequestDecision
from consilium.applications.datasets.formats import documents as forms, duos
from consilium.applications.datasets.formats.documents import OfferDescription
from consilium.applications.datasets.model import ontology, visa_requirements, visas
from consilium.applications.datasets.model.ontology import Ontology
from consilium.applications.datasets.model.visas import CheckedVisa, Visa
from consilium.applications.datasets.tests.duo_release import read_release
from consilium.applications.datasets.tests.replay_parties import Parties
from consilium.applications.datasets.tests.replay_sales import Sale
from consilium.client.operations.charts import research
from consilium.client.operations.network.history import in_parts
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.runtime.encodings import as_utf8
from consilium.testkit.cases import Adapter, Case, Network, NotReplayable, Step

OURS: Final = frozenset({"duo", "market", "passport"})
"""Rules by which a file shows that it is about data on terms, where it names no application."""
NOT_OURS: Final = "{}: neither terms with requests, nor visas, nor consents, nor a sale"
VERDICTS: Final = ("accounts", "datasets")
PERSON: Final = "a person decides"
DAY_S: Final = 86_400
UNITS: Final = {"d": DAY_S, "h": 3_600, "m": 60, "s": 1}

_IS_A: Final = re.compile(r"([A-Za-z]+_[0-9]+)\b[^.;]*?\bis an? [^.;]*?([A-Za-z]+_[0-9]+)")


class Replay(Adapter):
    """See the module."""

    application_names = frozenset({"data", "dataset", "datasets", "research"})
    whys: ClassVar = {one.code: () for name in VERDICTS for one in plugins.refusals(name)}

    def __init__(self, network: Network) -> None:
        super().__init__(network)
        self._parties = Parties(network)
        self._offered: dict[bytes, ListedOffer] = {}
        self._offering: dict[bytes, asyncio.Lock] = defaultdict(asyncio.Lock)

    # --- what files say -----------------------------------------------------------------------------------------------

    @classmethod
    def takes(cls, about: Mapping[str, Any]) -> bool:
        """By its name; else by the rules that the cases go by."""
        return super().takes(about) or (
            "application" not in about and not OURS.isdisjoint(about.get("rules", ()))
        )

    @classmethod
    def steps(cls, case: Case) -> Sequence[Mapping[str, Any]] | None:
        """Of a sale its own steps; all else is one question. Raises NotReplayable where a case is another
        application's."""
        if len(case.files) == 1 and _kind(_json(case, case.files[0])) == "steps":
            return None
        if _question(case) is None:
            raise NotReplayable(NOT_OURS.format(", ".join(case.files)))
        return [{"does": "ask"}]

    # --- the acts -----------------------------------------------------------------------------------------------------

    async def begin(self, cases: Sequence[Case]) -> None:
        """Money, and the diseases that the cases name."""
        await self._parties.begin()
        for known in {id(one): one for one in map(_ontology, cases)}.values():
            await self._parties.place(known)

    async def act(self, step: Step) -> None:
        """A step of a sale; or the question that a case is, whose answers `known` tells."""
        case, verb = step.case, str(step.said.get("does", ""))
        if verb == "ask":
            kind = _question(case) or ""
            case.notes["known"] = await getattr(self, f"_{kind}")(case)
            return
        if not Sale.can(verb):
            raise NotReplayable(f"nobody knows how to {verb or 'do nothing'}")
        if "sale" not in case.notes:
            case.notes["sale"] = Sale(self._parties, _ontology(case))
        try:
            await case.notes["sale"].do(step.said)
        except KeyError as missing:
            raise NotReplayable(f"there is no {missing}") from None

    async def final_state(self, case: Case) -> Mapping[str, Any]:
        """What was answered; of a sale, where the money and the data are."""
        if "sale" in case.notes:
            after: Mapping[str, Any] = await case.notes["sale"].known()
            return after
        known: Mapping[str, Any] = case.notes["known"]
        return known

    # --- terms --------------------------------------------------------------------------------------------------------

    async def _requests(self, case: Case) -> Mapping[str, Any]:
        """Every request for every data set, decided by the ledger's rules on offers that stand there."""
        known = _ontology(case)
        documents = [_json(case, file) for file in case.files]
        offered = next(one for one in documents if _kind(one) == "datasets")
        asked = next(one for one in documents if _kind(one) == "requests")
        requests = {one["id"]: forms.request_of(one, known) for one in asked}

        async def row(one: Mapping[str, Any]) -> dict[str, RequestDecision]:
            described = forms.offer_of(one, known)
            judge = await self._judge(described)
            return {
                name: await judge(each.asked, each.met(described.named)) for name, each in requests.items()
            }

        table = dict(zip((one["id"] for one in offered), await in_parts(offered, row), strict=True))
        said = [str(answer) for row in table.values() for answer in row.values()]
        counts = {word: sum(one.startswith(word) for one in said) for word in ("yes", "no", PERSON)}
        told = {name: {whose: _words(one) for whose, one in row.items()} for name, row in table.items()}
        return {"pairs": len(said), **counts, "table": told}

    async def _studies(self, case: Case) -> Mapping[str, Any]:
        """One request, about a disease, for several studies."""
        document, known = _json(case, case.files[0]), _ontology(case)
        request = forms.request_of({"purpose": "disease", "disease": document["disease"]}, known)
        return {
            one["study"]: _words(await (await self._judge(forms.offer_of(one, known)))(request.asked, []))
            for one in document["studies"]
        }

    async def _pairs(self, case: Case) -> Mapping[str, Any]:
        """In the words of the Broad Institute's system."""
        pairs = _json(case, case.files[0])["pairs"]

        async def answer(one: Mapping[str, Any]) -> frozenset[str]:
            judge = await self._judge(OfferDescription(duos.terms(one["dataset"])))
            return _words(await judge(duos.request(one["purpose"]), []))

        return dict(zip((one["id"] for one in pairs), await in_parts(pairs, answer), strict=True))

    async def _codes(self, case: Case) -> Mapping[str, Any]:
        """A release of the ontology."""
        found = read_release(case.read(case.files[0]))
        return {"rows": found.rows, "with_shorthand": len(found.codes), "unknown_here": list(found.unknown)}

    async def _judge(self, described: OfferDescription) -> Any:
        """What the terms say, once they are offered. The same terms are offered once: an institution has few offers."""
        hospital, terms = self._parties.hospital, codec.encode(described.terms)
        async with self._offering[terms]:
            if terms not in self._offered:
                self._offered[terms] = await self._parties.offer(hospital, OfferDescription(described.terms))
        offered, state = self._offered[terms], self._parties.diseases

        async def judge(asked: Asked, met: Sequence[Condition]) -> RequestDecision:
            return await client.judge(hospital, offered, asked, met, state=state)

        return judge

    # --- visas --------------------------------------------------------------------------------------------------------

    async def _passport(self, case: Case) -> Mapping[str, Any]:
        """On any day. A case has the keys, and says nothing of whose they are: so they are those of who signed."""
        keys = next(one["keys"] for one in (_json(case, file) for file in case.files) if _kind(one) == "keys")
        (raw,) = (case.read(file) for file in case.files if _kind(_json(case, file)) == "passport")
        named = {one.visa.issuer for one in visas.read_passport(raw, {})}
        issuers = {one: visas.issuer(one, keys, short_keys=True) for one in named}
        return {
            f"{place} {one.visa.type}": _ByDay(one)
            for place, one in enumerate(visas.read_passport(raw, issuers), 1)
        }

    async def _checks(self, case: Case) -> Mapping[str, Any]:
        document = _json(case, case.files[0])
        now_s = visas.seconds(document["now"])
        return {
            one["id"]: "yes"
            if visa_requirements.parse_requirement(one["wanted"]).is_met(
                [_asserted(visa) for visa in one["visas"]], now_s
            )
            else "no"
            for one in document["checks"]
        }

    async def _policies(self, case: Case) -> Mapping[str, Any]:
        """Who may see what. Times are told as durations, so any moment is as good as another."""
        policies = visa_requirements.read_policies(case.read(case.files[0]))
        personas = _json(case, case.files[0])["testPersonas"]
        return {
            name: policies.views([_persona(one) for one in persona["passport"]["ga4ghAssertions"]], 0)
            for name, persona in personas.items()
        }

    # --- people -------------------------------------------------------------------------------------------------------

    async def _phenopackets(self, case: Case) -> Mapping[str, Any]:
        """Each person tells the ledger what the registry has of their consent; the hospital asks the ledger."""
        documents = {file: _json(case, file) for file in case.files}
        said = next(one for one in documents.values() if _kind(one) == "consents")
        named = {
            one["id"]: said.get(one["id"], {}) for one in documents.values() if _kind(one) == "phenopacket"
        }
        accounts: dict[bytes, str] = {}
        for name, registered in named.items():
            patient = await self._parties.patient()
            accounts[patient.identity] = name
            words = registered.get("consent", "unknown"), registered.get("reuse", "unknown")
            if words == ("active", "yes"):
                await self._parties.permit(patient)
            elif "unknown" not in words:
                await self._parties.permit(patient, "deny")
        out = await research.kept_out(self._parties.hospital, list(accounts))
        return {
            "persons": len(named),
            "deliver": sorted(name for one, name in accounts.items() if one not in out),
            "leave_out": {accounts[one]: _reason(named[accounts[one]]) for one in out},
        }


# --- which question a case is -----------------------------------------------------------------------------------------


def _question(case: Case) -> str | None:
    """The method that answers; None where the files are about something else."""
    if len(case.files) == 1 and case.files[0].endswith(".csv"):
        head = as_utf8(case.read(case.files[0])).partition(b"\n")[0]
        return "codes" if b"shorthand" in head else None
    kinds = {_kind(_json(case, file)) for file in case.files if file.endswith(".json")}
    wanted = {
        "requests": {"datasets", "requests"},
        "studies": {"studies"},
        "pairs": {"pairs"},
        "passport": {"passport", "keys"},
        "checks": {"checks"},
        "policies": {"policies"},
        "phenopackets": {"phenopacket", "consents"},
    }
    return next((name for name, needed in wanted.items() if needed <= kinds), None)


def _kind(document: Any) -> str:
    """What a document is, by its members."""
    first = document[0] if isinstance(document, list) and document and isinstance(document[0], dict) else {}
    if isinstance(document, list):
        return "datasets" if "codes" in first else "requests" if "purpose" in first else ""
    if not isinstance(document, dict):
        return ""
    if visas.PASSPORT in document:
        return "passport"
    if "subject" in document or "phenotypicFeatures" in document:
        return "phenopacket"
    if document and all(isinstance(one, dict) and "consent" in one for one in document.values()):
        return "consents"
    known = ("steps", "studies", "pairs", "checks", "policies", "keys")
    return next((name for name in known if name in document), "")


def _json(case: Case, file: str) -> Any:
    """None where it is none."""
    read: dict[str, Any] = case.notes.setdefault("read", {})
    if file not in read:
        try:
            read[file] = json.loads(as_utf8(case.read(file))) if file.endswith(".json") else None
        except ValueError, RecursionError:
            read[file] = None
    return read[file]


_ONTOLOGIES: Final[dict[Any, Ontology]] = {}


def _ontology(case: Case) -> Ontology:
    """The diseases that a case's files name: of its own table, or of one in its folder; or in a note, as a sentence."""
    if "ontology" in case.notes:
        found: Ontology = case.notes["ontology"]
        return found
    known = Ontology()
    files = [case.folder / file for file in case.files if file.endswith((".csv", ".obo"))]
    for path in (*files, *sorted(case.folder.rglob("*.csv"))):
        if path not in _ONTOLOGIES:
            try:
                _ONTOLOGIES[path] = ontology.read(path.read_bytes())
            except Refused:
                _ONTOLOGIES[path] = Ontology()
        if _ONTOLOGIES[path].parents:
            known = _ONTOLOGIES[path]
            break
    document = _json(case, case.files[0]) if len(case.files) == 1 else None
    if isinstance(document, dict) and (said := _IS_A.findall(str(document.get("note", "")))):
        lines = [[ontology.code_of(part) or "" for part in line] for line in said]
        known = Ontology(
            {code: tuple(wider for one, wider in lines if one == code) for line in lines for code in line}
        )
    case.notes["ontology"] = known
    return known


# --- answers in the words of the files --------------------------------------------------------------------------------


def _words(answer: RequestDecision) -> frozenset[str]:
    """With its reason, or without."""
    return frozenset({str(answer), PERSON if answer.verdict == "person" else answer.verdict})


def _reason(registered: Mapping[str, Any]) -> str:
    """What the registry has of somebody whom the ledger keeps out."""
    consent = registered.get("consent", "unknown")
    return f"reuse: {registered.get('reuse', 'unknown')}" if consent == "active" else f"consent {consent}"


class _ByDay(Mapping[str, str]):
    """What is to be said of a visa on any day, asked by its date. Those that are listed are when it changes."""

    def __init__(self, read: CheckedVisa) -> None:
        self._read = read

    def __getitem__(self, day: str) -> str:
        return self._read.verdict(visas.seconds(day))

    def __iter__(self) -> Iterator[str]:
        visa = self._read.visa
        return iter([visas.day(visa.asserted_s + DAY_S), visas.day(visa.expires_s + DAY_S)])

    def __len__(self) -> int:
        return 2


def _asserted(said: Mapping[str, Any]) -> Visa:
    """A visa as a table has it, without its signature."""
    is_unrenewed = said.get("form") == "access token"
    return Visa(
        type=said["type"],
        value=said["value"],
        source=said["source"],
        by=said["by"],
        asserted_s=visas.seconds(said["asserted"]),
        expires_s=visas.seconds(said["expires"]),
        issued_s=visas.seconds(said["issued"]) if is_unrenewed else None,
        only_with=visas.conditions_of([said["only_with"]] if "only_with" in said else None),
    )


def _persona(said: Mapping[str, Any]) -> Visa:
    """One whose times are so long before and after now, which is 0."""
    return Visa(
        type=said["type"],
        value=said["value"],
        source=said["source"],
        by=said.get("by", ""),
        asserted_s=-_seconds(said["assertedDuration"]),
        expires_s=_seconds(said["expiresDuration"]),
        only_with=visas.conditions_of([one["allOf"] for one in said.get("anyOfConditions", ())] or None),
    )


def _seconds(duration: str) -> int:
    return int(duration[:-1]) * UNITS[duration[-1]]
