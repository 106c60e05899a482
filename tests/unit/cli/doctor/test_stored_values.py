"""`doctor` names the stored values that a loader would refuse, and they do not fail it."""

import json

import pytest
from typer.testing import CliRunner

from consilium.appkit.policy.roles import RoleDefinition
from consilium.applications.devices.database import alerts, schema
from consilium.applications.questions import hooks as question_hooks
from consilium.applications.trials import hooks as trial_hooks
from consilium.cli import main
from consilium.cli.doctor import stored_values
from consilium.cli.doctor.examined import ExaminedNode
from consilium.cli.gateway.database import database_of
from consilium.client import published_documents
from consilium.database import terminology
from consilium.formats.terminology.tables import RuleTable
from consilium.gateway.protocols.applications.roles import StaffRoles
from consilium.testkit.memory.network import network
from tests.unit.formats.care_plans.examples import definition_of, repeating

pytestmark = pytest.mark.integration


def test_each_store_names_its_doubtful_values(sick):
    assert stored_values.warnings(ExaminedNode(sick.folder)) == []
    (sick.folder / "care-plans").mkdir()
    definition = definition_of(repeating(period=1, periodUnit="d", offset=30))
    (sick.folder / "care-plans" / "old.json").write_text(json.dumps(definition))
    visit = '{name = "Week 4", day = 28.0, items = ["Pain", "Pain"]}'
    (sick.folder / "applications.toml").write_text(f"[trials.studies.{'ab' * 16}]\nvisits = [{visit}]\n")
    row = {"row": "2", "first": "warfarin", "second": "aspirin", "severity": "1", "sentence": "Bleeding."}
    with database_of(sick.folder) as database:
        database.prepare(terminology.SCHEMA)
        database.prepare(schema.SCHEMA)
        StaffRoles(database).define({"clerk": RoleDefinition("Clerk", ("TREAT",), includes=("gone.clerk",))})
        with database.write() as transaction:
            terminology.save(transaction, RuleTable("old", "interaction table", "", (row,)))
            alerts.keep_plan(
                transaction, alerts.Plan("sugar", bytes(16), bytes(16), "glucose below 4", [], 15)
            )
    beginnings = (
        "The plan definition care-plans/old.json, PlanDefinition.action[0]: `offset`",
        f"applications.toml, [trials]: studies.{'ab' * 16} has the item 'Week 4/Pain'",
        "The interaction table old, row 2: severity '1'",
        "The role clerk: 'gone.clerk'",
        "The monitoring plan sugar, 'glucose below 4'",
    )
    messages = stored_values.warnings(ExaminedNode(sick.folder))
    assert [message[: len(beginning)] for message, beginning in zip(messages, beginnings, strict=True)] == [
        *beginnings
    ]
    assert sick.findings() == []
    report = json.loads(CliRunner().invoke(main.app, ["doctor", str(sick.folder), "--json"]).stdout)
    assert set(messages) <= set(report["warnings"])


async def test_published_criteria_and_studies_name_their_doubtful_values():
    criteria = {"title": "Old", "who": {"diagnoses": ["asthma or COPD"]}}
    study = {"columns": {"age": {"from": 0, "to": 120}}, "questions": [{"count": {"age": {"below": 17.5}}}]}
    async with network() as care:
        for name, content in (("trials.call", criteria), ("questions.asked", study)):
            for version, document in enumerate((content, ["another kind of document"]), 1):
                raw = json.dumps(document).encode()
                await published_documents.publish(care.north, raw, name, version, "application/json")
        await care.tick()
        institution = care.north.identity
        (trial_message,) = await trial_hooks.doubtful_values(None, care.rpc, institution)
        (study_message,) = await question_hooks.doubtful_values(None, care.rpc, institution)
    assert "who.diagnoses[0]: 'asthma or COPD' may be a list" in trial_message
    assert "question 1, age: 17.5 would become 18" in study_message


def test_loading_roles_prints_what_they_allow(sick, tmp_path):
    (file := tmp_path / "roles.toml").write_text(
        '[dietitian]\ntitle = "Dietitian"\npurposes = ["TREAT"]\n'
        'allow = [{actions = ["read"], types = ["Observation"]}]\n'
    )
    result = CliRunner().invoke(main.app, ["gateway", "roles", "load", str(file), "--node", str(sick.folder)])
    assert "dietitian: It allows read on Observation in general. Purposes: TREAT." in " ".join(
        result.stdout.split()
    )
