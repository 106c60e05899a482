"""Conditions from the patient's hand to the custodian's: what they withhold is not released, whatever was decided."""

from __future__ import annotations

import json
from collections.abc import AsyncIterator

import pytest

from consilium.client.crypto.envelope import HeaderFields
from consilium.client.crypto.release import RELEASE_VERSION, Release, seal_release
from consilium.client.custody import institutions
from consilium.client.operations.charts import access
from consilium.client.operations.charts.scope import scope_of
from consilium.client.operations.consent import consent as consenting
from consilium.client.operations.records import records
from consilium.client.rpc import Released
from consilium.client.rpc.proxy import ProxyClient
from consilium.contracts.access import consent
from consilium.contracts.kernel.conditions import Condition
from consilium.gateway.protocols.consent.intake import take_consent
from consilium.ingest.consent.fhir_import import Known
from consilium.ledger.errors import Refused
from consilium.testkit.memory.network import MemoryNetwork, empty_network
from tests.unit.node.conditions_fixtures import imported

FOREVER = consenting.FOREVER


@pytest.fixture
async def care() -> AsyncIterator[MemoryNetwork]:
    async with empty_network() as made:
        await made.admit_petra()
        yield made


def provision(care: MemoryNetwork, **changes: object) -> consent.Provision:
    values: dict[str, object] = {
        "depth": 0,
        "effect": "permit",
        "actors": [care.south.identity],
        "purposes": ["TREAT"],
        "compartments": None,
        "not_before": 0,
        "not_after": FOREVER,
        "conditional": False,
    }
    return consent.Provision(**{**values, **changes})  # type: ignore[arg-type]


async def test_records_that_a_condition_denies_are_withheld_and_the_rest_are_readable(
    care: MemoryNetwork,
) -> None:
    made = await imported(care)
    exception = provision(care, depth=1, effect="deny", conditional=True)
    await consenting.grant_provisions(
        care.patient,
        [provision(care), exception],
        conditions=[Condition(1, resource_types=["Condition"])],
    )
    asked = await access.request(care.south, "TREAT", record_ids=made.records)
    (verdict,) = asked.decision.verdicts
    assert verdict.allow
    assert len(verdict.obligations) == 1
    opened = await access.fetch(care.south, asked, care.rpc)  # type: ignore[arg-type]
    assert [one.payload for one in opened] == [b"Observation 0", b"Observation 2"]


async def test_only_the_records_that_a_condition_permits_are_readable(care: MemoryNetwork) -> None:
    made = await imported(care)
    await consenting.grant_provisions(
        care.patient,
        [provision(care, conditional=True)],
        conditions=[Condition(0, resource_types=["Condition"])],
    )
    asked = await access.request(care.south, "TREAT", compartments=[made.compartment])
    opened = await access.fetch(care.south, asked, care.rpc)  # type: ignore[arg-type]
    assert [one.payload for one in opened] == [b"Condition 1"]


async def test_a_custodian_that_lacks_a_consents_conditions_releases_nothing(care: MemoryNetwork) -> None:
    made = await imported(care)
    await consenting.grant_provisions(
        care.patient,
        [provision(care, conditional=True)],
        conditions=[Condition(0, resource_types=["Condition"])],
    )
    asked = await access.request(care.south, "TREAT", record_ids=made.records)
    (digest,) = asked.decision.verdicts[0].obligations
    vault = care.custodian._envelopes
    kept = vault.get

    def lost(wanted: bytes) -> bytes | None:
        return None if wanted == digest else kept(wanted)

    care.custodian._envelopes = type("Lost", (), {"get": staticmethod(lost)})()
    with pytest.raises(Refused, match="no_conditions"):
        await access.fetch(care.south, asked, care.rpc)  # type: ignore[arg-type]
    # An institution that does not keep the records never gets the conditions, and does not report them as missing.
    care.custodian._wallet = care.south.wallet
    with pytest.raises(Refused, match="not_ours"):
        await access.fetch(care.south, asked, care.rpc)  # type: ignore[arg-type]


class Offline:
    async def release(self, *_: object, **__: object) -> Released:
        raise Refused("rpc.unreachable", "the node is down")


class OtherCustodian:
    """Keeps another compartment of the patient, and has nothing to release from it."""

    def __init__(self, care: MemoryNetwork, asked: access.Asked) -> None:
        self._institution, self._asked = care.west.identity, asked

    async def status(self) -> dict[str, str]:
        return {"institution": self._institution.hex()}

    async def release(self, *_: object, **__: object) -> Released:
        nothing = Release(RELEASE_VERSION, self._asked.transaction, ())
        return Released(seal_release(nothing, self._asked.decision.ephemeral), (), (), None)


@pytest.mark.parametrize(("conditional", "by_name"), [(True, True), (True, False), (False, False)])
async def test_a_fetch_fails_if_the_records_custodian_is_offline_even_if_another_custodian_answers(
    care: MemoryNetwork, conditional: bool, by_name: bool
) -> None:
    made = await imported(care)
    conditions = [Condition(0, resource_types=["Condition"])] if conditional else []
    await consenting.grant_provisions(
        care.patient, [provision(care, conditional=conditional)], conditions=conditions
    )
    wanted = {"record_ids": made.records} if by_name else {"compartments": [made.compartment]}
    asked = await access.request(care.south, "TREAT", **wanted)
    with pytest.raises(Refused, match="the node is down"):
        await access.fetch(care.south, asked, Offline(), OtherCustodian(care, asked))


