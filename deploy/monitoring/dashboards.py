#!/usr/bin/env python3
"""Writes the Grafana dashboards into the chart, or into the folder given as the argument."""

import json
import re
import sys
from dataclasses import dataclass
from pathlib import Path

from grafana_foundation_sdk.builders import (
    common,
    dashboard,
    prometheus,
    stat,
    timeseries,
)
from grafana_foundation_sdk.cog.encoder import JSONEncoder
from grafana_foundation_sdk.models.common import BigValueColorMode, BigValueGraphMode
from grafana_foundation_sdk.models.dashboard import (
    DashboardCursorSync,
    DashboardLinkType,
    DataSourceRef,
    VariableRefresh,
)

DATASOURCE = DataSourceRef(type_val="prometheus", uid="${datasource}")


@dataclass
class Panel:
    """`queries` maps legends to PromQL in which `@name` is `ringfleet_name`, filtered by the dashboard's variables."""

    title: str
    unit: str
    description: str
    queries: dict[str, str]


@dataclass
class Board:
    """`variable` is a label to filter by, and the metric that lists its values."""

    uid: str
    title: str
    stats: list[Panel]
    graphs: list[Panel]
    variable: tuple[str, str] | None = None


def rate(metric: str) -> str:
    return f"rate({metric}[$__rate_interval])"


def total(expression: str) -> dict[str, str]:
    return {"total": f"sum({expression})"}


def by(labels: str, expression: str) -> dict[str, str]:
    legend = " ".join("{{" + label + "}}" for label in labels.split(", "))
    return {legend: f"sum by ({labels}) ({expression})"}


def percentiles(histogram: str) -> dict[str, str]:
    buckets = f"sum by (le) ({rate(histogram + '_bucket')})"
    return {f"p{p}": f"histogram_quantile({p / 100}, {buckets})" for p in (50, 90, 99)}


def leader(metric: str) -> str:
    """A follower may lag, so cluster state is read from the leader."""
    return f"{metric} and on (instance) @coordinator_is_leader == 1"


DEVICE = "instance, device"
UTILISATION = f"sum by ({DEVICE}) ({rate('@worker_busy_seconds_total')}) / sum by ({DEVICE}) (@device_workers)"
HANDLED = rate('@messages_handled_total{by="actor"}')

ACTORS = Panel("Actors", "short", "Resident actors.", total("@set_actors"))
NODES = Panel("Ready nodes", "short", "Nodes whose /readyz succeeds.", total("@node_ready"))
THROUGHPUT = Panel("Throughput", "mps", "Messages handled by actors.", total(HANDLED))
ASKS = Panel("Ask latency", "s", "From arrival at the node to the reply.", percentiles("@ask_duration_seconds"))
SET_RATES = Panel("Messages by set", "mps", "Messages handled.", by("set", rate("@set_handled_total")))
SHARDS = Panel("Shards by node", "short", "Shards that each node owns.", by("instance", "@node_shards"))
QUEUE_MEMORY = Panel(
    "Queue memory against budget",
    "percentunit",
    "Clients wait above 50%. Load is shed at 100%.",
    by("instance", "@queue_memory_bytes / @queue_memory_budget_bytes"),
)
CERTIFICATE = Panel(
    "Next certificate expiry",
    "s",
    "Of any process or CA.",
    {"left": "min(@certificate_expiry_timestamp_seconds) - time()"},
)

