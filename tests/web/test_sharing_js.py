"""What the portal says about who may read and who did: the sentences of its pages, in both languages."""

from __future__ import annotations

import json
import random
from collections.abc import Callable
from typing import Any

import msgspec
import pytest

from consilium.client.operations.charts import openings
from consilium.client.operations.charts.disclosures import Accounting, Entry
from consilium.client.operations.charts.own_records import Reading
from consilium.client.rpc.disclosure_log import StaffRead
from consilium.contracts.access.accounting import Decided, Line
from consilium.contracts.access.consent import Consent, Provision
from consilium.contracts.access.decision import Question, decide
from consilium.contracts.access.facts import Facts
from consilium.contracts.access.mandates import Mandate
from consilium.contracts.access.treatment import Relationship
from consilium.contracts.kernel.purposes import PARENT

NOW_MS = 1_800_000_000_000
JUNE_MS = 1_814_400_000_000
"""1 July 2027, 00:00 UTC: the last day before it is 30 June."""
FOREVER_MS = 2**63
CLINIC, LEE, WARD = "c1" * 16, "1e" * 16, "a0" * 16
AT_CLINIC = bytes.fromhex(CLINIC)
PATIENT = b"p" * 16
GENERAL, HIV = "01" * 16, "02" * 16

Ask = Callable[..., list[Any]]


@pytest.fixture
def ask(run_node: Callable[..., str], monkeypatch: pytest.MonkeyPatch) -> Ask:
    """Has the pages' functions answer cases: (language, act, arguments…)."""
    monkeypatch.setenv("TZ", "UTC")

    def asked(*cases: tuple[Any, ...]) -> list[Any]:
        return list(json.loads(run_node("sharing.mjs", given=json.dumps(cases))))

    return asked


def consent(effect: str = "permit", **given: Any) -> dict[str, Any]:
    provision = {
        "depth": 0,
        "effect": effect,
        "actors": [CLINIC],
        "purposes": ["TREAT"],
        "compartments": [GENERAL],
        "not_before": 0,
        "not_after": JUNE_MS,
        "conditional": False,
        **given,
    }
    until = provision["not_after"]
    return {**provision, "standing": "active", "until": until, "provisions": [provision]}


def facts(*consents: dict[str, Any], **given: Any) -> dict[str, Any]:
    return {
        "consents": consents,
        "treatments": [],
        "mandates": [],
        "optOut": False,
        "policyPurposes": ["TREAT"],
        "general": [GENERAL],
        "compartments": [GENERAL, HIV],
        "classes": {GENERAL: "general", HIV: "hiv"},
        "isOwn": True,
        "nowMs": NOW_MS,
        **given,
    }


def test_the_browsers_purpose_hierarchy_matches_the_ledgers(ask: Ask) -> None:
    assert ask(("en", "parents")) == [PARENT]


def test_a_consent_is_described_as_a_sentence_in_english_and_german(ask: Ask) -> None:
    plain = consent()
    sensitive = consent(compartments=[GENERAL, HIV], purposes=["HRESCH"], not_after=FOREVER_MS)
    one_class = consent("deny", compartments=[HIV])
    denial = consent("deny", compartments=None, purposes=None, not_after=FOREVER_MS)
    of_a_child = facts(isOwn=False)
    cases = [(one, facts(), "West") for one in (plain, sensitive, one_class, denial)] + [
        (plain, of_a_child, "West")
    ]
    assert ask(*(("en", "consent", *case) for case in cases)) == [
        "West may read your general records for treatment until 30 June 2027.",
        "West may read everything, even sensitive records, for research until you take it back.",
        "West may not read your records about HIV for treatment until 30 June 2027.",
        "West may not read anything for any purpose until you take it back.",
        "West may read the general records for treatment until 30 June 2027.",
    ]
    assert ask(*(("de", "consent", *case) for case in cases)) == [
        "West darf bis zum 30. Juni 2027 zur Behandlung Ihre allgemeinen Daten lesen.",
        "West darf bis auf Widerruf für die Forschung alles samt den sensiblen Daten lesen.",
        "West darf bis zum 30. Juni 2027 zur Behandlung nicht lesen: Ihre Daten zu HIV.",
        "West darf bis auf Widerruf nichts lesen, wofür auch immer.",
        "West darf bis zum 30. Juni 2027 zur Behandlung die allgemeinen Daten lesen.",
    ]


