"""The help text of each `/metrics` series, used in scrapes and in docs/reference/metrics.md.

Labels are written in backquotes. A text explains abnormal values if the number alone would not.
"""

from __future__ import annotations

from typing import Final

from consilium.runtime.job_metrics import AGE_GAUGES
from consilium.runtime.process_metrics import BUILD_INFO_HELP

SERIES: Final[dict[str, str]] = {
    "consilium_build_info": BUILD_INFO_HELP,
    **{name: help_text for name, (_, help_text) in AGE_GAUGES.items()},
    "consilium_height": "Height of the newest committed block. If it stays constant for longer than a "
    "heartbeat, there is no quorum or this node is behind.",
    "consilium_blocks": "Blocks committed.",
    "consilium_block_transactions": "Transactions in a block.",
    "consilium_transactions": "Transactions in blocks, by `outcome`: `executed`, or `skipped` without a receipt.",
    "consilium_block_execute_seconds": "Time to execute a block.",
    "consilium_fsync_seconds": "Time of a synced write, by `store`: `chain`, or `promise` for the vote log. If "
    "it rises, the disk is slow.",
    "consilium_commit_seconds": "Time from a transaction's admission at this node to its commit. Large blocks "
    "are sampled.",
    "consilium_disk_free_bytes": "Free space on the fullest disk that holds node data.",
    "consilium_disk_warning": "1 while a data disk is nearly full, read-only or inaccessible; `consilium node "
    "status` says which. Free space before the node stops with `store.full`.",
    "consilium_ending_soon": "Certificates, keys, credentials and governance deadlines that expire within 30 days and "
    "are in the last quarter of their lifetime. `ending` in `consilium node status` lists them.",
    "consilium_ends_in_seconds": "Time until the next expiry, by `what`: `certificate`, `credential` of the "
    "institution or its staff, `candidate`, `erasure`, `online_key`, `proposal`, `vote`.",
    "consilium_view": "Consensus view of the current height. Above 0, a primary failed to get a block decided.",
    "consilium_view_changes": "View changes that this node requested.",
    "consilium_failures_tolerated": "How many more validators may fail before the chain halts. Only a validator "
    "reports it. At 0, `consilium chain validators` says why.",
    "consilium_failures_tolerated_max": "How many validators may fail if all are working and connected.",
    "consilium_votes_missing": "1 for each `validator` that is not connected to this one, or that is connected but "
    "does not vote.",
    "consilium_peers_connected": "Peers with both channels open.",
    "consilium_peer_links": "Peer connections opened, one per channel.",
    "consilium_peer_links_lost": "Peer connections closed, one per channel.",
    "consilium_peer_dials_failed": "Failed attempts to connect to a peer.",
    "consilium_peer_handshakes_failed": "Incoming handshakes that were rejected or abandoned.",
    "consilium_peer_handshakes_displaced": "Unauthenticated connections that were evicted for new ones. If it "
    "rises, unknown hosts are occupying the handshake slots: see docs/internals/network.md.",
    "consilium_peer_bytes": "Bytes of frames, by `lane` (`votes`, `bulk`) and `direction` (`in`, `out`), "
    "without WebSocket and TLS.",
    "consilium_peer_messages_dropped": "Messages dropped because an outbox was full, by `lane`.",
    "consilium_peer_faults": "Protocol violations by peers. The log names the peer.",
    "consilium_peer_bans": "Temporary peer bans.",
    "consilium_base_height": "Height of the snapshot that the chain began with; 0 is genesis.",
    "consilium_snapshots": "Snapshots available to other nodes. If a node that should have some has none, the "
    "chain has stalled or the node has just started.",
    "consilium_sync_keys": "Keys received of the snapshot being fetched; 0 if none is.",
    "consilium_sync_blocks": "Blocks received below the snapshot being fetched.",
    "consilium_rules_missing": "Approved contract versions, active or scheduled, that this program lacks. "
    "Upgrade before they activate.",
    "consilium_block_time_ahead_seconds": "How far the newest block's time is ahead of the clock. More than a few "
    "seconds means that most validators' clocks ran fast.",
    "consilium_member_licences_lapsed": "Members that had a licence and no longer have a valid one.",
    "consilium_fork_warning": "1 while this node knows of a second chain. Either chain may be the wrong one.",
    "consilium_recovery_needed": "1 if the chain has halted because validators lost their vote logs.",
    "consilium_recovery_unconfirmed": "1 while the custodian releases nothing because a recovery may have lost blocks.",
    "consilium_clock_ahead_seconds": "How far this host's clock is ahead of most validators' (negative if "
    "behind); 0 if they agree within two seconds. Otherwise correct the clock.",
    "consilium_confirmed_age_seconds": "Time since a quorum last confirmed that this node has every block, "
    "normally a few seconds. After a minute, the node is partitioned or behind, and releases no records.",
    "consilium_sync_refused": "Rejected chunks of the snapshot being fetched. The log names the peers that sent them.",
    "consilium_checking_processes": "Signature verifier processes that are running or are not needed yet. If there are "
    "fewer than `[node] checking_processes` for more than a few seconds, they are crashing or cannot start: see "
    "`checking.process_lost` and `checking.not_started` in the log. With none, threads verify signatures.",
    "consilium_mempool_transactions": "Transactions in the mempool.",
    "consilium_mempool_bytes": "Bytes of the transactions in the mempool.",
    "consilium_refused": "Transactions rejected at admission, by `code` (docs/reference/errors.md).",
    "consilium_releases": "Release requests to this custodian, by `outcome`: `ok` or the error code.",
    "consilium_release_attestations": "Verdicts whose releases were submitted for attestation, by `outcome`: "
    "`ok` or the error code.",
    "consilium_releases_untold": "Verdicts with releases that this custodian has not attested yet. It normally "
    "clears within seconds.",
    "consilium_releases_untold_age_seconds": "Age of the oldest unattested release; 0 if there is none. An age "
    "of minutes means that attestations are failing: see `releases.not_told` in the log.",
    "consilium_erasures_unattested": "Erasures that this institution has applied but not attested yet. It "
    "normally clears within seconds. Otherwise scrubbing is blocked (by a running backup or a locked bucket) or "
    "attestations are failing: see `vault.unavailable` and `erasure.not_attested` in the log.",
    "consilium_backup_newest_age_seconds": "Age of the newest backup. It is infinite if no backup has been taken, "
    "and absent if backups are not configured.",
    "consilium_backup_age_seconds": "Age of the newest verified backup. It is infinite if no backup has been verified, "
    "and absent if backups are not configured.",
    "consilium_backup_journal_age_seconds": "Time since the backup target last had all journaled changes. If it "
    "exceeds a few seconds, the target or the database is unreachable.",
    "consilium_backup_not_configured": "1 if an institution's node is more than 26 hours old and has no backup target, "
    "unless `backup.external` is set.",
    "consilium_replicated": "1 if the network replicates records, or 0 if its replication factor is 1 or it has "
    "fewer than three custodian institutions.",
    "consilium_records_under_replicated": "Records that belong on this node and have too few reachable custodians, "
    "or whose envelope is missing here.",
    "consilium_envelopes_missing": "Envelopes that are missing or damaged on this node and wait for repair. If the "
    "number does not fall, no reachable node has them.",
    "consilium_envelopes_fetched": "Envelopes that this node has fetched from other nodes, for new records or as "
    "a repair.",
    "consilium_shares_missing": "Epochs of which this custodian has no current key share, or only one that is "
    "encrypted to a replaced key.",
    "consilium_resharings_pending": "Epochs that must move to or from this custodian, or get more custodians.",
    "consilium_repairs_pending": "All unfinished repairs of key shares, header keys and consent conditions. If the "
    "number does not fall, `consilium doctor` says what they are waiting for.",
    "consilium_letters": "Private data items that this node stores for applications.",
    "consilium_letter_bytes": "Bytes of private data in the vault.",
    "consilium_emergency_events": "Emergency access events in blocks, by `kind`: `declared`, `reviewed`, "
    "`review_overdue`, `rate_alarm`, `summary_opened`.",
    "consilium_emergency_reviews_open": "Emergency accesses in the network that await a review.",
    "consilium_emergency_reviews_overdue": "Emergency accesses whose review is overdue. Above 0, investigate "
    "with `consilium emergency alarms`.",
    "consilium_summary_openings_unreported": "Offline emergency accesses in this node's log that are not on the "
    "chain yet.",
    "consilium_own_readings_uncommitted": "Local reads of the institution's own records that are not committed "
    "to the chain yet.",
    "consilium_own_readings_alarm": "1 if a local read has been uncommitted for more than an hour, or the read "
    "log is damaged.",
    "consilium_summary_log_alarm": "1 if the report of an offline emergency access is overdue, or its log is damaged.",
    "consilium_event_loop_lag_seconds": "Event loop delay. More than a few milliseconds means that its core is "
    "overloaded.",
    "consilium_parts_failing": "Failing components outside consensus. Above 0, see `failing` in `consilium node "
    "status` for their names and reasons.",
    "consilium_log_lines_dropped": "Log lines dropped because the output was blocked or the disk was full.",
    "consilium_rpc_seconds": "Time to answer a call, by `method` and `outcome`.",
    "consilium_rpc_connections": "RPC connections open now.",
    "consilium_rpc_subscriptions": "Event subscriptions open now.",
    "consilium_rpc_slow_subscribers": "Subscribers that were dropped for being too slow.",
}
"""The help texts, in the order of the reference page."""


def describe(series: str) -> tuple[str, str]:
    """Return a series' name and help text, as the arguments of a Prometheus collector."""
    return series, SERIES[series]