CLUSTER = Board(
    "ringfleet-cluster",
    "Cluster",
    [
        NODES,
        ACTORS,
        THROUGHPUT,
        Panel("Pending shards", "short", "Without a worker.", total(leader('@coordinator_shards{state="pending"}'))),
        Panel(
            "Shards lost",
            "short",
            "Reset in the time range.",
            {"lost": "round(sum(increase(@coordinator_shards_lost_total[$__range])))"},
        ),
        CERTIFICATE,
    ],
    [
        SET_RATES,
        ASKS,
        SHARDS,
        Panel("Messages in flight", "short", "Sent and not yet handled.", by("where", "@messages_in_flight")),
        QUEUE_MEMORY,
        Panel(
            "Undelivered messages",
            "mps",
            "The node dashboard shows the reasons.",
            {
                "dead letters": f"sum({rate('@messages_dead_lettered_total')})",
                "lost": f"sum({rate('@messages_lost_total')})",
            },
        ),
        Panel(
            "Checkpoint age",
            "s",
            "How far a crash would set a recovery group back.",
            by("group", f"time() - ({leader('@coordinator_checkpoint_timestamp_seconds')})"),
        ),
        Panel(
            "Checkpoint size",
            "bytes",
            "The state in the last checkpoint, and what was written for it.",
            {
                "{{group}} state": f"sum by (group) ({leader('@coordinator_checkpoint_bytes')})",
                "{{group}} written": f"sum by (group) ({leader('@coordinator_checkpoint_written_bytes')})",
            },
        ),
        Panel(
            "Checkpoint pause and read-out",
            "s",
            "Of the last checkpoint, on the slowest node. Actors run during the read-out.",
            {
                "{{group}} pause": "max by (group) (@node_checkpoint_pause_seconds)",
                "{{group}} read-out": "max by (group) (@node_checkpoint_read_out_seconds)",
            },
        ),
        Panel(
            "Checkpoint method",
            "short",
            "Cuts in the last five minutes. A drain pauses for longer; the node logs why it could not make a shadow.",
            by("group, method", "increase(@node_checkpoint_cuts_total[5m])"),
        ),
        Panel(
            "Recoveries and failed checkpoints",
            "short",
            "In the last five minutes.",
            {
                "{{group}} recoveries": "max by (group) (increase(@coordinator_recoveries_total[5m]))",
                "{{group}} failed": 'max by (group) (increase(@coordinator_checkpoints_total{result="failed"}[5m]))',
            },
        ),
        Panel(
            "Durable topics",
            "mps",
            "Messages that checkpoints commit.",
            {"{{topic}}": "max by (topic) (deriv(@coordinator_topic_end_offset[1m]))"},
        ),
        Panel(
            "Size of durable topics",
            "bytes",
            "What each retains in the store, and what nodes have yet to store.",
            {
                "{{topic}}": f"sum by (topic) ({leader('@coordinator_topic_bytes')})",
                "{{group}} pending": "sum by (group) (@node_topic_pending_bytes)",
            },
        ),
        Panel(
            "Subscribers' lag",
            "short",
            "Messages of a durable topic beyond each named subscriber's committed offset.",
            by("topic, subscriber", leader("@coordinator_topic_lag_messages")),
        ),
        Panel(
            "Expired unread",
            "short",
            "Messages of a durable topic that expired before a named subscriber committed them, in all.",
            by("topic, subscriber", leader("@coordinator_topic_expired_unread_total")),
        ),
        Panel(
            "Failed jobs on the store",
            "ops",
            "Security backups, copies after a move, and retention of topics without a group.",
            by("kind", rate("@coordinator_upkeep_failures_total")),
        ),
    ],
)

RUN_LENGTH = by(
    "instance, from",
    f"{rate('@agent_run_messages_total')} / clamp_min({rate('@agent_runs_total')}, 1e-9)",
)