def test_a_consent_change_describes_the_access_that_it_grants_and_removes(ask: Ask) -> None:
    treated = [{"relationship": "11" * 16, "institution": CLINIC, "practitioners": None}]
    mandate = {"reader": CLINIC, "purposes": ["PUBHLTH"], "compartments": None}
    before = facts(consent(), treatments=treated, mandates=[mandate])
    shut = consent("deny", compartments=None, purposes=None)
    cases: list[tuple[Any, ...]] = [
        (facts(), {"consents": [consent(compartments=[GENERAL, HIV])]}, [CLINIC]),
        (facts(consent()), {"consents": []}, [LEE, CLINIC]),
        (before, {"consents": []}, [CLINIC]),
        (before, {"consents": [consent(), shut]}, [CLINIC]),
        (before, {"optOut": True, "consents": []}, [CLINIC]),
        (facts(consent()), {"consents": []}, [WARD]),
    ]
    everything = "everything, even sensitive records,"
    by_law = f"They can still read {everything} to protect public health, because it was ordered by law."
    closes = "They can then no longer read your general records for treatment."
    assert ask(*(("en", "changes", *case) for case in cases)) == [
        ["They can then read everything, even sensitive records, for treatment."],
        [closes],
        ["They can still read your general records for treatment, because they treat you.", by_law],
        [closes, by_law],
        [closes, by_law],
        [],
    ]


def test_a_permit_for_selected_records_does_not_conceal_a_wider_one(ask: Ask) -> None:
    selected = consent(conditional=True)
    assert ask(("en", "changes", facts(selected), {"consents": [selected, consent()]}, [CLINIC])) == [
        ["They can then read your general records for treatment."]
    ]


def _decided(known: dict[str, Any], compartment: str, purpose: str) -> str:
    """What the ledger's own function says, for Lee, who works at the clinic."""
    consents = []
    for number, one in enumerate(known["consents"]):
        provisions = [
            Provision(
                **{
                    **each,
                    "actors": each["actors"] and [bytes.fromhex(actor) for actor in each["actors"]],
                    "compartments": each["compartments"]
                    and [bytes.fromhex(where) for where in each["compartments"]],
                }
            )
            for each in one["provisions"]
        ]
        granted = Consent(PATIENT, provisions, None, None, False, PATIENT, 0, None, 0, None)
        consents.append((number.to_bytes(16), granted))
    mandates = [
        Mandate(PATIENT, AT_CLINIC, one["purposes"], None, 0, FOREVER_MS, PATIENT, PATIENT, 0, None)
        for one in known["mandates"]
    ]
    relationships = [
        Relationship(
            PATIENT,
            AT_CLINIC,
            one["practitioners"] and [bytes.fromhex(each) for each in one["practitioners"]],
            0,
            FOREVER_MS,
            None,
            None,
        )
        for one in known["treatments"]
    ]
    about = Facts(
        patient=PATIENT,
        reader=bytes.fromhex(LEE),
        is_in_good_standing=True,
        parties=(bytes.fromhex(LEE), bytes.fromhex(CLINIC)),
        consents=tuple(consents),
        mandates=tuple((bytes(16), one) for one in mandates),
        relationships=tuple((bytes(16), one) for one in relationships),
        policy_purposes=tuple(known["policyPurposes"]),
        opt_out=known["optOut"] or CLINIC not in known["providers"],
    )
    question = Question(about, bytes.fromhex(compartment), compartment == GENERAL, purpose, NOW_MS)
    return decide(question).basis


def test_the_predicted_access_matches_the_ledgers_decision(ask: Ask) -> None:
    draw = random.Random("foreseen")

    def provision(depth: int) -> dict[str, Any]:
        begins = draw.choice([0, 0, 0, NOW_MS + 1])
        return {
            "depth": depth,
            "effect": draw.choice(["deny", "permit", "permit"]),
            "actors": draw.choice([[CLINIC], [LEE], [WARD], [CLINIC, WARD]]),
            "purposes": draw.choice([["TREAT"], ["ETREAT", "HRESCH"], ["HRESCH"]]),
            "compartments": draw.choice([None, [GENERAL], [HIV]]),
            "not_before": begins,
            "not_after": draw.choice([NOW_MS, FOREVER_MS]) + begins // NOW_MS,
            "conditional": False,
        }

    def known() -> dict[str, Any]:
        consents = [
            [provision(depth) for depth in range(draw.randint(1, 3))] for _ in range(draw.randint(0, 3))
        ]
        treated = {"institution": CLINIC, "practitioners": draw.choice([None, [LEE], [WARD]])}
        return facts(
            *({"standing": "active", "provisions": one} for one in consents),
            treatments=[treated] * draw.randint(0, 1),
            mandates=[{"reader": CLINIC, "purposes": ["PUBHLTH"], "compartments": None}] * draw.randint(0, 1),
            optOut=draw.random() < 0.3,
            providers=draw.choice([[CLINIC], [CLINIC, WARD], [WARD]]),
        )

    cases = [
        (
            known(),
            draw.choice([GENERAL, HIV]),
            draw.choice(["TREAT", "ETREAT", "HRESCH", "BIORCH", "PUBHLTH"]),
        )
        for _ in range(500)
    ]
    found = ask(*(("en", "basis", one, [LEE, CLINIC], *asked) for one, *asked in cases))
    names = {"legal-mandate": "mandate", "no-basis": "nobody"}
    decided = [_decided(*case) for case in cases]
    assert found == [names.get(one, one) for one in decided]
    assert len(set(found)) == 5


