// The validators, their lag, replication over time, the last backup, and the background jobs. `#/monitor/24` shows the last 24 hours.

import { html, nothing } from "lit";
import { formatTime, keyFigures, number, t, tag, worklist, WorkPage } from "../parts/kit.ts";
import { nameIn, type Names } from "./fields.ts";
import { plot } from "./plot.ts";

interface Validator { key: string; institution: string; connected: boolean; height: number }
type Measure = "connected" | "block_age_ms" | "pending" | "under_replicated";
type Point = Record<Measure | "time_ms", number> & { follows_gap: boolean; lags: Record<string, number | null> };
interface Job { name: string; last_success_ms: number | null; last_error: string; waiting_since_ms: number | null; failed_items: number }
interface Monitor {
  healthy: boolean;
  reason: string;
  height: number;
  validators: Validator[];
  replication: { factor?: number; under_replicated?: number };
  backup: { configured: boolean; latest_ms?: number | null; verified_ms: number | null; warning: string };
  points: Point[];
  jobs: Job[];
  names: Names;
}

const PERIODS_HOURS = [1, 6, 24];

class MonitorPage extends WorkPage {
  protected readonly application = "console";
  protected override refreshIntervalMs = 10_000;
  #monitor!: Monitor;

  get #hours(): number {
    return PERIODS_HOURS.find((hours) => String(hours) === this.path[0]) ?? PERIODS_HOURS[0];
  }

  override async load(): Promise<void> {
    this.#monitor = await this.api.get<Monitor>("monitor", { hours: this.#hours });
  }

  override view(): unknown {
    const { healthy, reason, height, validators, replication: { factor, under_replicated: short }, backup, points } = this.#monitor;
    const connected = validators.filter((one) => one.connected).length;
    const backupTime = (timeMs?: number | null) => (timeMs ? formatTime(timeMs) : t(backup.configured ? "monitor.noBackup" : "monitor.noBackupTarget"));
    return html`${reason ? html`<p class="inset-text">${t(healthy ? "monitor.warning" : "monitor.unhealthy")} <span lang="en">${reason}</span>
        <a href="#/network">${t("monitor.remedy")}</a></p>` : nothing}
      ${keyFigures([
        { label: t("monitor.height"), value: number(height) },
        { label: t("monitor.connected"), value: t("monitor.of", { count: connected, total: validators.length }), tone: connected < validators.length ? "bad" : "good" },
        { label: t("monitor.factor"), value: factor === undefined ? "–" : number(factor) },
        { label: t("monitor.under_replicated"), value: short === undefined ? "–" : number(short), tone: short ? "warning" : "neutral" },
        { label: t("monitor.backup"), value: backupTime(backup.latest_ms), tone: backup.latest_ms && !backup.warning ? "good" : "warning" },
        { label: t("monitor.verifiedBackup"), value: backupTime(backup.verified_ms) },
      ])}
      <h2>${t("monitor.history")}</h2>
      <nav class="tabs" aria-label=${t("monitor.period")}>${PERIODS_HOURS.map((hours) => html`
        <a href="#/monitor/${hours}" aria-current=${hours === this.#hours ? "page" : "false"}>${t("monitor.hours", { count: hours })}</a>`)}</nav>
      ${points.length ? this.#plots() : html`<p>${t("monitor.noHistory")}</p>`}
      <h2>${t("monitor.validators")}</h2>${this.#validators()}
      <h2>${t("monitor.jobs")}</h2><p class="field-hint">${t("monitor.jobsHint")}</p>${this.#jobs()}`;
  }

  #jobs(): unknown {
    const needsAttention = (job: Job): number => Number(job.failed_items > 0 || job.last_error !== "");
    return worklist<Job>({
      name: "jobs", caption: t("monitor.jobs"), empty: t("monitor.noJobs"), key: (job) => job.name,
      rows: [...this.#monitor.jobs].sort((first, second) => needsAttention(second) - needsAttention(first)),
      columns: [
        { label: t("monitor.job"), value: (job) => job.name },
        { label: t("monitor.lastSuccess"), type: "time", value: (job) => job.last_success_ms },
        { label: t("monitor.waitingSince"), type: "time", value: (job) => job.waiting_since_ms },
        { label: t("monitor.failedItems"), type: "number", value: (job) => job.failed_items },
        { label: t("monitor.jobError"), value: (job) => job.last_error, render: (job) => (job.last_error ? tag(job.last_error, "bad") : "–") },
      ],
    });
  }

  #plots(): unknown {
    const { points, validators, names } = this.#monitor;
    const timesMs = points.flatMap((point) => (point.follows_gap ? [point.time_ms - 1, point.time_ms] : [point.time_ms]));
    const withGaps = (values: (number | null)[]): (number | null)[] => values.flatMap((value, at) => (points[at].follows_gap ? [null, value] : [value]));
    const measure = (name: Measure, divisor = 1): unknown => {
      const values = points.map((point) => Math.round(point[name] / divisor));
      const summary = t("monitor.summary", { last: values.at(-1) ?? 0, least: Math.min(...values), most: Math.max(...values) });
      return plot({ title: t(`monitor.${name}`), summary, timesMs, series: [{ label: t(`monitor.${name}`), values: withGaps(values) }] });
    };
    const lags = validators.map(({ key, institution }) => ({ label: nameIn(names, institution), values: withGaps(points.map((point) => point.lags[key] ?? null)) }));
    const most = Math.max(...validators.map(({ key }) => this.#worstLag(key)));
    return html`<p class="field-hint">${t("monitor.since", { when: formatTime(timesMs[0]) })}</p><div class="history-plots">
      ${plot({ title: t("monitor.lag"), summary: t("monitor.lagSummary", { most }), timesMs, series: lags })}
      ${measure("connected")}${measure("under_replicated")}${measure("block_age_ms", 1000)}${measure("pending")}</div>`;
  }

  #worstLag(key: string): number {
    return Math.max(0, ...this.#monitor.points.map((point) => point.lags[key] ?? 0));
  }

  #validators(): unknown {
    const { validators, height, names } = this.#monitor;
    const highest = Math.max(height, ...validators.map((one) => (one.connected ? one.height : 0)));
    const state = (row: Validator): string => t(row.connected ? "monitor.online" : "monitor.offline");
    return worklist<Validator>({
      name: "validators", caption: t("monitor.validators"), empty: "", rows: validators, key: (row) => row.key, sort: { column: 0 },
      href: (row) => `#/explorer/identity/${row.institution}`,
      columns: [
        { label: t("monitor.institution"), value: (row) => nameIn(names, row.institution) },
        { label: t("monitor.state"), value: state, render: (row) => tag(state(row), row.connected ? "good" : "bad") },
        { label: t("monitor.lag"), type: "number", value: (row) => (row.connected && row.height ? highest - row.height : null) },
        { label: t("monitor.worstLag"), type: "number", value: (row) => this.#worstLag(row.key) },
      ],
    });
  }
}
customElements.define("cs-monitor", MonitorPage);
