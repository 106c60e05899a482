"""The gateway starts without Authlib 1.10's warnings about the two methods that Authlib 1.9 requires."""

import runpy
import warnings

import pytest
from authlib.oauth2.rfc7523 import JWTBearerClientAssertion
from authlib.oidc.core.grants import OpenIDCode

from consilium.gateway.protocols.smart import assertions, grants


@pytest.mark.parametrize(
    ("module", "base", "method"),
    [
        (assertions, JWTBearerClientAssertion, "Assertion.resolve_client_public_key"),
        (grants, OpenIDCode, "resolve_client_private_key"),
    ],
)
def test_only_the_known_deprecation_is_silenced(monkeypatch, module, base, method):
    def warn_like_authlib(cls):
        for name in (method, "another_method"):
            warnings.warn(f"'{name}' is deprecated.", DeprecationWarning, stacklevel=2)

    monkeypatch.setattr(base, "__init_subclass__", classmethod(warn_like_authlib))
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always")
        runpy.run_path(module.__file__)
    assert [str(warning.message) for warning in caught] == ["'another_method' is deprecated."]
