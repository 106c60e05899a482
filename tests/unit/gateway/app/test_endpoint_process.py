"""The FHIR endpoint's process: what it says of its configuration before it starts."""

from __future__ import annotations

import pytest
from structlog.testing import capture_logs

from consilium.config.sections.gateway import GatewaySection
from consilium.gateway.app.settings_check import validate_gateway_settings, warn_of_plain_http
from consilium.ledger.errors import Refused


@pytest.mark.integration
@pytest.mark.parametrize(
    "section",
    [
        GatewaySection(),
        GatewaySection(host="127.0.0.1"),
        GatewaySection(url="https://fhir.st-anna.example/fhir"),
        GatewaySection(url="http://10.0.0.7:8080/hospital/fhir/"),
        GatewaySection(origins=["https://app.example", "http://localhost:3000", "*"]),
    ],
)
def test_valid_settings_are_accepted(section: GatewaySection) -> None:
    validate_gateway_settings(section, has_dev_token=False)


@pytest.mark.integration
@pytest.mark.parametrize(
    ("section", "key"),
    [
        (GatewaySection(url="fhir.st-anna.example/fhir"), "url"),
        (GatewaySection(url="https://fhir.st-anna.example"), "url"),
        (GatewaySection(url="https://fhir.st-anna.example/fhir?a=b"), "url"),
        (GatewaySection(url="https://[/fhir"), "url"),
        (GatewaySection(origins=["app.example"]), "origins"),
        (GatewaySection(origins=["https://app.example/"]), "origins"),
        (GatewaySection(host="192.0.2.1"), "host"),
        (GatewaySection(mllp_port=1, mllp_host="192.0.2.1"), "mllp_host"),
        (GatewaySection(mllp_port=1, mllp_host="0.0.0.0"), "mllp_senders"),
        (GatewaySection(mllp_port=1, mllp_senders=["laboratory"]), "mllp_senders"),
        (GatewaySection(mllp_port=1, mllp_clients="senders.pem"), "mllp_clients"),
    ],
)
def test_an_invalid_setting_is_reported_with_its_key(section: GatewaySection, key: str) -> None:
    with pytest.raises(Refused, match=rf"\[gateway\] {key}: ") as refused:
        validate_gateway_settings(section, has_dev_token=False)
    assert refused.value.code == "config.invalid_value"


def test_a_development_token_requires_a_loopback_host() -> None:
    with pytest.raises(Refused, match="--try"):
        validate_gateway_settings(GatewaySection(host="0.0.0.0"), has_dev_token=True)


@pytest.mark.parametrize(
    ("section", "is_told"),
    [
        (GatewaySection(), False),
        (GatewaySection(host="0.0.0.0"), True),
        (GatewaySection(host="0.0.0.0", tls_certificate="chain.pem"), False),
    ],
)
def test_plain_http_on_a_public_address_logs_a_warning(section, is_told) -> None:
    with capture_logs() as said:
        warn_of_plain_http(section)
    assert [one["event"] for one in said] == ["gateway.plain_http"] * is_told


def test_plain_mllp_on_a_public_address_logs_a_warning() -> None:
    with capture_logs() as said:
        warn_of_plain_http(GatewaySection(mllp_port=2575, mllp_host="0.0.0.0", mllp_senders=["10.2.0.7"]))
    assert [one["event"] for one in said] == ["gateway.plain_mllp"]
