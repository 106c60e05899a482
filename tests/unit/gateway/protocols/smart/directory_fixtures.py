"""A hospital whose identity provider has groups and can disable a user."""

import secrets
import time
from contextlib import asynccontextmanager
from dataclasses import dataclass, field

from aiohttp import web

from tests.unit.gateway.protocols.smart.hospital import RSA, Provider, hospital, serving, signed

GROUP_ROLES = ["pharmacy=prescription.pharmacist", "cn=billing,dc=example=claims.billing-clerk", "doctors="]
ONLINE = "user/*.rs online_access"


@dataclass
class Directory(Provider):
    """A provider with single-use refresh tokens. `failure` is its response to every refresh, if it is set."""

    refresh_tokens: set = field(default_factory=set)
    refresh_count: int = 0
    failure: tuple | None = None
    issues_refresh_tokens: bool = True

    async def _token(self, request):
        form = await request.post()
        if form["grant_type"] == "refresh_token":
            self.refresh_count += 1
            if self.failure:
                return web.json_response({"error": self.failure[1]}, status=self.failure[0])
            if form["refresh_token"] not in self.refresh_tokens:
                return web.json_response({"error": "invalid_grant"}, status=400)
            self.refresh_tokens.remove(form["refresh_token"])
            nonce = {}
        else:
            nonce = {"nonce": self.asked[form["code"]]["nonce"]}
        now_s = int(time.time())
        claims = {
            "iss": self.issuer,
            "aud": "consilium",
            "sub": self.subject,
            "iat": now_s,
            "exp": now_s + 60,
        }
        tokens = {"access_token": "a", "id_token": signed({**claims, **nonce, **self.claims}, RSA, "RS256")}
        if self.issues_refresh_tokens:
            tokens["refresh_token"] = secrets.token_hex()
            self.refresh_tokens.add(tokens["refresh_token"])
        return web.json_response(tokens)


@asynccontextmanager
async def with_directory(database, **settings):
    directory = Directory(claims={"groups": ["/pharmacy", "choir"]}, user_info={"sub": "grace"})
    async with serving(directory.routes()) as directory.issuer:
        settings = {"group_roles": GROUP_ROLES, "check_with_provider": True, **settings}
        async with hospital(database, issuer=directory.issuer, **settings) as north:
            north.provider = directory
            yield north
