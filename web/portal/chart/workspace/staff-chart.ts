// The base class of the elements that show a chart to staff. Its lists have one line for each fact, whichever hospitals recorded it.

import { withOutsideRecords } from "../../../clinical/outside-records.ts";
import { locale } from "../../parts/language.js";
import type { ClinicianSource } from "../../records/clinician-source.ts";
import type { ChartContext } from "../context.ts";
import { DescribedChart } from "../described-chart.ts";
import "./texts.ts";

export class StaffChart extends DescribedChart<ClinicianSource> {
  protected override adapt(context: ChartContext): ChartContext {
    return { ...context, chart: withOutsideRecords(context.chart, { locale: locale() }), mergesOutside: true, unmergedChart: context.chart };
  }
}

/** Computes a value once for each context, because a page renders far more often than its records change. */
export function perContext<T>(compute: (context: ChartContext) => T): (context: ChartContext) => T {
  const values = new WeakMap<ChartContext, T>();
  return (context) => {
    if (!values.has(context)) values.set(context, compute(context));
    return values.get(context)!;
  };
}