@pytest.mark.parametrize(("kind", "count"), [("Condition", 1), ("Procedure", 0)])
async def test_records_excluded_by_consent_conditions_do_not_count_as_missing_in_a_fetch(
    care: MemoryNetwork, kind: str, count: int
) -> None:
    made = await imported(care)
    await consenting.grant_provisions(
        care.patient, [provision(care, conditional=True)], conditions=[Condition(0, resource_types=[kind])]
    )
    asked = await access.request(care.south, "TREAT", record_ids=made.records)
    assert len(await access.fetch(care.south, asked, Offline(), care.rpc)) == count


async def test_a_custodian_accepts_only_the_conditions_that_a_consent_names(care: MemoryNetwork) -> None:
    granted = []
    for kind in ("Condition", "Observation"):
        identifier, _ = await consenting.grant_provisions(
            care.patient,
            [provision(care, conditional=True)],
            conditions=[Condition(0, resource_types=[kind])],
        )
        digest = consent.CONSENTS.get(care.node.executor.store.state, identifier).obligations
        granted.append((identifier, await care.rpc.get_envelope(digest)))
    (first, sealed), (second, _) = granted
    await care.service.deposit_conditions(first, sealed)
    with pytest.raises(Refused, match=r"sealing\.damaged"):
        await care.service.deposit_conditions(second, sealed)
    with pytest.raises(Refused, match=r"consent\.unknown"):
        await care.service.deposit_conditions(bytes(16), sealed)


async def test_a_custodian_that_did_not_receive_a_consents_conditions_is_reported(
    care: MemoryNetwork, monkeypatch: pytest.MonkeyPatch
) -> None:
    missing: list[bytes] = []

    async def discover(rpc: object) -> dict[bytes, ProxyClient]:
        return {
            care.north.identity: ProxyClient(care.north.rpc, bytes(16), care.north.wallet.encryption_public)
        }

    monkeypatch.setattr(institutions, "discover", discover)  # the node cannot reach this institution
    await consenting.grant_provisions(
        care.patient,
        [provision(care, conditional=True)],
        conditions=[Condition(0, resource_types=["Condition"])],
        on_undelivered=missing.extend,
    )
    assert care.north.identity in missing


async def test_a_fhir_consent_is_imported_with_its_original(care: MemoryNetwork) -> None:
    made = await imported(care)
    system = "http://terminology.hl7.org/CodeSystem/"
    resource = {
        "resourceType": "Consent",
        "id": "c1",
        "status": "active",
        "scope": {"coding": [{"system": f"{system}consentscope", "code": "patient-privacy"}]},
        "category": [{"coding": [{"system": "http://loinc.org", "code": "59284-0"}]}],
        "patient": {"reference": "Patient/petra"},
        "policy": [{"uri": "https://example.org/policy"}],
        "provision": {
            "type": "permit",
            "purpose": [{"system": f"{system}v3-ActReason", "code": "TREAT"}],
            "securityLabel": [{"system": f"{system}v3-Confidentiality", "code": "N"}],
            "class": [{"system": "http://hl7.org/fhir/resource-types", "code": "Observation"}],
        },
    }
    raw = json.dumps(resource, indent=3).encode()
    known = Known(
        patient=care.petra.identity,
        class_map=await records.class_map_from(care.patient, care.petra),
        patients={"Patient/petra": care.petra.identity},
        policies=frozenset({"https://example.org/policy"}),
    )
    with pytest.raises(Refused, match="not_the_patient"):
        await take_consent(care.north, care.south, raw, known)
    taken = await take_consent(care.north, care.patient, raw, known)
    await care.tick()
    held = await care.patient.state(consent.CONSENTS, taken.consent)
    assert held is not None
    assert held.source == taken.source
    asked = await access.request(care.south, "TREAT", record_ids=made.records)
    opened = await access.fetch(care.south, asked, care.rpc)  # type: ignore[arg-type]
    assert [one.payload for one in opened] == [b"Observation 0", b"Observation 2"]
    # The original is a record of its own, which this consent does not open.
    asked = await access.request(care.south, "TREAT", record_ids=[taken.source])
    assert not asked.allowed


async def test_a_withheld_record_leaves_the_general_consent_but_a_wider_denial_does_not(
    care: MemoryNetwork,
) -> None:
    async def coverage() -> tuple[bool, bool]:
        await care.tick()
        scope = await scope_of(care.south, "TREAT", care.petra.identity, wait=False)
        return scope.has_all_general, scope.has_general_consent

    record_id = (await imported(care)).records[0]
    assert await coverage() == (False, False)
    await consenting.grant_provisions(care.patient, [provision(care)])
    assert await coverage() == (True, True)
    await consenting.withhold(
        care.patient, record_id, HeaderFields("DocumentReference", "letter", "text/plain")
    )
    assert await coverage() == (False, True)
    denial = provision(care, effect="deny", conditional=True)
    await consenting.grant_provisions(
        care.patient, [denial], conditions=[Condition(0, resource_types=["Observation"])]
    )
    assert await coverage() == (False, False)


@pytest.mark.integration
async def test_more_withheld_records_than_the_ledger_has_places_leave_the_chart_readable(
    care: MemoryNetwork,
) -> None:
    withheld_id, record_id = (await imported(care)).records[:2]
    await consenting.grant_provisions(care.patient, [provision(care)])
    for number in range(consent.CONSENTS_PER_GRANTEE_MAX + 1):
        header = HeaderFields("DocumentReference", str(number), "text/plain")
        await consenting.withhold(care.patient, withheld_id, header)
        await care.catch_up()
    await care.catch_up()
    request = await access.request(care.south, "TREAT", record_ids=[record_id])
    assert [record.record for record in await access.fetch(care.south, request, care.rpc)] == [record_id]