NODE = Board(
    "ringfleet-nodes",
    "Nodes and devices",
    [NODES, Panel("Workers", "short", "On all devices.", total("@device_workers")), ACTORS, THROUGHPUT],
    [
        Panel("Messages by device", "mps", "Messages handled by actors.", by(DEVICE, HANDLED)),
        Panel("Utilisation", "percentunit", "Mean busy time of workers.", {"{{instance}} {{device}}": UTILISATION}),
        Panel("Worker skew", "short", "Busiest worker over the mean.", by(DEVICE, "@device_worker_skew_ratio")),
        Panel(
            "Workers by phase",
            "short",
            "Workers' worth of time in each part of their rounds.",
            by("phase", rate("@profile_phase_seconds_total")),
        ),
        Panel(
            "Workers by handler",
            "short",
            "Workers' worth of time in each handler.",
            by("type, message", rate("@profile_handler_seconds_total")),
        ),
        Panel(
            "Copies to and from GPUs",
            "percentunit",
            "Share of the time in which a copy runs.",
            by("instance, device, direction", rate("@profile_copy_seconds_total")),
        ),
        Panel(
            "Stolen chunks",
            "ops",
            "Parts of parallel loops that idle GPU workers ran for others.",
            by(DEVICE, f"{rate('@worker_grid_chunks_stolen_total')} + {rate('@worker_cluster_chunks_stolen_total')}"),
        ),
        Panel("Bulk messages", "mps", "Handled by wide actors.", by(DEVICE, rate("@worker_bulk_messages_total"))),
        Panel("Queue depth", "short", "Messages waiting.", by("instance, queue", "@queue_depth_messages")),
        Panel("Queue delay", "s", "From arrival at the node until handled.", percentiles("@queue_delay_seconds")),
        QUEUE_MEMORY,
        Panel("Actor memory", "bytes", "Taken by shards.", by(DEVICE, "@worker_actor_memory_bytes")),
        Panel("Expired actors", "ops", "Removed because they were idle.", by(DEVICE, rate("@worker_expired_total"))),
        Panel(
            "Text keys against budget",
            "percentunit",
            "New text keys are refused at 100%.",
            by("instance", "@key_text_bytes / @key_text_budget_bytes"),
        ),
        Panel(
            "GPUs by capabilities",
            "short",
            "Their narrow floats and NVLink generation.",
            by("formats, nvlink_generation", "@gpu_info"),
        ),
        Panel(
            "Start checks of GPUs",
            "s",
            "At each GPU's last start. A GPU serves after a failed check only if the check is set to report.",
            {"{{instance}} {{verdict}}": "max by (instance, verdict) (@gpu_start_check_seconds)"},
        ),
        Panel(
            "Time to a GPU's first kernel",
            "s",
            "At its last start. Any source but prebuilt or cached has waited for the compiler.",
            {"{{instance}} {{source}}": "max by (instance, source) (@gpu_start_kernel_seconds)"},
        ),
        Panel(
            "Devices in safe mode",
            "short",
            "1 while a GPU runs without its optional paths. `ringfleet get devices` says why.",
            by(DEVICE, "@device_safe_mode"),
        ),
        Panel("Why GPUs are in safe mode", "short", "Empty while none is.", by("cause, why", "@gpu_safe_mode_info")),
        Panel("Spans", "ops", "Invocations of traced messages.", by("instance", rate("@spans_traced_total"))),
        Panel("Lost spans", "ops", "Gaps in traces and provenance.", by("instance, buffer", rate("@spans_lost_total"))),
        Panel("Provenance written", "Bps", "To the store.", by("instance", rate("@provenance_written_bytes_total"))),
        Panel("Provenance backlog", "bytes", "Clients wait at 32 MiB.", by("instance", "@provenance_backlog_bytes")),
        Panel("Table versions", "short", "What handlers see.", by("instance, table", "@table_version")),
        Panel("Table memory", "bytes", "On the host, and again on each GPU.", by("instance, table", "@table_bytes")),
        Panel("Tables that fail to load", "short", "1 while one does.", by("instance, table", "@table_load_failing")),
        Panel("Uploaded types", "short", "The version that runs.", by("instance, type", "@type_version")),
        Panel("Types that fail to load", "short", "1 while one does.", by("instance, type", "@type_load_failing")),
        Panel("Traffic from other nodes", "mps", "Messages accepted.", by("instance", rate("@agent_node_in_total"))),
        Panel(
            "Agent's loop",
            "percentunit",
            "Its busy time. The loop is one thread, so near 100 % more cores add nothing to the node.",
            by("instance", rate("@agent_loop_busy_seconds_total")),
        ),
        Panel("Run length", "short", "Mean messages per packed run. The agent's cost is per run.", RUN_LENGTH),
        Panel(
            "Messages in trunks",
            "ops",
            "Messages from links that mix the shards of a set. Their cost grows little with the number of shards.",
            by("instance", rate("@agent_trunk_messages_total")),
        ),
        Panel(
            "Channels detached from trunks",
            "ops",
            "A channel is detached when its shard moves, pauses or pushes back. Its messages cost more until it joins again.",
            by("instance", rate("@agent_trunk_detached_total")),
        ),
        Panel("Run buffers", "bytes", "Held by waiting runs.", by("instance", "@agent_run_buffer_bytes")),
        Panel("Dead letters", "mps", "By reason.", by("reason", rate("@messages_dead_lettered_total"))),
        Panel("Lost messages", "mps", "By reason.", by("reason", rate("@messages_lost_total"))),
        Panel("Stalled workers", "short", "Without progress for seconds.", by(DEVICE, "@worker_stalled")),
        Panel("Actor failures", "cps", "Handlers that faulted.", by("instance", rate("@worker_failures_total"))),
        Panel("Lease remaining", "s", "A node stops at 0.", by("instance", "@node_lease_remaining_seconds")),
        Panel("Clock offset", "s", "Quarantine begins at 100 ms.", by("instance", "@node_clock_offset_seconds")),
        Panel(
            "Producers",
            "ops",
            "Records of named producers, and refusals of one whose name has a newer holder.",
            {
                "{{instance}} applied": f"sum by (instance) ({rate('@producer_records_total')})",
                "{{instance}} repeats": f"sum by (instance) ({rate('@producer_repeats_total')})",
                "{{instance}} fenced": f"sum by (instance) ({rate('@producer_fenced_total')})",
            },
        ),
        Panel("Stalled subscribers", "short", "1 while one holds clients back.", by("instance", "@topic_stalled")),
        Panel("Store keys", "short", "Nodes that encrypt with each key.", by("key", "@node_store_encrypted")),
        Panel(
            "Store faults",
            "short",
            "In the last five minutes.",
            {
                "{{group}} errors": "sum by (group) (increase(@node_store_errors_total[5m]))",
                "{{group}} vanished": "sum by (group) (increase(@node_store_vanished_total[5m]))",
            },
        ),
        Panel(
            "Rate limits",
            "percentunit",
            "How much of its limit a credential uses. At 100% its clients wait.",
            by("instance, credential", rate("@credential_messages_total") + " / @credential_rate_limit"),
        ),
        Panel(
            "Rates of tenants",
            "percentunit",
            "How much of its limit a tenant uses. At 100% its clients wait.",
            by("instance, tenant", rate("@tenant_messages_total") + " / @tenant_rate_limit"),
        ),
        Panel("Actors of tenants", "short", "Active ones.", by("tenant", "@tenant_actors")),
    ],
    ("instance", "ringfleet_node_ready"),
)

