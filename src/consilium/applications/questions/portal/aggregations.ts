// What the researcher's and the data steward's pages of secure aggregation share: the list, the details and the result.

import { html, nothing } from "lit";
import { bullets, type Column, formatTime, number, summaryList, t, tag, type Tone, worklist } from "consilium-web/portal/parts/kit.ts";
import { QuestionsPage, studyTitle } from "./common.ts";
import { forestPlot, rounded } from "./forest-plot.ts";
import type { Aggregation, Coefficient, Count, Findings, Participant } from "./types.ts";

const TONES: Record<Aggregation["status"], Tone> = { joining: "warning", running: "info", completed: "good", stopped: "bad", expired: "bad" };

const statusText = ({ status }: Aggregation): string => t(`secure.status.${status}`);
const statusTag = (one: Aggregation): unknown => tag(statusText(one), TONES[one.status]);
const countText = (count: number | null): string => (count === null ? t("secure.withheld") : number(count));

function titleOf({ model, error }: Aggregation): string {
  if (error) return t("secure.invalid");
  return model ? model.title || `${t(`secure.kind.${model.model}`)}: ${model.outcome}` : t("secure.kind.counts");
}

function participantTag({ status, round }: Aggregation, { has_joined, is_awaited }: Participant): unknown {
  if (!is_awaited) return has_joined ? tag(t("secure.joined"), "good") : tag(t("secure.notJoined"), "neutral");
  return tag(status === "running" ? t("secure.computing", { round: round + 1 }) : t(`secure.status.${status}`), TONES[status]);
}

function modelResult(family: string, { coefficients, persons }: Findings): unknown {
  const column = (label: string, value: (row: Coefficient) => number): Column<Coefficient> => ({ label, type: "number", value, render: (row) => rounded(value(row)) });
  return html`${forestPlot(coefficients.slice(1), persons ?? 0)}${worklist<Coefficient>({
    name: "coefficients", caption: t("secure.coefficients"), empty: "", rows: coefficients, key: (row) => coefficients.indexOf(row),
    columns: [
      { label: t("secure.term"), value: (row) => (row === coefficients[0] ? t("secure.intercept") : row.term) },
      column(t("secure.estimate"), (row) => row.estimate),
      column(t("secure.error"), (row) => row.standard_error),
      column(t("secure.low"), (row) => row.low),
      column(t("secure.high"), (row) => row.high),
      ...(family === "linear" ? [] : [column(t(`secure.ratio.${family}`), (row) => Math.exp(row.estimate))]),
      { label: t("questions.patients"), type: "number", value: () => persons, exportOnly: coefficients.length > 1 },
    ],
  })}`;
}

function countsResult({ counts }: Findings): unknown {
  return worklist<Count>({
    name: "counts", caption: t("questions.results"), empty: "", rows: counts, key: (row) => counts.indexOf(row),
    columns: [
      { label: t("questions.question"), value: (row) => row.question },
      { label: t("questions.group"), value: (row) => row.group },
      { label: t("questions.patients"), type: "number", value: (row) => row.count, render: (row) => countText(row.count) },
    ],
  });
}

function result({ model, findings }: Aggregation): unknown {
  if (!findings) return nothing;
  const missing = findings.missing.filter((one) => one.absent !== 0 || one.out_of_range !== 0);
  const lines = missing.map((one) => t("secure.missingLine", { column: one.column, absent: countText(one.absent), outside: countText(one.out_of_range) }));
  const hasWithheld = [...findings.counts.map((one) => one.count), ...missing.flatMap((one) => [one.absent, one.out_of_range])].includes(null);
  return html`<h3>${t("questions.results")}</h3>${model ? modelResult(model.model, findings) : countsResult(findings)}
    ${lines.length ? html`<h3>${t("secure.missing")}</h3>${bullets(lines)}` : nothing}
    ${hasWithheld ? html`<p class="field-hint">${t("secure.withheldHint")}</p>` : nothing}`;
}

export abstract class AggregationsPage extends QuestionsPage {
  protected override refreshIntervalMs = 5_000;
  protected aggregations: Aggregation[] = [];

  protected async loadAggregations(isShown: (one: Aggregation) => boolean): Promise<void> {
    const found = (await this.api.get<Aggregation[]>("aggregations")).filter(isShown).toReversed();
    await this.loadNames(found.flatMap((one) => [one.asker, ...one.participants.map(({ owner }) => owner)]));
    this.aggregations = found;
  }

  protected list(page: "models" | "analyses"): unknown {
    return worklist<Aggregation>({
      name: page, caption: t(`${page}.title`), empty: t(`${page}.none`), rows: this.aggregations, key: (row) => row.id, href: (row) => `#/${page}/${row.id}`,
      columns: [
        { label: t("secure.analysis"), value: titleOf },
        { label: t("questions.study"), filter: true, value: (row) => studyTitle(row.study ?? undefined) },
        { label: t("inquiries.asker"), value: (row) => this.institution(row.asker), exportOnly: page === "models" },
        { label: t("secure.deadline"), type: "date", value: (row) => row.until_ms },
        { label: t("questions.status"), filter: true, value: statusText, render: statusTag },
      ],
    });
  }

  protected details(one: Aggregation): unknown {
    const isOpen = one.status === "joining" || one.status === "running";
    const participants = one.participants.map((site): [string, unknown] => [this.institution(site.owner), participantTag(one, site)]);
    const failure = this.#failure(one);
    return html`<h2>${titleOf(one)}</h2>
      ${summaryList([
        [t("questions.status"), statusTag(one)],
        [t("questions.study"), one.study && studyTitle(one.study)],
        [t("inquiries.asker"), this.institution(one.asker)],
        [t("secure.outcome"), one.model?.outcome],
        [t("secure.terms"), one.model?.terms.join(", ")],
        [t("cohorts.questions"), one.model ? "" : bullets(one.study?.questions ?? [])],
        [t("secure.deadline"), isOpen ? formatTime(one.until_ms) : ""],
      ])}
      ${failure ? html`<h3>${t("secure.noResult")}</h3><p>${failure}</p>` : result(one)}
      <h3>${t("questions.institutions")}</h3>${summaryList(participants)}`;
  }

  #failure({ status, participants, reason, responsible, variables, error }: Aggregation): string {
    if (status === "expired") {
      return t("secure.silent", { names: participants.filter((site) => site.is_awaited).map((site) => this.institution(site.owner)).join(", ") });
    }
    if (!reason) return error;
    const names = responsible ? this.institution(responsible) : variables.join(", ");
    return `${t(`secure.reason.${reason}`)} ${names ? t("secure.concerns", { names }) : ""}`;
  }
}
