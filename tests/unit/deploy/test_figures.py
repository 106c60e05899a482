"""Dashboard and alerts ask for series that a node has. Each cause rings its own alert, with a remedy that exists."""

from __future__ import annotations

import json
import re
import shlex
import subprocess
from pathlib import Path
from typing import Any

import pytest
import yaml

from tests.architecture.docs_fixtures import _anchors as anchors_of
from tests.support.deployed import DEPLOY, parse_command, program

PROJECT = DEPLOY.parent
RULES = DEPLOY / "prometheus" / "consilium.rules.yml"
DASHBOARD = DEPLOY / "grafana" / "consilium.json"
PARTS = {"histogram": ("_bucket", "_sum", "_count"), "counter": ("",), "gauge": ("",)}

SOUND = {
    'up{job="consilium"}': "1x120",
    "consilium_height": "1+2x120",
    "consilium_confirmed_age_seconds": "1x120",
    "consilium_peers_connected": "3x120",
    "consilium_failures_tolerated": "2x120",
    "consilium_failures_tolerated_max": "2x120",
    "consilium_disk_warning": "0x120",
    "consilium_disk_free_bytes": "1e12x120",
    'consilium_fsync_seconds_bucket{store="chain",le="0.01"}': "0+10x120",
    'consilium_fsync_seconds_bucket{store="chain",le="0.5"}': "0+10x120",
    'consilium_fsync_seconds_bucket{store="chain",le="+Inf"}': "0+10x120",
    "consilium_parts_failing": "0x120",
    "consilium_ending_soon": "0x120",
    "consilium_clock_ahead_seconds": "0x120",
    "consilium_block_time_ahead_seconds": "0x120",
    "consilium_member_licences_lapsed": "0x120",
    "consilium_fork_warning": "0x120",
    "consilium_recovery_needed": "0x120",
    "consilium_recovery_unconfirmed": "0x120",
    "consilium_rules_missing": "0x120",
    "consilium_releases_untold_age_seconds": "1x120",
    "consilium_records_under_replicated": "0x120",
    "consilium_envelopes_missing": "0x120",
    "consilium_erasures_unattested": "0x120",
    "consilium_backup_newest_age_seconds": "80000+60x120",
    "consilium_backup_age_seconds": "610000+60x120",
    "consilium_backup_journal_age_seconds": "0.25x120",
    "consilium_backup_not_configured": "0x120",
    "consilium_emergency_reviews_overdue": "0x120",
    "consilium_own_readings_alarm": "0x120",
    "consilium_summary_log_alarm": "0x120",
    "consilium_log_lines_dropped_total": "0x120",
    "consilium_gateway_healthy": "1x120",
    "consilium_gateway_audit_waiting": "0x120",
    "consilium_inbox_oldest_critical_seconds": "300x120",
    "consilium_gateway_audit_lost_total": "0x120",
    "consilium_connector_sync_age_seconds": "30x120",
    'process_open_fds{job="consilium"}': "100x120",
    'process_max_fds{job="consilium"}': "65536x120",
    'consilium_gateway_responses_total{status="503"}': "0x120",
}
"""What a node shows in two hours without trouble, a value a minute."""
CAUSES = {
    "ConsiliumNodeAway": {'up{job="consilium"}': "0x120"},
    "ConsiliumChainStands": {"consilium_height": "7x120"},
    "ConsiliumNotCurrent": {"consilium_confirmed_age_seconds": "0+60x120"},
    "ConsiliumPeersLost": {"consilium_peers_connected": "3x20 2x99"},
    "ConsiliumToleranceReduced": {"consilium_failures_tolerated": "1x120"},
    "ConsiliumDiskNearlyFull": {"consilium_disk_warning": "1x120"},
    "ConsiliumDiskFullInDays": {"consilium_disk_free_bytes": "1e12-1e9x120"},
    "ConsiliumDiskSlow": {'consilium_fsync_seconds_bucket{store="chain",le="0.01"}': "0x120"},
    "ConsiliumPartsFailing": {"consilium_parts_failing": "1x120"},
    "ConsiliumEndsSoon": {"consilium_ending_soon": "1x120"},
    "ConsiliumClockWrong": {"consilium_clock_ahead_seconds": "-40x120"},
    "ConsiliumBlockTimeAhead": {"consilium_block_time_ahead_seconds": "28800-60x120"},
    "ConsiliumMemberLicenceLapsed": {"consilium_member_licences_lapsed": "1x120"},
    "ConsiliumTwoChains": {"consilium_fork_warning": "1x120"},
    "ConsiliumRecoveryNeeded": {"consilium_recovery_needed": "1x120"},
    "ConsiliumRecoveryUnconfirmed": {"consilium_recovery_unconfirmed": "1x120"},
    "ConsiliumRulesMissing": {"consilium_rules_missing": "1x120"},
    "ConsiliumReleasesUntold": {"consilium_releases_untold_age_seconds": "0+60x120"},
    "ConsiliumRecordsUnderReplicated": {"consilium_records_under_replicated": "5x120"},
    "ConsiliumEnvelopesMissing": {"consilium_envelopes_missing": "5x120"},
    "ConsiliumRepairPending": {"consilium_repairs_pending": "1x120"},
    "ConsiliumErasuresUnattested": {"consilium_erasures_unattested": "1x120"},
    "ConsiliumBackupOld": {"consilium_backup_newest_age_seconds": "100000+60x120"},
    "ConsiliumBackupUnverified": {"consilium_backup_age_seconds": "700000+60x120"},
    "ConsiliumBackupNotConfigured": {"consilium_backup_not_configured": "1x120"},
    "ConsiliumBackupJournalStopped": {"consilium_backup_journal_age_seconds": "0+60x120"},
    "ConsiliumEmergencyReviewOverdue": {"consilium_emergency_reviews_overdue": "1x120"},
    "ConsiliumReadingsUnreported": {"consilium_summary_log_alarm": "1x120"},
    "ConsiliumLogLinesLost": {"consilium_log_lines_dropped_total": "0+5x120"},
    "ConsiliumAuditFeedBehind": {"consilium_gateway_audit_waiting": "0+100x120"},
    "ConsiliumAuditEventsLost": {"consilium_gateway_audit_lost_total": "0+5x120"},
    "ConsiliumConnectorBehind": {"consilium_connector_sync_age_seconds": "0+60x120"},
    "ConsiliumReviewItemsOpen": {"consilium_review_oldest_age_seconds": "0+60x120"},
    "ConsiliumCriticalResultWaiting": {"consilium_inbox_oldest_critical_seconds": "0+60x120"},
    "ConsiliumCriticalResultUndelivered": {'consilium_review_open_items{kind="undelivered-result"}': "1x120"},
    "ConsiliumJobFailing": {"consilium_job_failing_seconds": "0+60x120"},
    "ConsiliumJobBehind": {"consilium_job_oldest_waiting_seconds": "0+60x120"},
    "ConsiliumJobItemsFailed": {"consilium_job_failed_items": "1x120"},
    "ConsiliumWritesStuck": {"consilium_pending_writes_stuck": "3x120"},
    "ConsiliumFileHandlesLow": {'process_open_fds{job="consilium"}': "60000x120"},
    "ConsiliumGatewayDown": {"consilium_gateway_healthy": "0x120"},
    "ConsiliumGatewayErrors": {'consilium_gateway_responses_total{status="503"}': "0+5x120"},
}


