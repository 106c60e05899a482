"""The Helm chart, rendered by helm: what the pod runs, reads and is asked exists."""

from __future__ import annotations

import os
import re
import shlex
import subprocess
from functools import cache
from pathlib import Path
from typing import Any

import pytest
import yaml

import consilium
from consilium.gateway.protocols.audit import spool
from consilium.runtime.files import SECRET_MODE
from tests.support.deployed import DEPLOY, parse_command, program, strict_problems, unknown_variables

pytestmark = pytest.mark.integration

CHART = DEPLOY / "helm" / "consilium"
EVERYTHING = (
    "fhir.enabled=true",
    "fhir.url=https://fhir.st-anna.example/fhir",
    "passphrase.secret=given",
    "database.url=postgresql://consilium@db.example/consilium",
    "database.passwordSecret=database",
    "rpc.tlsSecret=certificate",
    "rpc.hosts={records.st-anna.example}",
    "environment.CONSILIUM_LOG_LEVEL=debug",
)
APPLY = "consilium apply /etc/consilium/member.toml --node /var/lib/consilium/node"
each_way = pytest.mark.parametrize("given", [(), EVERYTHING], ids=["as it is", "with everything"])


def _helm(*arguments: str) -> str:
    done = subprocess.run([program("helm"), *arguments], capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def _render(*values: str) -> str:
    """Render the chart for a new installation, with values in the form of `--set`."""
    return _helm("template", "st-anna", str(CHART), "--set", ",".join(("strict=true", *values)))


def _specs(*values: str) -> dict[tuple[str, str], Any]:
    """Return the specification of each rendered object, by its kind and name."""
    objects = filter(None, yaml.safe_load_all(_render(*values)))
    return {(item["kind"], item["metadata"]["name"]): item["spec"] for item in objects}


@cache
def _pod(given: tuple[str, ...]) -> dict[str, Any]:
    stateful_set = _specs(*given)["StatefulSet", "st-anna"]
    assert stateful_set["replicas"] == 1
    pod: dict[str, Any] = stateful_set["template"]["spec"]
    return pod


def test_the_helm_chart_version_matches_the_package_version() -> None:
    about = yaml.safe_load((CHART / "Chart.yaml").read_text("utf-8"))
    assert about["appVersion"] == consilium.__version__


def test_helm_lint_passes() -> None:
    _helm("lint", "--strict", str(CHART))


@each_way
def test_the_pod_uses_only_existing_commands_and_environment_variables(given: tuple[str, ...]) -> None:
    pod = _pod(given)
    for one in pod["containers"]:
        parse_command(one["args"])
    for one in (*pod["initContainers"], *pod["containers"]):
        assert unknown_variables(variable["name"] for variable in one["env"]) == []
    assert not pod["enableServiceLinks"]


@each_way
def test_liveness_probes_use_livez_so_an_unhealthy_node_is_not_restarted(given: tuple[str, ...]) -> None:
    for one in _pod(given)["containers"]:
        asked = {name: one[name]["httpGet"]["path"] for name in one if name.endswith("Probe")}
        assert asked.pop("readinessProbe", "/healthz") == "/healthz"
        assert asked == {"startupProbe": "/livez", "livenessProbe": "/livez"}


@each_way
def test_every_container_passes_strict_mode(given: tuple[str, ...], tmp_path: Path) -> None:
    for container in _pod(given)["containers"]:
        environment = {variable["name"]: variable.get("value", "") for variable in container["env"]}
        assert strict_problems(tmp_path, environment) == []


def test_without_a_certificate_the_rpc_stays_in_the_pod() -> None:
    (node,) = _pod(())["containers"]
    assert {node[name]["httpGet"]["port"] for name in node if name.endswith("Probe")} == {"portal"}
    with pytest.raises(AssertionError, match=r"needs rpc\.tlsSecret"):
        _render("backup.tokenSecret=token")


def test_every_container_gets_the_database() -> None:
    for one in _pod(EVERYTHING)["containers"]:
        variables = {variable["name"]: variable for variable in one["env"]}
        assert variables["CONSILIUM_DATABASE_URL"]["value"] == "postgresql://consilium@db.example/consilium"
        assert variables["PGPASSWORD"]["valueFrom"] == {
            "secretKeyRef": {"name": "database", "key": "password"}
        }


@pytest.mark.parametrize(("certificate", "scheme"), [("", "http"), ("certificate", "https")])
def test_the_backup_job_calls_the_node_and_no_service_selects_it(certificate: str, scheme: str) -> None:
    values = f"backup.tokenSecret=token,backup.caConfigMap=ca,rpc.tlsSecret={certificate},strict={bool(certificate)}"
    found = [one for one in yaml.safe_load_all(_render(values)) if one]
    (job,) = (one["spec"]["jobTemplate"]["spec"]["template"] for one in found if one["kind"] == "CronJob")
    (container,) = job["spec"]["containers"]
    parse_command(container["args"])
    assert container["args"][:3] == ["backup", "create", "--verify-weekly"]
    assert container["args"][-1] == f"{scheme}://st-anna-rpc:7200"
    selectors = [one["spec"]["selector"] for one in found if one["kind"] == "Service"]
    assert not any(selector.items() <= job["metadata"]["labels"].items() for selector in selectors)


def test_secret_volumes_have_restrictive_file_modes() -> None:
    modes = [one["secret"]["defaultMode"] for one in _pod(EVERYTHING)["volumes"] if "secret" in one]
    assert len(modes) == 2
    assert not any(mode & ~SECRET_MODE for mode in modes)


def test_the_notes_name_commands_that_exist() -> None:
    notes = (CHART / "templates" / "NOTES.txt").read_text("utf-8")
    notes = notes.replace('{{ include "consilium.apply" . }}', APPLY)
    notes = re.sub(r"\{\{ if .*?\}\}.*?\{\{ else \}\}(.*?)\{\{ end \}\}", r"\1", notes)
    notes = re.sub(r"\{\{.*?\}\}", "7100", notes).replace("\\\n", "")
    typed = re.findall(r"(?:\$in_pod|--) consilium (.*)", notes)
    assert len(typed) == 6
    for line in typed:
        parse_command(shlex.split(line))


def test_several_gateways_run_apart_from_the_node_and_need_postgresql() -> None:
    given = (*EVERYTHING, "fhir.replicas=3")
    objects = _specs(*given)
    gateways = objects["StatefulSet", "st-anna-fhir"]
    labels, pod = gateways["template"]["metadata"]["labels"], gateways["template"]["spec"]
    assert gateways["replicas"] == 3
    assert [one["name"] for one in _pod(given)["containers"]] == ["node"]
    selecting = [
        name
        for (kind, name), one in objects.items()
        if kind == "Service" and one["selector"].items() <= labels.items()
    ]
    assert selecting == ["st-anna-fhir"]
    (container,) = pod["containers"]
    parse_command(container["args"])
    variables = {one["name"] for one in container["env"]}
    assert unknown_variables(variables) == []
    assert {"CONSILIUM_DATABASE_URL", "PGPASSWORD", "CONSILIUM_GATEWAY_URL"} <= variables
    assert not any("RPC" in one or "PASSPHRASE" in one for one in variables)
    with pytest.raises(AssertionError, match=r"needs database\.url"):
        _render("fhir.enabled=true,fhir.replicas=2,fhir.url=https://a/fhir")


def test_the_services_lead_to_a_node_that_has_no_quorum() -> None:
    services = {name: spec for (kind, name), spec in _specs(*EVERYTHING).items() if kind == "Service"}
    assert services.keys() == {"st-anna-peers", "st-anna-rpc", "st-anna-portal", "st-anna-fhir"}
    assert all(service["publishNotReadyAddresses"] for service in services.values())


def test_a_separate_gateway_keeps_its_audit_spool_on_a_volume_and_its_wallet_in_memory() -> None:
    gateways = _specs(*EVERYTHING, "fhir.replicas=2")["StatefulSet", "st-anna-fhir"]
    pod, (claim,) = gateways["template"]["spec"], gateways["volumeClaimTemplates"]
    (container,) = pod["containers"]
    folder = Path(container["args"][-1])
    volumes_by_path = {Path(mount["mountPath"]): mount["name"] for mount in container["volumeMounts"]}
    assert volumes_by_path[folder / spool.FOLDER] == claim["metadata"]["name"]
    assert {"name": volumes_by_path[folder.parent], "emptyDir": {"medium": "Memory"}} in pod["volumes"]


def test_every_container_of_the_nodes_pod_sees_the_members_files() -> None:
    pod = _pod(("member.configMap=files", "member.secret=secrets", "fhir.enabled=true"))
    (volume,) = (volume["projected"] for volume in pod["volumes"] if volume["name"] == "member")
    assert volume["sources"] == [{"configMap": {"name": "files"}}, {"secret": {"name": "secrets"}}]
    assert not volume["defaultMode"] & ~SECRET_MODE
    containers = [*pod["initContainers"], *pod["containers"]]
    assert [container["name"] for container in containers] == ["folder", "node", "fhir", "apply"]
    for container in containers:
        assert {"name": "member", "mountPath": "/etc/consilium", "readOnly": True} in container[
            "volumeMounts"
        ]
        assert container["env"] == containers[0]["env"]


def _run_script(container: dict[str, Any], folder: Path, statuses: list[int]) -> list[str]:
    """Run a container's script with stand-ins for `sleep` and for `consilium`, which exits with each status in turn.

    Return the command lines that `consilium` has received.
    """
    (folder / "may-start").touch()
    (folder / "statuses").write_text("".join(f"{status}\n" for status in statuses))
    consilium_script = 'echo "consilium $*" >> calls; exit "$(sed -n "$(($(wc -l < calls)))p" statuses)"'
    for name, script in {"sleep": "true", "consilium": consilium_script}.items():
        (folder / name).write_text(f"#!/bin/sh\n{script}\n")
        (folder / name).chmod(0o700)
    *shell, script = container["command"]
    subprocess.run(
        [*shell, script.replace("/var/lib/consilium/may-start", "may-start")],
        cwd=folder,
        env={"PATH": f"{folder}:{os.environ['PATH']}"},
        check=True,
        timeout=60,
    )
    return (folder / "calls").read_text().splitlines()


def test_the_node_starts_although_its_file_cannot_be_applied(tmp_path: Path) -> None:
    (container,) = _pod(("member.configMap=files",))["initContainers"]
    assert _run_script(container, tmp_path, [2]) == [APPLY]


@pytest.mark.parametrize("statuses", [[0], [3, 3, 0], [3, 2], [5]])
def test_the_file_is_applied_again_only_while_the_network_is_not_ready(
    statuses: list[int], tmp_path: Path
) -> None:
    container = _pod(("member.configMap=files",))["containers"][-1]
    calls = _run_script(container, tmp_path, [*statuses, 0])
    assert calls == [f"{APPLY} --wait 10m"] * len(statuses)
    parse_command(calls[0].split()[1:])
