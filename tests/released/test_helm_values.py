"""An upgrade with a released chart's values keeps the installation's mode, or fails before it changes anything."""

import asyncio
import json
import subprocess
from pathlib import Path

import pytest
import yaml
from aiohttp import web

from tests.support.copying import PREVIOUS_RELEASE, RECENT_RELEASES, RELEASE_0_4, released
from tests.support.deployed import DEPLOY, program
from tests.unit.gateway.protocols.smart.hospital import serving

pytestmark = [pytest.mark.integration, pytest.mark.extended]

CHART = DEPLOY / "helm" / "consilium"
NOT_STRICT = {"fhir": {"enabled": True}, "backup": {"tokenSecret": "token"}}
"""Values that strict mode rejects."""
SEPARATE_GATEWAYS = {
    "fhir": {"enabled": True, "url": "https://fhir.st-anna.example/fhir", "replicas": 2},
    "database": {"url": "postgresql://consilium@db.example/consilium"},
}
INSTALLATIONS = [
    ("ac0df590", {}),
    ("ac0df590", NOT_STRICT),
    ("ac0df590", SEPARATE_GATEWAYS),
    (RELEASE_0_4, {}),
    (RELEASE_0_4, {**NOT_STRICT, "strict": False}),
    (RELEASE_0_4, {**SEPARATE_GATEWAYS, "rpc": {"tlsSecret": "certificate"}}),
    (RELEASE_0_4, {"environment": {"CONSILIUM_NODE_STRICT": False}}),
    (PREVIOUS_RELEASE, {"strict": True}),
    (PREVIOUS_RELEASE, {**NOT_STRICT, "strict": False}),
    (PREVIOUS_RELEASE, {**SEPARATE_GATEWAYS, "strict": True, "rpc": {"tlsSecret": "certificate"}}),
]
REPLACED_OBJECTS = {("Deployment", "st-anna-fhir"): ("StatefulSet", "st-anna-fhir")}
"""The separate gateways now have volumes for their audit spools."""
KINDS = {
    "v1": ["Service"],
    "apps/v1": ["StatefulSet", "Deployment"],
    "batch/v1": ["CronJob"],
    "policy/v1": ["PodDisruptionBudget"],
}


def discovery_documents():
    """Return the responses, by path, from which Helm learns an API server's kinds of object."""
    groups = [
        {"name": version.removesuffix("/v1"), "versions": [{"groupVersion": version, "version": "v1"}]}
        for version in KINDS
        if version != "v1"
    ]
    documents = {
        "/version": {"major": "1", "minor": "33", "gitVersion": "v1.33.0"},
        "/api": {"kind": "APIVersions", "versions": ["v1"]},
        "/apis": {"kind": "APIGroupList", "groups": groups},
    }
    for version, kinds in KINDS.items():
        resources = [
            {"name": f"{kind.lower()}s", "kind": kind, "namespaced": True, "verbs": ["get"]} for kind in kinds
        ]
        path = "/api/v1" if version == "v1" else f"/apis/{version}"
        documents[path] = {"kind": "APIResourceList", "groupVersion": version, "resources": resources}
    return documents


def chart_of(commit):
    return released(commit).parent / "deploy" / "helm" / "consilium"


@pytest.fixture
def render(tmp_path):
    """Return a function that renders a chart without the user's own clusters, and indexes its objects."""

    def render(chart: Path, values, *options):
        process = subprocess.run(
            [program("helm"), "template", "st-anna", str(chart), "-f", "-", *options],
            input=json.dumps(values),
            env={"HOME": str(tmp_path), "KUBECONFIG": str(tmp_path / "kubeconfig")},
            capture_output=True,
            text=True,
            timeout=60,
            check=False,
        )
        assert process.returncode == 0, process.stderr
        objects = filter(None, yaml.safe_load_all(process.stdout))
        return {(item["kind"], item["metadata"]["name"]): item for item in objects}

    return render