def _rules() -> list[dict[str, Any]]:
    return [rule for group in yaml.safe_load(RULES.read_text("utf-8"))["groups"] for rule in group["rules"]]


def _series() -> set[str]:
    """As a scrape names them: docs/reference/metrics.md lists those of the node,
    docs/guides/operators/monitoring.md those of the gateway and the connector."""
    page = "".join(
        (PROJECT / "docs" / name).read_text("utf-8")
        for name in ("reference/metrics.md", "guides/operators/monitoring.md")
    )
    rows = re.findall(r"^\| `(consilium_\w+)` \| (\w+) \|", page, re.M)
    return {name + part for name, kind in rows for part in PARTS[kind]}


def _asked(expressions: list[str]) -> set[str]:
    return {name for one in expressions for name in re.findall(r"\bconsilium_\w+", one)}


def _on_instance(series: str, instance: str) -> str:
    name, _, labels = series.partition("{")
    return f'{name}{{instance="{instance}",{labels or "}"}'


def test_alert_rules_use_only_existing_metrics() -> None:
    assert _asked([rule["expr"] for rule in _rules()]) - _series() == set()


def test_the_dashboard_uses_only_existing_metrics() -> None:
    panels = json.loads(DASHBOARD.read_text("utf-8"))["panels"]
    asked = _asked([target["expr"] for panel in panels for target in panel.get("targets", ())])
    assert len(asked) > 20
    assert asked - _series() == set()


@pytest.mark.parametrize("rule", _rules(), ids=lambda rule: rule["alert"])
def test_every_alert_has_a_valid_remedy_command_and_documentation_link(rule: dict[str, Any]) -> None:
    told = rule["annotations"]
    for command in re.findall(r"`consilium ([^`]+)`", told["remedy"]):
        node = () if "DIR" in command else ("--node", "DIR")
        parse_command([*shlex.split(command), *node])
    page, _, heading = told["page"].partition("#")
    assert (PROJECT / page).is_file()
    assert not heading or heading in anchors_of(PROJECT / page)


@pytest.mark.extended
@pytest.mark.integration
def test_each_failure_triggers_only_its_own_alert(tmp_path: Path) -> None:
    promtool = program("promtool")
    alerts = [rule["alert"] for rule in _rules()]
    # Each failure happens on its own instance, so promtool evaluates the rules only once for all of them.
    instances = {"healthy": SOUND, **{alert: SOUND | CAUSES[alert] for alert in alerts}}
    firing = 'group by (alertname, instance) (ALERTS{alertstate="firing"})'
    expected = [{"labels": f'{{alertname="{alert}",instance="{alert}"}}', "value": 1} for alert in alerts]
    test = {
        "interval": "1m",
        "input_series": [
            {"series": _on_instance(name, instance), "values": values}
            for instance, series in instances.items()
            for name, values in series.items()
        ],
        "promql_expr_test": [{"expr": firing, "eval_time": "119m", "exp_samples": expected}],
    }
    file = tmp_path / "tests.yml"
    file.write_text(json.dumps({"rule_files": [str(RULES)], "tests": [test]}), "utf-8")
    done = subprocess.run([promtool, "test", "rules", str(file)], capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr


def test_prometheus_sends_its_alerts_to_alertmanager() -> None:
    config = yaml.safe_load((DEPLOY / "prometheus" / "prometheus.yml").read_text("utf-8"))
    assert config["alerting"]["alertmanagers"] == [{"static_configs": [{"targets": ["localhost:9093"]}]}]


@pytest.mark.integration
def test_prometheus_accepts_the_configuration() -> None:
    config = str(DEPLOY / "prometheus" / "prometheus.yml")
    done = subprocess.run([program("promtool"), "check", "config", config], capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr
