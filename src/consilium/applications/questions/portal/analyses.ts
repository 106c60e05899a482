// The data steward's worklist of the secure aggregations that include the institution's tables.

import { html, nothing } from "lit";
import { actionButton, backLink, t } from "consilium-web/portal/parts/kit.ts";
import { AggregationsPage } from "./aggregations.ts";
import type { Aggregation } from "./types.ts";

const needsDecision = (one: Aggregation): boolean => one.status === "joining" && one.participants.some((site) => site.is_own && !site.has_joined);

class AnalysesPage extends AggregationsPage {
  override async load(): Promise<void> {
    await this.loadAggregations((one) => one.participants.some((site) => site.is_own));
    this.aggregations = this.aggregations.toSorted((one, other) => Number(needsDecision(other)) - Number(needsDecision(one)));
  }

  override view(): unknown {
    const one = this.aggregations.find(({ id }) => id === this.path[0]);
    if (!one) return this.list("analyses");
    return html`${backLink("#/analyses", t("analyses.back"))}${this.details(one)}${needsDecision(one) ? this.#decision(one) : nothing}`;
  }

  #decision({ id, study }: Aggregation): unknown {
    const button = (decision: "approve" | "refuse"): unknown => actionButton({
      label: t(`analyses.${decision}`), style: decision === "approve" ? "primary" : "second",
      run: async (key) => {
        await this.api.post(`aggregations/${id}/decisions`, { decision }, key);
        await this.refresh(t(`analyses.${decision}d`));
      },
    });
    if (!study) return html`<div class="buttons">${button("refuse")}</div>`;
    return html`<p>${t("analyses.protection", { smallest: study.smallest })}</p><p>${t("analyses.binding")}</p>
      <div class="buttons">${button("approve")}${button("refuse")}</div>`;
  }
}
customElements.define("cs-analyses", AnalysesPage);
