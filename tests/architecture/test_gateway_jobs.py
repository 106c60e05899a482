"""The gateway declares its background work as jobs, so that one runner decides what a failure means."""

from tests.architecture.rules import PACKAGE, files_matching

STARTS_TASKS = {
    "It runs the jobs.": ("app/running_jobs.py",),
    "It is a declared job, whose tasks end with it.": (
        "app/recorder_supervisor.py",
        "shared/charts/watcher.py",
        "protocols/subscriptions/sender.py",
    ),
    "It is the main work of a child process, or supervises one.": (
        "app/recorder_process.py",
        "app/worker_process.py",
        "app/workers/supervisor.py",
    ),
    "It accepts connections.": ("app/workers/listener.py", "protocols/mllp/listener.py"),
    "A request starts the task, and a request gets its result.": (
        "app/health.py",
        "protocols/audit/trail.py",
        "protocols/bulk/export/jobs.py",
        "shared/charts/cache.py",
        "shared/charts/openings.py",
        "protocols/consent/accounting.py",
        "protocols/dicomweb/batches.py",
        "shared/queued/previews.py",
        "protocols/smart/session_keys.py",
    ),
}
REPEATS_WORK = {
    "It is a declared service with an error policy of its own.": (
        "protocols/audit/feed.py",
        "shared/charts/watcher.py",
    ),
    "It is the main work of its process, or that process's heartbeat.": (
        "app/worker_process.py",
        "protocols/connector/sync_loop.py",
    ),
}


def unlisted_files(pattern, exceptions):
    gateway = PACKAGE / "gateway"
    found = {
        path.relative_to(gateway).as_posix() for path in files_matching(pattern) if gateway in path.parents
    }
    return sorted(found.difference(*exceptions.values()))


def test_the_gateway_starts_no_background_task_by_hand():
    found = unlisted_files(r"\b(create_task|ensure_future)\(", STARTS_TASKS)
    assert found == [], "Declare a job, and add it to the list in gateway/app/server.py."


def test_the_gateway_repeats_no_work_by_hand():
    assert unlisted_files(r"\bperiodically\(", REPEATS_WORK) == [], "Declare a runtime.jobs.Periodic."