@pytest.fixture
def render_in_cluster(render):
    """Return a function that renders the chart against a stand-in API server, which has at most one StatefulSet."""

    async def render_in_cluster(stateful_set, values, *options):
        path = "/apis/apps/v1/namespaces/default/statefulsets"
        items = [stateful_set] if stateful_set else []
        documents = {
            **discovery_documents(),
            path: {"apiVersion": "apps/v1", "kind": "StatefulSetList", "items": items},
            **{f"{path}/st-anna": item for item in items},
        }

        async def respond(request):
            return web.json_response(documents[request.path])

        async with serving([web.get(path, respond) for path in documents]) as url:
            options += ("--dry-run=server", "--disable-openapi-validation", "--kube-apiserver", url)
            return await asyncio.to_thread(render, CHART, values, *options)

    return render_in_cluster


@pytest.fixture
def upgrade(render_in_cluster):
    """Return a function that renders an upgrade of the installed objects."""
    return lambda objects, values: render_in_cluster(
        objects["StatefulSet", "st-anna"], values, "--is-upgrade"
    )


def variables_of(objects):
    """Return the environment of every long-running container."""
    return {
        (name, container["name"]): {variable["name"]: variable.get("value") for variable in container["env"]}
        for (kind, name), item in objects.items()
        if kind in ("StatefulSet", "Deployment")
        for container in item["spec"]["template"]["spec"]["containers"]
    }


@pytest.mark.parametrize(("commit", "values"), INSTALLATIONS)
async def test_an_upgrade_keeps_every_object_and_setting(commit, values, render, upgrade):
    installed_objects = render(chart_of(commit), values)
    upgraded_objects = await upgrade(installed_objects, values)
    for objects in (upgraded_objects, await upgrade(upgraded_objects, values)):
        assert objects.keys() >= {REPLACED_OBJECTS.get(key, key) for key in installed_objects}
        assert variables_of(objects) == variables_of(installed_objects)


@pytest.mark.parametrize("commit", RECENT_RELEASES)
async def test_an_upgrade_with_a_copy_of_the_released_defaults_keeps_every_setting(commit, render, upgrade):
    values = yaml.safe_load((chart_of(commit) / "values.yaml").read_text("utf-8"))
    # Since 0.5.0, the chart needs the mode if it cannot see a cluster. A new installation is strict.
    options = ("--set", "strict=true") if commit == PREVIOUS_RELEASE else ()
    installed_objects = render(chart_of(commit), values, *options)
    assert variables_of(await upgrade(installed_objects, values)) == variables_of(installed_objects)


async def test_an_explicit_mode_overrides_the_installed_one(render, upgrade):
    objects = await upgrade(render(CHART, {"strict": False}), {"strict": True})
    assert variables_of(objects)["st-anna", "node"]["CONSILIUM_NODE_STRICT"] == "true"


async def test_a_new_installation_is_strict(render_in_cluster):
    objects = await render_in_cluster(None, {})
    assert variables_of(objects)["st-anna", "node"]["CONSILIUM_NODE_STRICT"] == "true"


async def test_an_upgrade_whose_stateful_set_is_gone_says_what_to_set(render_in_cluster):
    with pytest.raises(AssertionError, match="`strict: false`"):
        await render_in_cluster(None, {}, "--is-upgrade")


@pytest.mark.parametrize(
    ("values", "options"),
    [
        ({}, []),
        ({}, ["--is-upgrade"]),
        ({"fhir": {"enabled": True}}, []),
        (NOT_STRICT, []),
        (SEPARATE_GATEWAYS, []),
        ({**SEPARATE_GATEWAYS, "rpc": {"tlsSecret": "certificate"}}, []),
    ],
)
def test_a_chart_that_cannot_see_the_installation_says_what_to_set(values, options, render):
    with pytest.raises(AssertionError, match="`strict: false`"):
        render(CHART, values, *options)
    objects = render(CHART, {**values, "strict": False}, *options)
    assert variables_of(objects) == variables_of(render(chart_of("ac0df590"), values))
