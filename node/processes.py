"""Node processes stand in `node.local.processes`. Programs know it by this name, which stays."""

from __future__ import annotations

from consilium.node.local.processes import (
    LOG_FILE as LOG_FILE,
    LOG_TAIL_BYTES as LOG_TAIL_BYTES,
    LOG_TAIL_LINES as LOG_TAIL_LINES,
    OWN_SECTIONS as OWN_SECTIONS,
    PID_BYTES_MAX as PID_BYTES_MAX,
    PID_FILE as PID_FILE,
    POLL_S as POLL_S,
    PROGRAM as PROGRAM,
    PS_TIMEOUT_S as PS_TIMEOUT_S,
    Child as Child,
    ProcessMark as ProcessMark,
    forget as forget,
    log_tail as log_tail,
    mark_of as mark_of,
    node_environment as node_environment,
    running as running,
    start_node as start_node,
)