def test_the_access_log_shows_one_request_as_one_access(ask: Ask) -> None:
    request = {
        "type": "Decided",
        "transaction": "aa",
        "operation": 0,
        "allow": True,
        "basis": "consent",
        "ground": "bb",
        "also": [],
    }
    of_two = {WARD: {"records": 3}, CLINIC: {"records": 3}}
    lines = [
        {**request, "number": 1, "compartment": GENERAL, "released": {WARD: {"records": 4}}},
        {**request, "number": 2, "compartment": HIV, "released": of_two},
        {**request, "number": 3, "compartment": HIV, "released": {}, "allow": False, "basis": "no-basis"},
        {"type": "Consulted", "number": 4, "allow": True, "reader": LEE},
        {"number": 5, "digest": "cc"},
    ]
    assert ask(("en", "accesses", lines)) == [
        [["hidden", 0, [5]], ["looked", 0, [4]], ["refused", 0, [3]], ["read", 7, [1, 2]]]
    ]


def test_the_access_log_groups_consecutive_requests_into_one_visit(ask: Ask) -> None:
    minute = 60_000
    times = [
        (90, "read", LEE),
        (50, "refused", LEE),
        (21, "read", LEE),
        (20, "unread", LEE),
        (12, "read", CLINIC),
        (11, "read", LEE),
    ]
    lines = [{"timeMs": at * minute, "kind": kind, "who": who} for at, kind, who in times]
    assert ask(("en", "visits", lines, LEE)) == [[90 * minute, 11 * minute]]
    assert ask(("en", "visits", lines, WARD)) == [[]]


def test_the_portal_and_the_sdk_merge_the_logs_into_the_same_openings(ask: Ask) -> None:
    minute, reader, general = 60_000, bytes.fromhex(LEE), bytes.fromhex(GENERAL)
    denial = Decided(reader, AT_CLINIC, None, False, "HPAYMT", 0, general, [], None, False, "no-basis", None)
    entry = Entry(1, b"", Line(PATIENT, 1, bytes(32), 0, minute, denial))
    log = Accounting(b"", PATIENT, (entry,), None, 0, b"", {general: "general"})
    records = [bytes([number]) * 16 for number in range(56)]
    own_reads = [
        (0, records[:1]),
        (minute, records),
        (100 * minute, records[:1]),
        (200 * minute, records[:1]),
    ]
    sources = [(0, "name"), (1, "chart"), (50, "messages"), (100, "name"), (200, "name")]
    reads = [StaffRead(at * minute, LEE, "clerk", "Clerk", "HPAYMT", source) for at, source in sources]
    expected = [
        ["lookup", 1, ["Clerk"], False, 2],
        ["viewed", 0, ["Clerk"], False, 1],
        ["read", 56, ["Clerk"], True, 1],
    ]

    readings = [Reading(AT_CLINIC, 1, reader, "HPAYMT", ids, at, None, None) for at, ids in own_reads]
    assert [
        [opening.outcome, opening.records, [*opening.roles.values()], bool(opening.refused), opening.count]
        for opening in openings.merge(log, readings, {AT_CLINIC: reads})
    ] == [[kind.replace("viewed", "read"), *rest] for kind, *rest in expected]

    line = {
        "type": "Decided",
        "number": 1,
        "timeMs": minute,
        "reader": LEE,
        "purpose": "HPAYMT",
        "allow": False,
    }
    lines = [{**line, "compartment": GENERAL, "also": [], "released": {}}, {"number": 2, "digest": "cc"}]
    shown_readings = [
        {"reader": LEE, "purpose": "HPAYMT", "readMs": at, "records": [record.hex() for record in ids]}
        for at, ids in own_reads
    ]
    assert ask(("en", "openings", lines, shown_readings, msgspec.to_builtins(reads))) == [expected]