SET = Board(
    "ringfleet-sets",
    "Actor sets",
    [
        ACTORS,
        Panel("Throughput", "mps", "Messages handled.", total(rate("@set_handled_total"))),
        Panel("Asks", "reqps", "Asks answered.", total(rate("@ask_duration_seconds_count"))),
    ],
    [
        SET_RATES,
        Panel("Messages by node", "mps", "Messages handled.", by("instance", rate("@set_handled_total"))),
        ASKS,
        Panel("Actors by node", "short", "Resident actors.", by("instance", "@set_actors")),
        Panel("Incoming messages", "mps", "From clients and other nodes.", by("from", rate("@set_received_total"))),
        Panel("Dropped", "mps", "Dead letters, by reason.", by("set, reason", rate("@set_dropped_total"))),
        Panel("Load shed", "mps", "Dropped for lack of queue memory.", by("set", rate("@set_shed_total"))),
        Panel("Backpressure", "short", "1 while clients wait.", {"{{set}}": "max by (set) (@set_backpressure)"}),
        Panel(
            "Hottest key",
            "mps",
            "Of the busiest actor. `ringfleet describe set` names it.",
            {"{{set}}": "max by (set) (@set_hottest_key_messages_per_second)"},
        ),
    ],
    ("set", "ringfleet_set_shed_total"),
)

