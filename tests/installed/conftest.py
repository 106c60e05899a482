"""The wheel is built and installed once in a run, even if several workers need it."""

import fcntl
import shutil

import pytest

from tests.installed.installation import install_wheel


@pytest.fixture(scope="session")
def installed_programs(request, tmp_path_factory):
    """Provide the `bin` folder of an environment into which pip has installed the wheel."""
    own_folder = tmp_path_factory.getbasetemp()
    run_folder = own_folder.parent if hasattr(request.config, "workerinput") else own_folder
    folder, programs_link = run_folder / "installation", run_folder / "installed-programs"
    with (run_folder / "installation.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not programs_link.exists():
            shutil.rmtree(folder, ignore_errors=True)  # Another worker may have failed halfway.
            folder.mkdir()
            programs_link.symlink_to(install_wheel(folder))
    return programs_link.resolve()
