"""The OpenAPI description of the installed applications."""

import json
import re

from consilium.appkit import plugins
from consilium.gateway.protocols.applications import openapi


def test_schema_patterns_contain_no_python_specific_anchors() -> None:
    document = json.dumps(openapi.describe(plugins.routes(), "https://hospital.example"))
    patterns = {json.loads(one) for one in re.findall(r'"pattern": ("[^"]*")', document)}
    assert "^[0-9a-f]{32}$" in patterns
    assert [one for one in patterns if re.search(r"\\[AZ]", one)] == []
