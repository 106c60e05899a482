"""The image cannot be built by the tests, so what it is built from is looked at."""

from __future__ import annotations

import re

from tests.architecture.rules import PROJECT


def test_dockerignore_includes_everything_that_the_image_copies() -> None:
    given = set(re.findall(r"^!(\S+)$", (PROJECT / ".dockerignore").read_text("utf-8"), re.M))
    packages = {one.name for one in (PROJECT / "src" / "consilium").iterdir() if one.is_symlink()}
    recipe = (PROJECT / "Dockerfile").read_text("utf-8")
    builds = {
        "scripts/tooling/distribution/extension_build.py",
        "scripts/tooling/distribution/portal_build.py",
        "scripts/tooling/distribution/wheel_hook.py",
        "web",
    }
    assert given >= packages | builds | {
        "src",
        "pyproject.toml",
        *re.findall(r"requirements\S*\.lock", recipe),
    }


def test_the_image_has_the_client_for_object_stores() -> None:
    recipe = (PROJECT / "Dockerfile").read_text("utf-8")
    (lock,) = re.findall(r"/opt/consilium/bin/pip install --require-hashes -r (\S+)", recipe)
    assert re.search(r"^aiobotocore==", (PROJECT / lock).read_text("utf-8"), re.M)


def test_only_intel_macs_get_the_cryptography_that_receives_no_fixes() -> None:
    for lock in ("run.lock", "image.lock", "dev.lock"):
        text = (PROJECT / "requirements" / lock).read_text("utf-8")
        markers = re.findall(r"^cryptography==48\S*(.*) \\$", text, re.M)
        assert markers == [" ; platform_machine == 'x86_64' and sys_platform == 'darwin'"]
