"""The portal always asks for credentials, and the gateway enforces `prompt=login` and `max_age`."""

import time

import pytest

from consilium.gateway.protocols.smart.clients import PORTAL

pytestmark = pytest.mark.integration


@pytest.mark.extended
@pytest.mark.parametrize(
    ("parameters", "age_s", "is_accepted"),
    [
        ({}, 86_400, True),
        ({"max_age": "600"}, 86_400, False),
        ({"max_age": "600"}, 630, False),
        ({"max_age": "600"}, 500, True),
        ({"max_age": "0"}, 30, False),
        ({"prompt": "login"}, 30, False),
        ({"prompt": "login", "max_age": "600"}, 30, False),
        ({"client_id": PORTAL}, 30, False),
        ({"client_id": PORTAL}, 0, True),
    ],
)
async def test_an_authentication_that_is_too_old_is_refused(north, parameters, age_s, is_accepted):
    now_s = int(time.time())
    north.provider.claims = {"iat": now_s, "auth_time": now_s - age_s}
    response = await north.authorize(**parameters)
    assert (response.code is not None, response.error) == (
        is_accepted,
        None if is_accepted else "access_denied",
    )


async def test_the_gateway_asks_for_credentials_even_if_the_portals_request_does_not(north):
    assert (await north.authorize(client_id=PORTAL)).code  # This provider sends no `auth_time`.
    assert north.provider.last_request["prompt"] == "login"
    await north.authorize()
    assert "prompt" not in north.provider.last_request


async def test_a_providers_slow_clock_is_tolerated_but_a_backdated_token_hides_no_old_session(north):
    for offset_s, error in ((40, None), (300, "access_denied")):
        issued_s = int(time.time()) - offset_s
        north.provider.claims = {"iat": issued_s, "auth_time": issued_s}
        assert (await north.authorize(prompt="login")).error == error


async def test_the_time_that_the_login_takes_does_not_count_as_age(north, monkeypatch):
    follow = north.follow

    async def follow_slowly(url, parameters, verifier):
        async with north.http.get(url, params=parameters, allow_redirects=False) as response:
            provider_url = response.headers["Location"]
        await north.forward(120)
        return await follow(provider_url, None, verifier)

    monkeypatch.setattr(north, "follow", follow_slowly)
    north.provider.claims = {"auth_time": int(time.time()) - 100}
    assert (await north.authorize(prompt="login")).code
