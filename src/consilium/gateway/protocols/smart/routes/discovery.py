"""The SMART and OpenID Connect discovery documents.

Source: SMART App Launch 2.2.0, conformance.html; OpenID Connect Discovery 1.0.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from aiohttp import web

from consilium.appkit.routes import Routes
from consilium.gateway.protocols.rest.values import private_json_response
from consilium.gateway.protocols.smart import scopes
from consilium.gateway.protocols.smart.assertions import ALGORITHMS
from consilium.gateway.protocols.smart.grants import ID_TOKEN_ALGORITHM, METHODS
from consilium.gateway.protocols.smart.server import Server
from consilium.gateway.shared.core.capability import DeclaredCapabilities

CAPABILITIES: Final = (
    "launch-ehr",
    "launch-standalone",
    "authorize-post",
    "client-public",
    "client-confidential-symmetric",
    "client-confidential-asymmetric",
    "sso-openid-connect",
    "context-banner",
    "context-style",
    "context-ehr-patient",
    "context-ehr-encounter",
    "context-standalone-patient",
    "permission-offline",
    "permission-online",
    "permission-patient",
    "permission-user",
    "permission-v1",
    "permission-v2",
)
_SYSTEMS: Final = "http://terminology.hl7.org/CodeSystem"
_US_CORE_SYSTEMS: Final = "http://hl7.org/fhir/us/core/CodeSystem"
GRANULAR_EXAMPLES: Final = (
    f"Condition.rs?category={_SYSTEMS}/condition-category|encounter-diagnosis",
    f"Condition.rs?category={_SYSTEMS}/condition-category|problem-list-item",
    f"Condition.rs?category={_US_CORE_SYSTEMS}/condition-category|health-concern",
    f"Observation.rs?category={_US_CORE_SYSTEMS}/us-core-category|sdoh",
    *(
        f"Observation.rs?category={_SYSTEMS}/observation-category|{code}"
        for code in ("laboratory", "social-history", "survey", "vital-signs")
    ),
)
"""The granular scopes that US Core names. Any other token parameter works too."""
STYLE: Final = {
    "color_background": "#ffffff",
    "color_error": "#c2410c",
    "color_highlight": "#0b6070",
    "color_modal_backdrop": "#eef3f4",
    "color_success": "#15803d",
    "color_text": "#1a2b33",
    "dim_border_radius": "6px",
    "dim_font_size": "17px",
    "dim_spacing_size": "20px",
    "font_family_body": "system-ui, sans-serif",
    "font_family_heading": "system-ui, sans-serif",
}
"""The document behind `smart_style_url`, which matches the login pages."""
_NO_CACHE: Final = {"Cache-Control": "no-cache"}


def routes(server: Server, applications: Mapping[str, Routes]) -> list[web.RouteDef]:
    """Return the routes for the discovery documents and the JWKS, which are fixed at start-up."""
    configuration = smart_configuration(server.place.issuer)
    for name, application_routes in applications.items():
        configuration["scopes_supported"] += [
            f"{scopes.PERMISSION}{name}.{permission}" for permission in application_routes.permissions
        ]
        configuration["capabilities"] += application_routes.smart_capabilities
    openid_configuration = {
        **{name: value for name, value in configuration.items() if name != "capabilities"},
        "subject_types_supported": ["public"],
        "request_uri_parameter_supported": False,
        "id_token_signing_alg_values_supported": [ID_TOKEN_ALGORITHM],
    }
    public_key = server.signing.as_dict(private=False)
    keys = {"keys": [{**public_key, "use": "sig", "alg": ID_TOKEN_ALGORITHM}]}

    def document_route(path: str, body: dict[str, Any]) -> web.RouteDef:
        async def serve(request: web.Request) -> web.Response:
            return private_json_response(body, headers=_NO_CACHE)

        return web.get(path, serve)

    return [
        document_route("/fhir/.well-known/smart-configuration", configuration),
        document_route("/smart/.well-known/openid-configuration", openid_configuration),
        document_route("/smart/keys", keys),
        document_route("/smart/style", STYLE),
    ]


def smart_configuration(issuer: str) -> dict[str, Any]:
    """Return the `.well-known/smart-configuration` document."""
    return {
        "issuer": issuer,
        "jwks_uri": f"{issuer}/keys",
        "authorization_endpoint": f"{issuer}/authorize",
        "token_endpoint": f"{issuer}/token",
        "introspection_endpoint": f"{issuer}/introspect",
        "revocation_endpoint": f"{issuer}/revoke",
        "token_endpoint_auth_methods_supported": list(METHODS),
        "token_endpoint_auth_signing_alg_values_supported": list(ALGORITHMS),
        "grant_types_supported": ["authorization_code", "refresh_token", "client_credentials"],
        "response_types_supported": ["code"],
        "code_challenge_methods_supported": ["S256"],
        "scopes_supported": [
            *scopes.PLAIN,
            *(
                f"{context}/{name}.{letters}"
                for context in (scopes.PATIENT, scopes.USER, scopes.SYSTEM)
                for name, letters in (
                    (scopes.ALL, scopes.RECORDS),
                    (scopes.ALL, "crus"),
                    *scopes.SERVED.items(),
                )
            ),
            *(
                f"{context}/{name}"
                for context in (scopes.PATIENT, scopes.USER, scopes.SYSTEM)
                for name in ("*.rs", "*.read", *GRANULAR_EXAMPLES)
            ),
            f"{scopes.PURPOSE}TREAT",
        ],
        "capabilities": list(CAPABILITIES),
    }


def security_section(issuer: str) -> DeclaredCapabilities:
    """Return the CapabilityStatement's security section, in which older applications look for the OAuth URLs."""
    addresses = {
        "authorize": "authorize",
        "token": "token",
    }  # These are the only URLs of this server that the R4 extension defines.
    return DeclaredCapabilities(
        security={
            "cors": True,
            "service": [
                {
                    "coding": [
                        {
                            "system": "http://terminology.hl7.org/CodeSystem/restful-security-service",
                            "code": "SMART-on-FHIR",
                        }
                    ]
                }
            ],
            "extension": [
                {
                    "url": "http://fhir-registry.smarthealthit.org/StructureDefinition/oauth-uris",
                    "extension": [
                        {"url": name, "valueUri": f"{issuer}/{path}"} for name, path in addresses.items()
                    ],
                }
            ],
        }
    )