def test_an_opening_says_when_only_some_requests_were_automated_or_refused(ask: Ask) -> None:
    def opening(*requests: dict[str, Any]) -> tuple[Any, ...]:
        common = {"type": "Decided", "reader": LEE, "purpose": "TREAT", "timeMs": 0, "operation": 0}
        allowed = {"allow": True, "automated": False, "compartment": GENERAL, "also": [], "released": {}}
        lines = [
            {**common, **allowed, "number": number, "transaction": f"{number:02}", **request}
            for number, request in enumerate(requests, 1)
        ]
        own_reading = {"reader": LEE, "purpose": "TREAT", "readMs": 0, "records": ["aa"]}
        return "en", "openingNotes", lines, [own_reading]

    assert ask(
        opening({}, {"automated": True}),
        opening({"automated": True}),
        opening({"allow": False}, {}, {"allow": False}),
        opening({}, {"allow": False, "compartment": HIV}),
    ) == [
        [["access.automated.partly", "access.withheld"]],
        [["access.automated", "access.withheld"]],
        [["", "access.withheld.separately"]],
        [["", "access.withheld"]],
    ]


def test_an_opening_names_the_appointments_of_one_day_once(ask: Ask) -> None:
    hour_ms = 3_600_000
    read = {"time_ms": NOW_MS, "reader": LEE, "purpose": "TREAT", "source": "chart"}
    reads = [
        {**read, "care": {"kind": kind, "start_ms": JUNE_MS + hours * hour_ms}}
        for kind, hours in (("booking", 9), ("booking", 14), ("visit", 9), ("booking", 33))
    ]
    assert ask(("en", "care", reads)) == [
        [
            [
                "for the appointment on 1 July 2027",
                "for the visit on 1 July 2027",
                "for the appointment on 2 July 2027",
            ]
        ]
    ]


def test_a_notice_says_that_a_reader_is_blocked_or_that_their_request_was_answered(ask: Ask) -> None:
    patient = PATIENT.hex()

    def refusal(basis: str) -> tuple[str, dict[str, Any]]:
        line = {"allow": False, "basis": basis, "compartment": GENERAL, "records": None}
        return "access.decided", {"reader": LEE, "institution": CLINIC, "purpose": "TREAT", "lines": [line]}

    def consent(effect: str, actor: str, compartment: str = GENERAL) -> tuple[str, dict[str, Any]]:
        provision = {
            "effect": effect,
            "actors": [actor],
            "purposes": ["TREAT"],
            "compartments": [compartment],
        }
        return "consent.granted", {"provisions": [provision]}

    request, unanswered = refusal("no-basis"), ["asked", "allow"]
    cases = [
        ([refusal("denied")], ["blocked", "sharing"]),
        ([request, consent("permit", CLINIC)], ["answered.permit", "sharing"]),
        ([request, consent("deny", LEE)], ["answered.deny", "sharing"]),
        ([request, consent("permit", WARD), consent("permit", LEE, HIV)], unanswered),
        ([consent("permit", LEE), request], unanswered),
    ]
    histories = [
        [
            {"kind": kind, "data": data, "subjects": [patient], "cursor": f"{height}.0", "timeMs": 0}
            for height, (kind, data) in enumerate(events)
        ]
        for events, _ in cases
    ]
    answers = ask(*(("en", "notices", history, patient, patient, GENERAL) for history in histories))
    assert answers == [[notice] for _, notice in cases]


def test_only_the_patient_sees_the_request_that_a_sensitive_order_has_caused(ask: Ask) -> None:
    patient = PATIENT.hex()
    line = {"allow": False, "basis": "no-basis", "compartment": HIV, "records": None}
    data = {"reader": LEE, "institution": CLINIC, "purpose": "TREAT", "lines": [line], "automated": True}
    events = [{"kind": "access.decided", "data": data, "subjects": [patient], "cursor": "1.0", "timeMs": 0}]
    answers = ask(*(("en", "notices", events, patient, reader, GENERAL) for reader in (patient, "ab" * 16)))
    assert answers == [[["asked.sensitive", "allow"]], []]


def test_notices_group_an_authors_records_by_day_and_name_the_represented_person(ask: Ask) -> None:
    patient, week_ms = PATIENT.hex(), 7 * 86_400_000
    history = [
        ("records.completed", [patient, CLINIC], {"bundle": "a", "count": 1}, 0),
        ("records.completed", [patient, CLINIC], {"bundle": "b", "count": 2}, week_ms),
        ("records.completed", [patient, WARD], {"bundle": "c", "count": 1}, week_ms),
        ("records.completed", [patient, CLINIC], {"bundle": "d", "count": 1}, week_ms),
        ("representation.appointed", [LEE, patient], {"representative": patient}, week_ms),
    ]
    events = [
        {"kind": kind, "subjects": subjects, "data": data, "cursor": f"{height}.0", "timeMs": time_ms}
        for height, (kind, subjects, data, time_ms) in enumerate(history)
    ]
    (notices,) = ask(("en", "groupedNotices", events, patient, patient, GENERAL))
    assert notices == [
        ["speaksFor", LEE, []],
        ["written", CLINIC, ["d", "b"]],
        ["written", WARD, ["c"]],
        ["written", CLINIC, ["a"]],
    ]


