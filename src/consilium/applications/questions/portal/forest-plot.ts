// A forest plot of coefficients. Each row states its numbers as text, so the drawing is hidden from screen readers.

import { html, nothing, svg } from "lit";
import { number, t } from "consilium-web/portal/parts/kit.ts";
import type { Coefficient } from "./types.ts";

const TICKS_MAX = 4;

export const rounded = (value: number): string => number(value, { maximumSignificantDigits: 3 });

/** Returns evenly spaced round numbers that enclose zero and all intervals. */
function ticksOf(coefficients: Coefficient[]): number[] {
  const low = Math.min(0, ...coefficients.map((one) => one.low));
  const high = Math.max(0, ...coefficients.map((one) => one.high));
  if (low === high) return [-1, 0, 1];
  const rough = (high - low) / TICKS_MAX;
  const power = 10 ** Math.floor(Math.log10(rough));
  const step = power * ([1, 2, 5].find((factor) => factor * power >= rough) ?? 10);
  const first = Math.floor(low / step);
  return Array.from({ length: Math.ceil(high / step) - first + 1 }, (_, index) => (first + index) * step);
}

export function forestPlot(coefficients: Coefficient[], persons: number): unknown {
  if (!coefficients.length) return nothing;
  const ticks = ticksOf(coefficients);
  const x = (value: number): string => `${6 + (88 * (value - ticks[0])) / (ticks[ticks.length - 1] - ticks[0])}%`;
  const grid = ticks.map((tick) => svg`<line class=${tick ? "forest-grid" : "forest-zero"} x1=${x(tick)} x2=${x(tick)} y1="0" y2="100%"/>`);
  const row = ({ term, estimate, low, high }: Coefficient): unknown => html`<li>
    <span class="forest-term">${term}</span>
    <span class="forest-value">${t("secure.interval", { estimate: rounded(estimate), low: rounded(low), high: rounded(high) })}</span>
    <svg aria-hidden="true">${grid}
      <line class="forest-interval" x1=${x(low)} x2=${x(high)} y1="50%" y2="50%"/>
      <rect class=${low > 0 || high < 0 ? "forest-point filled" : "forest-point"} x=${x(estimate)} y="50%" width="10" height="10" transform="translate(-5 -5)"/>
    </svg></li>`;
  return html`<figure class="forest-plot">
    <figcaption>${t("secure.plot", { persons })}</figcaption>
    <ul>${coefficients.map(row)}
      <li aria-hidden="true"><svg>${ticks.map((tick) => svg`<text x=${x(tick)} y="18" text-anchor="middle">${rounded(tick)}</text>`)}</svg></li>
    </ul>
    <p class="field-hint">${t("secure.plotHint")}</p>
  </figure>`;
}