COORDINATORS = Board(
    "ringfleet-coordinators",
    "Coordinators and migrations",
    [
        Panel("Running", "short", "Coordinators that report metrics.", {"running": "count(@coordinator_voters)"}),
        Panel("Voters", "short", "Members of the Raft group.", {"voters": "max(@coordinator_voters)"}),
        Panel("Term", "none", "Rises with each election.", {"term": "max(@coordinator_term)"}),
        Panel("Migrations in progress", "short", "Shards being moved.", total(leader("@coordinator_migrations"))),
    ],
    [
        Panel("Leader", "short", "1 for the leader.", by("instance", "@coordinator_is_leader")),
        Panel("Raft commit time", "s", "Proposed to applied.", percentiles("@coordinator_commit_duration_seconds")),
        Panel("Applied log index", "none", "A lower line lags.", by("instance", "@coordinator_applied_index")),
        Panel("Migrations", "ops", "Finished, by result.", by("result", rate("@coordinator_migrations_total"))),
        Panel("Migration pause", "s", "Time a shard stood still.", percentiles("@coordinator_migration_pause_seconds")),
        Panel("Migration traffic", "Bps", "State transferred.", total(rate("@coordinator_migration_bytes_total"))),
        SHARDS,
        Panel("Client sessions", "short", "Open sessions.", total(leader("@coordinator_sessions"))),
        Panel("Requests", "reqps", "From nodes and clients.", by("instance", rate("@coordinator_requests_total"))),
        Panel("Audit entries", "short", "The newest of each log.", by("log", leader("@coordinator_audit_last_entry"))),
        Panel("Denied requests", "reqps", "For a role or a revocation.", total(rate("@coordinator_requests_denied_total"))),
        Panel(
            "Quotas",
            "percentunit",
            "How much of each a tenant has reserved.",
            by("tenant, resource", leader("@coordinator_tenant_usage / @coordinator_tenant_quota")),
        ),
        Panel("Revocations", "short", "Of at most 1,024.", total(leader("@coordinator_revocations"))),
    ],
)

GATEWAY_REQUESTS = rate("@gateway_requests_total")
GATEWAY = Board(
    "ringfleet-gateway",
    "Gateway",
    [
        Panel("Ready gateways", "short", "Gateways whose /readyz succeeds.", total("@gateway_ready")),
        Panel("Requests", "reqps", "Without probes.", total(GATEWAY_REQUESTS)),
        Panel("Event streams", "short", "Open subscriptions.", total('@gateway_slots_used{resource="subscriptions"}')),
        Panel("Stale credentials", "short", "Gateways with an unusable file.", total("@gateway_credentials_stale")),
    ],
    [
        Panel("Requests by route", "reqps", "Without probes.", by("route", GATEWAY_REQUESTS)),
        Panel("Errors", "reqps", "By error code.", by("code", rate('@gateway_requests_total{code!="ok"}'))),
        Panel("Latency", "s", "Until the response starts.", percentiles("@gateway_request_duration_seconds")),
        Panel(
            "Slots in use",
            "percentunit",
            "At 100%, requests and subscriptions get 429, and idle connections are closed.",
            by("instance, resource", "@gateway_slots_used / @gateway_slots"),
        ),
        Panel("Events", "mps", "Sent to subscribers.", by("type", rate("@gateway_events_total"))),
        Panel("Asks in batches", "mps", "By outcome.", by("code", rate("@gateway_batch_asks_total"))),
        Panel("Flight rows", "mps", "Told by DoPut, and exported by DoGet.", by("call", rate("@gateway_flight_rows_total"))),
        Panel("Dropped connections", "cps", "By reason.", by("reason", rate("@gateway_connections_dropped_total"))),
        Panel(
            "Rate limits",
            "mps",
            "Messages of the credentials that have one.",
            by("credential", rate("@gateway_credential_messages_total")),
        ),
        Panel("Tenants at their rate", "reqps", "Got 429.", by("tenant", rate("@gateway_tenant_throttled_total"))),
    ],
    ("instance", "ringfleet_gateway_ready"),
)