def test_the_patients_menu_has_a_place_for_every_page_of_a_plugin(ask: Ask) -> None:
    pages = [
        {"name": "home"},
        {"name": "wallet", "group": "settings"},
        {"name": "sharing", "group": "sharing"},
        *({"name": name, "group": "privacy"} for name in ("second", "third", "fourth")),
        {"name": "notary", "group": "services"},
        {"name": "diary", "group": "wellbeing"},
        {"name": "payouts", "group": "bills", "isSecondary": True},
        {"name": "care", "group": "appointments"},
        {"name": "visits", "group": "appointments", "isMain": True},
    ]
    (menu,) = ask(("en", "menu", pages))
    assert menu == [
        ["home", None, None],
        ["visits", "appointments", None],
        ["care", "appointments", None],
        ["sharing", "sharing", None],
        ["second", "sharing", None],
        ["third", "sharing", None],
        ["more-sharing", "sharing", None],
        ["fourth", "sharing", "more-sharing"],
        ["services", "services", None],
        ["notary", "services", "services"],
        ["payouts", "services", "services"],
        ["diary", "wellbeing", None],
        ["settings", "settings", None],
        ["wallet", "settings", "settings"],
    ]


def test_a_patients_own_enrolment_or_recovery_raises_no_alarm(ask: Ask) -> None:
    patient = PATIENT.hex()
    history = [
        ("recovery.proposed", "abandoned"),
        ("recovery.proposed", "enrolled"),
        ("takeover.completed", "enrolled"),
        ("recovery.proposed", "new phone"),
    ]
    events = [
        {"kind": kind, "data": {"key": key}, "subjects": [patient], "cursor": f"{height}.0", "timeMs": 0}
        for height, (kind, key) in enumerate(history)
    ]
    readers = [(patient, "enrolled"), (patient, "new phone"), (LEE, "guardian")]
    assert ask(*(("en", "urgency", events, patient, reader, GENERAL, key) for reader, key in readers)) == [
        [["recovery", True], ["welcome", False], ["recovery.past", False]],
        [["recovery.own", False], ["welcome", False], ["recovery.past", False]],
        [["recovery", True], ["recovery.past", False]],
    ]


def test_an_erasure_says_what_is_destroyed_and_what_is_kept(ask: Ask) -> None:
    holds = {
        "own": {"compartment": None, "everything": False},
        "court": {"compartment": None, "everything": True},
    }

    def summary(outcome: str, hold: str, records: list[str] | None = None, **answer: bool) -> tuple[Any, ...]:
        entry = {"hold": hold, "holder": CLINIC, "basis": "legal-obligation", "not_after": JUNE_MS}
        erasure = {
            "outcome": outcome,
            "records": records,
            "compartment": None,
            "kept": [entry] * (2 if records else 1),
        }
        answers = [
            {"institution": CLINIC, "rule": "rule", "application": "claims", "until_ms": JUNE_MS, **answer}
        ]
        return ("en", "erasure", erasure, holds, answers if answer else [])

    results = ask(
        summary("partly", "own"),
        summary("partly", "own", ["a", "b", "c"]),
        summary("refused", "court"),
        summary("partly", "rule", has_data=True),
        summary("partly", "rule", has_data=False),
        summary("partly", "rule"),
    )
    everything, until = (
        "All entries in the chart, including the sensitive ones.",
        " until 1 July 2027, because of: a legal duty",
    )
    assert [
        (
            result["outcome"],
            result["destroyed"],
            *(kept["text"].removesuffix(until) for kept in result["kept"]),
        )
        for result in results
    ] == [
        (
            "partly",
            "All entries in the chart, except those listed under “Kept”.",
            "keeps the entries that it wrote itself, and related data such as bills,",
        ),
        (
            "partly",
            "The selected entries, except those listed under “Kept”.",
            "keeps 2 of the selected entries",
        ),
        ("refused", "", "requires every hospital to keep the entries"),
        ("partly", everything, "keeps bills and insurance data"),
        ("carried-out", everything),
        (
            "partly",
            everything,
            "has not said whether it has any data outside the chart, such as bills. It may keep some",
        ),
    ]
