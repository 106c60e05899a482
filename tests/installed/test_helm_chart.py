"""Helm installs, upgrades and uninstalls the chart on a real Kubernetes API server, which admits its pods.

Each namespace enforces the `restricted` Pod Security level and a resource quota. No container runs, so these tests do
not cover the image, the probes, volume permissions or network traffic.
"""

import json
import shutil
from uuid import uuid4

import pytest
import yaml

from consilium.config.loader import load_config, write_config
from consilium.config.strict import gateway_problems, node_problems
from tests.support.copying import PREVIOUS_RELEASE, RECENT_RELEASES, released
from tests.support.deployed import DEPLOY
from tests.support.servers.kubernetes import control_plane

pytestmark = [pytest.mark.integration, pytest.mark.extended, pytest.mark.timeout(600)]

CHART = DEPLOY / "helm" / "consilium"
KINDS = "statefulsets,deployments,cronjobs,services,poddisruptionbudgets,pods"
GATEWAY = {"enabled": True, "url": "https://fhir.st-anna.example/fhir"}
PLACEMENT = {
    "nodeSelector": {"pool": "clinical"},
    "tolerations": [{"key": "clinical", "operator": "Exists"}],
}
EVERYTHING = {
    "image": {"repository": "registry.st-anna.example/consilium", "tag": "0.4.0-1"},
    "member": {"configMap": "member", "secret": "member"},
    "pullSecrets": [{"name": "registry"}],
    "storage": {"size": "100Gi", "className": "fast"},
    "passphrase": {"secret": "2026"},
    "database": {"url": "postgresql://consilium@db.example/consilium", "passwordSecret": "database"},
    "backup": {"tokenSecret": "token", "caConfigMap": "ca"},
    "peers": {"type": "NodePort", "port": 7101, "annotations": {"example.org/internal": "true"}},
    "rpc": {"hosts": ["records.st-anna.example"], "tlsSecret": "certificate"},
    "fhir": {**GATEWAY, "replicas": 2},
    "disruptions": 1,
    "affinity": {
        "podAntiAffinity": {
            "requiredDuringSchedulingIgnoredDuringExecution": [
                {"topologyKey": "kubernetes.io/hostname", "labelSelector": {"matchLabels": {"app": "ehr"}}}
            ]
        }
    },
    **PLACEMENT,
}


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with control_plane(tmp_path_factory.mktemp("kubernetes")) as cluster:
        yield cluster


class Release:
    """The Helm release `st-anna`, in a namespace of its own."""

    def __init__(self, cluster):
        self.cluster, self.namespace = cluster, f"test-{uuid4().hex}"
        labels = {f"pod-security.kubernetes.io/{mode}": "restricted" for mode in ("enforce", "warn")}
        namespace = {
            "apiVersion": "v1",
            "kind": "Namespace",
            "metadata": {"name": self.namespace, "labels": labels},
        }
        self.kubectl("create", "-f", "-", stdin=json.dumps(namespace))
        self.kubectl(
            "create", "quota", "quota", "--hard=requests.cpu=8,requests.memory=32Gi,limits.memory=64Gi"
        )
        cluster.wait_for(lambda: self.objects("quota")[0]["status"].get("used"), "the quota")

    def kubectl(self, *arguments, stdin=""):
        return self.cluster.output("kubectl", "-n", self.namespace, *arguments, stdin=stdin)

    def helm(self, *arguments, stdin=""):
        return self.cluster.output("helm", "-n", self.namespace, *arguments, stdin=stdin)

    def objects(self, kinds):
        return self.cluster.objects(self.namespace, kinds)

    def deploy(self, values, chart=CHART):
        """Install or upgrade the release, and let the server reject unknown and duplicate fields."""
        self.helm("upgrade", "--install", "st-anna", str(chart), "-f", "-", stdin=json.dumps(values))
        manifest = self.helm("get", "manifest", "st-anna")
        options = ("--server-side", "--field-manager=helm", "--dry-run=server", "--validate=strict")
        self.kubectl("apply", *options, "-f", "-", stdin=manifest)

    def pods(self, name, count=1, image=""):
        """Wait until the server has admitted the pods of a workload, and return their specifications."""

        def admitted_pods():
            objects = self.objects("pods,events")
            refusals = [item["message"] for item in objects if "forbidden" in item.get("message", "")]
            assert not refusals, "\n".join(refusals)
            pods = [
                item["spec"]
                for item in objects
                if item["metadata"].get("labels", {}).get("app.kubernetes.io/name") == name
                and item["spec"]["containers"][0]["image"].endswith(image)
            ]
            return pods if len(pods) == count else []

        return self.cluster.wait_for(admitted_pods, f"{count} pods of {name}")

    def uninstall(self):
        self.helm("uninstall", "st-anna")
        self.cluster.wait_for(lambda: not self.objects(KINDS), "the removal of the release's objects")


@pytest.fixture
def release(cluster):
    return Release(cluster)


def chart_of(commit):
    return released(commit).parent / "deploy" / "helm" / "consilium"


def config_of(container, folder):
    """Load the configuration that a container's environment produces."""
    write_config(folder / "consilium.toml", {})
    environment = {variable["name"]: variable.get("value", "") for variable in container["env"]}
    assert len(environment) == len(container["env"]), "a variable is set twice"
    return load_config(folder / "consilium.toml", environment)


