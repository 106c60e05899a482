"""No module imports a test module, so a change to a test file affects only its own tests."""

import re

from tests.architecture.rules import PACKAGE, PROJECT

IMPORT = re.compile(r"^ *(?:from ([\w.]+) )?import (\([^)]*\)|.*)", re.MULTILINE)


def imported_test_modules(source, test_modules):
    for package, names in IMPORT.findall(source):
        candidates = {package, *(f"{package}.{name}".lstrip(".") for name in re.findall(r"[\w.]+", names))}
        yield from sorted(candidates & test_modules)


def test_no_module_imports_a_test_module():
    files = [*(PROJECT / "tests").rglob("*.py"), *PACKAGE.glob("applications/*/tests/**/*.py")]
    names = {path: ".".join(path.relative_to(PROJECT).with_suffix("").parts) for path in files}
    test_modules = {names[path].removeprefix("src.") for path in files if path.name.startswith("test_")}
    imports = [
        f"{path.relative_to(PROJECT)} imports {module}"
        for path in [*files, *(PROJECT / "scripts").rglob("*.py")]
        for module in imported_test_modules(path.read_text("utf-8"), test_modules)
    ]
    assert imports == []


def test_each_form_of_import_is_recognised():
    for source in ("import a.test_b", "from a.test_b import c", "    from a import (\n c,\n test_b as b,\n)"):
        assert list(imported_test_modules(source, {"a.test_b"})) == ["a.test_b"]
