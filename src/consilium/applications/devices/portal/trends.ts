// A monitored patient's measurements, as plots and as a table.

import { html, nothing } from "lit";
import "consilium-web/portal/chart/trend.ts";
import "consilium-web/portal/chart/context.ts";
import { type Api, number, t, worklist } from "consilium-web/portal/parts/kit.ts";

interface Trend {
  kind: string;
  unit: string;
  times_ms: number[];
  values: number[];
  out_of_range: number;
  mean: number | null;
  direction: "falls" | "none" | "rises" | "too short";
}

export interface Trends {
  patient_name: string;
  trends: Trend[];
}

const DAYS = 30;

export const loadTrends = (api: Api, patient: string): Promise<Trends> => api.get<Trends>(`patients/${encodeURIComponent(patient)}/trends`, { days: DAYS });

const title = (trend: Trend): string => t(`monitoring.kind.${trend.kind}`);

function seriesOf(trend: Trend, groupTitle: string): object {
  const points = trend.times_ms.map((ms, index) => ({ value: trend.values[index], low: null, high: null, date: { ms, precision: "time" } }));
  return { groupTitle, title: title(trend), unit: trend.unit, points };
}

function summary(trend: Trend): string {
  return [
    trend.mean !== null && t("monitoring.trend.mean", { what: title(trend), mean: number(trend.mean), unit: trend.unit }),
    t(`monitoring.trend.${trend.direction.replace(" ", "-")}`),
    trend.out_of_range > 0 && t("monitoring.trend.outside", { count: trend.out_of_range }),
  ].filter(Boolean).join(" ");
}

/** Renders one plot for each measurement. Systolic and diastolic pressure share one. */
function plots(trends: Trend[]): unknown {
  const pressures = ["systolic", "diastolic"].flatMap((kind) => trends.filter((trend) => trend.kind === kind));
  const groups = [pressures, ...trends.filter((trend) => !pressures.includes(trend)).map((trend) => [trend])];
  return groups.filter((group) => group.length).map((group) => {
    const heading = group.length > 1 ? t("records.plot.pressure") : title(group[0]);
    return html`<section class="plot"><h3>${heading}</h3>
      ${group.map((trend) => html`<p>${summary(trend)}</p>`)}
      ${group[0].values.length > 1 ? html`<cs-trend .series=${group.map((trend) => seriesOf(trend, heading))}></cs-trend>` : nothing}</section>`;
  });
}

export function trendsView({ trends }: Trends): unknown {
  const rows = trends.flatMap((trend) => trend.times_ms.map((ms, index) => ({ trend, ms, index })));
  return html`<h2>${t("monitoring.trends", { days: DAYS })}</h2>${plots(trends)}
    ${worklist<(typeof rows)[number]>({
      name: "readings", caption: t("monitoring.readings"), empty: t("monitoring.readings.none"), rows,
      key: (row) => `${row.trend.kind} ${row.index}`, sort: { column: 0, descending: true },
      columns: [
        { label: t("records.plot.when"), type: "time", value: (row) => row.ms },
        { label: t("monitoring.measurement"), filter: true, value: (row) => title(row.trend) },
        { label: t("monitoring.value"), type: "number", value: (row) => row.trend.values[row.index] },
        { label: t("monitoring.unit"), value: (row) => row.trend.unit },
      ],
    })}`;
}