@pytest.mark.parametrize(
    ("values", "containers"),
    [({}, ["node"]), ({"strict": False}, ["node"]), ({"fhir": GATEWAY}, ["node", "fhir"])],
    ids=["defaults", "not strict", "gateway in the node's pod"],
)
def test_the_nodes_pod_is_admitted_and_its_volume_outlives_the_release(release, values, containers, tmp_path):
    release.deploy(values)
    (pod,) = release.pods("consilium")
    assert [container["name"] for container in pod["containers"]] == containers
    config = config_of(pod["containers"][-1], tmp_path)
    assert config.node.strict is values.get("strict", True)
    if config.node.strict:
        assert node_problems(config) + gateway_problems(config) == []
    release.uninstall()
    assert [claim["metadata"]["name"] for claim in release.objects("pvc")] == ["node-st-anna-0"]
    assert "deletionTimestamp" not in release.objects("pvc")[0]["metadata"]


def test_every_option_can_be_turned_on_and_off_again(release):
    release.deploy(EVERYTHING)
    release.kubectl("create", "job", "backup-now", "--from=cronjob/st-anna-backup")
    pods = [
        *release.pods("consilium"),
        *release.pods("consilium-gateway", 2),
        *release.pods("consilium-backup"),
    ]
    for pod in pods:
        assert pod["nodeSelector"] == PLACEMENT["nodeSelector"]
        assert PLACEMENT["tolerations"][0] in pod["tolerations"]
    release.deploy({"storage": EVERYTHING["storage"]})
    assert [item["metadata"]["name"] for item in release.objects("statefulsets,cronjobs")] == ["st-anna"]
    release.uninstall()


def test_an_upgrade_replaces_a_pod_that_never_became_ready(release):
    release.deploy({"image": {"tag": "mistyped"}})
    release.pods("consilium", image=":mistyped")
    release.deploy({"image": {"tag": "corrected"}})
    release.pods("consilium", image=":corrected")


def test_the_environment_keeps_numbers_and_lists_and_overrides_the_charts_variables(release, tmp_path):
    environment = {
        "CONSILIUM_STORAGE_KEEP_BLOCKS": 1_000_000,
        "CONSILIUM_OUTBOUND_NO_PROXY": ["st-anna.example", "10.0.0.0/8"],
        "CONSILIUM_CUSTODIAN_REPAIR": False,
        "CONSILIUM_RPC_PORTAL_HOST": "0.0.0.0",
    }
    release.deploy({"environment": environment})
    (pod,) = release.pods("consilium")
    config = config_of(pod["containers"][0], tmp_path)
    assert config.storage.keep_blocks == 1_000_000
    assert config.outbound.no_proxy == ["st-anna.example", "10.0.0.0/8"]
    assert (config.custodian.repair, config.rpc.portal_host) == (False, "0.0.0.0")


@pytest.mark.parametrize("commit", RECENT_RELEASES)
def test_the_released_chart_can_be_upgraded(release, commit, tmp_path):
    release.kubectl("delete", "quota", "quota")  # The released chart's init container requests no resources.
    release.deploy({}, chart_of(commit))
    release.pods("consilium")
    release.deploy({"image": {"tag": "next"}})
    # The StatefulSet keeps its old policy, under which it does not replace a pod that is not ready.
    release.kubectl("delete", "pod", "st-anna-0", "--ignore-not-found")
    (pod,) = release.pods("consilium", image=":next")
    assert config_of(pod["containers"][0], tmp_path).node.strict is (commit != "ac0df590")


def test_the_previous_chart_with_every_option_is_upgraded_and_keeps_its_volumes(release):
    def claim_ids():
        return {claim["metadata"]["name"]: claim["metadata"]["uid"] for claim in release.objects("pvc")}

    values = {**EVERYTHING, "image": {}}  # Each chart then uses the image of its own version.
    release.deploy(values, chart_of(PREVIOUS_RELEASE))
    release.pods("consilium", image=":0.5.0")
    release.pods("consilium-gateway", 2, image=":0.5.0")
    claims_before = claim_ids()
    release.deploy(values)
    image_tag = ":" + yaml.safe_load((CHART / "Chart.yaml").read_text())["appVersion"]
    assert image_tag != ":0.5.0"
    release.pods("consilium", image=image_tag)
    # No gateway ever becomes ready here, so the rolling update would wait after the first one.
    release.kubectl("delete", "pod", "st-anna-fhir-0", "--ignore-not-found")
    release.pods("consilium-gateway", 2, image=image_tag)
    release.kubectl("create", "job", "backup-now", "--from=cronjob/st-anna-backup")
    release.pods("consilium-backup", image=image_tag)
    assert len(claims_before) == 3
    assert claim_ids() == claims_before


def test_a_pod_template_that_the_restricted_level_refuses_fails_both_checks(release, tmp_path):
    """The server accepts such a StatefulSet with only a warning, and refuses its pod later."""
    chart = shutil.copytree(CHART, tmp_path / "chart")
    template = chart / "templates" / "statefulset.yaml"
    template.write_text(template.read_text().replace("runAsNonRoot: true", "runAsNonRoot: false"))
    with pytest.raises(AssertionError, match=r"would violate PodSecurity.*runAsNonRoot"):
        release.deploy({}, chart)
    with pytest.raises(AssertionError, match=r"violates PodSecurity.*runAsNonRoot"):
        release.pods("consilium")