CONNECTOR_RECORDS = rate("@connector_records_total")
CONNECTORS = Board(
    "ringfleet-connectors",
    "Connectors",
    [
        Panel("Running", "short", "Moving what arrives.", total('@connector_state{state="running"}')),
        Panel("Under backpressure", "short", "With a slow destination.", total('@connector_state{state="backpressure"}')),
        Panel("Retrying", "short", "With an end that fails.", total('@connector_state{state="retrying"}')),
    ],
    [
        Panel("Lag", "short", "Input offsets that are not stored yet.", by("connector", "@connector_lag")),
        Panel("Records", "mps", "By outcome.", by("connector, outcome", CONNECTOR_RECORDS)),
        Panel("Rows of sources", "mps", "By outcome and cause.", by("connector, outcome, cause", rate("@connector_rows_total"))),
        Panel(
            "Waiting for the destination",
            "percentunit",
            "Near 100%, the destination sets the pace.",
            by("connector", rate("@connector_blocked_seconds_total")),
        ),
        Panel("Retries", "cps", "Restarts after a failure.", by("connector", rate("@connector_retries_total"))),
        Panel("Watermark lag", "s", "How far event time is behind the clock.", by("connector", "@connector_watermark_lag_seconds")),
        Panel(
            "Sent at least once",
            "mps",
            "Messages from the durable topic have waited for a checkpoint.",
            by("connector, from", rate("@connector_live_sent_total")),
        ),
        Panel("Undone", "mps", "Sent, and then taken back by a recovery.", by("connector", rate("@connector_live_undone_total"))),
        Panel("Routes", "mps", "Records by the route that took them.", by("connector, route, message", rate("@connector_routed_total"))),
    ],
    ("connector", "ringfleet_connector_state"),
)


def expand(expression: str, filters: str) -> str:
    def selector(match: re.Match[str]) -> str:
        return f"ringfleet_{match[1]}{{{', '.join(filter(None, [filters, match[2]]))}}}"

    return re.sub(r"@(\w+)(?:\{([^}]*)\})?", selector, expression)


def variable(label: str, series: str) -> dashboard.QueryVariable:
    query = dashboard.QueryVariable(label).datasource(DATASOURCE).query(f"label_values({series}, {label})")
    return query.refresh(VariableRefresh.ON_TIME_RANGE_CHANGED)


def build(board: Board) -> dashboard.Dashboard:
    link = dashboard.DashboardLink("Ringfleet").type(DashboardLinkType.DASHBOARDS).tags(["ringfleet"])
    result = (
        dashboard.Dashboard(f"Ringfleet / {board.title}")
        .uid(board.uid)
        .tags(["ringfleet"])
        .time("now-1h", "now")
        .refresh("30s")
        .tooltip(DashboardCursorSync.CROSSHAIR)
        .link(link.include_vars(True).keep_time(True))
        .with_variable(dashboard.DatasourceVariable("datasource").type("prometheus"))
        .with_variable(variable("job", "ringfleet_coordinator_term"))
    )
    filters = 'job="$job"'
    if board.variable:
        label, metric = board.variable
        result.with_variable(variable(label, f"{metric}{{{filters}}}").multi(True).include_all(True).all_value(".+"))
        filters += f', {label}=~"${label}"'

    for number, panel in enumerate(board.stats + board.graphs, start=1):
        is_stat = number <= len(board.stats)
        view: stat.Panel | timeseries.Panel
        if is_stat:
            view = stat.Panel().span(24 // len(board.stats)).height(3)
            view.color_mode(BigValueColorMode.NONE).graph_mode(BigValueGraphMode.NONE)
            view.reduce_options(common.ReduceDataOptions().calcs(["last"]))
        else:
            view = timeseries.Panel().span(8).height(8).fill_opacity(10).axis_soft_min(0)
            view.legend(common.VizLegendOptions().show_legend(True))
        view.id(number).title(panel.title).description(panel.description).unit(panel.unit).datasource(DATASOURCE)
        for index, (legend, expression) in enumerate(panel.queries.items()):
            query = prometheus.Dataquery().ref_id(chr(ord("A") + index)).expr(expand(expression, filters))
            view.with_target((query.instant() if is_stat else query.range()).legend_format(legend))
        result.with_panel(view)
    return result


def main() -> None:
    folder = Path(sys.argv[1]) if len(sys.argv) > 1 else Path(__file__).parent / "../helm/ringfleet/files/dashboards"
    for board in (CLUSTER, NODE, SET, COORDINATORS, GATEWAY, CONNECTORS):
        text = json.dumps(build(board).build(), cls=JSONEncoder, indent=1, sort_keys=True)
        (folder / f"{board.uid}.json").write_text(text + "\n")


if __name__ == "__main__":
    main()
